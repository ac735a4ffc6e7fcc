"""``python -m benchmarks.shard_table``: the capacity of one and of four shards beside Redis, by load and connection.

*Capacity* is operations per CPU second of the busiest server's main thread. It estimates the throughput with a core for
each member, on a machine that has fewer cores. All three systems run side by side, and get the same loads in turns.
"""

import tempfile
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Annotated, Final, NamedTuple

import typer

from benchmarks import conditions, pages
from benchmarks.jobs import libraries
from benchmarks.loadgen import Generator, build
from benchmarks.loads import CLIENTS
from benchmarks.peers.base import CHECKOUT
from benchmarks.peers.raftkv import Raftkv
from benchmarks.peers.redis import RedisReplicas, redis8
from benchmarks.samples import Result, Sample, Samples, rounded
from benchmarks.shard_loads import LOADS, TAGS, FourShards, ShardLoad, cost_us, prepare, set_routing

PUBLISHED: Final = Path("benchmarks/published_shards.json")
NAMES: Final = ("session", "lock", "limits", "transaction", "bullmq", "celery", "celery-spread")
CAPACITY: Final = "ops_per_cpu_second"

REDIS: Final = "Redis"
ONE_SHARD: Final = "One shard"
ONE_ADDRESS: Final = "Four shards, one address"
ALL_ADDRESSES: Final = "Four shards, twelve addresses"
AT_OWNER: Final = "Four shards, each client at the owner"
COLUMNS: Final = (ONE_SHARD, ONE_ADDRESS, ALL_ADDRESSES, AT_OWNER)


class Systems(NamedTuple):
    redis: RedisReplicas
    one: Raftkv
    four: FourShards


def measure(systems: Systems, generator: Generator, load: ShardLoad, seconds: float) -> Iterator[tuple[str, float]]:
    """Yield the cost for each column. Four shards share this machine's cores, so their loads last longer."""
    redis, one, four = systems
    for column, peer in ((REDIS, redis), (ONE_SHARD, one)):
        yield column, cost_us(peer, generator, load, {1: [peer.main_port]}, seconds)
    set_routing(four, "forward")
    yield ONE_ADDRESS, cost_us(four, generator, load, {shard: [four.leader_port(1)] for shard in TAGS}, 2 * seconds)
    yield ALL_ADDRESSES, cost_us(four, generator, load, dict.fromkeys(TAGS, four.ports), 2 * seconds)
    if load.place is not None:
        set_routing(four, "redirect" if load.has_cluster_clients else "forward")
        yield (
            AT_OWNER,
            cost_us(four, generator, load, {shard: [four.leader_port(shard)] for shard in TAGS}, 2 * seconds),
        )


def blocks(result: Result) -> dict[str, str]:
    samples, lines = Samples(result.samples), []
    for name in samples.loads():
        redis = samples.summary(REDIS, name, CAPACITY)
        assert redis is not None
        ratios = [samples.ratio(column, REDIS, name, CAPACITY) for column in COLUMNS]
        cells = [
            f"**{each.median:.2f}**<br>({each.low:.2f}\N{EN DASH}{each.high:.2f})" if each else "" for each in ratios
        ]
        lines.append([LOADS[name].label, rounded(redis.median), *cells])
    table = pages.markdown(["Load", "Capacity of Redis", *COLUMNS], lines)
    return {"shards": f"{table}\n\n{pages.condition_list(result, list(result.conditions))}"}


def main(
    rounds: Annotated[int, typer.Option(min=1, help="How often each load runs in each way.")] = 3,
    seconds: Annotated[float, typer.Option(min=0.1, help="Length of one load on one shard.")] = 1,
    update_docs: Annotated[bool, typer.Option(help="Write the table into the manual.")] = False,
) -> None:
    """Measure what shards add."""
    if update_docs and conditions.python_build() != conditions.OPTIMIZED:
        raise typer.BadParameter("--update-docs needs a CPython that was built with --enable-optimizations")
    libraries.prepare(NAMES)
    samples = []
    with ExitStack() as stack:
        scratch = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="raftkv-shards-")))
        generator, known = Generator(build(scratch)), conditions.conditions(scratch)
        systems = Systems(RedisReplicas(scratch), Raftkv(scratch / "one"), FourShards(scratch / "four"))
        for peer in systems:
            peer.directory.mkdir(exist_ok=True)
            stack.callback(peer.stop)
            peer.start()
            prepare(peer)
        for name in NAMES:
            # A warm-up. A shorter one can end without a reply, because the first calls of a script are slow.
            list(measure(systems, generator, LOADS[name], seconds))
            for number in range(rounds):
                costs_us = measure(systems, generator, LOADS[name], seconds)
                samples += [Sample(column, name, number, {CAPACITY: round(1e6 / us)}) for column, us in costs_us]
    shown = {name: known[name] for name in ("CPU", "raftkv", "Python", "Python build")}
    shown["Redis"] = conditions.version_in(conditions.first_line(redis8(), "--version"))
    shown["Rounds"] = f"{rounds}, with {CLIENTS} clients for each shard"
    result = Result(shown, samples)
    typer.echo(blocks(result)["shards"])
    if update_docs:
        pages.write_blocks(blocks(result))
        result.write(CHECKOUT / PUBLISHED)


if __name__ == "__main__":
    typer.run(main)
