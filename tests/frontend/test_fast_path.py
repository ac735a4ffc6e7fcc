"""The commands that several clients send in one pass become one request. Each client gets its own reply."""

from collections.abc import Callable
from typing import Any

import pytest

from raftkv.commands.command import Kind
from raftkv.commands.failures import OUTCOME_UNKNOWN
from raftkv.commands.replies import Error, Reply, Simple
from raftkv.frontend import fast_path
from raftkv.raft.messages import HeartbeatReply
from raftkv.wire import resp_encode
from tests.frontend.test_connection import Desk
from tests.support.cluster import Client, Cluster

OK = Simple("OK")


@pytest.fixture
def desk(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> Desk:
    return Desk(cluster, monkeypatch)


def idle(cluster: Cluster, count: int, resp3: bool = False) -> list[Client]:
    """Connect clients that have received a reply and have nothing else to do. Their next commands may take the fast
    path."""
    clients = [cluster.connect(resp3) for _ in range(count)]
    for client in clients:
        assert client.ask("ping") == Simple("PONG")
    cluster.run()  # the kernel first reports that each socket is writable; later events only come from new commands
    assert all(client.connection.can_take_fast_path for client in clients)
    return clients


def post(clients: list[Client], *lines: str) -> None:
    """Let each client send one command before the event loop looks at any of them."""
    for client, line in zip(clients, lines, strict=True):
        client.post(line.encode().split())
    clients[0]._cluster.run()


def received(clients: list[Client]) -> list[Any]:
    found = [client.receive() for client in clients]
    assert all(client.is_silent for client in clients)
    clients[0]._cluster.run()
    return found


def test_commands_of_one_pass_become_one_request_of_each_kind(desk: Desk, cluster: Cluster) -> None:
    clients = idle(cluster, 6)
    clients[4].connection.db = 3
    post(clients, "get a", "set b 1", "dirtyget c", "get d", "get e", "incr f")
    writes, reads = desk.submitted
    assert (writes.kind, writes.commands, writes.databases) == (Kind.WRITE, ["set b 1", "incr f"], {})
    assert (reads.kind, reads.commands, reads.databases) == (Kind.READ, ["get a", "get d", "get e"], {2: 3})
    reads.answer(b"a", None, b"e")
    writes.answer(OK, 7)
    assert received(clients) == [b"a", OK, b"dirty", None, b"e", 7]
    assert cluster.frontend.stats.commands == 12
    assert clients[5].connection.last_command == b"incr"
    assert all(client.connection.can_take_fast_path and not client.connection.busy for client in clients)


def test_only_a_single_whole_command_of_the_machine_takes_the_fast_path(desk: Desk, cluster: Cluster) -> None:
    clients = idle(cluster, 6)
    clients[4]._socket.sendall(b"*2\r\n$3\r\nGET\r\n$1\r\n")
    clients[5]._socket.sendall(b"get h\r\n")
    post(clients[:4], "get a", "ping", "get", "nosuch b")
    together, inline = desk.submitted
    assert (inline.commands, together.commands) == (["get h"], ["get a"])
    inline.answer(b"h")
    together.answer(b"a")
    a, pong, arity, unknown, h = received([*clients[:4], clients[5]])
    assert (a, pong, h) == (b"a", Simple("PONG"), b"h")
    assert arity == Error("ERR wrong number of arguments for 'get' command")
    assert unknown.text.startswith("ERR unknown command 'nosuch'")
    desk.submitted = []
    clients[4]._socket.sendall(b"x\r\n")
    cluster.run()
    desk.take().answer(b"whole")
    assert received(clients[4:5]) == [b"whole"]


def pipeline(client: Client, *lines: str) -> None:
    """The client sends several commands at once, before anybody looks."""
    client.post(*(line.encode().split() for line in lines))


def test_short_pipelines_and_single_commands_become_one_request(desk: Desk, cluster: Cluster) -> None:
    clients = idle(cluster, 4)
    clients[1].connection.db = 3
    pipeline(clients[0], "get a", "get b")
    pipeline(clients[1], "get c", "mget d e")
    pipeline(clients[2], "get f")
    pipeline(clients[3], "get g", "set h 1")
    cluster.run()
    writes, reads = desk.submitted
    assert (writes.kind, writes.commands) == (Kind.WRITE, ["get g", "set h 1"])
    assert (reads.kind, reads.commands) == (Kind.READ, ["get a", "get b", "get c", "mget d e", "get f"])
    assert reads.databases == {2: 3, 3: 3}
    reads.answer(b"a", None, b"c", [b"d", None], b"f")
    writes.answer(b"g", OK)
    assert [clients[0].receive(), clients[0].receive()] == [b"a", None]
    assert [clients[1].receive(), clients[1].receive()] == [b"c", [b"d", None]]
    assert [clients[2].receive(), clients[3].receive(), clients[3].receive()] == [b"f", b"g", OK]
    assert all(client.is_silent for client in clients)
    assert clients[3].connection.last_command == b"set"


def test_other_pipelines_take_the_slow_path(desk: Desk, cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """They have a command of the connection, a long one, or one that does not exist."""
    monkeypatch.setattr(fast_path, "COST_MAX", -1)
    clients = idle(cluster, 3)
    pipeline(clients[0], "get a", "select 0")
    pipeline(clients[1], "get b", "getrange b 0 1")
    pipeline(clients[2], "get c", "publish x y")
    cluster.run()
    assert [request.commands for request in desk.submitted] == [["get a"], ["get b", "getrange b 0 1"], ["get c"]]
    for request in desk.submitted:
        request.answer(*[b"x"] * len(request.commands))
    cluster.run()
    assert [clients[0].receive(), clients[0].receive()] == [b"x", OK]
    assert [clients[1].receive(), clients[1].receive()] == [b"x", b"x"]
    assert [clients[2].receive(), clients[2].receive()] == [b"x", 0]


def test_input_after_a_full_buffer_of_whole_commands_is_read(cluster: Cluster) -> None:
    """The kernel does not report it again. The fast path relies on `whole_commands` to refuse so much input."""
    [client] = idle(cluster, 1)
    command = b"*2\r\n$3\r\nGET\r\n$44\r\n%b\r\n" % (b"k" * 44)
    count, rest = divmod(fast_path.RECEIVE_BYTES, len(command))
    assert not rest
    client._socket.sendall(command * (count + 1))
    cluster.run()
    assert cluster.frontend.stats.traffic.received_bytes >= len(command) * (count + 1)
    assert [client.receive() for _ in range(count + 1)] == [None] * (count + 1)


def test_pipelines_that_fail_together(desk: Desk, cluster: Cluster) -> None:
    clients = idle(cluster, 2)
    for client in clients:
        pipeline(client, "set a 1", "set b 1")
    cluster.run()
    desk.take().responder.on_not_done(Error("TRYAGAIN why"))
    for client in clients:
        assert [client.receive(), client.receive()] == [Error("TRYAGAIN why")] * 2
        pipeline(client, "set a 1", "set b 1")
    cluster.run()
    desk.take().responder.on_encoded([b"+OK\r\n", b":1\r\n", b":2\r\n", b":3\r\n"])
    assert [client.receive() for client in clients for _ in range(2)] == [OK, 1, 2, 3]


def test_a_huge_reply_in_a_pipeline(desk: Desk, cluster: Cluster) -> None:
    clients = idle(cluster, 2)
    item: Reply = b"x"
    huge = [item] * 2 * resp_encode.WEIGHT_MAX
    pipeline(clients[0], "get a", "smembers b")
    pipeline(clients[1], "get c", "get d")
    cluster.run()
    desk.take().answer(b"a", huge, b"c", b"d")
    assert [clients[1].receive(), clients[1].receive(), clients[0].receive()] == [b"c", b"d", b"a"]
    assert clients[0].receive_bytes(len(huge) * 7 + len(b"*32768\r\n")).startswith(b"*32768\r\n$1\r\nx\r\n")


def test_a_large_batch_is_divided(desk: Desk, cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """An entry that does not fit into one message would never reach the other members."""
    monkeypatch.setattr(fast_path, "BATCH_BYTES_MAX", 50)
    post(idle(cluster, 5), *["set key 1"] * 5)
    assert [len(request.commands) for request in desk.submitted] == [2, 2, 1]


def test_a_command_without_a_name_joins_no_batch(desk: Desk, cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """It once counted as another command like the one before, and joined a batch that was submitted already."""
    monkeypatch.setattr(fast_path, "BATCH_BYTES_MAX", 10)
    clients = idle(cluster, 2)
    clients[0].post([b"DBSIZE"])
    clients[1].post([b""])
    cluster.run()
    assert desk.take().commands == ["DBSIZE"]
    assert clients[1].receive().text.startswith("ERR unknown command")


def test_a_long_command_goes_alone(desk: Desk, cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """A batch without any command was once forwarded. That ended the link of the member that forwarded it."""
    clients = idle(cluster, 2)
    post(clients, "getrange a 0 1", "setbit b 7 1")
    assert [request.commands for request in desk.submitted] == [["setbit b 7 1"], ["getrange a 0 1"]]
    for request in desk.submitted:
        request.answer(0)
    received(clients)
    desk.submitted = []
    monkeypatch.setattr(fast_path, "COST_MAX", -1)
    post(clients, "getrange a 0 1", "setbit b 7 1")
    assert [request.commands for request in desk.submitted] == [["getrange a 0 1"], ["setbit b 7 1"]]


def test_long_commands_of_many_clients_become_several_requests(
    desk: Desk, cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If 10,000 commands of one millisecond each were one request, the member would do nothing else for ten seconds."""
    monkeypatch.setattr(fast_path, "PIPELINE_COST_MAX", 130)
    clients = idle(cluster, 4)
    post(clients, *["setbit b 131071 1"] * 4)
    assert sorted(len(request.commands) for request in desk.submitted) == [1, 1, 2]


def test_clients_of_both_protocols(desk: Desk, cluster: Cluster) -> None:
    clients = [*idle(cluster, 2), *idle(cluster, 2, resp3=True)]
    post(clients, "get a", "get b", "get c", "get d")
    old, new = desk.submitted
    assert (old.responder.resp3, new.responder.resp3) == (False, True)
    old.answer(None, b"b")
    new.answer(None, 1.5)
    cluster.event_loop.send_all()
    assert [client._file.readline() for client in clients] == [b"$-1\r\n", b"$1\r\n", b"_\r\n", b",1.5\r\n"]


def test_a_client_that_leaves_or_sends_more_does_not_disturb_its_batch(desk: Desk, cluster: Cluster) -> None:
    clients = idle(cluster, 4)
    post(clients, "get a", "get b", "get c", "get d")
    request = desk.take()
    clients[0].connection.close("test")
    clients[1].send([b"get", b"more"])
    clients[2].close()
    cluster.run()
    request.answer(b"a", b"b", b"c", b"d")
    assert received([clients[1], clients[3]]) == [b"b", b"d"]
    cluster.run()
    desk.take().answer(b"more")
    assert received([clients[1]]) == [b"more"]
    assert clients[2].connection.closed


def test_long_values_reach_idle_clients_and_those_that_have_sent_more(desk: Desk, cluster: Cluster) -> None:
    clients = idle(cluster, 2)
    values = [letter * resp_encode.UNCOPIED_BYTES_MIN for letter in (b"a", b"b")]
    post(clients, "get a", "get b")
    request = desk.take()
    post(clients[1:], "get more")
    request.answer(*values)
    assert received(clients) == values


def test_a_huge_reply_among_small_ones(desk: Desk, cluster: Cluster) -> None:
    clients = idle(cluster, 3)
    item: Reply = b"x"
    huge = [item] * 2 * resp_encode.WEIGHT_MAX
    post(clients, "get a", "smembers b", "get c")
    desk.take().answer(b"a", huge, b"c")
    assert received([clients[0], clients[2]]) == [b"a", b"c"]
    assert clients[1].receive_bytes(len(huge) * 7 + len(b"*32768\r\n")).startswith(b"*32768\r\n$1\r\nx\r\n")


def test_a_client_that_does_not_read_and_the_others_are_served(
    make_cluster: Callable[..., Cluster], monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = make_cluster()
    desk = Desk(cluster, monkeypatch)
    clients = idle(cluster, 3)
    value = b"x" * 900_000
    post(clients, "get a", "get b", "get c")
    desk.take().answer(b"a", value, b"c")
    assert received([clients[0], clients[2]]) == [b"a", b"c"]
    assert clients[1].connection.has_kept
    assert not clients[1].connection.can_take_fast_path
    assert clients[1].receive_bytes(len(value) + 11) == b"$900000\r\n" + value + b"\r\n"
    clients[1].send([b"get", b"d"])
    desk.take().answer(b"d")
    assert received([clients[1]]) == [b"d"]
    assert clients[1].connection.can_take_fast_path


@pytest.mark.parametrize("call", ["on_not_done", "on_unknown"])
def test_an_error_for_the_whole_batch_reaches_each_client(desk: Desk, cluster: Cluster, call: str) -> None:
    clients = idle(cluster, 3)
    post(clients, "set a 1", "set b 1", "incr c")
    getattr(desk.take().responder, call)(OUTCOME_UNKNOWN)
    assert received(clients) == [OUTCOME_UNKNOWN] * 3
    stats = cluster.frontend.stats
    assert (stats.commands_not_done, stats.commands_unknown) == ((3, 0) if call == "on_not_done" else (0, 3))
    post(clients, "get a", "get b", "get c")
    desk.take().answer(b"a", b"b", b"c")
    assert received(clients) == [b"a", b"b", b"c"]


def test_replies_that_the_leader_has_encoded(desk: Desk, cluster: Cluster) -> None:
    clients = idle(cluster, 3)
    post(clients, "get a", "get b", "get c")
    desk.take().responder.on_encoded([b"$1\r\nx\r\n", b":5\r\n", b"-ERR no\r\n"])
    assert received(clients) == [b"x", 5, Error("ERR no")]


def test_each_client_of_a_batch_is_redirected_to_the_leader(
    make_cluster: Callable[..., Cluster], monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = make_cluster(voters=3)
    desk = Desk(cluster, monkeypatch)
    clients = idle(cluster, 2)
    post(clients, "get foo", "get 123456789")
    desk.take().responder.on_redirect(2)
    assert received(clients) == [Error("MOVED 12182 127.0.0.1:7002"), Error("MOVED 12739 127.0.0.1:7002")]


@pytest.mark.slow
@pytest.mark.parametrize("at", [1, 2], ids=["leader", "follower"])
def test_batches_in_a_cluster_of_three(make_cluster: Callable[..., Cluster], at: int) -> None:
    """Twenty clients write and read several times, each with a key of its own."""
    cluster = make_cluster(voters=3, at=at)
    clients = idle(cluster, 20)
    for turn in range(3):
        post(clients, *(f"set key{number} {turn}-{number}" for number in range(20)))
        assert received(clients) == [OK] * 20
        post(clients, *(f"get key{(number + turn) % 20}" for number in range(20)))
        assert received(clients) == [b"%d-%d" % (turn, (number + turn) % 20) for number in range(20)]


def test_a_later_read_waits_for_the_next_round(make_cluster: Callable[..., Cluster]) -> None:
    """The members may have answered the first round before this read arrived. Another leader could have accepted a
    write in between, so the read needs a round of its own."""
    cluster = make_cluster(voters=3)
    node = cluster.frontend.replica.node
    clients = idle(cluster, 21)
    lines = [f"get key{number}" for number in range(20)]
    post(clients[:20], *lines)
    received(clients[:20])
    cluster.cut_off = {2, 3}
    post(clients[:20], *lines)
    begun = node.round
    assert node.confirmed_round < begun
    post(clients[20:], "get late")
    assert clients[20].is_silent
    cluster.cut_off = set()
    for peer in (2, 3):
        cluster.replicas[1].on_message(peer, HeartbeatReply(node.term, begun))
    cluster.frontend.replica.reads.serve()
    assert received(clients[:20]) == [None] * 20
    assert node.round == begun + 1, "the later read has started a second round"
    assert clients[20].receive() is None
