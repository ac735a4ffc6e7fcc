"""The Bloom filter of `examples/` on real members."""

import pytest

from tests.integration.cluster import wait_until
from tests.integration.groups import GroupedCluster
from tests.support.archives import restored, wait_archived
from tests.support.extensions import BLOOM, BLOOM_2, STOCK
from tests.support.forked import run_raftkv

KEYS = [f"seen:{number}" for number in range(12)]


def roll_out(cluster: GroupedCluster, extension: str, version: int) -> None:
    active = b"extension_bloom:loaded=%d,active=%d" % (version, version)
    for member in cluster:
        assert member.terminate() == 0
        member.env["RAFTKV_REDIS_EXTENSIONS"] = extension
        member.start()
        cluster.wait_whole()
    for member in cluster:
        with member.client() as client:
            wait_until("it is active", lambda client=client: active in client("INFO", "modules"))


def add(member, item: str) -> None:
    with member.client() as client:
        assert [client("BLOOM.ADD", key, item) for key in KEYS] == [1] * len(KEYS)


def dumps(client) -> list[bytes]:
    return [client("DUMP", key) for key in KEYS]


@pytest.mark.long
def test_a_filter_survives_a_failover_a_move_an_upgrade_and_a_restore(tmp_path):
    archive = tmp_path / "archive"
    with GroupedCluster(tmp_path, (3, 3), "--backup-directory", str(archive), "--backup-log-every", "1s") as cluster:
        first = cluster.members[1]
        cluster.move_slots(2, 8192, 16383)
        for group in cluster.groups.values():
            wait_archived(group.wait_leader())
        roll_out(cluster, BLOOM, 1)
        add(first, "ADDED")

        leader = cluster.groups[2].wait_leader()
        leader.kill()
        cluster.groups[2].wait_leader()
        add(first, "KILLED")
        leader.start()
        cluster.wait_whole()

        cluster.move_slots(2, 0, 4095)
        cluster.move_slots(1, 12288, 16383)
        add(first, "MOVED")

        roll_out(cluster, BLOOM_2, 2)
        add(first, "UPGRADED")
        with first.client() as client:
            for item, is_in in {"ADDED": 1, "KILLED": 1, "MOVED": 1, "upgraded": 1, "added": 0, "UPGRADED": 0}.items():
                assert {client("BLOOM.EXISTS", key, item) for key in KEYS} == {is_in}, item
            before = dumps(client)
            client("FLUSHALL")
        add(first, "LATER")  # so that both archives reach beyond the restored moment
        for group in cluster.groups.values():
            wait_archived(group.wait_leader())

    restore = (archive, "--before", "FLUSHALL")
    for flags, needed in (((), 1), (("--extension", BLOOM), 2)):
        code, output = run_raftkv("restore", *restore, "--data", tmp_path / "refused", *flags)
        assert code != 0
        assert f"version {needed} of the extension 'bloom'" in output
    with restored(tmp_path / "new", *restore, "--extension", BLOOM_2, serve=("--extension", BLOOM_2)) as client:
        assert dumps(client) == before
        assert client("BLOOM.EXISTS", KEYS[0], "MOVED") == 1


@pytest.mark.long
def test_backup_export_and_import(tmp_path):
    flags = ("--extension", STOCK, "--extension", BLOOM)
    with GroupedCluster(tmp_path, (1, 1), *flags) as cluster, cluster.members[1].client() as client:
        at = f":{cluster.members[1].port}"
        cluster.move_slots(2, 8192, 16383)
        add(cluster.members[1], "a")
        before = dumps(client)
        for words in (("backup", at, tmp_path / "backup"), ("export", tmp_path / "dump.rdb", "--at", at)):
            assert "extension 'bloom'" in run_raftkv(*words)[1]
            code, output = run_raftkv(*words, *flags)
            assert code == 0, output
        client("FLUSHALL")
        code, output = run_raftkv("import", tmp_path / "dump.rdb", "--at", at)
        assert (code, dumps(client)) == (0, before), output
    code, output = run_raftkv("restore", tmp_path / "backup", "--data", tmp_path / "refused", *flags[:2])
    assert code != 0
    assert "extension 'bloom'" in output
    with restored(tmp_path / "new", tmp_path / "backup", *flags, serve=flags) as client:
        assert dumps(client) == before
