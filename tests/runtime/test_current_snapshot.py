from unittest import mock

from raftkv.replica.applier import Applier
from raftkv.runtime.saves.current_snapshot import CurrentSnapshot


def test_a_follower_first_applies_every_acknowledged_write(make_cluster):
    def poll():
        cluster.advance(20)
        return snapshot.poll()

    cluster = make_cluster(voters=3, at=2)
    cluster.does_jobs = True
    leader, follower = cluster.replicas[1], cluster.replicas[2]
    with mock.patch.object(Applier, "rests", property(lambda applier: applier is follower.applier)):
        cluster.connect(at=1).ask("SET key value")
        acknowledged = leader.applied
        snapshot = CurrentSnapshot(cluster.frontend)
        assert not any(poll() for _ in range(10))
        assert follower.applied < acknowledged
    assert any(poll() for _ in range(10))
    assert follower.snapshots.newest_index >= acknowledged
