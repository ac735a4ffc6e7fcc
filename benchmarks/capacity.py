"""``python -m benchmarks.capacity [OLD_CHECKOUT]``: the capacity of several shards, relative to that of one.

*Capacity* is commands per CPU second of the busiest member. It estimates the throughput with a core for each member, on
a machine that has fewer cores. Clients are not cluster-aware, and are divided evenly among all members.

All clusters run side by side, and get the same short loads in turns. The table has medians. The load `hot-key` reports
transactions per log entry instead, for the shard that writes the most entries.
"""

import tempfile
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import cache
from itertools import accumulate, chain
from pathlib import Path
from random import Random
from statistics import median
from typing import Annotated, NamedTuple

import typer
from rich.console import Console
from rich.table import Table

from benchmarks.loadgen import Generator, GeneratorFailed, Workload, build
from benchmarks.loads import KEYSPACE
from benchmarks.peers.base import CHECKOUT, MEMBERS
from benchmarks.peers.raftkv import Raftkv
from benchmarks.processes import stop_all, wait_until
from benchmarks.resp import as_mapping, ask, pack

CLIENTS_PER_SHARD = 192
HOT_KEY_CLIENTS = 48
KEYS_AT_ONCE = 10
BATCHES = 20_000
"""The number of different batches of a load."""

SLOTS = 16384
PATIENCE_S = 60
KEYS = [b"key:%012d" % number for number in range(KEYSPACE)]


class Load(NamedTuple):
    """`draw` returns a packed batch of `pipeline` commands."""

    draw: Callable[[Random], bytes]
    pipeline: int = 1


def _gets(keys: Sequence[bytes]) -> bytes:
    return b"".join(pack("GET", key) for key in keys)


def _sets(keys: Sequence[bytes]) -> bytes:
    return b"".join(pack("SET", key, "xxx") for key in keys)


def _mget(keys: Sequence[bytes]) -> bytes:
    return pack("MGET", *keys)


def _mset(keys: Sequence[bytes]) -> bytes:
    return pack("MSET", *_with_values(keys))


def _with_values(keys: Sequence[bytes]) -> list[bytes]:
    return [*chain.from_iterable((key, b"xxx") for key in keys)]


def _uniform(commands: Callable[[Sequence[bytes]], bytes], keys: int) -> Callable[[Random], bytes]:
    return lambda chance: commands(chance.choices(KEYS, k=keys))


@cache
def _zipf_weights() -> list[float]:
    return [*accumulate(1 / rank for rank in range(1, len(KEYS) + 1))]


def _mixed(chance: Random) -> bytes:
    kinds = [(_gets, 1), (_sets, 1), (_mget, KEYS_AT_ONCE), (_mset, KEYS_AT_ONCE)]
    [(command, keys)] = chance.choices(kinds, weights=[80, 10, 8, 2])
    return command(chance.choices(KEYS, cum_weights=_zipf_weights(), k=keys))


def _hot_transaction(chance: Random) -> bytes:
    """The hot key is in the first quarter of the slots, and the other key in the last."""
    other = f"{{a}}{chance.randrange(KEYSPACE)}"
    return pack("MULTI") + pack("INCR", "{b}hot") + pack("INCR", other) + pack("EXEC")


HOT_KEY = Load(_hot_transaction, pipeline=4)
LOADS = {
    "get": Load(_uniform(_gets, 1)),
    "set": Load(_uniform(_sets, 1)),
    "get-p16": Load(_uniform(_gets, 16), pipeline=16),
    "set-p16": Load(_uniform(_sets, 16), pipeline=16),
    "mget": Load(_uniform(_mget, KEYS_AT_ONCE)),
    "mset": Load(_uniform(_mset, KEYS_AT_ONCE)),
    "mixed": Load(_mixed),
    "hot-key": HOT_KEY,
}


