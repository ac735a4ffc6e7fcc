"""Measures streams on three raftkv members, beside SET and beside one redis-server::

    python -m benchmarks.streams

The servers get the same short loads in turns, so a slow moment of the machine hits both. The table has the median of
all rounds. XREADGROUP delivers 100 entries at a time, and each entry only once. It is measured in entries, not in
commands.
"""

import statistics
import sys
import tempfile
from pathlib import Path
from typing import Final

from rich.console import Console
from rich.progress import track
from rich.table import Table

from benchmarks.loadgen import Generator, Workload, build
from benchmarks.loads import CLIENTS, KEYSPACE
from benchmarks.peers.base import Peer
from benchmarks.peers.raftkv import Raftkv
from benchmarks.peers.redis import Redis
from benchmarks.processes import stop_all
from benchmarks.resp import RespClient

ROUNDS: Final = 7
SECONDS: Final = 0.5
COUNT: Final = 100
ENTRIES: Final = 50_000

SET: Final = "SET __key__ xxx"
XADD: Final = "XADD events * field xxx"
LOADS: Final = (SET, XADD, "XADD recent MAXLEN ~ 10000 * field xxx", f"XRANGE events - + COUNT {COUNT}")
READ: Final = f"XREADGROUP GROUP group consumer COUNT {COUNT} STREAMS queue >"


def measure(peer: Peer, port: int, generator: Generator) -> dict[str, float]:
    """Return for each load how many commands were executed in a second; for `READ`, how many entries."""
    found = {}
    for load in LOADS:
        result = generator.run(port, Workload(load), clients=CLIENTS, pipeline=1, seconds=SECONDS, keyspace=KEYSPACE)
        assert not result.errors, (peer.name, load, result.first_error)
        found[load] = result.ops_per_second
    add = Workload("XADD queue * field xxx")
    generator.run(port, add, clients=10, pipeline=100, seconds=60, keyspace=KEYSPACE, requests=ENTRIES)
    with RespClient(port, 60.0) as client:
        client.command("XGROUP", "CREATE", "queue", "group", "0")
        requests = ENTRIES // COUNT
        result = generator.run(
            port, Workload(READ), clients=10, pipeline=1, seconds=60, keyspace=KEYSPACE, requests=requests
        )
        found[READ] = result.ops_per_second * COUNT
        client.command("DEL", "queue", "events", "recent")
    return found


def main() -> int:
    rounds: dict[str, list[dict[str, float]]] = {Raftkv.name: [], Redis.name: []}
    peers: list[Peer] = []
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        generator = Generator(build(directory))
        try:
            for kind in (Raftkv, Redis):
                (directory / kind.name).mkdir()
                peers.append(kind(directory / kind.name))
                peers[-1].start()
            ports = [peer.main_port for peer in peers]
            for _ in track(range(ROUNDS), "measuring", console=Console(stderr=True), disable=not sys.stderr.isatty()):
                for peer, port in zip(peers, ports, strict=True):
                    rounds[peer.name].append(measure(peer, port, generator))
        finally:
            stop_all(process for peer in peers for process in peer.processes)
    ours, theirs = rounds.values()
    table = Table("load", "raftkv, 1/s", "redis, 1/s", "raftkv : redis", "to raftkv's SET", box=None)
    for load in ours[0]:
        ratio = statistics.median(one[load] / other[load] for one, other in zip(ours, theirs, strict=True))
        to_set = statistics.median(one[load] / one[SET] for one in ours)
        rates = [f"{statistics.median(each[load] for each in found):,.0f}" for found in (ours, theirs)]
        table.add_row(load, *rates, f"{ratio:.2f}", f"{to_set:.2f}")
    Console(width=None if sys.stdout.isatty() else 120).print(table)
    return 0


if __name__ == "__main__":
    sys.exit(main())
