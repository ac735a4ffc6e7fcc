"""CLIENT LIST, KILL, PAUSE, UNPAUSE and UNBLOCK cover the clients of all members."""

import re
import socket
from types import SimpleNamespace

import pytest

from raftkv.commands.replies import OK, Error, NullArray, Verbatim
from raftkv.frontend.frontend import MUST_NOT_WAIT
from raftkv.frontend.peer_calls import SILENCE_MS_MAX
from raftkv.wire.peer import PeerCall
from tests.support.redis_server import RespConnection, start_redis_server

UNKNOWN_THERE = "The outcome there is unknown: send the command there, or repeat it later"


@pytest.fixture
def three(make_cluster):
    return make_cluster(voters=3).open_all()


@pytest.fixture(params=["one shard", pytest.param("two shards", marks=pytest.mark.slow)])
def spread(request, make_cluster):
    """A cluster, and a client of its last member."""
    cluster = make_cluster(voters=3)
    if request.param == "two shards":
        cluster.add_group(2, [4, 5])
        cluster.forget_closed_clients()
        cluster.clients[0].connection.close("not needed")
    return cluster.open_all(), cluster.connect(at=max(cluster.replicas))


def names(listed):
    return re.findall(r" name=(\S*)", listed.decode())


def named(cluster, name, at):
    client = cluster.connect(at=at)
    assert client.ask(f"CLIENT SETNAME {name}") == OK
    return client


def test_a_disabled_user_is_killed_at_every_member(spread):
    cluster, far = spread
    operator, near, bystander = cluster.connect(), cluster.connect(), cluster.connect(at=2)
    assert operator.ask("ACL SETUSER bob on >pw ~* +@all") == OK
    assert [far.ask("AUTH bob pw"), near.ask("AUTH bob pw"), operator.ask("ACL SETUSER bob off")] == [OK] * 3
    assert operator.ask("CLIENT KILL USER bob") == 2
    assert (far.is_closed, near.is_closed, bystander.connection.closed) == (True, True, False)


def test_a_pause_holds_at_every_member_until_any_member_ends_it(spread):
    cluster, far = spread
    assert cluster.connect().ask("CLIENT PAUSE 60000 WRITE") == OK
    assert far.ask("GET a") is None
    far.send([b"SET", b"a", b"1"])
    cluster.advance(300)
    assert far.is_silent
    assert cluster.connect(at=2).ask("CLIENT UNPAUSE") == OK
    assert far.wait(500) == OK
    assert cluster.connect().ask("SET a 2") == OK


def test_a_pause_ends_by_itself_at_every_member(three):
    far = three.connect(at=3)
    assert three.connect().ask("CLIENT PAUSE 300") == OK
    far.send([b"GET", b"a"])
    three.advance(250)
    assert far.is_silent
    assert far.wait(200) is None


def test_the_list_has_the_clients_of_every_member(spread):
    cluster, far = spread
    far.ask("CLIENT SETNAME far")
    asker, second = named(cluster, "asker", 1), named(cluster, "second", 2)
    assert sorted(names(asker.ask("CLIENT LIST"))) == ["asker", "far", "second"]
    assert names(asker.ask("CLIENT LIST NAME far")) == ["far"]
    ids = [each.connection.id for each in (far, asker, second)]
    assert names(asker.ask("CLIENT LIST ID {} 7 {} {}".format(*ids))) == ["far", "asker", "second"]
    assert isinstance(cluster.connect(resp3=True).ask("CLIENT LIST"), Verbatim)


@pytest.mark.parametrize(
    ("reason", "reply"), [("", NullArray()), ("ERROR", Error("UNBLOCKED client unblocked via CLIENT UNBLOCK"))]
)
def test_a_client_of_another_member_is_unblocked(spread, reason, reply):
    cluster, far = spread
    operator, line = cluster.connect(), f"CLIENT UNBLOCK {far.connection.id} {reason}"
    assert operator.pipeline(line, "CLIENT UNBLOCK 7") == [0, 0]
    far.send([b"BLPOP", b"q", b"0"])
    cluster.advance(100)
    assert operator.ask(line) == 1
    assert far.wait() == reply


def test_one_client_is_killed_by_its_id_or_address(three):
    operator, first, second = three.connect(), three.connect(at=2), three.connect(at=3)
    second.connection.address = "10.0.0.9:1"
    assert operator.pipeline(f"CLIENT KILL ID {first.connection.id}", "CLIENT KILL 10.0.0.9:1") == [1, OK]
    assert (first.is_closed, second.is_closed) == (True, True)
    assert operator.pipeline("CLIENT KILL ID 7", "CLIENT KILL 10.0.0.9:1") == [0, Error("ERR No such client")]


