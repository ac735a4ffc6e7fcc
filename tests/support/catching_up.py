"""A member of a test cluster that has to catch up from a snapshot."""

SMALL_LOG = {"snapshot_log_entries_max": "5", "storage_log_cache_bytes_max": "0"}


def catch_up_from_a_snapshot(cluster, at):
    """Write to the key `n` until the leader's log lacks what member `at` needs, and let that member return. The cluster
    needs the settings SMALL_LOG."""
    cluster.does_jobs = True
    client, leader, away = cluster.connect(), cluster.replicas[1].node.log, cluster.replicas[at].node.log
    while leader.snapshot_index <= away.last_index:
        client.ask("INCR n")
        cluster.advance(20)
    cluster.cut_off_only(set())
    cluster.advance(1000)
    assert away.snapshot_index
