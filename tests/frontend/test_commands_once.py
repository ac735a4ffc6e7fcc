"""RAFT.SESSION and RAFT.ONCE as clients see them: on the leader and through a follower, in RESP2 and RESP3."""

from collections.abc import Callable

import pytest

from raftkv.commands.command import Kind
from raftkv.commands.replies import OK, Error, Simple
from raftkv.replica.request import INTERNAL, Request
from tests.support.cluster import Client, Cluster

MakeCluster = Callable[..., Cluster]


@pytest.fixture(params=[1, 2], ids=["leader", "follower"])
def through(request: pytest.FixtureRequest, make_cluster: MakeCluster) -> Cluster:
    return make_cluster(voters=3, at=request.param)


def open_session(client: Client) -> int:
    session = client.ask("RAFT.SESSION OPEN")
    assert isinstance(session, int)
    return session


def test_a_pipeline_may_mix_numbered_and_other_commands(through: Cluster) -> None:
    client = through.connect()
    session = open_session(client)
    assert client.pipeline(
        "SET a 1", f"RAFT.ONCE {session} 1 INCR a", f"RAFT.ONCE {session} 1 INCR a", "GET a", "INCR a", "PING", "NOSUCH"
    )[:6] == [OK, 2, 2, b"2", 3, Simple("PONG")]
    assert [client.ask(f"raft.once {session} {seq} APPEND b x") for seq in (2, 3, 2)] == [1, 2, 1]


def test_stored_replies_are_encoded_for_the_client_that_asks(through: Cluster) -> None:
    old, new = through.connect(), through.connect(resp3=True)
    session = open_session(old)
    line = f"RAFT.ONCE {session} 1 SET a 1 GET"
    assert old.ask(line) is None
    new.send(line.encode().split())
    assert new.receive() is None
    old.ask("SET a x")
    info = new.ask(f"RAFT.SESSION INFO {session}")
    assert info[b"newest"] == 1
    assert old.ask(f"RAFT.SESSION INFO {session}")[:2] == [b"ttl_ms", 60_000]


def test_the_selected_database_is_that_of_the_inner_command(through: Cluster) -> None:
    client = through.connect()
    session = open_session(client)
    assert client.pipeline("SELECT 3", f"RAFT.ONCE {session} 1 SET a 3", "GET a", "SELECT 0", "GET a") == [
        OK,
        OK,
        b"3",
        OK,
        None,
    ]


def test_a_refused_command_does_not_affect_others_and_is_not_in_the_log(through: Cluster) -> None:
    client = through.connect()
    session = open_session(client)
    before = through.replicas[1].node.log.last_index
    replies = client.pipeline(
        "SET a 1", f"RAFT.ONCE {session} 1 GET a", "INCR a", f"RAFT.ONCE {session} 1 INCR", "GET a"
    )
    assert replies[0::2] == [OK, 2, b"2"]
    assert "does not write" in replies[1].text
    assert replies[3] == Error("ERR wrong number of arguments for 'incr' command")
    assert through.replicas[1].node.log.last_index == before + 1
    assert isinstance(client.ask("RAFT.ONCE x 1 INCR a"), Error)
    assert through.replicas[1].node.log.last_index == before + 1
    assert client.ask(f"RAFT.ONCE {session} 1 INCR a") == 3, "the refused command has not used up number 1"


def test_client_reply_off_hides_the_replies(through: Cluster) -> None:
    client = through.connect()
    session = open_session(client)
    client.send([b"CLIENT", b"REPLY", b"SKIP"], f"RAFT.ONCE {session} 1 INCR a".encode().split(), [b"GET", b"a"])
    assert client.receive() == b"1"
    assert client.is_silent


def test_clients_cannot_send_internal_commands(cluster: Cluster, client: Client) -> None:
    assert client.ask("RAFT.VERSION 9").text.startswith("ERR unknown command")
    assert client.ask("RAFT.LIMITS 1 1 1 1 1").text.startswith("ERR unknown command")
    heard: list[object] = []

    class IgnoringResponder:
        resp3 = remote = readonly = False

        def on_replies(self, replies: list[object], start: int, stop: int) -> None:
            heard.extend(replies[start:stop])

    replica = cluster.replicas[1]
    for system in (True, False):
        commands = [[b"RAFT.VERSION", b"99"], [b"SET", b"a", b"1"], [b"raft.session", b"open"], []]
        replica.submit(Request(Kind.WRITE, commands, {}, 10, IgnoringResponder(), INTERNAL, system))  # type: ignore[arg-type]
    replica.submit(Request(Kind.WRITE, [[b"RAFT.SESSION", b"OPEN"]], {}, 10, IgnoringResponder(), INTERNAL, True))  # type: ignore[arg-type]
    cluster.run()
    unknown = [isinstance(reply, Error) and reply.text.startswith("ERR unknown command") for reply in heard]
    assert unknown == [True, False, False, True, True, False, True, True, False]
    assert replica.system_machine.version < 99


