"""Follows the manual's procedures for a quarantined last copy, and for a dataset that one shard cannot restore."""

import shlex
import time
from datetime import UTC, datetime

import pytest

from raftkv.cli.survey import survey
from raftkv.health.report import read_info
from tests.integration.cluster import Cluster, wait_until
from tests.integration.groups import PATIENCE_S, GroupedCluster
from tests.integration.site import Section
from tests.support.archives import wait_archived
from tests.support.forked import run_raftkv

pytestmark = [pytest.mark.processes, pytest.mark.long]


def raftkv(*words):
    code, output = run_raftkv(*words, timeout_s=PATIENCE_S)
    assert code == 0, output
    return output


def test_a_quarantined_last_copy_is_recovered(tmp_path):
    cluster = Cluster(tmp_path, 3, "--machine", "tests.support.diverging:Diverging")
    first, second, diverged = cluster
    diverged.env["TEST_DIVERGES"] = "1"
    with cluster:
        with cluster.wait_leader().client(PATIENCE_S) as client:
            client("SET", "sound", "1")
            client("SET", "poisoned", "1")
        cluster.wait_equal()
        run_raftkv("member", "verify", "--at", f":{first.port}")
        assert diverged.wait_exit(PATIENCE_S) == 3
        first.kill()
        second.kill()

        (diverged.data / "QUARANTINE").unlink()
        raftkv("recover", diverged.data, "--members", f"3=127.0.0.1:{diverged.peer_port}", "--yes")
        diverged.start()
        with cluster.wait_leader([diverged]).client(PATIENCE_S) as client:
            assert client("MGET", "sound", "poisoned") == [b"1", b"wrong"]


@pytest.mark.deep
def test_a_cluster_is_restored_shard_by_shard(tmp_path):
    archive, keys = tmp_path / "archive", [f"key{number}" for number in range(100)]
    archive.mkdir()
    flags = ("--backup-directory", str(archive), "--backup-log-every", "1s")
    with GroupedCluster(tmp_path / "old", (1, 1), *flags) as old, old.members[1].client(PATIENCE_S) as client:
        old.move_slots(2, 8192, 16383)
        client("MSET", *(each for key in keys for each in (key, key)))
        for member in old:
            wait_archived(member)  # the target must follow each shard's first backup
        until_s = int(time.time()) + 1

        def is_archived(member):
            client("MSET", "a", "later", "b", "later")
            with member.client(PATIENCE_S) as own:
                return int(read_info(own("INFO", "persistence").decode())["backup_safe_time"]) > until_s

        wait_until("the target has passed", lambda: time.time() > until_s + 1)
        wait_until("both shards have archived it", lambda: all(map(is_archived, old)), PATIENCE_S)

    text = Section("operations/backups.md#Sharded clusters").text
    [command] = (shlex.split(line)[1:] for line in text.splitlines() if "raftkv restore" in line)
    with GroupedCluster(tmp_path / "new", (1, 1), *flags) as new, new.members[1].client(PATIENCE_S) as client:
        at, until = f":{new.members[1].port}", f"{datetime.fromtimestamp(until_s, UTC):%F %T}Z"
        raftkv("spread", "--db", 0, "--watch-seconds", 0, "--at", at)
        for shard in old.groups:
            own = {"/mnt/backups": archive, "2": shard, "14:05": until, "10.0.0.1:7001": at}
            raftkv(*(own.get(word, word) for word in command))
        assert sorted(client("KEYS", "*")) == client("MGET", *sorted(keys))
        loads = [group.load for group in survey([f"127.0.0.1{at}"], "").health.groups.values()]
        assert all(load.keys for load in loads)
