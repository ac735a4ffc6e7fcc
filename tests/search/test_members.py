"""Indexes on real members: what they import, and what survives a kill, a backup and a restore."""

from pathlib import Path

import pytest

from tests.integration.cluster import wait_until
from tests.integration.groups import GroupedCluster
from tests.support.archives import restored, wait_archived
from tests.support.forked import run_raftkv

KEYS = sorted(b"doc:%d" % number for number in range(20))


def found(client):
    return sorted(client("FT.SEARCH", "alias", "@tag:{red}", "NOCONTENT", "LIMIT", 0, 99, "TIMEOUT", 60_000)[1:])


def has_numpy(member):
    return "numpy" in Path(f"/proc/{member.pid}/maps").read_text()


@pytest.mark.long
def test_definitions_survive_a_kill_a_backup_and_a_restore(tmp_path):
    archive, backup = tmp_path / "archive", tmp_path / "backup"
    with GroupedCluster(tmp_path, (1, 1), "--backup-directory", str(archive), "--backup-log-every", "1s") as cluster:
        first, second = cluster
        cluster.move_slots(2, 0, 8191)
        with first.client() as client:
            for key in KEYS:
                client("HSET", key, "tag", "red")
            assert client("FT._LIST") == []
            assert not any(map(has_numpy, cluster))
            client("FT.CREATE", "docs", "SCHEMA", "tag", "TAG")
            client("FT.ALIASADD", "alias", "docs")
            wait_until("both shards build the index", lambda: all(map(has_numpy, cluster)))
            second.kill()
            second.start()
            cluster.wait_whole()
            assert found(client) == KEYS
            client("MSET", "a", 1, "b", 1)  # so that both archives reach beyond the definitions
        assert run_raftkv("backup", f":{first.port}", backup)[0] == 0
        for member in cluster:
            wait_archived(member)
        code, told = run_raftkv("restore", backup, "--into", f":{first.port}", "--keys", "doc:*", "--replace")
        assert code == 0, told
    assert "only raftkv-server loads the index" in run_raftkv("export", tmp_path / "dump.rdb", "--backup", backup)[1]
    for source in (backup, archive):
        with restored(tmp_path / f"from-{source.name}", source) as client:
            assert found(client) == KEYS


def test_a_restore_fails_while_an_index_of_its_keys_is_missing(tmp_path):
    backup = tmp_path / "backup"
    with GroupedCluster(tmp_path, (1,)) as cluster, cluster.members[1].client() as client:
        at = f":{cluster.members[1].port}"
        restore = ("restore", backup, "--keys", "doc:*", "--into", at)
        create = ("FT.CREATE", "docs", "PREFIX", 1, "doc:", "SCHEMA", "tag", "TAG")
        client("ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all", "-ft._list")
        client(*create)
        client("FT.CREATE", "unrelated", "PREFIX", 1, "user:", "SCHEMA", "tag", "TAG")
        client("FT.CREATE", "fleeting", "TEMPORARY", 9000, "SCHEMA", "tag", "TAG")
        client("HSET", "doc:1", "tag", "red")
        client("HSET", "user:1", "tag", "red")
        assert run_raftkv("backup", at, backup)[0] == 0
        client("FLUSHALL")

        code, told = run_raftkv(*restore)
        assert (code, client("KEYS", "*")) == (1, [b"doc:1"])
        assert "the search index docs of database 0 is missing" in told
        assert told.count("the search index") == 1
        client(*create)
        assert run_raftkv(*restore)[0] == 0
        code, told = run_raftkv("--user", "app", *restore, "--password", "secret")
        assert code == 1
        assert "has refused FT._LIST" in told