def test_the_commands_are_in_the_command_table(client: Client) -> None:
    [once, session] = client.ask("COMMAND INFO raft.once raft.session")
    assert (once[:2], session[:2]) == ([b"raft.once", -4], [b"raft.session", -2])
    docs = client.ask("COMMAND DOCS raft.session")
    assert b"raft.session|open" in docs[1][docs[1].index(b"subcommands") + 1]
    assert client.ask("RAFT.ONCE 1 2") == Error("ERR wrong number of arguments for 'raft.once' command")


def test_all_members_use_the_leaders_limits(make_cluster: MakeCluster) -> None:
    three = make_cluster(voters=3, session_sessions_max="2", session_replies_max="7")
    three.advance(100)
    assert {replica.system_machine.sessions.limits.replies_max for replica in three.replicas.values()} == {7}
    fill(three.connect(), 2)
    assert three.connect().ask("RAFT.SESSION OPEN").text.startswith("SESSIONSFULL 2 ")


def fill(client: Client, count: int) -> list[int]:
    """Open sessions that live for a day, and use each of them."""
    sessions = [client.ask("RAFT.SESSION OPEN TTL 86400000") for _ in range(count)]
    assert [client.ask(f"RAFT.ONCE {session} 1 INCR a") for session in sessions] == list(range(1, count + 1))
    return sessions


def test_one_client_cannot_take_all_sessions(make_cluster: MakeCluster) -> None:
    """Otherwise everybody else would get SESSIONSFULL for a day."""
    three = make_cluster(voters=3, at=2, session_sessions_max="3")
    client, greedy = three.connect(), three.connect()
    [session] = fill(client, 1)
    for _ in range(2):
        opened = greedy.pipeline(*["RAFT.SESSION OPEN TTL 86400000"] * 8)
        assert sum(isinstance(each, int) for each in opened) == 2
        other = open_session(client)
        assert client.ask(f"RAFT.ONCE {other} 1 SET b 1") == OK
        assert client.ask(f"RAFT.ONCE {session} 1 INCR a") == 1, "a session that was used gives way to nobody"
        assert client.ask(f"RAFT.SESSION CLOSE {other}") == OK


def test_sessions_give_way_when_nobody_has_used_them_for_long(make_cluster: MakeCluster) -> None:
    three = make_cluster(voters=3, session_sessions_max="2", session_ttl_ms="500")
    client = three.connect()
    old, kept = fill(client, 2)
    three.advance(400)
    assert client.ask(f"RAFT.SESSION KEEPALIVE {kept}") == OK
    assert client.ask("RAFT.SESSION OPEN").text.startswith("SESSIONSFULL")
    three.advance(100)
    open_session(client)
    assert client.ask(f"RAFT.ONCE {kept} 1 INCR a") == 2
    assert client.ask(f"RAFT.ONCE {old} 1 INCR a").text.startswith("NOSESSION")


def test_the_session_of_a_client_that_waits_stays_open(make_cluster: MakeCluster) -> None:
    three = make_cluster(voters=3, at=2, session_sessions_max="2")
    client, waiting = three.connect(), three.connect()
    session = open_session(waiting)
    waiting.send([b"RAFT.ONCE", b"%d" % session, b"1", b"BLPOP", b"q", b"0"])
    assert waiting.is_silent
    assert open_session(client) != open_session(client)
    client.ask("RPUSH q a")
    assert waiting.receive() == [b"q", b"a"]


def test_sessions_expire_in_an_idle_cluster(make_cluster: MakeCluster) -> None:
    three = make_cluster(voters=3)
    client = three.connect(resp3=True)
    client.ask("RAFT.SESSION OPEN TTL 200")
    assert client.ask("RAFT.STATUS")[b"sessions"] == 1
    three.advance(2500)
    last = three.replicas[1].node.log.last_index
    assert [len(replica.system_machine.sessions.table) for replica in three.replicas.values()] == [0, 0, 0]
    three.advance(2500)
    assert three.replicas[1].node.log.last_index == last, "nothing more is written when all sessions have expired"


def test_a_restart_restores_the_sessions_from_the_log(cluster: Cluster, client: Client) -> None:
    session = open_session(client)
    client.ask(f"RAFT.ONCE {session} 1 INCR a")
    old = cluster.replicas[1]
    replayed = cluster.replayed(1)
    assert replayed.system_machine.digest() == old.system_machine.digest()
    assert replayed.machine.state_hash() == old.machine.state_hash()
