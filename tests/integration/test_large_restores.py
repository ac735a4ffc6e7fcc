"""Clients read no part of a large value while `raftkv restore --into` writes it."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.integration.groups import PATIENCE_S, GroupedCluster
from tests.support.archives import raftkv

pytestmark = [pytest.mark.processes, pytest.mark.long]

SIZE_BYTES = 40 << 20
"""More than a transaction may copy between shards."""


def test_a_large_string_is_absent_or_whole_in_a_placed_prefix(tmp_path):
    with GroupedCluster(tmp_path, (1, 1)) as cluster, cluster.members[1].client(PATIENCE_S) as client:
        at, backup = f":{cluster.members[1].port}", tmp_path / "backup"
        raftkv("move", "--db", 0, "--prefix", "app:", "--to", 2, "--yes", "--at", at)
        client("ACL", "SETUSER", "app", "on", ">secret", "~app:big", "~*raftkv:import*", "+@all")
        client("SETRANGE", "app:big", SIZE_BYTES - 1, "x")
        client("EXPIRE", "app:big", 9000)
        raftkv("backup", at, backup)
        client("DEL", "app:big")
        restore = ("--user", "app", "restore", backup, "--keys", "app:*", "--into", at, "--password", "secret")
        with ThreadPoolExecutor(1) as pool:
            restoring, lengths = pool.submit(raftkv, *restore), {0}
            while not restoring.done():
                lengths.add(client("STRLEN", "app:big"))
            restoring.result()
        assert lengths | {client("STRLEN", "app:big")} == {0, SIZE_BYTES}
        assert client("KEYS", "*") == [b"app:big"]
        assert 0 < client("TTL", "app:big") <= 9000
