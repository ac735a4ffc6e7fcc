"""Write the data of two shards with JSON, indexes, a prefix and a user's extension (`test_old_extensions.py`)::

    python -m tests.integration.old_extensions tests/data/COMMIT

Run it from a checkout of the released commit. extensions.zip has both data directories, a backup, the archive, and in
read.json what clients read at the end. Half of the keys are in snapshots, and half only in the logs.
"""

import json
import shlex
import sys
import tempfile
from pathlib import Path

from tests.integration.cluster import Client
from tests.integration.old_data import answer
from tests.integration.old_groups import pack, start_archiving, two_groups
from tests.support.archives import wait_archived
from tests.support.forked import run_raftkv

EXTENSION = ("--extension", "tests.support.released_extension:wallet")

PREFIX = "far:"
"""Its keys are in shard 2, and all others in shard 1."""

WRITES = r"""
FT.CREATE %-docs ON JSON PREFIX 2 %:doc far:%:doc SCHEMA $.name AS name TEXT $.n AS n NUMERIC $.tags[*] AS tags TAG
FT.CREATE %-hashes PREFIX 1 far:%:hash SCHEMA v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2
FT.ALIASADD %-alias %-docs
JSON.SET %:doc $ '{"name":"red shoes","n":1,"tags":["x","y"],"gone":true,"list":[1,2,3]}'
JSON.SET far:%:doc $ '{"name":"red boots","n":2.5,"tags":["x"],"items":[{"t":["x","y"]},{"t":["x"]}]}'
JSON.NUMINCRBY far:%:doc $.n 0.1
JSON.MERGE %:doc $.gone null
JSON.ARRTRIM %:doc $.list 0 -9
JSON.DEL far:%:doc '$.items[?(@.t[*]=="x")]'
HSET far:%:hash v 000?
WALLET.DEPOSIT far:%:account 100 first
EVAL "return redis.call('WALLET.DEPOSIT', KEYS[1], 20, 'script')" 1 far:%:account
COPY far:%:account %:account
MULTI
WALLET.DEPOSIT %:account 3 transaction
WALLET.CHARGE far:%:hash 7
EXEC
JSON.SET %:array $ []
"""
"""What a client sends before the snapshots, and again after them. `%` is replaced by "snapshot" or "log"."""

READS = r"""
JSON.GET %:doc
JSON.GET far:%:doc
JSON.ARRLEN %:array
FT.SEARCH %-alias "@name:red @tags:{x}" SORTBY n NOCONTENT
FT.SEARCH %-docs "@tags:{y} shoes|boots" SORTBY n NOCONTENT
FT.SEARCH %-hashes "*=>[KNN 1 @v $v]" PARAMS 2 v 0000 RETURN 1 fees DIALECT 2
WALLET.STATEMENT %:account
WALLET.STATEMENT far:%:account
"""


def read(client: Client) -> dict[str, str]:
    lines = [line.replace("%", part) for part in ("snapshot", "log") for line in READS.strip().splitlines()]
    return {line: answer(client, shlex.split(line)) for line in lines}


def write(client: Client, part: str) -> None:
    for line in WRITES.strip().splitlines():
        client(*shlex.split(line.replace("%", part)))
    # 0.5.0 executes only a part of this transaction, and a replay must stop at the same command.
    client("MULTI")
    for _ in range(1000):
        client("JSON.ARRAPPEND", f"{part}:array", "$", json.dumps("x" * 118))
    client("EXEC")


def write_cluster(directory: Path) -> None:
    with two_groups(directory) as members:
        start_archiving(members, directory, *EXTENSION)
        at = f"--at=127.0.0.1:{members[0].port}"
        code, output = run_raftkv("move", "--db=0", f"--prefix={PREFIX}", "--to=2", "--watch-seconds=0", at)
        assert code == 0, output
        with members[0].client() as client:
            write(client, "snapshot")
            code, output = run_raftkv("backup", directory / "backup.raftkv", at, *EXTENSION)
            assert code == 0, output
            write(client, "log")
            (directory / "read.json").write_text(json.dumps(read(client), indent=1), "utf-8")
            client("DEL", "none", f"{PREFIX}none")  # a restore ends at the last moment that both archives reach
        for member in members:
            wait_archived(member)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        write_cluster(Path(scratch))
        pack(Path(scratch), Path(sys.argv[1], "extensions.zip"))
