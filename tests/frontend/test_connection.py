"""How a connection divides what a client sends into pipelines, how each pipeline is executed, and the order of
replies.

The replica is replaced by one that only records requests, so the test decides when and how each request is answered.
"""

import socket
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

import pytest

from raftkv.commands.command import Kind
from raftkv.commands.failures import OUTCOME_UNKNOWN
from raftkv.commands.replies import Error, LazyItems, Reply, SetReply, Simple
from raftkv.frontend.huge_replies import HugeReplySender
from raftkv.net.event_loop import HOLD_MS
from raftkv.replica.request import Request, Responder
from raftkv.wire import resp_encode
from tests.support.cluster import Client, Cluster
from tests.support.redis_server import encode_command


class Submitted(NamedTuple):
    kind: Kind
    commands: list[str]
    databases: dict[int, int]
    responder: Responder

    def answer(self, *replies: Reply) -> None:
        """Deliver replies as the replica does: in one list with the replies of other clients."""
        self.responder.on_replies([b"of another", *replies, b"of a third"], 1, 1 + len(replies))


class Desk:
    """Stands in for the replica. Records the requests instead of executing them."""

    def __init__(self, cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
        self.submitted: list[Submitted] = []
        self.dirty: list[list[str]] = []
        monkeypatch.setattr(cluster.frontend.replica, "submit", self._submit)
        monkeypatch.setattr(cluster.frontend.replica.keys, "read_dirty", self._read_dirty)

    def _submit(self, request: Request) -> None:
        self.submitted.append(
            Submitted(request.kind, _lines(request.commands), dict(request.databases), request.responder)
        )

    def _read_dirty(self, commands: list[list[bytes]], databases: Mapping[int, int], now_ms: int) -> list[Reply]:
        self.dirty.append(_lines(commands))
        return [b"dirty"] * len(commands)

    def take(self) -> Submitted:
        [only] = self.submitted
        self.submitted = []
        return only


def _lines(commands: list[list[bytes]]) -> list[str]:
    return [b" ".join(argv).decode("latin-1") for argv in commands]


@pytest.fixture
def desk(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> Desk:
    return Desk(cluster, monkeypatch)


def send(client: Client, *lines: str) -> None:
    client.send(*(line.encode().split() for line in lines))


def replies(client: Client, count: int) -> list[Any]:
    got = [client.receive() for _ in range(count)]
    assert client.is_silent
    return got


OK = Simple("OK")


# ---- how a pipeline is executed


@pytest.mark.parametrize(
    ("lines", "kind"),
    [
        (["set a 1"], Kind.WRITE),
        (["get a"], Kind.READ),
        (["get a", "mget a b", "strlen a"], Kind.READ),
        (["get a", "set a 1", "get a"], Kind.WRITE),
        (["get a", "dirtyget a"], Kind.READ),
        (["dirtyget a", "GeT a", "SET a 1"], Kind.WRITE),
    ],
)
def test_the_strictest_command_decides_how_a_pipeline_is_executed(
    desk: Desk, client: Client, lines: list[str], kind: Kind
) -> None:
    send(client, *lines)
    request = desk.take()
    assert (request.kind, request.commands) == (kind, lines)
    request.answer(*[b"%d" % number for number in range(len(lines))])
    assert replies(client, len(lines)) == [b"%d" % number for number in range(len(lines))]


def test_dirty_reads_are_answered_at_once(desk: Desk, client: Client) -> None:
    send(client, "dirtyget a", "dirtyget b")
    assert desk.submitted == []
    assert desk.dirty == [["dirtyget a", "dirtyget b"]]
    assert replies(client, 2) == [b"dirty"] * 2


def test_a_client_has_one_pipeline_in_flight_at_a_time(desk: Desk, client: Client) -> None:
    """Commands that arrive while a pipeline is in flight wait, whatever they are. This keeps the replies in order."""
    send(client, "set a 1")
    send(client, "get a", "ping", "dirtyget a")
    assert client.is_silent
    assert desk.dirty == []
    desk.take().answer(OK)
    assert replies(client, 1) == [OK]
    client._cluster.run()
    request = desk.take()
    assert request.commands == ["get a", "dirtyget a"]
    request.answer(b"1", b"2")
    assert replies(client, 3) == [b"1", Simple("PONG"), b"2"]


@pytest.mark.parametrize(
    "lines",
    [["smembers s"], ["get a", "smembers s", "get b"], ["ping", "smembers s", "echo x", "get b", "ping"]],
    ids=["alone", "pipeline", "mixed"],
)
def test_other_clients_are_served_while_a_huge_reply_is_sent(
    desk: Desk, client: Client, cluster: Cluster, monkeypatch: pytest.MonkeyPatch, lines: list[str]
) -> None:
    monkeypatch.setattr(resp_encode, "WEIGHT_MAX", 10)
    monkeypatch.setattr(resp_encode, "_ITEMS_AT_ONCE", 10)
    members = [b"%d" % number for number in range(30)]
    answers: dict[str, Any] = {"smembers s": members, "ping": Simple("PONG")}
    replies = [answers.get(line, b"x") for line in lines]
    other = cluster.connect()
    client.send(*(line.encode().split() for line in lines))
    waiting: list[Any] = []
    call_in_turn = cluster.event_loop.call_in_turn
    with monkeypatch.context() as patch:
        patch.setattr(
            cluster.event_loop,
            "call_in_turn",
            lambda who: (waiting.append if isinstance(who, HugeReplySender) else call_in_turn)(who),
        )
        of_machine: dict[str, Reply] = {"smembers s": SetReply(LazyItems(len(members), lambda: members))}
        desk.take().answer(*(of_machine.get(line, b"x") for line in lines if line.startswith(("get", "sm"))))
        client.send(b"get c".split())
        pieces = 1
        while client.connection.busy:
            assert other.ask("ping") == Simple("PONG")
            waiting.pop().resume()
            pieces += 1
    assert pieces >= 4
    assert desk.submitted == []
    assert [client.receive() for _ in lines] == replies
    cluster.run()
    assert desk.take().commands == ["get c"]


@pytest.mark.slow
def test_long_pipelines_of_many_clients_hold_up_nobody_else(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """Once, a pass of the event loop executed all of them. With 300 clients that sent PING and did not read, others
    waited for seconds."""
    clients, other = [cluster.connect() for _ in range(20)], cluster.connect()
    assert other.ask("ping") == Simple("PONG")

    def read_clock() -> int:
        cluster.now_ms += HOLD_MS
        return cluster.now_ms

    monkeypatch.setattr(cluster.event_loop, "_read_clock", read_clock)
    for client in clients:
        client._socket.sendall(b"PING\r\n" * 1000)
    other.post([b"DIRTYGET", b"a"])
    while other.is_silent:
        cluster.step()
    assert sum(client.is_silent for client in clients) > 10
    cluster.run()
    assert all(client.receive() == Simple("PONG") for client in clients for _ in range(1000))


def test_a_client_disconnects_in_the_middle_of_a_huge_reply(desk: Desk, client: Client, cluster: Cluster) -> None:
    client.send(b"smembers s".split())
    item: Reply = b"x"
    desk.take().answer([item] * 3 * resp_encode.WEIGHT_MAX)
    client.connection.close("test")
    cluster.run()
    assert not cluster.event_loop.has_more
    assert not cluster.frontend.polling.clients


@pytest.mark.long
def test_pieces_wait_for_a_client_that_reads_slowly(
    make_cluster: Callable[..., Cluster], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only a small part of the value is copied into the output buffer at any time, however large the value is."""
    value = b"x" * 50_000_000
    cluster = make_cluster(client_pubsub_buffer_limit="3000000 0 0")
    desk, client = Desk(cluster, monkeypatch), cluster.connect()
    client.send(b"get a".split())
    desk.take().answer(value)
    cluster.run()
    assert 0 < client.connection.out_bytes < 3_000_000
    assert client.receive_bytes(50_000_013) == b"$50000000\r\n%b\r\n" % value
    assert not client.connection.closed
    assert not client.connection.busy


@pytest.mark.slow
def test_a_client_may_read_a_huge_reply_as_late_as_it_likes(
    make_cluster: Callable[..., Cluster], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only the memory limit can end a connection, never a long wait."""
    cluster = make_cluster()
    desk, client = Desk(cluster, monkeypatch), cluster.connect()
    client.send(b"get a".split())
    value = b"x" * 20_000_000
    desk.take().answer(value)
    cluster.advance(3_600_000, step_ms=60_000)
    assert client.connection.out_bytes < 3_000_000
    assert client.receive_bytes(len(value) + 13) == b"$20000000\r\n%b\r\n" % value
    send(client, "get b")
    desk.take().answer(b"next")
    assert replies(client, 1) == [b"next"]


def test_an_idle_client_keeps_no_command_in_memory(
    make_cluster: Callable[..., Cluster], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Once, each idle client kept its last pipeline. A thousand clients that had set large values took all memory, and
    no limit counted that."""
    cluster = make_cluster()
    desk, client = Desk(cluster, monkeypatch), cluster.connect()
    client.send([b"set", b"a", b"x" * 100_000])
    cluster.run()
    desk.take().answer(OK)
    assert replies(client, 1) == [OK]
    assert client.connection.pipeline == []


@pytest.mark.slow
def test_commands_sent_before_reading_a_huge_reply_are_executed_later(
    make_cluster: Callable[..., Cluster], monkeypatch: pytest.MonkeyPatch
) -> None:
    """A client asks for a large value, and sends a large value before it reads the reply. The member must go on
    receiving, or client and member would wait for each other for ever."""
    cluster = make_cluster()
    desk, client = Desk(cluster, monkeypatch), cluster.connect()
    value = b"x" * 10_000_000
    send(client, "get a")
    desk.take().answer(value)
    sent = encode_command([b"set", b"b", value]) + encode_command([b"ping"]) * 3000
    client._socket.setblocking(False)
    position = 0
    while position < len(sent):  # a client with a blocking socket starts to read only when everything is sent
        position += client._socket.send(sent[position : position + 100_000])
        cluster.run()
    client._socket.settimeout(10)
    assert desk.submitted == []
    assert client.connection.memory_bytes > 10_000_000
    assert cluster.frontend.limits.clients_bytes == client.connection.memory_bytes
    assert len(client.receive_bytes(len(value) + 13)) == len(value) + 13
    cluster.run()
    request = desk.take()
    assert len(request.commands[0]) > 10_000_000
    request.answer(OK)
    cluster.run()
    assert [client.receive() for _ in range(3001)] == [OK, *[Simple("PONG")] * 3000]
    cluster.run()
    assert cluster.frontend.limits.clients_bytes == 0


def test_commands_before_the_end_of_the_stream_are_executed(
    make_cluster: Callable[..., Cluster], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The client closes its half of the connection while replies are stuck. Its earlier commands are still
    executed."""
    cluster = make_cluster()
    desk, client = Desk(cluster, monkeypatch), cluster.connect()
    send(client, "get a")
    desk.take().answer(b"x" * 3_000_000)
    cluster.run()
    send(client, "get b")
    client._socket.shutdown(socket.SHUT_WR)
    cluster.run()
    assert desk.submitted == []
    client.receive_bytes(3_000_012)
    cluster.run()
    desk.take().answer(b"1")
    cluster.run()
    assert client.receive() == b"1"
    assert client.is_closed


def test_a_pipeline_has_a_limited_number_of_commands(
    make_cluster: Callable[..., Cluster], monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = make_cluster(client_turn_commands_max="3")
    desk, client = Desk(cluster, monkeypatch), cluster.connect()
    send(client, *(f"get {number}" for number in range(7)))
    sizes = []
    while desk.submitted:
        request = desk.take()
        sizes.append(len(request.commands))
        request.answer(*(line.split()[1].encode() for line in request.commands))
        cluster.run()
    assert (sum(sizes), max(sizes)) == (7, 3)
    assert replies(client, 7) == [b"%d" % number for number in range(7)]


def test_clients_with_long_pipelines_take_turns(
    make_cluster: Callable[..., Cluster], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each pass of the event loop takes at most one pipeline from each client, even if it is answered at once."""
    cluster = make_cluster(client_turn_commands_max="2")
    desk = Desk(cluster, monkeypatch)
    deep, other = cluster.connect(), cluster.connect()
    monkeypatch.setattr(cluster, "run", lambda: None)  # from here on, the test makes single passes
    send(deep, *["dirtyget deep"] * 12)
    for number in range(6):
        send(other, f"dirtyget other{number}")
        cluster.event_loop._pass(0.0)
        cluster.event_loop.send_all()
    assert [line for pipeline in desk.dirty for line in pipeline if "other" in line] == [
        f"dirtyget other{number}" for number in range(6)
    ]
    assert max(map(len, desk.dirty)) == 2
    assert sum(pipeline == ["dirtyget deep"] * 2 for pipeline in desk.dirty) == 6


# ---- the connection's own commands in a pipeline


def test_replies_of_connection_commands_keep_their_place(desk: Desk, client: Client) -> None:
    send(client, "ping", "set a 1", "echo x", "get a", "ping")
    request = desk.take()
    assert request.commands == ["set a 1", "get a"]
    assert client.is_silent
    request.answer(OK, b"1")
    assert replies(client, 5) == [Simple("PONG"), OK, b"x", b"1", Simple("PONG")]


def test_errors_keep_their_place_among_the_replies(desk: Desk, client: Client) -> None:
    send(client, "get", "set a 1", "nosuch", "get a")
    request = desk.take()
    assert (request.kind, request.commands) == (Kind.WRITE, ["set a 1", "get a"])
    request.answer(OK, b"1")
    first, second, third, fourth = replies(client, 4)
    assert first == Error("ERR wrong number of arguments for 'get' command")
    assert (second, fourth) == (OK, b"1")
    assert third.text.startswith("ERR unknown command 'nosuch'")


def test_each_command_uses_the_database_selected_before_it(desk: Desk, client: Client) -> None:
    send(client, "get a", "select 2", "get b", "get c", "select 0", "get d")
    request = desk.take()
    assert (request.commands, request.databases) == (["get a", "get b", "get c", "get d"], {1: 2, 2: 2})
    request.answer(b"a", b"b", b"c", b"d")
    assert replies(client, 6) == [b"a", OK, b"b", b"c", OK, b"d"]
    send(client, "select 3", "get e")
    desk.take().answer(b"e")
    send(client, "get f", "set g 1")
    assert desk.take().databases == {0: 3, 1: 3}


@pytest.mark.slow
@pytest.mark.parametrize("barrier", ["client list", "hello 2", "raft.status", "info", "config get p*", "command"])
def test_a_barrier_command_waits_for_all_commands_before_it(desk: Desk, client: Client, barrier: str) -> None:
    send(client, "set a 1", barrier, "get a", "echo end")
    request = desk.take()
    assert request.commands == ["set a 1"]
    assert client.is_silent
    request.answer(OK)
    client._cluster.run()
    request = desk.take()
    assert request.commands == ["get a"]
    request.answer(b"1")
    first, _, *rest = replies(client, 4)
    assert (first, rest) == (OK, [b"1", b"end"])


def test_quick_connection_commands_do_not_split_a_pipeline(desk: Desk, client: Client) -> None:
    """Each of them once split the pipeline, which took ten times as long as the command itself."""
    lines = ["client id", "client getname", "command count", "command info get", "config get port", "info server"]
    send(client, *(line for each in lines for line in ("set a 1", each)))
    request = desk.take()
    assert request.commands == ["set a 1"] * len(lines)
    request.answer(*[OK] * len(lines))
    assert replies(client, 2 * len(lines))[::2] == [OK] * len(lines)


def test_hello_changes_the_protocol_for_later_replies_only(desk: Desk, client: Client) -> None:
    send(client, "get a", "hello 3", "get b")
    desk.take().answer({b"k": 1.5})
    client._cluster.run()
    desk.take().answer({b"k": 1.5})
    first, second, third = replies(client, 3)
    assert first == [b"k", b"1.5"]
    assert second[b"proto"] == 3
    assert third == {b"k": 1.5}


# ---- CLIENT REPLY


def test_client_reply_off_hides_the_replies_of_the_machine(desk: Desk, client: Client) -> None:
    send(client, "client reply off", "set a 1", "get a", "ping", "nosuch", "client reply on", "get b")
    request = desk.take()
    assert request.commands == ["set a 1", "get a", "get b"]
    assert client.is_silent
    request.answer(OK, b"hidden", b"shown")
    assert replies(client, 2) == [OK, b"shown"]


def test_client_reply_skip_hides_only_the_next_reply(desk: Desk, client: Client) -> None:
    send(client, "client reply skip", "get a", "get b", "ping")
    request = desk.take()
    assert request.commands == ["get a", "get b"]
    request.answer(b"hidden", b"shown")
    assert replies(client, 2) == [b"shown", Simple("PONG")]
    send(client, "client reply skip", "ping", "get c")
    desk.take().answer(b"c")
    assert replies(client, 1) == [b"c"]


# ---- how a request can end


@pytest.mark.parametrize("call", ["on_not_done", "on_unknown"])
def test_an_error_for_the_whole_request_replaces_each_of_its_replies(desk: Desk, client: Client, call: str) -> None:
    send(client, "ping", "get a", "client id")
    getattr(desk.take().responder, call)(OUTCOME_UNKNOWN)
    client._cluster.run()
    assert replies(client, 3) == [Simple("PONG"), OUTCOME_UNKNOWN, client.connection.id]
    send(client, "get a", "get b")
    getattr(desk.take().responder, call)(OUTCOME_UNKNOWN)
    assert replies(client, 2) == [OUTCOME_UNKNOWN] * 2


@pytest.mark.parametrize("call", ["on_not_done", "on_unknown"])
def test_a_failover_can_close_connections_instead_of_sending_errors(desk: Desk, client: Client, call: str) -> None:
    """This is a choice of `client.failover_reply`. The client gets the replies to its earlier commands, and nothing
    else."""
    assert client.ask("config set client-failover-reply disconnect") == OK
    send(client, "get a")
    desk.take().answer(b"1")
    send(client, "set a 2", "get a")
    getattr(desk.take().responder, call)(OUTCOME_UNKNOWN)
    client._cluster.run()
    assert client.receive() == b"1"
    assert client.is_closed


def test_other_errors_close_no_connection(desk: Desk, client: Client) -> None:
    client.ask("config set client-failover-reply disconnect")
    send(client, "get a")
    desk.take().responder.on_not_done(Error("OOM why"))
    assert replies(client, 1) == [Error("OOM why")]


def test_replies_that_the_leader_has_encoded_are_passed_on(desk: Desk, client: Client) -> None:
    send(client, "get a", "get b")
    desk.take().responder.on_encoded([b"$1\r\nx\r\n", b":5\r\n"])
    assert replies(client, 2) == [b"x", 5]
    send(client, "echo 1", "get a", "nosuch", "get b")
    desk.take().responder.on_encoded([b"$1\r\nx\r\n", b":5\r\n"])
    first, second, _, fourth = replies(client, 4)
    assert (first, second, fourth) == (b"1", b"x", 5)


def test_each_command_is_redirected_to_the_leader_with_its_slot(
    make_cluster: Callable[..., Cluster], monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = make_cluster(voters=3)
    desk, client = Desk(cluster, monkeypatch), cluster.connect()
    send(client, "get foo", "ping", "set 123456789 x", "mset {foo}a 1 b 2", "dbsize", "get {}x", "get x{a}{b}")
    desk.take().responder.on_redirect(2)
    assert [reply.text for reply in replies(client, 7) if isinstance(reply, Error)] == [
        "MOVED 12182 127.0.0.1:7002",
        "MOVED 12739 127.0.0.1:7002",
        "MOVED 12182 127.0.0.1:7002",
        "MOVED 0 127.0.0.1:7002",
        "MOVED 10595 127.0.0.1:7002",
        "MOVED 15495 127.0.0.1:7002",
    ]


def test_an_answer_to_a_client_that_has_gone_is_dropped(desk: Desk, client: Client, cluster: Cluster) -> None:
    send(client, "set a 1")
    client.connection.close("test")
    desk.take().answer(OK)
    cluster.run()
    assert cluster.frontend.clients == {}


# ---- how a connection ends


def test_no_command_after_quit_runs_even_when_the_client_reads_slowly(desk: Desk, client: Client) -> None:
    assert isinstance(client.connection.sock, socket.socket)
    client.connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
    send(client, "get a")
    desk.take().answer(b"x" * 500_000)
    client.connection.event_loop.send_all()
    assert client.connection.out_bytes
    send(client, "quit", "set a 1")
    assert desk.submitted == []
    got = b""
    while data := client._socket.recv(65536):
        got += data
        client._cluster.run()
    assert got == b"$500000\r\n" + b"x" * 500_000 + b"\r\n+OK\r\n"
    assert desk.submitted == []


def test_a_protocol_error_is_reported_once_after_earlier_replies(desk: Desk, client: Client) -> None:
    client._socket.sendall(b"*2\r\n$3\r\nget\r\n$1\r\na\r\n*x\r\nmore")
    client._cluster.run()
    desk.take().answer(b"1")
    client._cluster.run()
    assert client.receive() == b"1"
    assert client.receive() == Error("ERR Protocol error: invalid multibulk length")
    assert client.is_closed


def test_the_end_of_the_stream_may_arrive_with_the_last_bytes(desk: Desk, client: Client) -> None:
    """The kernel reports both in one event, and does not report the end again."""
    client._socket.sendall(b"*2\r\n$3\r\nget\r\n$1\r\na\r\n")
    client._socket.shutdown(socket.SHUT_WR)
    client._cluster.run()
    desk.take().answer(b"1")
    client._cluster.run()
    assert client.receive() == b"1"
    assert client.is_closed


def test_a_client_that_stops_sending_still_gets_its_reply(desk: Desk, client: Client) -> None:
    send(client, "get a")
    client._socket.shutdown(socket.SHUT_WR)
    client._cluster.run()
    assert not client.connection.closed
    desk.take().answer(b"1")
    client._cluster.run()
    assert client.receive() == b"1"
    assert client.is_closed


@pytest.mark.parametrize("command", ["get a", "dirtyget a", "ping"])
def test_a_client_that_never_reads_is_closed_when_it_takes_too_much_memory(
    make_cluster: Callable[..., Cluster], monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    """This holds for replies from the log, from the local state and from the connection itself. Most of its commands
    are not executed."""
    cluster = make_cluster(client_query_buffer_bytes_max="1000000")
    desk, client = Desk(cluster, monkeypatch), cluster.connect()
    monkeypatch.setattr(cluster.frontend.replica.keys, "read_dirty", lambda *_: [b"x" * 10_000])
    line = "ping " + "x" * 10_000 if command == "ping" else command
    sent = 0
    while not client.connection.closed and sent < 100_000:
        client.send([*line.encode().split()])
        sent += 1
        if desk.submitted:
            desk.take().answer(b"x" * 10_000)
        if command != "ping" and client.connection.has_kept:
            client._socket.sendall(encode_command(line.encode().split()) * 1000)
    assert client.connection.closed
    assert cluster.frontend.stats.query_buffer_limit_disconnections == 1
    assert cluster.frontend.stats.commands < 1000
    assert cluster.frontend.limits.clients_bytes == 0


def test_the_memory_of_a_command_is_released_with_its_reply(desk: Desk, client: Client, cluster: Cluster) -> None:
    """The next small command must not count the memory of the large one again."""
    client.send([b"set", b"a", b"x" * 200_000])
    assert cluster.frontend.limits.clients_bytes > 200_000
    desk.take().answer(OK)
    assert replies(client, 1) == [OK]
    assert cluster.frontend.limits.clients_bytes == 0
    cluster.run()
    assert client.connection.can_take_fast_path
    send(client, "get a")
    client.connection.update_memory_usage()
    desk.take().answer(b"1")
    assert replies(client, 1) == [b"1"]
    assert cluster.frontend.limits.clients_bytes == 0


def test_a_subscriber_that_never_reads_is_closed(make_cluster: Callable[..., Cluster]) -> None:
    """Nobody can hold back published messages until the client has read, so its output would grow without limit."""
    cluster = make_cluster(client_pubsub_buffer_limit="65536 0 0")
    client = cluster.connect()
    assert client.ask("subscribe +switch-master")
    for _ in range(100):
        client.connection.send_message(b"+%b\r\n" % (b"x" * 10_000))
        cluster.run()
    assert client.connection.closed
    assert cluster.frontend.stats.output_buffer_limit_disconnections == 1


def test_the_largest_clients_are_closed_when_all_together_take_too_much(make_cluster: Callable[..., Cluster]) -> None:
    cluster = make_cluster(client_memory_max="1000000")
    small, large, spared, larger = (cluster.connect() for _ in range(4))
    assert spared.ask("client no-evict on") == OK
    for client, count in ((small, 2), (large, 5), (spared, 9), (larger, 8)):
        for part in range(count):
            client._socket.sendall((b"*9\r\n$60000\r\n" if not part else b"\r\n$60000\r\n") + b"x" * 60_000)
            cluster.run()
    assert cluster.frontend.limits.clients_bytes > 1_400_000
    cluster.frontend.on_tick()
    assert [client.connection.closed for client in (small, large, spared, larger)] == [False, False, False, True]
    assert cluster.frontend.stats.evicted_clients == 1
    assert cluster.frontend.limits.clients_bytes < 1_000_000


def test_one_spared_client_with_too_much_memory_costs_no_idle_client_its_connection(
    make_cluster: Callable[..., Cluster],
) -> None:
    """Once, all others were closed at each tick, and nobody could work with the member any more. Redis does the
    same."""
    cluster = make_cluster(client_memory_max="50000")
    idle, spared = cluster.connect(), cluster.connect()
    assert spared.ask("client no-evict on") == OK
    spared._socket.sendall(b"*9\r\n$60000\r\n" + b"x" * 55_000)
    cluster.run()
    assert cluster.frontend.limits.clients_bytes > 50_000
    cluster.frontend.on_tick()
    assert idle.ask("ping") == Simple("PONG")


def test_a_command_that_never_ends_is_cut_off(make_cluster: Callable[..., Cluster]) -> None:
    cluster = make_cluster(client_query_buffer_bytes_max=str(256 * 1024))
    client = cluster.connect()
    client._socket.sendall(b"*1000\r\n$60000\r\n")
    for _ in range(5):
        assert not client.connection.closed
        client._socket.sendall(b"x" * 60_000 + b"\r\n$60000\r\n")
        cluster.run()
    assert client.connection.closed
    assert cluster.frontend.stats.query_buffer_limit_disconnections == 1
