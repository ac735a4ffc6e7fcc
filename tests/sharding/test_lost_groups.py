"""Groups that are lost, emptied or set back. Each of the groups 1 to 3 has one member, with the group's number."""

import msgspec
import pytest

from raftkv.archive import refill
from raftkv.commands.keys import hash_slot
from raftkv.commands.replies import NULL_ARRAY, OK
from raftkv.commands.shares import Share
from raftkv.commands.slots import ALL_SLOTS
from raftkv.sharding.moves.chunks import MoveChunk, ValuePart
from raftkv.sharding.recovery.entries import Claim, Refill
from raftkv.storage.interface import Write
from raftkv.storage.memory import MemoryLogStore
from tests.sharding.test_moves import TINY, contents, fill, limit
from tests.support.cluster import Cluster
from tests.support.replies import says

pytestmark = pytest.mark.slow

KEYS = sorted(b"k%d" % number for number in range(30))
UPPER = [key for key in KEYS if hash_slot(key) >= 8192]
LOWER = [key for key in KEYS if key not in UPPER]
HALF = "SLOTS 8192 16383"
IN_LAST_SLOT = "last43866"


@pytest.fixture
def cluster(make_cluster) -> Cluster:
    cluster = make_cluster()
    cluster.add_group(2, [2])
    cluster.add_group(3, [3])
    limit(cluster, TINY)
    cluster.connect().pipeline(*(f"SET {key.decode()} 1" for key in KEYS))
    return cluster


def run(cluster, line, at=1):
    return cluster.connect(at=at).ask(line)


def table(cluster, member):
    return cluster.replicas[member].groups.table


def until(cluster, condition):
    for _ in range(400):
        if condition():
            return
        cluster.advance(50, 50)
    raise AssertionError("it has not happened")


def interrupt(cluster, source, target, slots, is_taken):
    """Run a move until its first portion is given, or taken."""
    assert run(cluster, f"RAFT.GROUP MOVE 0 {source}") == OK
    cluster.connect().post(f"RAFT.GROUP MOVE 0 {target} {slots}".encode().split())
    for _ in range(2000):
        cluster.event_loop._pass(0.0)
        for number in cluster.replicas:
            cluster.turn(number, quiet=True)
            if table(cluster, source).given and bool(cluster.keys_at(target, 0)) == is_taken:
                return
        cluster.now_ms += 1
    raise AssertionError("no portion was given")


def load(cluster, step):
    client = cluster.connect()
    client.send([b"RAFT.GROUP", b"LOAD", msgspec.msgpack.encode(step)])
    return client.wait()


def lose(cluster, *numbers):
    cluster.kill(*numbers)
    for number in numbers:
        assert run(cluster, f"RAFT.GROUP LOST {number}") == OK
    until(cluster, lambda: table(cluster, 1).move is None)


def stop(cluster):
    assert run(cluster, "RAFT.GROUP STOP") == OK
    until(cluster, lambda: table(cluster, 1).move is None)
    cluster.advance(100)


def reassign(cluster, lost, target):
    slots = table(cluster, 1).owner_of(0).slots_of(lost, b"")
    move_id = run(cluster, f"RAFT.GROUP REFILL {lost} 0 {target}")
    assert load(cluster, Claim((move_id, 7, 1), slots)) == OK
    stop(cluster)


def assert_serves(cluster, keys, *members):
    for member in members:
        assert sorted(run(cluster, "KEYS *", member)) == keys
        assert not cluster.replicas[member].machine.keyspace.hidden.values
        assert cluster.replayed(member).system_machine.digest() == cluster.replicas[member].system_machine.digest()


# ---- a lost group


@pytest.mark.long
@pytest.mark.parametrize(("slots", "target"), [("", 3), (HALF, 1), (HALF, 3)])
def test_slots_are_unavailable_until_their_keys_are_back(cluster, monkeypatch, slots, target):
    monkeypatch.setattr(refill, "PORTION_KEYS", 20)
    monkeypatch.setattr(refill, "CHUNK_SIZE", refill.ChunkSize(40, 2000))
    assert run(cluster, f"RAFT.GROUP MOVE 0 2 {slots}") == OK
    fill(cluster.connect())
    before, lost = contents(cluster, (1, 2)), cluster.replicas[2]
    lose(cluster, 2)
    move_id = run(cluster, f"RAFT.GROUP REFILL 2 0 {target}")
    restored, ranges = lost.machine.keyspace.databases[0], table(cluster, 1).move.slots
    *steps, last = refill.steps_of(
        move_id, 7, Share.of({b"": ranges}), b"", restored, lambda: lost.replica_context.state.time.now_ms
    )
    for step in steps:
        assert [load(cluster, step), load(cluster, step)] == [OK, OK]
    assert says(run(cluster, f"GET {IN_LAST_SLOT}"), "CLUSTERDOWN", "group 2")
    assert load(cluster, last) == OK
    stop(cluster)
    assert contents(cluster, (1, 3)) == before
    assert 900 < run(cluster, "TTL {a}string") <= 1000
    assert table(cluster, 3).in_use == [1, 3]
    assert run(cluster, "RAFT.GROUP MOVE 0 1") == OK


