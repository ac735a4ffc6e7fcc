"""Write logs whose replay depends on the rules of their release (`test_old_replays.py`)::

    python -m tests.integration.old_replays tests/data/COMMIT

Run it from a checkout of the released commit. In replays.zip, `ledger` has a snapshot of a machine's first version, and
a log with a new schema and a migration. `limits` has a log with work that reaches the limits. `courier` has effects,
results and timers, both in a snapshot and in the log after it. Each has a read.json.
"""

import json
import sys
import tempfile
from pathlib import Path

from tests.integration.cluster import Cluster
from tests.integration.old_data import answer
from tests.integration.old_groups import pack
from tests.support.released_courier import HANG_IN
from tests.support.waiting import wait_until

LEDGERS = "tests.support.released_ledger"
MACHINES = {
    "ledger": f"{LEDGERS}:RefundingLedger",
    "limits": "redis",
    "courier": "tests.support.released_courier:Courier",
}
YEAR_MS = 365 * 86_400_000


def alone(directory, machine):
    directory.mkdir(exist_ok=True)
    return Cluster(
        directory, 1, "--machine", machine, "--storage-segment-bytes", str(1 << 20), "--snapshot-idle-bytes-max=0"
    )


def record_and_kill(member, directory, *lines, after_restart=None):
    with member.client() as client:
        replies = {line: answer(client, line.split()) for line in lines} | (after_restart or {})
    (directory / "read.json").write_text(json.dumps(replies, indent=1), "utf-8")
    member.kill()


def write_ledger(directory):
    with alone(directory, f"{LEDGERS}:Ledger") as cluster, cluster.wait_leader().client() as client:
        for line in ("PAY ann 10", "PAY bob 20", "RAFT.SNAPSHOT NOW", "PAY ann 30"):
            client(*line.split())
        cluster.wait_leader().kill()
    with alone(directory, MACHINES["ledger"]) as cluster, cluster.wait_leader().client() as client:
        client("PAY", "ann", 100)
        record_and_kill(cluster.wait_leader(), directory, "SHOW ann", "SHOW bob")


def write_limits(directory):
    fill = "for i = 0, 99999 do redis.call('RPUSH', 'list', i) redis.call('SADD', 'all', i) end"
    with alone(directory, "redis") as cluster, cluster.wait_leader().client(60) as client:
        client("EVAL", fill, 0)
        for script in (
            "for i = 0, 1999 do redis.call('LREM', 'list', 1, i) end",
            "redis.call('LRANGE', 'list', 0, -1) while true do redis.call('INCR', 'rounds') for _ = 1, 999 do end end",
        ):
            print(answer(client, ["EVAL", script, "0"]))
        for line in ("SADD few 1 x", "MULTI", "INCR transactions", *["SINTER few all"] * 100):
            client(*line.split())
        print(answer(client, ["EXEC"]))
        record_and_kill(cluster.wait_leader(), directory, "LLEN list", "GET rounds", "GET transactions")


def send_parcels(client, place):
    """Cause a recorded result, a pending effect, a fired timer and a pending one. Return the reads that show them."""
    client("SEND", f"fast-{place}")
    client("SEND", f"slow-{place}")
    client("SCHEDULE", f"soon-{place}", 1)
    client("SCHEDULE", f"late-{place}", 100 * YEAR_MS)
    wait_until("both have arrived", lambda: client("RECEIPT", f"fast-{place}") and client("RECEIPT", f"soon-{place}"))
    return [f"{read} {parcel}-{place}" for read in ("RECEIPT", "DEADLINE") for parcel in ("fast", "soon", "late")]


def write_courier(directory):
    cluster = alone(directory, MACHINES["courier"])
    [member] = cluster
    with tempfile.TemporaryDirectory() as hung:
        member.env[HANG_IN] = hung
        with cluster, cluster.wait_leader().client() as client:
            reads = send_parcels(client, "in-snapshot")
            client("RAFT.SNAPSHOT", "NOW")
            snapshots = set(directory.rglob("*.snap"))
            reads += send_parcels(client, "in-log")
            wait_until("two effects hang", lambda: len(list(Path(hung).iterdir())) == 2)
            pending = (path.name.split() for path in Path(hung).iterdir())
            receipts = {f"RECEIPT {parcel}": repr(f"sent as {effect_id}".encode()) for parcel, effect_id in pending}
            record_and_kill(member, directory, *reads, after_restart=receipts)
    assert snapshots
    assert set(directory.rglob("*.snap")) == snapshots, "a later snapshot would keep the entries from being replayed"


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        write_ledger(Path(scratch, "ledger"))
        write_limits(Path(scratch, "limits"))
        write_courier(Path(scratch, "courier"))
        pack(Path(scratch), Path(sys.argv[1], "replays.zip"))
