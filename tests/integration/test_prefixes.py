"""An operator places prefixes, loses one shard and drains another, with real members and the command line."""

import re

import pytest

from raftkv.client.admin import AdminClient
from tests.integration.cluster import wait_until
from tests.integration.groups import PATIENCE_S, GroupedCluster
from tests.support.archives import raftkv, values_in

pytestmark = [pytest.mark.processes, pytest.mark.long]

KEYS = sorted(b"%s%d" % (prefix, number) for prefix in (b"", b"cache:", b"cache:pin:", b"q:") for number in range(50))


def test_prefixes_survive_a_lost_shard_and_a_drained_one(tmp_path):
    with GroupedCluster(tmp_path, (1, 1, 1)) as cluster, cluster.members[1].client(PATIENCE_S) as client:
        first, backup = cluster.members[1], tmp_path / "backup"
        at = "--at", f"127.0.0.1:{first.port}"

        def place(line):
            return raftkv(*line.split(), "--db", 0, "--watch-seconds", 0, *at)

        client("MSET", *(word for key in KEYS for word in (key, key)))
        wait_until("all groups are upgraded", lambda: (first.status() or {}).get("cluster_version"), PATIENCE_S)
        place("spread --prefix cache:")
        place("move --prefix q: --prefix cache:pin: --to 2")
        raftkv("backup", backup, *at)
        assert sorted(values_in(backup)) == KEYS
        wait_until("the move is logged", lambda: re.search("move_finished.*q:", first.log_text()))

        cluster.members[2].kill()
        wait_until(
            "member 2 is missed", lambda: not AdminClient(at[1], "").groups()[2].members[0].connected, PATIENCE_S
        )
        output = raftkv("shard", "remove", 2, "--lost", "--from", backup, "--to", 3, "--yes", *at)
        assert re.search(r"0 'cache:pin:' +16,384 +50  3\n +0 'q:' +16,384 +50  3\n", output)
        assert (client("MGET", *KEYS), client("DBSIZE")) == (KEYS, len(KEYS))
        assert client("EVAL", "return redis.call('GET', 'q:1')", 1, "q:2") == b"q:1"

        assert "--prefix" in raftkv("shard", "remove", 3, *at, code=2)
        assert place("move --to 1").endswith("database 0 is in shard 1\n")
        raftkv("shard", "remove", 3, *at)
        assert client("MGET", *KEYS) == KEYS