def test_a_watch_in_the_lost_group_fails(cluster):
    assert run(cluster, "RAFT.GROUP MOVE 0 2") == OK
    client = cluster.connect()
    assert client.ask("WATCH k1") == OK
    lose(cluster, 2)
    reassign(cluster, 2, 3)
    assert run(cluster, "WATCH k1") == OK
    assert client.pipeline("MULTI", "INCR k1", "EXEC")[-1] == NULL_ARRAY


def test_wrong_commands_change_nothing(cluster):
    assert run(cluster, f"RAFT.GROUP MOVE 0 2 {HALF}") == OK
    for line, text in [
        ("LOST 1", "cannot be declared lost"),
        ("LOST 2", "still connected"),
        ("LOST 9", "no group 9"),
        ("REFILL 2 0 1", "not declared lost"),
        ("LOAD nonsense", "no step"),
    ]:
        assert says(run(cluster, f"RAFT.GROUP {line}"), text)
    lose(cluster, 2)
    for line, text in [("2 99 1", "out of range"), ("2 0 2", "no group 2"), ("2 1 3", "no slot")]:
        assert says(run(cluster, f"RAFT.GROUP REFILL {line}"), text)
    move_id = run(cluster, "RAFT.GROUP REFILL 2 0 3")
    assert says(load(cluster, Claim((move_id, 7, 1), ALL_SLOTS)), "does not have slot 0")
    assert load(cluster, Refill((move_id, 7, 1), MoveChunk(0, [], [ValuePart(UPPER[0], "string", None, [b"x"])]))) == OK
    for step in [(move_id - 1, 7, 2), (move_id, 8, 2), (move_id, 7, 3)]:
        assert says(load(cluster, Claim(step, ((8192, 16383),))), "refill has ended")
    load(cluster, Refill((move_id, 7, 2), MoveChunk(0, [], [ValuePart(b"k", "no type", None, [])])))
    assert says(load(cluster, Claim((move_id, 7, 3), ((8192, 16383),))), "refill has ended")
    stop(cluster)
    reassign(cluster, 2, 3)
    assert_serves(cluster, LOWER, 1, 3)


# ---- during a move


@pytest.mark.long
@pytest.mark.parametrize(("source", "slots", "is_taken"), [(1, "", False), (3, HALF, False), (3, "", True)])
def test_the_source_takes_back_what_it_gave_to_a_lost_target(cluster, source, slots, is_taken):
    deliver = cluster.deliver  # the target dies before it confirms that it has the keys
    cluster.deliver = lambda sender, sends: deliver(sender, [] if sender == 2 and cluster.keys_at(2, 0) else sends)
    interrupt(cluster, source, 2, slots, is_taken)
    lose(cluster, 2)
    assert_serves(cluster, KEYS, 1, 3)
    assert not cluster.replicas[source].groups.missed_move


@pytest.mark.long
@pytest.mark.parametrize(("target", "is_taken"), [(1, False), (3, True)])
def test_the_target_keeps_what_it_took_from_a_lost_source(cluster, target, is_taken):
    interrupt(cluster, 2, target, HALF, is_taken)
    taken = cluster.keys_at(target, 0)
    lose(cluster, 2)
    reassign(cluster, 2, 3)
    assert_serves(cluster, taken, 1, 3)


def test_both_groups_of_a_move_are_lost(cluster):
    interrupt(cluster, 2, 3, HALF, is_taken=True)
    lose(cluster, 2, 3)
    reassign(cluster, 2, 1)
    assert_serves(cluster, [], 1)