def test_a_client_that_kills_itself_gets_the_count_first(three):
    operator, far = three.connect(), three.connect(at=3)
    operator.send(b"PING a".split(), b"CLIENT KILL TYPE normal SKIPME no".split(), b"SET a 1".split())
    assert [operator.receive(), operator.receive(), operator.is_closed, far.is_closed] == [b"a", 2, True, True]
    assert three.connect().ask("GET a") is None


def test_a_client_that_has_closed_its_sending_side_gets_the_list(three):
    asker, _ = named(three, "asker", 1), named(three, "far", 3)
    asker.post([b"CLIENT", b"LIST"])
    asker._socket.shutdown(socket.SHUT_WR)
    assert names(asker.wait()) == ["asker", "far"]


def test_wrong_arguments_reach_no_other_member(three):
    operator, far = three.connect(), three.connect(at=3)
    lines = ["CLIENT KILL TYPE normal USER nobody", "CLIENT PAUSE 1000 foo", "CLIENT PAUSE x", "CLIENT UNBLOCK 1 x"]
    assert all(isinstance(reply, Error) for reply in operator.pipeline(*lines))
    assert far.ask("SET a 1") == OK


@pytest.mark.parametrize("line", ["CLIENT", "CLIENT KILL", "CLIENT PAUSE", "CLIENT UNBLOCK", "CLIENT SETNAME a"])
def test_a_malformed_call_gets_an_error(three, line):
    replies = []
    call = PeerCall("clients", [line.encode().split()], b"default", 0, resp3=False)
    three.frontend.procedures.peers.call(2, call, replies.append)
    three.run()
    assert [reply.data for reply in replies] == [b"-ERR syntax error\r\n"]


def test_a_long_list_of_another_member_is_made_over_several_ticks(three, monkeypatch):
    monkeypatch.setattr("raftkv.frontend.handlers.all_clients.LINES_AT_ONCE", 2)
    monkeypatch.setattr("raftkv.frontend.peer_call_server.PIECE_BYTES", 500)
    for number in range(5):
        named(three, number, 3)
    asker = named(three, "asker", 1)
    asker.send([b"CLIENT", b"LIST"])
    assert asker.is_silent
    assert names(asker.wait()) == ["asker", *"01234"]


@pytest.mark.slow
def test_a_member_that_catches_up_from_a_snapshot_is_covered(make_cluster):
    """Member 3 does not know the user yet, and its clients must still be listed and killed."""
    cluster = make_cluster(voters=3, snapshot_log_entries_max="5", storage_log_cache_bytes_max="0").open_all()
    cluster.does_jobs = True
    operator, before, after = cluster.connect(), named(cluster, "before", 3), named(cluster, "after", 3)
    cluster.cut_off = {3}
    assert operator.pipeline("ACL SETUSER admin on >pw ~* +@all", "AUTH admin pw") == [OK, OK]
    leader, away = cluster.replicas[1].node.log, cluster.replicas[3].node.log
    while leader.snapshot_index <= away.last_index:
        operator.ask("INCR b")
        cluster.advance(50)
    cluster.replicas[3].on_message = lambda *_: None
    cluster.cut_off_only(set())
    assert operator.pipeline("CLIENT KILL NOT-USER admin NAME before", "CLIENT PAUSE 60000 WRITE") == [1, OK]
    assert (before.is_closed, away.snapshot_index) == (True, 0)
    del cluster.replicas[3].on_message
    cluster.cut_off_only({3})
    cluster.cut_off_only(set())
    cluster.advance(3000)
    assert away.snapshot_index
    after.send(b"SET a 1".split())
    cluster.advance(100)
    assert after.is_silent
    assert names(operator.ask("CLIENT LIST USER default")) == ["after"]
    assert [operator.ask("CLIENT UNPAUSE"), after.wait()] == [OK, OK]


# ---- members that cannot be asked


