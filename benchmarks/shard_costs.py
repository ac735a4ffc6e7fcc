"""``python -m benchmarks.shard_costs [OLD_CHECKOUT]``: what sharding costs work that stays within one shard.

A server without shards, and one of four shards, get the same short loads in turns. Each has one member. Clients connect
to the owner of their keys, and those of the sharded database are cluster clients. The *cost* is the owner's CPU time
per operation, divided by that of the server without shards. The table has medians.
"""

import tempfile
from contextlib import ExitStack
from pathlib import Path
from statistics import median, quantiles
from typing import Annotated, Final

import typer

from benchmarks import pages
from benchmarks.jobs import libraries
from benchmarks.loadgen import Generator, build
from benchmarks.peers.base import CHECKOUT
from benchmarks.peers.raftkv import Raftkv
from benchmarks.shard_loads import LOADS, FourShards, ShardLoad, cost_us, prepare, set_routing

SHARD: Final = 2
"""Shard 1 has other duties."""

NAMES: Final = [name for name, load in LOADS.items() if load.place is not None]


def measure(cluster: Raftkv, generator: Generator, load: ShardLoad, seconds: float) -> float:
    if not isinstance(cluster, FourShards):
        return cost_us(cluster, generator, load, {SHARD: cluster.ports}, seconds)
    set_routing(cluster, "redirect" if load.has_cluster_clients else "forward")
    return cost_us(cluster, generator, load, {SHARD: [cluster.leader_port(SHARD)]}, seconds)


def cells(whole_us: list[float], sharded_us: list[float]) -> list[str]:
    costs = [sharded / whole for whole, sharded in zip(whole_us, sharded_us, strict=True)]
    low, middle, high = quantiles(costs, method="inclusive")
    return [f"{median(whole_us):.1f}", f"{median(sharded_us):.1f}", f"{middle:.2f}", f"{low:.2f} to {high:.2f}"]


def main(
    old: Annotated[Path | None, typer.Argument(help="A checkout of another version, to measure in turns.")] = None,
    only: Annotated[str, typer.Option(help=f"Comma separated: {', '.join(NAMES)}.")] = "",
    rounds: Annotated[int, typer.Option(min=2, help="How often each load runs on each server.")] = 7,
    seconds: Annotated[float, typer.Option(min=0.1, help="Length of one load.")] = 1,
) -> None:
    """Compare the CPU time of one of four shards with that of a server without shards."""
    names = only.split(",") if only else NAMES
    if unknown := [name for name in names if name not in NAMES]:
        raise typer.BadParameter(f"unknown: {', '.join(unknown)}; known are: {', '.join(NAMES)}")
    libraries.prepare(names)
    checkouts = {"this": CHECKOUT} if old is None else {"old": old.resolve(), "this": CHECKOUT}
    lines = []
    with ExitStack() as stack:
        scratch = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="raftkv-shards-")))
        generator = Generator(build(scratch))
        clusters = {
            (version, kind): kind(Path(tempfile.mkdtemp(dir=scratch)), checkout)
            for version, checkout in checkouts.items()
            for kind in (Raftkv, FourShards)
        }
        for cluster in clusters.values():
            cluster.member_count = 1
            stack.callback(cluster.stop)
            cluster.start()
            prepare(cluster)
        for name in names:
            _warmup, *runs = (
                {key: measure(cluster, generator, LOADS[name], seconds) for key, cluster in clusters.items()}
                for _ in range(1 + rounds)
            )
            for version in checkouts:
                whole_us, sharded_us = ([run[version, kind] for run in runs] for kind in (Raftkv, FourShards))
                lines.append([name, version, *cells(whole_us, sharded_us)])
    typer.echo(pages.markdown(["Load", "Version", "No shards, µs", "Sharded, µs", "Cost", "Middle half"], lines))


if __name__ == "__main__":
    typer.run(main)
