"""``python -m benchmarks.compare OLD``: processor time and speed, in another version or in Redis, and in this version.

    git worktree add --detach /tmp/old v0.1.0
    python -m benchmarks.compare /tmp/old
    python -m benchmarks.compare redis-wait --pairs 14     Redis with two replicas and WAIT 1; under three minutes

Two clusters of three members run side by side, and get the same short loads in turns. So a slow moment of the machine
hits both. The table shows the medians of the ratios, and the range in which the middle half of them lies. A difference
that is smaller than this range means nothing. Processor time includes that of the kernel.

``--at follower`` connects the clients to a member that does not lead.
"""

import shutil
import statistics
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Annotated, NamedTuple

import typer
from rich.console import Console
from rich.progress import track
from rich.table import Table

from benchmarks.loadgen import Generator, GeneratorFailed, Workload, build
from benchmarks.loads import CLIENTS, KEYSPACE, LOADS, Load
from benchmarks.peers.base import CHECKOUT, Peer
from benchmarks.peers.raftkv import Raftkv
from benchmarks.peers.redis import RedisWait
from benchmarks.processes import stop_all

BESIDE_VERSION = "set,get,set-p16,get-p16,eval,blpop"
BESIDE_REDIS = "set,set-p16,get,get-p16,set-c1,set-pause,get-1k,get-16k,get-100k,set-1k,set-100k"
"""The loads that run unless others are named. Long writes are last, because snapshots go on after them."""

DATA_BYTES_MAX = 20_000_000
"""A load with long values uses so few keys that all its values have this size."""

QUEUE = Load("blpop", "rpush", 10, 1, "RPUSH, 10 clients, to 50 clients in BLPOP")
"""Far more clients pop than push, so that a client waits for each element. An RPUSH and its BLPOP count as one."""

ALL_LOADS = [
    *(load for load in LOADS if load.kind not in ("mix", "xread", "job")),  # these need preparation
    Load("eval", "eval", CLIENTS, 1, "EVAL of one GET and one SET, 50 clients"),
    QUEUE,
    *(
        Load(f"{kind}-{size}k", kind, CLIENTS, 1, f"{kind.upper()} of {size} KB, 50 clients", value_bytes=size * 1000)
        for kind in ("get", "set")
        for size in (1, 16, 100)
    ),
]


def main(
    old: Annotated[Path, typer.Argument(help=f"A checkout of the other version, or {RedisWait.name}.")],
    new: Annotated[Path, typer.Argument(help="A checkout of the new version.")] = CHECKOUT,
    pairs: Annotated[int, typer.Option(min=2, help="How often each load runs on both clusters.")] = 40,
    seconds: Annotated[float, typer.Option(min=0.1, help="Length of one load.")] = 0.4,
    at: Annotated[str, typer.Option(help="Where the clients are connected: leader or follower.")] = "leader",
    only: Annotated[str, typer.Option(help=f"Comma separated: {', '.join(load.name for load in ALL_LOADS)}.")] = "",
) -> None:
    """Compare processor time and speed with those of another version, or of Redis."""
    is_redis = str(old) == RedisWait.name
    known = {load.name: load for load in ALL_LOADS}
    names = (only or (BESIDE_REDIS if is_redis else BESIDE_VERSION)).split(",")
    if unknown := [name for name in names if name not in known]:
        raise typer.BadParameter(f"unknown: {', '.join(unknown)}; known are: {', '.join(known)}")
    scratch = Path(tempfile.mkdtemp(prefix="raftkv-compare-"))
    other = RedisWait(scratch / "old") if is_redis else Raftkv(scratch / "old", old.resolve())
    clusters: list[Peer] = [other, Raftkv(scratch / "new", new.resolve())]
    try:
        if lacking := [name for name in names if other.workload(known[name].kind) is None]:
            raise typer.BadParameter(f"{other.name} has no load {', '.join(lacking)}")
        generator = Generator(build(scratch))
        for cluster in clusters:
            cluster.directory.mkdir()
            cluster.start()
        figures = {known[name]: _compare(clusters, generator, known[name], pairs, seconds, at) for name in names}
    finally:
        stop_all(process for cluster in clusters for process in cluster.processes)
        shutil.rmtree(scratch, ignore_errors=True)
    _print(figures, *(("Redis", "raftkv") if is_redis else ("old", "new")))


