"""``python -m benchmarks.groups``: what a second group costs.

One group alone, and a cluster of two groups, get the same short loads in turns. In the cluster, clients ask the leader
that has their database, and then the other one. The table has medians. Processor time is for each command, and
divided by that of the group alone. `spread.py` has the loads of ``--spread``.
"""

import statistics
import tempfile
from pathlib import Path
from typing import Annotated, NamedTuple

import typer
from rich.console import Console
from rich.table import Table

from benchmarks.loadgen import Generator, GeneratorFailed, build
from benchmarks.loads import KEYSPACE, LOADS, Load
from benchmarks.peers.raftkv import WORKLOADS, Raftkv
from benchmarks.processes import stop_all
from benchmarks.resp import ask
from benchmarks.spread import measure_spread

NAMES = ("set", "set-p16", "get", "get-p16", "set-c1", "get-c1")


class TwoGroups(Raftkv):
    """Group 1 has database 0, and group 2 database 1."""

    def start(self) -> None:
        super().start()
        self.add_shard(2)
        self.move(1, 2)


class Figures(NamedTuple):
    """Microseconds of processor time for each command at the busier member and at all; commands per second; and the
    median of the microseconds until a reply."""

    busier_us: float
    all_us: float
    per_s: float
    p50_us: float


def main(
    rounds: Annotated[int, typer.Option(min=1, help="How often each load runs in each way.")] = 15,
    seconds: Annotated[float, typer.Option(min=0.1, help="Length of one load.")] = 0.3,
    members: Annotated[int, typer.Option(min=1, help="How many members each group has.")] = 1,
    spread: Annotated[
        bool, typer.Option("--spread", help="Measure commands across groups. They ignore --seconds.")
    ] = False,
) -> None:
    """Measure what a second group costs."""
    with tempfile.TemporaryDirectory(prefix="raftkv-groups-") as scratch:
        alone, two = Raftkv(Path(scratch, "alone")), TwoGroups(Path(scratch, "two"))
        try:
            for cluster in (alone, two):
                cluster.directory.mkdir()
                cluster.member_count = members
                cluster.start()
                # Clients ask only the leader of each group.
                cluster.ports = [port for port in cluster.ports if ask(port, "ROLE")[0] == b"master"]
            if spread:
                tables = measure_spread(alone, two, rounds)
            else:
                tables = [_measure_whole(alone, two, Generator(build(Path(scratch))), rounds, seconds)]
        finally:
            stop_all([*alone.processes, *two.processes])
    Console().print(*tables)


def _measure_whole(alone: Raftkv, two: Raftkv, generator: Generator, rounds: int, seconds: float) -> Table:
    table = Table("load", "clients at", "per second", "p50", "time at the busier member", "time at all members")
    ways = {"one group": (alone, 0), "the owner": (two, 0), "the other group": (two, 1)}
    for load in (load for name in NAMES for load in LOADS if load.name == name):
        runs = [{way: _measure(*ways[way], generator, load, seconds) for way in ways} for _ in range(rounds)]
        for way in ways:
            table.add_row(load.name, way, *_cells([(run["one group"], run[way]) for run in runs]))
    return table


def _measure(cluster: Raftkv, member: int, generator: Generator, load: Load, seconds: float) -> Figures:
    """Raises GeneratorFailed if a reply is an error."""
    before_s, port = [process.cpu_seconds() for process in cluster.processes], cluster.ports[member]
    result = generator.run(
        port, WORKLOADS[load.kind], clients=load.clients, pipeline=load.pipeline, seconds=seconds, keyspace=KEYSPACE
    )
    if result.errors or not result.total_ops:
        raise GeneratorFailed(f"{load.name}: {result.first_error or 'no reply: raise --seconds'}")
    taken_s = [process.cpu_seconds() - began_s for process, began_s in zip(cluster.processes, before_s, strict=True)]
    count = result.total_ops
    return Figures(max(taken_s) / count * 1e6, sum(taken_s) / count * 1e6, count / seconds, result.p50_us)


def _cells(pairs: list[tuple[Figures, Figures]]) -> list[str]:
    median = statistics.median
    return [
        f"{median(own.per_s for _, own in pairs):,.0f}",
        f"{median(own.p50_us for _, own in pairs) / 1000:.2f} ms",
        f"{median(own.busier_us / alone.busier_us for alone, own in pairs):.2f}",
        f"{median(own.all_us / alone.all_us for alone, own in pairs):.2f}",
    ]


if __name__ == "__main__":
    typer.run(main)
