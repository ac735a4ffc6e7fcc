"""When new connections have to wait, and in which order they are admitted."""

import socket
from contextlib import ExitStack, contextmanager
from types import SimpleNamespace

import pytest

from raftkv.commands.failures import NOT_ADMITTED, SHED, TOO_MANY_CLIENTS
from raftkv.frontend.parts.accept_queue import DEPARTURES_MIN, DEPARTURES_WITHIN_MS, INTERVAL_MS, RATE_MIN
from raftkv.health.problems import OVERLOAD_S
from raftkv.portable.polling import BROKEN, ENDING
from raftkv.replica.abandoned import SHED_AFTER_MS
from raftkv.wire.resp_encode import encode
from tests.support.overload import queueing, send_and_leave, work


@pytest.fixture(params=[1, 2], ids=["leader", "follower"])
def cluster(make_cluster, request):
    return make_cluster(voters=3, at=request.param, client_clients_max="200")


@pytest.fixture
def connect(cluster):
    with ExitStack() as stack:

        def connect(count, sent=b"PING\r\n"):
            socks = []
            for _ in range(count):
                ours, theirs = socket.socketpair()
                socks.append(stack.enter_context(ours))
                theirs.setblocking(False)
                ours.setblocking(False)
                ours.sendall(sent)
                cluster.client_port.accept(theirs, "10.0.0.2:50000", "127.0.0.1:7001")
            cluster.run()
            return socks

        yield connect


def received(sock):
    try:
        return sock.recv(1000, socket.MSG_PEEK)
    except BlockingIOError:
        return None


def served(socks):
    return [number for number, sock in enumerate(socks) if received(sock) == b"+PONG\r\n"]


@contextmanager
def overload(cluster, work_ms=200, departures=DEPARTURES_MIN, timeout_ms=SHED_AFTER_MS):
    staying, *leaving = (cluster.connect() for _ in range(1 + departures))
    with queueing(cluster):
        for client in (staying, *leaving):
            client.post([b"INCR", b"n"])
        cluster.run()
        work(cluster, work_ms, at=cluster.frontend.replica.node.id)
        cluster.advance(timeout_ms)
        for client in leaving:
            send_and_leave(client)
        cluster.advance(10)
        yield


@pytest.mark.parametrize(
    "load",
    [
        pytest.param({"departures": 0}, id="patient clients"),
        pytest.param({"departures": DEPARTURES_MIN - 1}, id="a few timeouts"),
        pytest.param({"work_ms": 0, "timeout_ms": 1000}, id="a slow disk"),
        pytest.param({"work_ms": 400, "timeout_ms": 1000}, id="a backlog far below the timeout"),
    ],
)
def test_without_an_overload_nobody_waits(cluster, connect, load):
    with overload(cluster, **load):
        assert len(served(connect(50))) == 50


def test_a_client_that_sends_and_closes_has_not_given_up(cluster, connect):
    with overload(cluster, departures=0):
        for _ in range(DEPARTURES_MIN):
            send_and_leave(cluster.connect(), "INCR n")
        cluster.advance(10)
        assert len(served(connect(50))) == 50


def test_occasional_timeouts_do_not_add_up(cluster, connect):
    with overload(cluster, departures=DEPARTURES_MIN - 1):
        cluster.advance(DEPARTURES_WITHIN_MS)
    with overload(cluster, departures=DEPARTURES_MIN - 1):
        assert len(served(connect(50))) == 50


def test_an_idle_client_that_resets_its_connection_has_not_given_up(cluster, connect):
    idle = connect(DEPARTURES_MIN)
    with overload(cluster, departures=0):
        for sock in idle:
            sock.close()  # the unread reply makes this a reset
        cluster.advance(10)
        assert len(served(connect(50))) == 50


def test_after_a_slow_command_a_batch_job_does_not_keep_connections_waiting(cluster, connect):
    with overload(cluster, work_ms=1000, timeout_ms=1000):
        assert served(connect(1)) == []
    with overload(cluster, work_ms=300, departures=0):
        socks = connect(50)
        cluster.advance(4 * INTERVAL_MS)
        assert len(served(socks)) == 50


def test_the_oldest_are_admitted_slowly_and_the_newest_when_there_is_room(cluster, connect):
    with overload(cluster):
        socks = connect(90)
        assert served(socks) == []
        cluster.advance(3 * INTERVAL_MS)
        assert served(socks) == [0, 1, 2]
    cluster.advance(INTERVAL_MS + 20)
    assert [each for each in served(socks) if each > 20] == list(range(90 - RATE_MIN, 90))
    cluster.advance(4 * INTERVAL_MS)
    assert len(served(socks)) == 90


def test_an_overload_is_forgotten(cluster, connect):
    with overload(cluster):
        pass
    cluster.advance(1000 * OVERLOAD_S, step_ms=50)
    assert not cluster.frontend.awake
    with overload(cluster, departures=0):
        assert len(served(connect(50))) == 50


def test_only_a_client_that_has_got_its_replies_is_replaced(cluster, connect):
    answered, unanswered = connect(2)
    with overload(cluster):
        socks = connect(5)
        unanswered.sendall(b"INCR n\r\n")
        cluster.run()
        unanswered.close()
        answered.shutdown(socket.SHUT_WR)
        cluster.advance(30)
        assert served(socks) == [4]


def test_a_client_whose_reply_may_have_come_too_late_is_not_replaced(cluster, connect):
    client = cluster.connect()
    with overload(cluster):
        socks = connect(5)
        client.connection.on_event(ENDING | BROKEN)
        cluster.advance(30)
        assert (client.connection.closed, served(socks)) == (True, [])


@pytest.mark.parametrize(
    ("first", "waited_ms", "reply", "value"),
    [
        (b"", SHED_AFTER_MS, encode(NOT_ADMITTED, False), None),
        (b"", 0, b"+OK\r\n", b"1"),
        (b"CLIENT REPLY OFF\r\n", SHED_AFTER_MS, b"", b"1"),
    ],
    ids=["gives up", "sends and closes", "wants no replies"],
)
def test_a_client_that_leaves_the_queue(cluster, connect, first, waited_ms, reply, value):
    other = cluster.connect()
    with overload(cluster):
        connect(5)
        [sock] = connect(1, first + b"SET a 1\r\n")
        cluster.advance(waited_ms)
        sock.shutdown(socket.SHUT_WR)
    assert (sock.recv(1000), sock.recv(1000), other.ask("GET a")) == (reply, b"", value)


def test_queued_connections_count_as_clients(cluster, connect):
    with overload(cluster):
        assert received(connect(201)[-1]) == encode(TOO_MANY_CLIENTS, False)


@pytest.mark.parametrize(
    ("first", "reply", "value"), [(b"", encode(SHED, False), None), (b"CLIENT REPLY OFF\r\n", b"", b"1")]
)
def test_waiting_for_the_event_loop_counts(cluster, connect, first, reply, value):
    for _ in range(DEPARTURES_MIN):
        cluster.frontend.accept_queue.on_left(SHED_AFTER_MS)
    other, socks = cluster.connect(), connect(2, b"")

    def work_for_others():
        cluster.now_ms += SHED_AFTER_MS

    for _ in range(3):
        cluster.event_loop.call_in_turn(SimpleNamespace(resume=work_for_others))
    for sock in socks:
        sock.sendall(first + b"SET a 1\r\n")
    for sock in socks:
        cluster.step()
        sock.shutdown(socket.SHUT_WR)
    cluster.run()
    assert ([received(sock) for sock in socks], other.ask("GET a")) == ([reply] * 2, value)