class Shards(Raftkv):
    """Database 0 has all `KEYS`, and is divided evenly among the shards."""

    def __init__(self, directory: Path, checkout: Path, shards: int, members: int) -> None:
        super().__init__(directory, checkout)
        self.shards, self.member_count = shards, members

    def start(self) -> None:
        super().start()
        for shard in range(2, self.shards + 1):
            self.add_shard(shard)
            self.move(0, shard, "SLOTS", SLOTS * (shard - 1) // self.shards, SLOTS * shard // self.shards - 1)
        for start in range(0, len(KEYS), 5000):
            self.write(KEYS[start : start + 5000])

    def write(self, keys: Sequence[bytes]) -> None:
        wait_until(
            lambda: ask(self.ports[0], "MSET", *_with_values(keys), timeout_s=PATIENCE_S) == b"OK",
            self.processes,
            "a write to all shards",
            PATIENCE_S,
        )

    def commit_indexes(self) -> list[int]:
        return [as_mapping(ask(port, "RAFT.STATUS", timeout_s=PATIENCE_S))[b"commit"] for port in self.ports]


class Result(NamedTuple):
    capacity: float
    errors: int


def main(
    old: Annotated[Path | None, typer.Argument(help="A checkout of another version, to measure in turns.")] = None,
    only: Annotated[str, typer.Option(help=f"Comma separated: {', '.join(LOADS)}.")] = "",
    rounds: Annotated[int, typer.Option(min=1, help="How often each load runs on each cluster.")] = 3,
    seconds: Annotated[float, typer.Option(min=0.1, help="Length of one load, per shard.")] = 0.5,
    shards: Annotated[int, typer.Option(min=2, max=16, help="The number of shards to compare with one.")] = 4,
    members: Annotated[int, typer.Option(min=1, max=7, help="The number of members per shard.")] = MEMBERS,
) -> None:
    """Compare the capacity of several shards with that of one."""
    names = only.split(",") if only else list(LOADS)
    if unknown := [name for name in names if name not in LOADS]:
        raise typer.BadParameter(f"unknown: {', '.join(unknown)}; known are: {', '.join(LOADS)}")
    checkouts = {"this": CHECKOUT} if old is None else {"old": old.resolve(), "this": CHECKOUT}
    table = Table("load", "version", "1 shard", f"{shards} shards", "ratio", "range", "errors")
    with ExitStack() as stack:
        scratch = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="raftkv-capacity-")))
        generator = Generator(build(scratch))
        clusters = {
            (version, count): Shards(Path(tempfile.mkdtemp(dir=scratch)), checkout, count, members)
            for version, checkout in checkouts.items()
            for count in (1, shards)
        }
        for cluster in clusters.values():
            stack.callback(stop_all, cluster.processes)
            cluster.start()
        for name in names:
            workload = write_batches(LOADS[name], scratch / name)
            runs = [
                {key: measure(cluster, generator, LOADS[name], workload, seconds) for key, cluster in clusters.items()}
                for _ in range(rounds)
            ]
            for version in checkouts:
                table.add_row(name, version, *_cells([(run[version, 1], run[version, shards]) for run in runs]))
    Console().print(table)


def write_batches(load: Load, path: Path, count: int = BATCHES) -> Workload:
    chance = Random(1)
    path.write_bytes(b"".join(load.draw(chance) + b"\0" for _ in range(count)))
    return Workload(batches=path)


def measure(cluster: Shards, generator: Generator, load: Load, workload: Workload, seconds: float) -> Result:
    """The shards share this machine's cores, so the time grows with their number. Raises GeneratorFailed."""
    before = cluster.commit_indexes()
    result = generator.run(
        cluster.ports,
        workload,
        clients=HOT_KEY_CLIENTS if load is HOT_KEY else CLIENTS_PER_SHARD * cluster.shards,
        pipeline=load.pipeline,
        seconds=seconds * cluster.shards,
        warmup_s=seconds * cluster.shards / 3,
        keyspace=KEYSPACE,
        watched_pids=[process.pid for process in cluster.processes],
    )
    entries = max(end - start for start, end in zip(before, cluster.commit_indexes(), strict=True))
    cluster.write(KEYS[:1000])  # waits for the commands that are still in flight
    if not result.ops and cluster.shards == 1:
        raise GeneratorFailed(result.first_error or "no reply: raise --seconds")
    if load is HOT_KEY:
        return Result(result.total_ops / load.pipeline / max(1, entries), result.errors)
    return Result(result.ops / result.busiest_cpu_seconds, result.errors)


def _cells(pairs: list[tuple[Result, Result]]) -> list[str]:
    """`pairs`: the results of one shard and of several, for each round."""
    capacities = [median(result.capacity for result in column) for column in zip(*pairs, strict=True)]
    ratios = [several.capacity / one.capacity for one, several in pairs]
    return [
        *(f"{capacity:,.0f}" if capacity >= 100 else f"{capacity:.1f}" for capacity in capacities),
        f"{median(ratios):.2f}",
        f"{min(ratios):.2f} to {max(ratios):.2f}",
        str(sum(result.errors for result in chain(*pairs))),
    ]


if __name__ == "__main__":
    typer.run(main)
