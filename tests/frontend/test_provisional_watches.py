"""WATCH takes no log entry of its own, and neither misses a change nor invents one."""

import pytest

from raftkv.commands.replies import NULL_ARRAY, OK
from raftkv.frontend import transaction
from raftkv.frontend.parts.ended_watches import EndedWatches
from raftkv.frontend.parts.watch_recovery import WatchRecovery, _RecoveringExec
from raftkv.redis.engine.database import Database
from raftkv.redis.engine.watches import Watches
from raftkv.redis.provisional_watches import GUARD_BYTES_MAX, GUARD_KEYS_MAX, KeyspaceWatches
from raftkv.replica.guards import Guards
from raftkv.replica.speculation import SpeculativeReads
from raftkv.replica.state import ReplicatedState
from raftkv.sharding.moves import hidden_keys
from tests.simulation.text_mutants import put_back

pytestmark = pytest.mark.long


@pytest.fixture
def cluster(make_cluster):
    cluster = make_cluster(voters=3)
    cluster.connect().ask("SET a 1")
    return cluster


def watching(cluster, keys="a", at=3):
    client, log = cluster.connect(at=at), cluster.replicas[1].node.log
    before = log.last_index
    assert client.ask(f"WATCH {keys}") == OK
    assert log.last_index == before
    return client


def commit(client):
    return client.pipeline("MULTI", "SET b 1", "EXEC")[-1]


def write(cluster, *lines):
    return cluster.connect(at=2).pipeline(*lines)


def elect(cluster, member=2):
    cluster.replicas[cluster.replicas[member].leader_id].node.transfer_leadership(member)
    cluster.advance(100)
    assert cluster.replicas[member].leads


def add_shard(cluster):
    """It gets the key a, but not b and c."""
    cluster.add_group(2, [4])
    assert write(cluster, "RAFT.GROUP MOVE 0 2 SLOTS 8192 16383") == [OK]
    cluster.advance(500, 50)


@pytest.mark.parametrize("at", [1, 2])
@pytest.mark.parametrize("key", ["a", "new{}"])
def test_a_transaction_takes_one_entry(cluster, at, key):
    client, leader = cluster.connect(at=at), cluster.replicas[1]
    before = leader.applied
    for number in range(20):
        client.pipeline(f"WATCH {key.format(number)}", "GET a")
        assert commit(client) == [OK]
    cluster.advance(1500, 50)
    assert leader.applied - before == 20
    assert leader.machine.keyspace.watches.count == 0


def test_other_keys_stay_on_the_fast_path(cluster):
    watching(cluster)
    write(cluster, "SET other 1")
    assert not any(each.machine.keyspace.databases[0].has_observers for each in cluster.replicas.values())


@pytest.mark.parametrize(
    ("before", "change"),
    [
        ("DEL k", "HSET k f 1"),
        ("DEL k", "SADD k m"),
        ("DEL k", "RPUSH k m"),
        ("RPUSH k m", "RPUSH k m"),
        ("SET k 1", "INCR k"),
        ("SET k 1", "EXPIRE k 99"),
        ("SET k 1 EX 99", "PERSIST k"),
        ("SETBIT k 80000000 1", "SETBIT k 7 1"),
        ("XADD k * f 1", "XADD k * f 1"),
        ("HSET k f 1", "HEXPIRE k 99 FIELDS 1 f"),
        ("HSETEX k EX 99 FIELDS 1 f 1", "HSETEX k EX 99 FIELDS 1 g 1"),
    ],
)
def test_no_fast_path_hides_a_change(cluster, before, change):
    write(cluster, before)
    client = watching(cluster, "k")
    write(cluster, *[change] * (3 if change.startswith("XADD") else 1))
    assert commit(client) == NULL_ARRAY


def test_a_write_of_the_same_value_aborts(cluster):
    client = watching(cluster)
    write(cluster, "SET a 1")
    assert commit(client) == NULL_ARRAY


def test_an_expiry_in_the_guarded_entry_aborts(cluster):
    write(cluster, "PEXPIRE a 100")
    client = watching(cluster)
    cluster.advance(300)
    assert commit(client) == NULL_ARRAY


def test_an_earlier_expiry_does_not_abort(cluster):
    client = cluster.connect()
    write(cluster, "PEXPIRE a 20")
    cluster.now_ms += 60
    client.ask("WATCH a")
    assert commit(client) == [OK]


def test_an_entry_in_flight_is_not_missed(make_cluster):
    cluster = make_cluster(voters=3, raft_proposals_inflight_max="2")
    client, other = cluster.connect(), cluster.connect()
    cluster.cut_off_only({2, 3})
    other.send([b"SET", b"a", b"1"])
    client.send([b"WATCH", b"a"], [b"GET", b"a"])
    cluster.cut_off_only(set())
    assert [client.wait(), client.wait(), commit(client)] in ([OK, b"1", [OK]], [OK, None, NULL_ARRAY])


