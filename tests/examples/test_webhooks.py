"""The webhook sender delivers every event in order, and failing endpoints delay no others."""

import socket
import threading
import time
from contextlib import ExitStack
from http.client import HTTPConnection

import pytest
import trio

from examples.webhooks import Event, Webhooks, post
from raftkv.testing import Harness
from raftkv.testing.conformance import check
from tests.integration.cluster import Cluster, wait_until
from tests.support.archives import raftkv
from tests.support.effects import call
from tests.support.receiver import Receiver

MACHINE = "--machine", "examples.webhooks:Webhooks", "--machine-options", "pause_ms=2000"


@pytest.mark.slow
def test_a_failing_endpoint_is_paused_and_gets_its_events_later():
    harness, receiver = Harness(Webhooks), Receiver()
    assert [harness.invoke(Webhooks.send, receiver.url, body) for body in "abc"] == [1, 2, 3]
    assert harness.run_effects() == 1
    endpoint = harness.invoke(Webhooks.status, receiver.url)
    assert (endpoint.status, endpoint.last_error) == ("paused", "ConnectionRefusedError")
    with receiver:
        harness.advance(ms=59_999)
        assert harness.run_effects() == 0
        harness.advance(ms=1)
        harness.invoke(Webhooks.resume, receiver.url)  # a second effect for the same event
        assert harness.run_effects() == 4
    assert (receiver.bodies, [*receiver.accepted.values()]) == ([*"aabc"], [*"abc"])
    assert harness.invoke(Webhooks.status, receiver.url).status == "idle"


@pytest.mark.parametrize("is_connecting", [False, True])
async def test_an_endpoint_that_trickles_its_headers_keeps_no_thread(monkeypatch, is_connecting):
    may_connect, has_closed = threading.Event(), threading.Event()

    class Connection(HTTPConnection):
        def connect(self):
            sock = socket.create_connection((self.host, self.port))  # trickling defeats any timeout
            may_connect.wait(60)
            self.sock = sock

        def close(self):
            super().close()
            has_closed.set()

    monkeypatch.setattr("examples.webhooks.HTTPConnection", Connection)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(post, f"http://127.0.0.1:{listener.getsockname()[1]}", Event("key", "body"))
            endpoint, _ = await trio.to_thread.run_sync(listener.accept)
            if not is_connecting:
                may_connect.set()
                await trio.to_thread.run_sync(endpoint.recv, 1000)
            endpoint.sendall(b"HTTP/1.1 200 OK\r\nServer: s")
            nursery.cancel_scope.cancel()
        may_connect.set()
        with endpoint:
            assert has_closed.wait(30)


@pytest.mark.long
def test_the_sender_passes_the_conformance_check():
    assert check(Webhooks, processes=0) is None


@pytest.mark.processes
@pytest.mark.long
def test_an_endpoint_is_resumed_after_its_effect_was_discarded(tmp_path):
    with Receiver() as receiver, Cluster(tmp_path, 1, *MACHINE) as cluster:
        member = cluster.wait_leader()
        receiver.answers.clear()
        for body in "ab":
            call(member, "HOOK.SEND", receiver.url, body)
        raftkv("outbox", "--at", f":{member.port}", "--discard", "--argument", receiver.url, "--yes")
        assert member.status()["outbox"] == 0
        receiver.answers.set()
        call(member, "HOOK.RESUME", receiver.url)
        wait_until("the events have arrived", lambda: [*receiver.accepted.values()] == ["a", "b"])


@pytest.mark.processes
@pytest.mark.long
@pytest.mark.timed
@pytest.mark.deep
def test_dead_and_hanging_endpoints_delay_no_others_and_lose_nothing(tmp_path):
    bodies, delays_s = [str(number) for number in range(1000)], []
    with ExitStack() as stack, Cluster(tmp_path, 3, *MACHINE) as cluster:
        dead = [Receiver() for _ in range(10)]
        healthy, *hanging = [stack.enter_context(Receiver()) for _ in range(11)]
        for each in hanging:
            each.answers.clear()
        leader = cluster.wait_leader()
        with leader.client() as client:
            for number, body in enumerate(bodies, 1):
                began_s = time.monotonic()
                client.send_all(("HOOK.SEND", each.url, body) for each in (*dead, *hanging, healthy))
                assert {client.receive() for _ in range(21)} == {number}
                wait_until("the event has arrived", lambda number=number: len(healthy.accepted) == number)
                delays_s.append(time.monotonic() - began_s)
        leader.kill()
        leader.start()
        for each in hanging:
            each.answers.set()
        for each in dead:
            stack.enter_context(each)
        wait_until("deliveries are under way", lambda: len(dead[0].accepted) > 100, 300)
        cluster.wait_leader().kill()
        receivers = [healthy, *dead, *hanging]
        wait_until("all events have arrived", lambda: all(len(each.accepted) == 1000 for each in receivers), 600)
    print(f"the longest delay was {max(delays_s):.3f} s")
    assert all([*each.accepted.values()] == bodies for each in receivers)
    assert max(delays_s) < 1
