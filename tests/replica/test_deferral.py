"""Entries that are much more work than expected, and long requests beside short ones."""

import pytest

from raftkv.commands.command import Kind
from raftkv.commands.replies import OK, Error
from raftkv.machine.eviction import Deletion
from raftkv.machine.interface import IN_DATABASE_0
from raftkv.machine.internal_commands import exec_command
from raftkv.raft.messages import AppendReply
from raftkv.redis.engine import database
from raftkv.redis.machine import RedisMachine
from raftkv.replica.request import INTERNAL, LONG_WEIGHT, Request
from tests.replica.alone import Alone, Catch, Together
from tests.support.cluster import Cluster

SCRIPT = b"for i = 1, ARGV[1] do end return redis.call('incr', 'n')"
SHORT, LONG = (b"EVAL", SCRIPT, b"0", b"1"), (b"EVAL", SCRIPT, b"0", b"2000")
INCR = (b"INCR", b"n")


@pytest.fixture(autouse=True)
def low_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(database, "ENTRY_COST_MAX", 1000)


def cluster_of_three(make_cluster, at: int) -> Cluster:
    cluster = make_cluster(voters=3, at=at)
    assert cluster.connect().call(*SHORT) == 1  # now the script is expected to be short
    return cluster


def pipeline(client, *commands) -> list:
    client.send(*map(list, commands))
    return [client.receive() for _ in commands]


@pytest.mark.slow
@pytest.mark.parametrize("place", ["leader", "follower", "follower that is behind"])
def test_the_client_gets_all_replies_in_order_and_nothing_is_done_twice(make_cluster, place: str) -> None:
    cluster = cluster_of_three(make_cluster, at=1 if place == "leader" else 2)
    cluster.replicas[2].disk_room.on_measured(is_enough=place != "follower that is behind")
    cluster.advance(1000 * (place == "follower that is behind"))
    client, before = cluster.connect(), cluster.replicas[1].applied
    replies = pipeline(client, LONG, INCR, (b"SELECT", b"0"), LONG, LONG, (b"GET", b"n"), INCR)
    assert replies == [2, 3, OK, 4, 5, b"5", 6]
    assert cluster.replicas[1].applied - before >= 4
    cluster.replicas[2].disk_room.on_measured(is_enough=True)
    cluster.advance(2000)
    assert len({replica.machine.state_hash() for replica in cluster.replicas.values()}) == 1
    assert cluster.replicas[1].meter.errors.total() == 0


def test_commands_keep_their_database(make_cluster) -> None:
    client = cluster_of_three(make_cluster, at=2).connect()
    client.call(b"SELECT", b"3")
    assert pipeline(client, LONG, LONG, INCR) == [1, 2, 3]


def test_a_session_does_not_keep_the_reply_of_a_command_that_was_deferred(make_cluster) -> None:
    client = cluster_of_three(make_cluster, at=2).connect()
    session = b"%d" % client.ask("RAFT.SESSION OPEN")
    once = [(b"RAFT.ONCE", session, b"%d" % seq, *command) for seq, command in enumerate((LONG, LONG, INCR), 1)]
    assert pipeline(client, *once, (b"RAFT.SESSION", b"CLOSE", session))[:3] == [2, 3, 4]


@pytest.fixture
def lone() -> Alone:
    lone = Alone(RedisMachine())
    lone.advance(600)
    assert lone.replica.system_machine.version == RedisMachine.version
    return lone


def test_other_clients_come_between_the_commands_of_a_pipeline(lone: Alone) -> None:
    both = Together(3, 1)
    lone.replica.submit(
        Request(Kind.WRITE, [list(each) for each in (LONG, LONG, LONG, INCR)], {}, 100, both, INTERNAL, clients=2)
    )
    for _ in range(4):
        lone.replica.on_quiet()
        lone.run()
    assert [responder.replies for responder in both.responders] == [[1, 3, 4], [2]]


def test_if_the_rest_fails_the_client_still_gets_the_first_replies(lone: Alone) -> None:
    responder = Catch()
    lone.replica.submit(Request(Kind.WRITE, [list(LONG), list(INCR)], {}, 100, responder, [responder]))
    lone.replica.on_synced(lone.replica.turn().sequence)
    lone.replica.apply()
    lone.replica.retries.set_permission_check(lambda request: request.senders != [responder])
    lone.replica.retries.reconsider()
    first, second = responder.replies
    assert first == 1
    assert isinstance(second, Error)
    assert "was not carried out" in second.text


@pytest.mark.parametrize("kind", [Kind.WRITE, Kind.READ])
@pytest.mark.parametrize("has_others", [True, False])
def test_a_member_that_was_busy_leaves_time_to_short_requests(lone: Alone, kind: Kind, has_others: bool) -> None:
    if has_others:
        lone.read(b"GET", b"n")
    long = submit_long(lone, kind)
    lone.now_ms += 90
    lone.replica.meter.longest_ns = 90_000_000
    lone.replica.on_clock(lone.now_ms)
    assert lone.write(*INCR) == 1
    assert (long.replies is None) == has_others
    for _ in range(10):
        lone.advance(10)
    assert long.replies is not None