def test_a_transaction_that_only_reads(cluster):
    assert watching(cluster).pipeline("MULTI", "GET a", "EXEC")[-1] == [b"1"]


def test_a_failed_speculation_leaves_no_watch(cluster):
    client = cluster.connect()
    client.pipeline("WATCH a", "WATCH " + " ".join(map(str, range(GUARD_KEYS_MAX))))
    assert commit(client) == [OK]
    assert cluster.replicas[1].machine.keyspace.watches.count == 0


def test_the_size_of_each_guard_is_limited(cluster):
    key, log = "k" * (GUARD_BYTES_MAX // 2), cluster.replicas[1].node.log
    for _ in range(2):
        watching(cluster, key)
        watching(cluster, key)
        before = log.last_index
        assert cluster.connect().ask("WATCH a") == OK
        assert log.last_index == before + 1


# ---- the leader changes before it has logged the watch


@pytest.mark.parametrize("at", [1, 2, 3])
def test_a_failover_aborts_nothing(cluster, at):
    client = watching(cluster, at=at)
    elect(cluster)
    write(cluster, "SET other 1")
    assert client.pipeline("MULTI", "INCR a", "ECHO x", "EXEC")[-1] == [2, b"x"]
    cluster.advance(1500, 50)
    for each in cluster.replicas.values():
        assert each.machine.state_hash() == cluster.replayed(1).machine.state_hash()
        assert not each.machine.keyspace.watches.count
        assert not each.machine.keyspace.databases[0].has_observers


def test_a_repeated_exec_keeps_its_place(cluster):
    client = watching(cluster)
    elect(cluster)
    replies = client.pipeline("INCR b", "MULTI", "INCR b", "EXEC", "INCR b")
    assert [replies[0], *replies[3:]] == [1, [2], 3]


@pytest.mark.parametrize("catches_up", [False, True])
def test_recovery_waits_for_a_lagging_member_but_not_forever(cluster, monkeypatch, catches_up):
    client = watching(cluster)
    elect(cluster)
    client.pipeline("MULTI", "SET b 1")
    monkeypatch.setattr(KeyspaceWatches, "has_reached", lambda *_: False)
    client.send([b"EXEC"])
    cluster.advance(100)
    assert client.is_silent
    monkeypatch.setattr(KeyspaceWatches, "has_reached", lambda *_: catches_up)
    cluster.advance(300 if catches_up else 2500, 50)
    assert not client.is_silent


def test_only_one_of_two_watches_is_lost(cluster):
    client = watching(cluster)
    elect(cluster)
    write(cluster, "SET other 1")
    client.pipeline("SELECT 1", "WATCH c")
    assert commit(client) == [OK]


@pytest.mark.parametrize("change", ["SET a 1", "DEL a", "FLUSHALL", "SWAPDB 0 1", "SWAPDB 1 0"])
def test_a_lost_watch_notices_a_change(cluster, change):
    """The later WATCH puts the key into the table, where the old stamp must not fit."""
    client = watching(cluster)
    elect(cluster)
    write(cluster, change, "WATCH a")
    assert commit(client) == NULL_ARRAY


def test_a_change_before_the_failover_aborts(cluster):
    client = watching(cluster)
    write(cluster, "SET a 1")
    elect(cluster)
    assert commit(client) == NULL_ARRAY


def test_a_returning_leader_forgets_its_watches(cluster):
    client = watching(cluster)
    elect(cluster)
    client.ask("UNWATCH")
    cluster.advance(1500, 50)
    elect(cluster, 1)
    write(cluster, "SET other 1")
    assert cluster.replicas[1].machine.keyspace.watches.count == 0


def test_a_lost_watch_releases_no_other(cluster):
    logged = watching(cluster)
    write(cluster, "SET other 1")
    lost = watching(cluster)
    elect(cluster)
    assert commit(lost) == commit(logged) == [OK]


def test_a_snapshot_spoils_a_lost_watch(cluster):
    """The member cannot know which changes the snapshot hides."""
    client = watching(cluster)
    elect(cluster)
    write(cluster, "SET other 1")
    cluster.advance(100)
    cluster.replicas[3].machine.restore(iter(list(cluster.replicas[2].machine.snapshot())))
    write(cluster, "SET a 2")
    assert commit(client) == NULL_ARRAY


@pytest.mark.parametrize("moves_back", [False, True])
def test_a_move_spoils_a_lost_watch(cluster, moves_back):
    client = watching(cluster)
    elect(cluster)
    add_shard(cluster)
    write(cluster, "SET a 2", "WATCH a")
    if moves_back:
        assert write(cluster, "RAFT.GROUP MOVE 0 1") == [OK]
    write(cluster, "WATCH c", *["INCR c"] * 5)  # the version of this shard overtakes that of the other
    assert commit(client) == NULL_ARRAY


@pytest.mark.parametrize("fails_over", [False, True])
@pytest.mark.parametrize(("line", "reply"), [("INCR a", 2), ("GET a", b"1")])
def test_a_cross_shard_transaction(cluster, fails_over, line, reply):
    add_shard(cluster)
    client = watching(cluster, "c")
    if fails_over:
        elect(cluster)
    assert client.pipeline("MULTI", line, "EXEC")[-1] == [reply]


def test_a_watch_from_another_shard_survives_a_failover(cluster):
    add_shard(cluster)
    client = cluster.connect(at=4)
    client.ask("WATCH c")
    elect(cluster)
    assert commit(client) == [OK]


# ---- each rule is needed

NOTICES = test_a_lost_watch_notices_a_change
MUTANTS = {
    "a new term has no guard": (Guards.take, " or self._begins_term", "", NOTICES, "SET a 1"),
    "an empty guard keeps the version": (Watches.enter_together, "+= 1", "+= bool(keys)", NOTICES, "SET a 1"),
    "a guard is for another term": (
        Guards._follow_term,
        "self.roll_back(0)",
        "pass",
        test_a_returning_leader_forgets_its_watches,
    ),
    "a guard follows the expiry": (
        ReplicatedState.apply,
        "if batch.guard is not None",
        "if not self.machine.handle_write(context, []) and batch.guard is not None",
        test_an_expiry_in_the_guarded_entry_aborts,
    ),
    "a passed deadline is missed": (
        SpeculativeReads._is_state_current,
        "not self._has_deadline_passed()",
        "True",
        test_an_earlier_expiry_does_not_abort,
    ),
    "a guard grows without limit": (
        KeyspaceWatches.watch_as_read,
        "self._guard_bytes = guard_bytes",
        "pass",
        test_the_size_of_each_guard_is_limited,
    ),
    "no rollback": (
        SpeculativeReads.take,
        "self._guards.roll_back(mark)",
        "pass",
        test_a_failed_speculation_leaves_no_watch,
    ),
    "a read precedes the guard": (
        transaction._take_watches,
        "kind = WRITE",
        "pass",
        test_a_transaction_that_only_reads,
    ),
    "a change is missed": (Database.touch, "self.lost_watches.pop(key, None)", "pass", NOTICES, "SET a 1"),
    "a flush is missed": (Database.clear, "self._spoil_lost_watches(self)", "pass", NOTICES, "FLUSHALL"),
    "a swap is missed": (Database.swap_with, "other._spoil_lost_watches(self, other)", "pass", NOTICES, "SWAPDB 1 0"),
    "observing begins late": (KeyspaceWatches.apply, "stamp ==", "stamp <=", test_a_change_before_the_failover_aborts),
    "nothing is pinned": (KeyspaceWatches.apply, "watches.pin_all()", "pass", test_a_lost_watch_releases_no_other),
    "a local watch changes the state": (
        KeyspaceWatches._observe,
        "watch.is_lost = True",
        "watch.is_lost = True; db.watch(b'a')",
        test_a_failover_aborts_nothing,
        3,
    ),
    "a snapshot spoils nothing": (
        KeyspaceWatches.renewed_stamp,
        "key, ()",
        "key, [watch]",
        test_a_snapshot_spoils_a_lost_watch,
    ),
    "a stamp for another shard": (
        KeyspaceWatches.renewed_stamp,
        " and is_logged",
        "",
        test_a_move_spoils_a_lost_watch,
        False,
    ),
    "a move spoils nothing": (
        hidden_keys.take_over,
        "database.lost_watches.clear()",
        "pass",
        test_a_move_spoils_a_lost_watch,
        True,
    ),
    "keys of other shards": (
        WatchRecovery.covers,
        "groups.routing is None",
        "True",
        test_a_watch_from_another_shard_survives_a_failover,
    ),
    "no recovery": (_RecoveringExec._log_lost_watches, "if not lost", "if True", test_a_failover_aborts_nothing, 3),
    "EXEC releases too soon": (
        EndedWatches.should_release,
        "if may_be_repeated",
        "if False",
        test_only_one_of_two_watches_is_lost,
    ),
}
MUTANTS_WITH_OWN_CLUSTER = {
    "entries are in flight": (
        Guards.begin_speculation,
        "log.last_index",
        "log.commit",
        test_an_entry_in_flight_is_not_missed,
    ),
}


@pytest.mark.parametrize("name", [*MUTANTS, *MUTANTS_WITH_OWN_CLUSTER])
def test_a_bug_is_found(request, monkeypatch, name):
    function, right, wrong, test, *arguments = (MUTANTS | MUTANTS_WITH_OWN_CLUSTER)[name]
    fixture = request.getfixturevalue("cluster" if name in MUTANTS else "make_cluster")
    put_back(monkeypatch, function, right, wrong)
    with pytest.raises(AssertionError):
        test(fixture, *arguments)