@pytest.mark.long
@pytest.mark.parametrize(("target", "is_taken"), [(1, False), (3, False), (3, True)])
def test_a_move_stops_while_its_source_is_down(cluster, target, is_taken):
    interrupt(cluster, 2, target, HALF, is_taken)
    cluster.kill(2)
    stop(cluster)
    assert run(cluster, "RAFT.GROUP MOVE 1 3") == OK
    cluster.revive(2)
    assert_serves(cluster, KEYS, 1, 2, 3)
    assert not any(replica.groups.missed_move for replica in cluster.replicas.values())


# ---- a group that has lost the end of its log


def set_back(cluster, member, index):
    """As `raftkv recover` of a member that has only the entries up to `index`."""
    cluster.kill(member)
    store = cluster.stores[member]
    hard_state = msgspec.structs.replace(store._hard_state, commit=index)
    cluster.stores[member] = MemoryLogStore([Write(hard_state, store.read(1, index, bytes_max=1 << 40))])
    cluster.revive(member)


@pytest.mark.long
@pytest.mark.parametrize(("source", "target"), [(2, 1), (1, 2), (2, 3)])
def test_a_recovered_source_drops_the_keys_that_it_gave(cluster, source, target):
    assert run(cluster, f"RAFT.GROUP MOVE 0 {source}") == OK
    index = cluster.replicas[source].applied
    assert run(cluster, f"RAFT.GROUP MOVE 0 {target} {HALF}") == OK
    assert run(cluster, f"DEL {UPPER[0].decode()}") == 1
    set_back(cluster, source, index)
    assert run(cluster, "DBSIZE") == len(KEYS) - 1
    assert "dropped its outdated keys in 8,192 slots of database 0" in str(run(cluster, "RAFT.STATUS", source))
    assert run(cluster, f"RAFT.GROUP MOVE 0 {source}") == OK
    assert_serves(cluster, sorted(LOWER + UPPER[1:]), 1, 2, 3)


@pytest.mark.long
@pytest.mark.parametrize("target", [1, 3])
def test_a_recovered_target_says_that_it_lacks_keys(cluster, target):
    assert run(cluster, "RAFT.GROUP MOVE 0 2") == OK
    index = cluster.replicas[target].applied
    assert run(cluster, f"RAFT.GROUP MOVE 0 {target} {HALF}") == OK
    set_back(cluster, target, index)
    assert "lost the keys in 8,192 slots of database 0" in str(run(cluster, "RAFT.STATUS", target))
    assert_serves(cluster, LOWER, 1, 2, 3)


def test_a_portion_returns_if_group_1_forgets_its_move(cluster):
    assert run(cluster, "RAFT.GROUP MOVE 0 2") == OK
    index = cluster.replicas[1].applied
    interrupt(cluster, 2, 1, "", is_taken=False)
    set_back(cluster, 1, index)
    assert_serves(cluster, KEYS, 1, 2, 3)


# ---- fencing


@pytest.mark.parametrize("member", [1, 2])
def test_group_1_is_fenced_by_a_group_that_it_does_not_list(make_cluster, member):
    cluster = make_cluster(voters=3)
    cluster.replicas[member].groups.fence.on_dialled_by(2)
    cluster.advance(100)
    for line in ("SET lock x NX", "GET k", "BLPOP q 0", "RAFT.GROUP ADD 2 id 4 127.0.0.1:8004"):
        assert says(run(cluster, line, member), "CLUSTERDOWN This member is fenced", "group 1 has lost data")
    assert says(run(cluster, "SET k 1", 3), "fenced") == (member == 1)


def test_a_fenced_leader_refuses_what_another_group_forwards(make_cluster):
    cluster = make_cluster(voters=1)
    cluster.add_group(2, [2])
    cluster.replicas[1].groups.fence.on_dialled_by(3)
    cluster.advance(100)
    for line in ("GET k", "SET k 1", "ACL SETUSER u on", "RAFT.GROUP MOVE 1 2"):
        assert says(run(cluster, line, 2), "fenced"), line


def test_a_member_that_is_only_behind_is_not_fenced(make_cluster):
    cluster = make_cluster(voters=3)
    cluster.cut_off = {3}
    assert run(cluster, "RAFT.GROUP ADD 2 id 4 127.0.0.1:8004") == OK
    cluster.replicas[3].groups.fence.on_dialled_by(2)
    cluster.advance(1000)
    cluster.cut_off = set()
    cluster.relink(1, 3)
    cluster.advance(1000)
    assert run(cluster, "SET k 1", 3) == OK