def keep_busy(lone: Alone, busy_ms: int, kind: Kind) -> None:
    """A short request arrives at the end of `busy_ms` of work."""
    lone.now_ms += busy_ms
    lone.replica.meter.longest_ns = busy_ms * 1_000_000
    assert lone.send(kind, [b"GET", b"n"]).replies == [None]


def submit_long(lone: Alone, kind: Kind) -> Catch:
    long = Catch()
    lone.replica.submit(Request(kind, [[b"GET", b"n"]], IN_DATABASE_0, LONG_WEIGHT + 1, long, INTERNAL))
    return long


@pytest.mark.parametrize("short_kind", [Kind.WRITE, Kind.READ])
@pytest.mark.parametrize("long_kind", [Kind.WRITE, Kind.READ])
def test_a_batch_job_does_not_starve_long_requests(lone: Alone, long_kind: Kind, short_kind: Kind) -> None:
    for _ in range(3):
        long = submit_long(lone, long_kind)
        keep_busy(lone, 90, short_kind)
        assert long.replies is None
        keep_busy(lone, 90, short_kind)
        assert long.replies == [None]


def test_a_brief_hold_does_not_replace_the_one_after_a_long_command(lone: Alone) -> None:
    long = submit_long(lone, Kind.WRITE)
    for busy_ms in (60, 900, 60):
        keep_busy(lone, busy_ms, Kind.WRITE)
    lone.advance(700)
    assert long.replies is None
    lone.advance(100)
    assert long.replies == [None]


def test_an_entry_may_begin_with_deletions_that_no_client_has_sent(lone: Alone) -> None:
    lone.replica.eviction.next_deletion = Deletion([b"DEL", b"n"], 1)
    assert lone.send(Kind.WRITE, list(LONG), list(INCR)).replies == [1, 2]


def test_commands_that_are_deferred_are_estimated_anew(lone: Alone) -> None:
    """The second pipeline has looked short, because its script had never been long."""
    endless = [b"EVAL", SCRIPT, b"0", b"200000"]
    three = Together(1, 1, 1)
    lone.replica.submit(Request(Kind.WRITE, [endless, endless, list(INCR)], {}, 100, three, INTERNAL, clients=3))
    for _ in range(3):
        lone.replica.on_quiet()
        lone.run()
    assert [responder.replies for responder in three.responders] == [[1], [3], [2]]


def test_a_transaction_that_was_deferred_is_not_called_discarded_if_its_outcome_is_unknown(make_cluster) -> None:
    cluster = cluster_of_three(make_cluster, at=1)
    client, leader = cluster.connect(), cluster.replicas[1]
    client.post(list(LONG), [b"MULTI"], list(INCR), [b"EXEC"])
    before = leader.applied
    while leader.node.log.commit == before:
        cluster.step()
    cluster.cut_off = {1}
    cluster.advance(8000, step_ms=50)
    *first, last = [client.receive() for _ in range(4)]
    assert first[:2] == [2, OK]
    assert last.text.startswith("UNKNOWN ")


def test_followers_execute_a_long_entry_at_the_same_time_as_their_leader(make_cluster) -> None:
    cluster, long = make_cluster(voters=3), Catch()
    cluster.advance(100)
    cluster.replicas[1].submit(Request(Kind.WRITE, [list(INCR)], IN_DATABASE_0, LONG_WEIGHT + 1, long, INTERNAL))
    for _ in range(10):
        if long.replies is None:
            cluster.step()
    assert long.replies == [1]
    assert {replica.node.log.commit for replica in cluster.replicas.values()} == {cluster.replicas[1].applied}


def test_a_tick_at_the_moment_of_the_commit_does_not_leave_the_slower_follower_behind(make_cluster) -> None:
    cluster = make_cluster(voters=3)
    cluster.advance(100)
    leader = cluster.replicas[1]
    leader.submit(Request(Kind.WRITE, [list(INCR)], IN_DATABASE_0, LONG_WEIGHT + 1, Catch(), INTERNAL))
    leader.on_synced(leader.turn().sequence)
    index = leader.node.log.last_index
    leader.on_message(2, AppendReply(leader.node.term, True, index - 1, index, 0, 0))
    leader.on_tick(leader.node.now_ms)
    told = {peer for peer, message in leader.turn().sends if getattr(message, "commit", 0) == index}
    assert told == {2, 3}


@pytest.mark.parametrize("in_transaction", [False, True])
def test_requests_that_have_waited_behind_a_long_script_are_estimated_anew(lone: Alone, in_transaction: bool) -> None:
    endless = [b"EVAL", SCRIPT, b"0", b"200000"]
    assert lone.write(*endless) == 1
    both = Together(1, 1)
    waiting = exec_command([endless], {}, []) if in_transaction else endless
    lone.replica.submit(Request(Kind.WRITE, [waiting, list(INCR)], {}, 100, both, INTERNAL, clients=2))
    lone.replica.meter.longest_ns = 90_000_000
    lone.advance(10)
    assert [responder.replies for responder in both.responders] == [None, [2]]
    for _ in range(10):
        lone.advance(10)
    assert both.responders[0].replies == [[3] if in_transaction else 3]
