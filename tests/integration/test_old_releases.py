"""Releases before 0.17.0: their members are refused, and their data gets the minimum level at the first election."""

import re

import pytest

from raftkv.machine.lineage import MINIMUM_BASE_VERSION
from raftkv.replica.system.formats import MINIMUM_FORMAT, NEWEST_FORMAT
from tests.faults.topology import check_out
from tests.integration.cluster import Cluster, ReplyError, wait_until
from tests.integration.groups import GroupedCluster
from tests.support.forked import run_raftkv
from tests.support.releases import LAST_RELEASE, RELEASES, restart_all_with, use_release
from tests.support.tiers import deep

pytestmark = [pytest.mark.processes, pytest.mark.long]

REMEDY = "runs a release before 0.17.0: stop all members, then start all with the new release"
MINIMUM = f"data format {MINIMUM_FORMAT}", f"machine redis version {MINIMUM_BASE_VERSION}"
SUBCLASS = """
from raftkv.redis.machine import RedisMachine

class Own(RedisMachine):
    version = {}
"""


def call(member, line):
    with member.client() as client:
        return client(*line.split())


def with_release(cluster, release):
    for member in cluster:
        use_release(member, check_out(release))
    return cluster


def is_active(member, *names):
    return {name.encode() for name in names} <= set(member.status()["versions_active"])


def test_the_minimum_level_is_that_of_the_last_release():
    assert RELEASES[LAST_RELEASE][1:3] == (MINIMUM_BASE_VERSION, MINIMUM_FORMAT)


@pytest.mark.parametrize("release", ["0.16.0", deep("0.4.0")])
@pytest.mark.parametrize("new_id", [1, deep(3)])
def test_a_new_member_is_refused_and_the_old_ones_serve(tmp_path, release, new_id):
    with with_release(Cluster(tmp_path, 3), release) as cluster:
        call(cluster.wait_leader(), "INCR writes")
        new = cluster.members[new_id]
        old = [member for member in cluster if member is not new]
        new.kill()
        use_release(new, None)
        new.log.write_text("")
        new.start()
        for member in old:
            wait_until("the log has the remedy", lambda member=member: f"member {member.id} {REMEDY}" in new.log_text())
        if release == "0.16.0":  # 0.4.0 refuses the protocol version itself
            wait_until("the old logs have it", lambda: all(REMEDY in member.log_text() for member in old))

        def status_has_remedy():
            output = run_raftkv("status", *(f":{member.port}" for member in cluster))[1]
            return REMEDY in output and "next step: Take a backup with the old release" in output

        wait_until("the status has the remedy", status_has_remedy)
        assert call(cluster.wait_leader(old), "INCR writes") == 2
        assert new.log_text().count("peer_connected") <= len(old), "it does not reconnect"
        assert all(member.process.poll() is None for member in cluster)

        restart_all_with(cluster, None)
        assert call(cluster.wait_leader(), "INCR writes") == 3
        wait_until("the upgrade is finalized", lambda: is_active(new, f"data format {NEWEST_FORMAT}"))


@pytest.mark.parametrize("release", ["0.4.0", pytest.param("0.16.0", marks=pytest.mark.deep)])
def test_old_data_gets_the_minimum_level_despite_a_hold_and_a_missing_member(tmp_path, release):
    with with_release(GroupedCluster(tmp_path, (3, 1)), release) as cluster:
        first, second, missing, other_shard = cluster
        cluster.move_slots(2, 8192, 16383)
        call(first, "MSET a 1 b 2")
        missing.kill()
        running = [first, second, other_shard]
        restart_all_with(running, None, holds=True)

        def across_shards():
            try:
                return call(first, "RENAME a b")
            except ReplyError as error:
                if not str(error).startswith(("CLUSTERDOWN", "TRYAGAIN")):
                    raise  # by the old rules, this is CROSSSLOT

        wait_until("they listen", lambda: all(member.status() for member in running))
        wait_until("both shards serve", across_shards)
        assert call(other_shard, "MGET a b") == [None, b"1"]
        wait_until("all have the minimum level", lambda: all(is_active(member, *MINIMUM) for member in running))

        restart_all_with([missing], None, holds=True)
        cluster.wait_whole()
        assert run_raftkv("upgrade", "finalize", "--yes", "--at", f":{first.port}")[0] == 0
        assert is_active(other_shard, f"data format {NEWEST_FORMAT}")


@pytest.mark.parametrize("release", ["0.8.0", pytest.param("0.4.0", marks=pytest.mark.deep)])
def test_a_subclass_with_a_fixed_old_version_starts_after_the_named_edit(tmp_path, release):
    source, cluster = tmp_path / "own_subclass.py", Cluster(tmp_path, 1, "--machine", "own_subclass:Own")
    source.write_text(SUBCLASS.format(RELEASES[release].machine_version + 1))
    [member] = with_release(cluster, release)
    member.env["PYTHONPATH"] = str(tmp_path)
    with cluster:
        for line in ("INCR k", "RAFT.SNAPSHOT NOW", "INCR k"):
            call(cluster.wait_leader(), line)
        member.kill()
        use_release(member, None)
        member.start()
        assert member.wait_exit(60) == 2
        assert "Write `version = RedisMachine.version + 1`" in member.log_text()

        source.write_text(SUBCLASS.format("RedisMachine.version + 1"))
        if release != "0.4.0":  # that release stores no hash of the code
            member.start()
            assert member.wait_exit(60) == 3
            [index] = set(re.findall(r"--machine-accept-replay (\d+)", member.log_text()))
            member.env["RAFTKV_MACHINE_ACCEPT_REPLAY"] = index
        member.start()
        assert call(cluster.wait_leader(), "INCR k") == 3