def test_with_a_member_down_the_errors_say_what_was_done(three):
    operator, second = named(three, "operator", 1), named(three, "second", 2)
    three.kill(3)
    assert names(operator.ask("CLIENT LIST")) == ["operator", "second"]
    for line, done in [
        ("CLIENT PAUSE 60000 WRITE", "paused 2 members"),
        ("CLIENT UNPAUSE", "unpaused 2 members"),
        ("CLIENT UNBLOCK 7", "found no such client"),
        ("CLIENT KILL 10.0.0.9:1", "killed 0 clients"),
        (f"CLIENT KILL ID 7 {second.connection.id}", "killed 1 client"),
        ("CLIENT KILL TYPE normal", "killed 0 clients"),
    ]:
        assert operator.ask(line) == Error(f"ERR {done}, but member 3 did not answer. {UNKNOWN_THERE}")
    assert second.is_closed


def test_a_named_client_that_is_found_needs_no_other_member(three):
    operator, first, second = three.connect(), three.connect(at=2), three.connect(at=2)
    three.kill(3)
    lines = [f"CLIENT {verb} {first.connection.id}" for verb in ("UNBLOCK", "KILL ID")]
    assert operator.pipeline(*lines, f"CLIENT KILL {second.connection.address}") == [0, 1, OK]


def test_a_member_that_hangs_delays_the_reply_for_seconds_only(three):
    operator, links, hung_ms = three.connect(), three.frontend.links, three.now_ms
    get = links.get
    links.get = lambda peer: SimpleNamespace(**vars(get(2)) | {"heard_ms": hung_ms}) if peer == 3 else get(peer)
    three.cut_off = {3}
    operator.send(b"CLIENT KILL TYPE pubsub".split())
    three.advance(SILENCE_MS_MAX - 100, step_ms=50)
    assert operator.is_silent
    assert "member 3 did not answer" in operator.wait(1000).text


def test_a_member_that_is_cut_off_lists_only_on_request(three):
    operator = named(three, "operator", 1)
    three.kill(2, 3)
    refusal = operator.ask("CLIENT LIST").text
    assert refusal.startswith("ERR this member cannot reach a quorum")
    assert names(operator.ask(refusal[refusal.index("CLIENT LIST") :])) == ["operator"]


@pytest.mark.parametrize("line", ["LIST", "KILL TYPE normal", "PAUSE 60000", "UNPAUSE", "UNBLOCK 7"])
def test_a_transaction_cannot_wait_for_other_members(three, line):
    operator, near, far = three.connect(), three.connect(), three.connect(at=3)
    assert operator.pipeline("MULTI", f"CLIENT {line}", "EXEC")[-1] == [MUST_NOT_WAIT]
    assert [near.ask("SET a 1"), far.ask("SET a 1")] == [OK, OK]
    assert operator.pipeline("MULTI", f"CLIENT KILL ID {near.connection.id}", "EXEC")[-1] == [1]


def test_in_redirect_mode_each_member_answers_for_itself(make_cluster):
    cluster = make_cluster(voters=3, client_routing="redirect").open_all()
    operator, far = named(cluster, "operator", 1), cluster.connect(at=3)
    assert names(operator.ask("CLIENT LIST")) == ["operator"]
    assert operator.pipeline("CLIENT KILL TYPE normal", "CLIENT PAUSE 60000") == [0, OK]
    assert far.ask("PING a") == b"a"


@pytest.mark.slow
@pytest.mark.redis
def test_all_members_answer_like_one_redis(spread):
    def session(operator, worker, bob):
        def ask(call, line):
            return call(*line.encode().split())

        replies = [ask(operator, "ACL SETUSER bob on >pw +@all"), ask(bob, "AUTH bob pw")]
        replies += [ask(call, f"CLIENT SETNAME {name}") for call, name in ((bob, "bob"), (worker, "worker"))]
        ids = [ask(call, "CLIENT ID") for call in (bob, operator, worker)]
        replies.append(sorted(names(ask(operator, "CLIENT LIST TYPE normal"))))
        replies.append(names(ask(operator, "CLIENT LIST ID {0} {1} {2} {0}".format(*ids))))
        lines = ["PAUSE 9000 WRITE", "UNPAUSE", f"UNBLOCK {ids[2]}", "KILL USER bob", "KILL USER bob"]
        lines += [f"KILL ID {ids[2]} USER bob", f"KILL ID {ids[2]}", "KILL 10.0.0.9:1", "KILL TYPE normal"]
        return replies + [ask(operator, f"CLIENT {line}") for line in lines]

    with start_redis_server() as port, RespConnection(port) as a, RespConnection(port) as b, RespConnection(port) as c:
        expected = session(a.call, b.call, c.call)
    cluster, far = spread
    assert session(cluster.connect().call, cluster.connect(at=2).call, far.call) == expected
