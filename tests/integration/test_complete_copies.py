"""Every copy of the data has all acknowledged writes, or fails. With real members, in one shard and in two."""

import contextlib
import subprocess
import time
from datetime import UTC, datetime

import pytest

from tests.faults.topology import check_out
from tests.integration.cluster import ReplyError, wait_until
from tests.integration.groups import GroupedCluster
from tests.support import archives
from tests.support.archives import values_in, wait_archived
from tests.support.effects import call
from tests.support.releases import LAST_RELEASE, use_release

pytestmark = [pytest.mark.processes, pytest.mark.long]

SHARDS = pytest.mark.parametrize("shards", [1, 2])


def raftkv(*words, code=0):
    return " ".join(archives.raftkv(*words, code=code).split())


@SHARDS
@pytest.mark.redis
@pytest.mark.parametrize("release", [None, LAST_RELEASE])
def test_a_member_without_the_newest_write_gives_no_copy(tmp_path, shards, release):
    """With a release, the upgrade is held, and only the last shard's first member is upgraded."""
    cluster = GroupedCluster(tmp_path, (1, 3)[-shards:], "--raft-no-leader-wait-ms", "500")
    upgraded, other, behind = cluster.groups[shards]
    for member in cluster if release else ():
        use_release(member, check_out(release))
    backup, dump = tmp_path / "nightly.raftkv", tmp_path / "nightly.rdb"
    with cluster:
        if release:
            upgraded.terminate()
            use_release(upgraded, None)
            upgraded.start()
            cluster.wait_whole()
        if shards == 2:
            cluster.move(0, 2)
        call(upgraded, "SET", "key", "old")
        for member in (upgraded, behind):
            raftkv("backup", f":{member.port}", backup, "--force")
            assert values_in(backup) == {b"key": b"old"}
        raftkv("export", dump, "--at", f":{behind.port}")
        good = backup.read_bytes(), dump.read_bytes()

        behind.terminate()
        wait_until("the write is acknowledged", lambda: is_written(upgraded, "new"))
        upgraded.kill()
        other.kill()
        behind.start()
        wait_until("the member answers", behind.status)
        for asked in {behind, cluster.members[1]} - {upgraded}:
            assert "has no leader" in raftkv("backup", f":{asked.port}", backup, "--force", code=2)
            assert "has no leader" in raftkv("export", dump, "--at", f":{asked.port}", "--force", code=2)
        if not release:
            fetched = subprocess.run(["redis-cli", "-p", str(behind.port), "--rdb", dump], check=False)
            assert fetched.returncode
        assert (backup.read_bytes(), dump.read_bytes()) == good

        raftkv("backup", f":{cluster.members[1].port if shards == 2 else behind.port}", backup, "--force", "--partial")
        assert "may be missing" in raftkv("backup", "--verify", backup)


def is_written(member, value):
    with contextlib.suppress(ReplyError), member.client() as client:
        return client("SET", "key", value)


@SHARDS
def test_a_restore_waits_until_the_archive_has_the_moment(tmp_path, shards):
    archive = tmp_path / "archive"
    with GroupedCluster(
        tmp_path, (1,) * shards, "--backup-directory", str(archive), "--backup-log-every", "4s"
    ) as cluster:
        if shards == 2:
            cluster.move(0, 2)
        member = cluster.members[shards]
        call(member, "SET", "key", "older")
        for each in cluster:
            wait_archived(each)
        call(member, "SET", "key", "right")
        moment_s = time.time() + 0.01
        wait_until("the moment has passed", lambda: time.time() > moment_s + 0.01)
        call(member, "SET", "key", "wrong")
        until = datetime.fromtimestamp(moment_s, UTC).isoformat(timespec="milliseconds")
        raftkv("restore", archive, "--until", until, "--keys", "key", "--into", f":{member.port}", "--replace")
        assert call(member, "GET", "key") == b"right"


@SHARDS
def test_a_restore_refuses_a_moment_after_the_end_of_the_archive(tmp_path, shards):
    archive = tmp_path / "archive"
    with GroupedCluster(tmp_path, (1,) * shards, *archives.flags(archive)) as cluster:
        for each in cluster:
            wait_archived(each)
    until = datetime.now(UTC).isoformat(timespec="milliseconds")
    output = raftkv("restore", archive, "--until", until, "--data", tmp_path / "restored", code=2)
    assert "ends before this moment" in output
    assert not (tmp_path / "restored").exists()
