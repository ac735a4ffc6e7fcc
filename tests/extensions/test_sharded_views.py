"""The catalog and views across shards. Members 1 to 3 are one shard each. The key {b} is in shard 1, {a} in shard 2."""

import pytest

from raftkv.archive import refill
from raftkv.archive.merging import GroupSnapshot, merge
from raftkv.commands.replies import OK
from raftkv.redis.extensions.views.keeper import LINGER_MS
from raftkv.redis.machine import RedisMachine
from raftkv.replica.snapshots.slices import MACHINE, all_slices
from raftkv.sharding.state import shard_state
from tests.extensions.test_versions import restart_with
from tests.sharding.test_lost_groups import interrupt, load, lose, run, stop, table
from tests.support.moving import SPREAD
from tests.support.replies import says
from tests.support.views import STEERED, use_shortest_slices, views_at

pytestmark = pytest.mark.long

FIND = "LOOKUP.FIND u: red"
BOTH = [b"u:{a}", b"u:{b}"]
WRITES = ("HSET u:{a} color red", "HSET u:{b} color red", "LOOKUP.INDEX u: color")


@pytest.fixture
def cluster(make_cluster, monkeypatch):
    use_shortest_slices(monkeypatch)
    cluster = make_cluster(extension=STEERED)
    cluster.add_group(2, [2])
    cluster.add_group(3, [3])
    assert cluster.connect(at=3).pipeline(SPREAD, *WRITES) == [OK, 1, 1, OK]
    return cluster


def owners_of_catalog(cluster):
    return [at for at, each in cluster.replicas.items() if each.machine.keyspace.databases[0].catalog.entries]


def backed_up_catalog(cluster):
    def snapshot(group, _cluster_id=""):
        replica = cluster.replicas[group]
        state = shard_state(replica.system_machine)
        slices = list(all_slices(replica.system_machine.snapshot(), replica.machine.snapshot()))
        return GroupSnapshot(replica.state.meta(1, "old"), state.groups, state.transactions, lambda: iter(slices))

    machine = RedisMachine()
    machine.restore(data for kind, data in merge(snapshot(1), snapshot)[1] if kind == MACHINE)
    assert not machine.keyspace.hidden.catalog.entries
    return machine.keyspace.databases[0].catalog.of("lookup")


def test_the_catalog_moves_with_slot_0(cluster):
    for move, owner in (("3 SLOTS 0 0", 3), ("2 PREFIX u:", 3), ("2", 2), ("1", 1)):
        assert run(cluster, f"RAFT.GROUP MOVE 0 {move}") == OK
        assert owners_of_catalog(cluster) == [owner]
        assert [run(cluster, FIND, at) for at in (1, 2, 3)] == [BOTH] * 3
        assert backed_up_catalog(cluster) == {b"u:": b"color"}


def test_shards_with_keys_keep_their_views_without_queries(cluster):
    cluster.advance(1500, 100)
    views = [views_at(cluster, at) for at in (1, 2, 3)]
    assert [len(each) for each in views] == [1, 1, 0]
    cluster.kill(1)
    cluster.advance(2 * LINGER_MS, 250)
    assert views_at(cluster, 2) == views[1]


@pytest.mark.parametrize("line", ["LOOKUP.DROP u: red", "FLUSHDB", "FLUSHALL"])
def test_a_drop_reaches_all_shards(cluster, line):
    cluster.advance(1500, 100)
    assert cluster.connect(at=2).pipeline(line, "LOOKUP.NAMES", "DBSIZE") == [OK, [], 0]
    cluster.advance(2 * LINGER_MS, 250)
    assert not any(views_at(cluster, at) for at in (1, 2, 3))


def test_a_shard_that_is_down_gives_an_error(cluster):
    cluster.kill(2)
    assert says(run(cluster, FIND), "CLUSTERDOWN", "group 2")


@pytest.mark.parametrize("move", ["1 SLOTS 9000 16383", "2 SLOTS 1 8000"])
def test_a_result_from_before_a_move_is_not_used(cluster, move):
    cluster.open(2)
    client, slow = cluster.connect(), cluster.replicas[2].machine_info.extensions.views
    slow.load_modules = lambda _: False
    client.send(FIND.encode().split())
    cluster.advance(200)
    assert run(cluster, f"RAFT.GROUP MOVE 0 {move}") == OK
    assert client.is_silent
    slow.load_modules = lambda _: True
    assert client.wait() == BOTH


def test_a_query_waits_for_a_transaction_that_another_shard_has_committed(cluster, monkeypatch):
    assert run(cluster, FIND) == BOTH
    cluster.connect().post([b"DEL", *BOTH])
    second = cluster.replicas[2]
    for _ in range(200):
        if not second.machine.keyspace.write_locks:
            cluster.step()
    client = cluster.connect(at=2)
    with monkeypatch.context() as patch:
        patch.setattr(second._proposer, "propose", lambda: None)
        patch.setattr(type(second), "_can_begin", False)
        assert run(cluster, "EXISTS u:{b}") == 0
        client.send(FIND.encode().split())
        cluster.advance(200)
        assert client.is_silent
    assert client.wait() == []


def test_a_catalog_in_transit_is_backed_up_and_returns_if_the_target_is_lost(cluster):
    interrupt(cluster, 2, 3, "SLOTS 0 8191", is_taken=False)
    assert owners_of_catalog(cluster) == []
    assert backed_up_catalog(cluster) == {b"u:": b"color"}
    lose(cluster, 3)
    assert run(cluster, FIND) == BOTH


def test_the_catalog_of_a_lost_shard_is_restored_with_its_keys(cluster):
    assert run(cluster, "RAFT.GROUP MOVE 0 2 SLOTS 0 9") == OK
    restored, share = cluster.replicas[2].machine.keyspace.databases[0], table(cluster, 1).owner_of(0).share_of(2)
    lose(cluster, 2)
    move_id = run(cluster, "RAFT.GROUP REFILL 2 0 3")
    for step in refill.steps_of(move_id, 7, share, b"", restored, lambda: 0):
        assert load(cluster, step) == OK
    stop(cluster)
    assert run(cluster, FIND) == BOTH


def test_no_member_redirects_a_procedure(make_cluster):
    cluster = make_cluster(voters=3, extension=STEERED, client_routing="redirect")
    cluster.connect().pipeline(*WRITES[:2])
    assert cluster.connect(at=2).pipeline(WRITES[2], FIND) == [OK, BOTH]
    cluster.add_group(2, [4, 5])
    assert run(cluster, SPREAD) == OK
    assert [run(cluster, FIND, at) for at in (1, 2, 4, 5)] == [BOTH] * 4
    assert cluster.connect(at=5).pipeline("LOOKUP.DROP u: red", WRITES[2], FIND) == [OK, OK, []]


def test_a_procedure_waits_for_the_activation(make_cluster):
    cluster = make_cluster(voters=3)
    restart_with(cluster, STEERED, 1, 2)
    client = cluster.connect(at=2)
    assert says(client.ask(WRITES[2]), "unknown command for now", "member 3")
    restart_with(cluster, STEERED, 3)
    assert client.pipeline(*WRITES, FIND)[-1] == BOTH
