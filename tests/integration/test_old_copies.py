"""A majority starts from old copies of its directories, and a third member has the only copy of a write."""

import shutil

import pytest

from raftkv.cli.survey import survey
from raftkv.datadir import auto_id, other_histories
from raftkv.errors import NotDone
from raftkv.storage.files import Files
from tests.integration.cluster import Cluster, ReplyError, wait_until
from tests.integration.test_emptied_disks import _recover, _values

pytestmark = [pytest.mark.processes, pytest.mark.long, pytest.mark.internal_errors("data_differs")]


def problems_of(*members):
    return [each.kind for each in survey([f"127.0.0.1:{each.port}" for each in members], "").health.problems]


def write(cluster, members, value, times):
    with cluster.wait_leader(members).client() as client:
        for _ in range(times):
            client("SET", "key", value)


def compact(cluster, members):
    write(cluster, members, "new", 20)
    for member in members:
        with member.client() as client:
            client("SAVE")
        member.kill()
        member.start()
        cluster.wait_leader(members)
        wait_until("the log is compacted", lambda member=member: member.status()["first"] > 20)


def fork(cluster, new_writes, *, compacts=False):
    """Members 1 and 2 forget a term, and usually take its number again."""
    first, second, third = cluster
    write(cluster, None, "common", 1)
    cluster.wait_equal()
    for member in cluster:
        member.kill()
    for member in cluster:
        shutil.copytree(member.data, member.directory / "copy")
        member.start()
    write(cluster, None, "lost", 5)
    cluster.wait_equal()
    for member in cluster:
        member.kill()
    for member in (first, second):
        shutil.rmtree(member.data)
        (member.directory / "copy").rename(member.data)
        member.start()
    write(cluster, [first, second], "new", new_writes)
    if compacts:
        compact(cluster, [first, second])
    third.start()
    wait_until("the third member knows", lambda: "history_differs" in problems_of(third))
    wait_until("the majority knows", lambda: problems_of(first) == ["history_differs"])


@pytest.mark.parametrize("new_writes", [0, 9])
def test_only_the_majority_serves_until_the_minority_is_rebuilt(tmp_path, new_writes):
    with Cluster(tmp_path, 3) as cluster:
        first, second, third = cluster
        fork(cluster, new_writes)
        write(cluster, [first, second], "new", 1)
        with third.client() as client, pytest.raises(ReplyError, match="CLUSTERDOWN"):
            client("GET", "key")
        third.kill()

        stored = auto_id.examine(Files(), str(third.data), "its log is damaged")
        with pytest.raises(NotDone, match="only copy"):
            auto_id.check_may_join(stored, "", auto_id.ClusterView(stored.cluster_id, "", {3: ""}))

        third.start("--rebuild", "yes", "--join", f"127.0.0.1:{first.port}")
        wait_until("all have the new data", lambda: _values(cluster) == {b"new"})
        wait_until("all is well", lambda: not problems_of(*cluster))
        assert not any((member.data / other_histories.FILE).exists() for member in cluster)


def test_the_minority_outlasts_compaction_and_restarts_and_can_be_recovered(tmp_path):
    with Cluster(tmp_path, 3) as cluster:
        first, second, third = cluster
        fork(cluster, 2)
        wait_until("it has met both", lambda: third.log_text().count(" data_differs ") == 2)
        third.kill()
        compact(cluster, [first, second])
        third.start()
        wait_until("it has refused both again", lambda: third.log_text().count(" data_differs ") == 4)

        _recover(cluster, third, rebuilt=[first, second])
        wait_until("all have the old data", lambda: _values(cluster) == {b"lost"})
        wait_until("all is well", lambda: not problems_of(*cluster))


def test_a_majority_that_has_compacted_its_log_does_not_overwrite_the_minority(tmp_path):
    with Cluster(tmp_path, 3) as cluster:
        fork(cluster, 2, compacts=True)
        with cluster.members[3].client() as client:
            assert client("DIRTYGET", "key") in (b"lost", b"common")  # the stored commit index lags
        assert "snapshot_installed" not in cluster.members[3].log_text()
