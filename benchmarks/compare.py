"""``python -m benchmarks.compare OLD``: processor time and speed, in another version and in this one.

    git worktree add --detach /tmp/old v0.1.0
    python -m benchmarks.compare /tmp/old

Three members of each version run side by side, and get the same short loads in turns. So a slow moment of the machine
hits both versions. The table shows the medians of the ratios, and the range in which the middle half of them lies. A
difference that is smaller than this range means nothing. Processor time includes that of the kernel.

``--at follower`` connects the clients to a member that does not lead.
"""

from __future__ import annotations

import shutil
import statistics
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Annotated, NamedTuple

import typer
from rich.console import Console
from rich.progress import track
from rich.table import Table

from benchmarks.loadgen import Generator, Workload, build
from benchmarks.loads import CLIENTS, KEYSPACE, LOADS, Load
from benchmarks.peers.base import CHECKOUT
from benchmarks.peers.raftkv import Raftkv
from benchmarks.processes import stop_all

COMPARED = ("set", "get", "set-p16", "get-p16", "eval", "blpop")

QUEUE = Load("blpop", "rpush", 10, 1, "RPUSH, 10 clients, to 50 clients in BLPOP")
"""Far more clients pop than push, so that a client waits for each element. An RPUSH and its BLPOP count as one."""
ALL_LOADS = [*LOADS, Load("eval", "eval", CLIENTS, 1, "EVAL of one GET and one SET, 50 clients"), QUEUE]


def main(
    old: Annotated[Path, typer.Argument(help="A checkout of the other version.")],
    new: Annotated[Path, typer.Argument(help="A checkout of the new version.")] = CHECKOUT,
    pairs: Annotated[int, typer.Option(min=2, help="How often each load runs on both versions.")] = 40,
    seconds: Annotated[float, typer.Option(min=0.1, help="Length of one load.")] = 0.4,
    at: Annotated[str, typer.Option(help="Where the clients are connected: leader or follower.")] = "leader",
    only: Annotated[str, typer.Option(help="Names of loads, comma separated.")] = ",".join(COMPARED),
) -> None:
    """Compare processor time and speed with those of another version."""
    loads = [load for load in ALL_LOADS if load.name in only.split(",")]
    scratch = Path(tempfile.mkdtemp(prefix="raftkv-compare-"))
    clusters: list[Raftkv] = []
    try:
        generator = Generator(build(scratch))
        for name, checkout in (("old", old), ("new", new)):
            (scratch / name).mkdir()
            clusters.append(Raftkv(scratch / name, checkout.resolve()))
            clusters[-1].start()
        figures = {load.name: _compare(clusters, generator, load, pairs, seconds, at) for load in loads}
    finally:
        stop_all(process for cluster in clusters for process in cluster.processes)
        shutil.rmtree(scratch, ignore_errors=True)
    _print(loads, figures)


class Figures(NamedTuple):
    """Of one load: microseconds of processor time for each command, of all members and of the leader, and commands per
    second."""

    all_us: float
    leader_us: float
    per_s: float


def _compare(
    clusters: list[Raftkv], generator: Generator, load: Load, pairs: int, seconds: float, at: str
) -> list[tuple[Figures, Figures]]:
    """Return the figures of the old and the new version for each pair."""
    leaders = [cluster.wait_for_leader() for cluster in clusters]
    ports = [cluster.ports[leader - (at == "follower")] for cluster, leader in zip(clusters, leaders, strict=True)]
    workload = clusters[0].workload(load.kind)
    assert workload is not None
    figures = []
    for number in track(range(pairs), load.name, console=Console(stderr=True), disable=not sys.stderr.isatty()):
        pair: dict[int, Figures] = {}
        for one in (0, 1) if number % 2 else (1, 0):
            pair[one] = _measure(clusters[one], leaders[one], ports[one], generator, workload, load, seconds)
        figures.append((pair[0], pair[1]))
    return figures


def _measure(
    cluster: Raftkv, leader: int, port: int, generator: Generator, workload: Workload, load: Load, seconds: float
) -> Figures:
    process = cluster.processes[leader]
    all_s, leader_s = cluster.cpu_seconds(), process.cpu_seconds()
    run = partial(generator.run, port, pipeline=load.pipeline, seconds=seconds, keyspace=KEYSPACE)
    with ThreadPoolExecutor() as threads:
        pops = threads.submit(run, Workload("BLPOP queue 0"), clients=CLIENTS) if load is QUEUE else None
        count = run(workload, clients=load.clients).total_ops
        if pops is not None:
            count = pops.result().total_ops
    all_us, leader_us = (cluster.cpu_seconds() - all_s) / count * 1e6, (process.cpu_seconds() - leader_s) / count * 1e6
    return Figures(all_us, leader_us, count / seconds)


def _print(loads: list[Load], figures: dict[str, list[tuple[Figures, Figures]]]) -> None:
    table = Table("load", "figure", "old", "new", "new : old", "middle half")
    names = ("us of all members", "us of the leader", "commands/s")
    for load in loads:
        for at, name in enumerate(names):
            rows = [(old[at], new[at]) for old, new in figures[load.name]]
            old, new = (statistics.median(values) for values in zip(*rows, strict=True))
            low, middle, high = statistics.quantiles([new / old for old, new in rows], n=4)
            about = "" if at else load.about
            table.add_row(about, name, f"{old:.2f}", f"{new:.2f}", f"{middle:.3f}", f"{low:.2f} - {high:.2f}")
    Console(width=None if sys.stdout.isatty() else 120).print(table)


if __name__ == "__main__":
    typer.run(main)