class Figures(NamedTuple):
    """Of one load: microseconds of processor time for each command, of all members and of the leader; commands per
    second; and the median of the microseconds until a reply."""

    all_us: float
    leader_us: float
    per_s: float
    p50_us: float


def _compare(
    clusters: list[Peer], generator: Generator, load: Load, pairs: int, seconds: float, at: str
) -> list[tuple[Figures, Figures]]:
    """Return the figures of the old and the new cluster for each pair."""
    leaders = [cluster.wait_for_leader() for cluster in clusters]
    ports = [cluster.ports[leader - (at == "follower")] for cluster, leader in zip(clusters, leaders, strict=True)]
    if load.kind in ("get", "dirtyget"):
        for cluster, leader in zip(clusters, leaders, strict=True):
            _fill(cluster, cluster.ports[leader], generator, load)
    for cluster, port in zip(clusters, ports, strict=True):
        _warm_up(cluster, port, generator, load)
    figures = []
    for number in track(range(pairs), load.name, console=Console(stderr=True), disable=not sys.stderr.isatty()):
        pair: dict[int, Figures] = {}
        for one in (0, 1) if number % 2 else (1, 0):
            pair[one] = _measure(clusters[one], leaders[one], ports[one], generator, load, seconds)
        figures.append((pair[0], pair[1]))
    return figures


def _keys_of(load: Load) -> int:
    return min(KEYSPACE, DATA_BYTES_MAX // load.value_bytes)


def _workload(cluster: Peer, kind: str, value_bytes: int) -> Workload:
    workload = cluster.workload(kind)
    assert workload is not None
    return replace(workload, request=workload.request.replace(" xxx", " " + "x" * value_bytes))


def _fill(cluster: Peer, port: int, generator: Generator, load: Load) -> None:
    """Write all keys that `load` reads."""
    keys, workload = _keys_of(load), _workload(cluster, "set", load.value_bytes)
    generator.run(port, workload, clients=10, pipeline=20, seconds=60, keyspace=keys, requests=keys, sequential=True)


def _warm_up(cluster: Peer, port: int, generator: Generator, load: Load) -> None:
    """Until a script has run once, each of its calls takes a commit. For 50 clients, that can outlast a round."""
    workload = _workload(cluster, load.kind, load.value_bytes)
    generator.run(port, workload, clients=1, pipeline=1, seconds=60, keyspace=_keys_of(load), requests=1)


def _measure(cluster: Peer, leader: int, port: int, generator: Generator, load: Load, seconds: float) -> Figures:
    """Raises GeneratorFailed if a reply is an error."""
    process, workload = cluster.processes[leader], _workload(cluster, load.kind, load.value_bytes)
    all_s, leader_s = cluster.cpu_seconds(), process.cpu_seconds()
    run = partial(generator.run, port, pipeline=load.pipeline, seconds=seconds, keyspace=_keys_of(load))
    with ThreadPoolExecutor() as threads:
        pops = threads.submit(run, Workload("BLPOP queue 0"), clients=CLIENTS) if load is QUEUE else None
        result = generator.run_load(port, workload, load, seconds=seconds, keyspace=_keys_of(load))
        count = (result if pops is None else pops.result()).total_ops
    if result.errors or not count:
        raise GeneratorFailed(f"{load.name} on {cluster.name}: {result.first_error or 'no reply: raise --seconds'}")
    all_us, leader_us = (cluster.cpu_seconds() - all_s) / count * 1e6, (process.cpu_seconds() - leader_s) / count * 1e6
    return Figures(all_us, leader_us, count / seconds, result.p50_us)


def _print(figures: dict[Load, list[tuple[Figures, Figures]]], old_name: str, new_name: str) -> None:
    table = Table("load", "figure", old_name, new_name, f"{new_name} : {old_name}", "middle half")
    names = ("us of all members", "us of the leader", "commands/s", "p50, us")
    for load, pairs in figures.items():
        for at, name in enumerate(names):
            rows = [(old[at], new[at]) for old, new in pairs]
            old, new = (statistics.median(values) for values in zip(*rows, strict=True))
            low, middle, high = statistics.quantiles([new / old for old, new in rows], n=4)
            about = "" if at else load.about
            table.add_row(about, name, f"{old:.2f}", f"{new:.2f}", f"{middle:.3f}", f"{low:.2f} - {high:.2f}")
    Console(width=None if sys.stdout.isatty() else 130).print(table)


if __name__ == "__main__":
    typer.run(main)
