"""Commands of extensions in cross-shard transactions. The key b is in shard 1, and the key a in shard 2."""

import pytest

from raftkv.archive.merging import merge, snapshot_at
from raftkv.archive.replay import executable_snapshot
from raftkv.cli.archive import machine_maker
from raftkv.commands.replies import OK
from raftkv.errors import WrongMachine
from raftkv.redis.machine import RedisMachine
from raftkv.replica.snapshots.slices import MACHINE, all_slices
from raftkv.sharding.state import shard_state
from raftkv.storage.archive import snapshot_bytes
from raftkv.storage.files import Files
from tests.support.extensions import BLOOM, PROBE
from tests.support.moving import SPREAD

ADD_TO_BOTH = ("MULTI", "BLOOM.ADD a x", "BLOOM.ADD b x", "EXEC")


@pytest.fixture
def cluster(make_cluster):
    cluster = make_cluster(extension=f"{BLOOM},{PROBE}")
    cluster.add_group(2, [2])
    assert cluster.connect().ask(SPREAD) == OK
    return cluster


def test_commands_are_routed_by_their_keys(cluster):
    client = cluster.connect(at=2)
    assert client.pipeline(*ADD_TO_BOTH)[-1] == [1, 1]
    assert [list(each.machine.keyspace.databases[0].values) for each in cluster.replicas.values()] == [[b"b"], [b"a"]]
    assert client.pipeline("BLOOM.EXISTS a x", "BLOOM.EXISTS b x", "PROBE.COUNT b {b}2") == [1, 1, 1]
    assert client.ask("PROBE.COUNT a b") == 2


def test_a_backup_finishes_a_committed_transaction_or_refuses(cluster, tmp_path):
    cluster.connect().post(*(line.encode().split() for line in ADD_TO_BOTH))
    for _ in range(200):
        cluster.event_loop._pass(0.0)
        cluster.turn(2, quiet=True)
        cluster.turn(1, quiet=True)
        if cluster.replicas[1].machine.keyspace.databases[0].values:
            break
    assert shard_state(cluster.replicas[2].system_machine).transactions.prepared
    for group, replica in cluster.replicas.items():
        slices = all_slices(replica.system_machine.snapshot(), replica.machine.snapshot())
        (tmp_path / str(group)).write_bytes(b"".join(snapshot_bytes(replica.state.meta(1, "old"), slices)))

    def merged_keys(read, *arguments) -> list[bytes]:
        first, second = (read(Files(), str(tmp_path / group), *arguments) for group in "12")
        machine = RedisMachine()
        machine.restore(data for kind, data in merge(first, lambda *_: second)[1] if kind == MACHINE)
        return sorted(machine.keyspace.databases[0].values)

    assert merged_keys(executable_snapshot, machine_maker("", None, [BLOOM, PROBE])) == [b"a", b"b"]
    with pytest.raises(WrongMachine, match="bloom"):
        merged_keys(snapshot_at)
