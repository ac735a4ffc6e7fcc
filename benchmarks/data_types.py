"""``python -m benchmarks.data_types [OLD]``: memory and speed of collections, beside redis-server and another version.

Prints a Markdown table. A cell is empty if the server lacks a command.

Memory is the growth of resident memory in a new server, keys included. raftkv has one member for this, and for
reads among small hashes. For the leaderboard it has three. Rates are the median of several rounds, with 50 clients and
pipelines of 16. The servers get their loads in turns, so a slow moment of the machine hits all of them.

With OLD, the last column is the processor time that the members need for one command, divided by that of OLD. It is the
median of the rounds, too. OLD needs its own compiled modules: run `make env` there.
"""

import statistics
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from math import inf
from pathlib import Path
from random import Random
from textwrap import shorten
from typing import Annotated, Final, NamedTuple

import typer

from benchmarks.loadgen import Generator, GeneratorFailed, LoadResult, Workload, build
from benchmarks.loads import CLIENTS, PIPELINE
from benchmarks.peers.base import CHECKOUT, MEMBERS, Peer
from benchmarks.peers.raftkv import Raftkv
from benchmarks.peers.redis import Redis
from benchmarks.processes import stop_all
from benchmarks.resp import RespClient, ask

SIZE: Final = 1_000_000
ROUNDS: Final = 9
SECONDS: Final = 0.3
SECONDS_MAX: Final = 300
REST_SECONDS: Final = 0.1
RESTING_SHARE: Final = 0.25
"""The servers rest if they use less than this share of one core for REST_SECONDS."""
ADDED_TOGETHER: Final = 1000
POPPED_SHARE: Final = 25
"""One round removes at most one in this many members."""
FILLED_SHARE: Final = 20
"""One round of a filling has the size divided by this many commands."""


class Filling(NamedTuple):
    """Each of the `commands` is sent for size / `share` different words in the place of __key__. Each time it makes
    `things` of what is measured. `reads` are measured afterwards."""

    name: str
    commands: tuple[str, ...]
    share: int = 1
    things: int = 1
    reads: tuple[str, ...] = ()


HASH: Final = "HSET __key__ name Ada-Lovelace email ada@example.com city London visits 1815 plan premium"
FILLINGS: Final = (
    Filling("hashes of five fields", (HASH,), reads=("HGET __key__ city", "HGETALL __key__")),
    Filling("sets of five members", ("SADD __key__ red green blue yellow purple",), share=5),
    Filling("lists of five elements", ("RPUSH __key__ red green blue yellow purple",), share=5),
    Filling("sorted sets of five members", ("ZADD __key__ 10 red 20 green 30 blue 40 yellow 50 purple",), share=5),
    Filling("keys with deadlines", ("SET __key__ xxx EX 3600",)),
    Filling("fields with deadlines, in one hash", ("HSET hash __key__ xxx", "HEXPIRE hash 3600 FIELDS 1 __key__")),
    Filling(
        "fields with deadlines, five in each hash",
        (HASH, "HEXPIRE __key__ 3600 FIELDS 5 name email city visits plan"),
        share=5,
        things=5,
    ),
)
LOADS: Final = (
    "SET __key__ xxx",
    "ZADD board __score__ __key__",
    "ZINCRBY board __score__ __key__",
    "ZRANK board __key__",
    "ZRANGE board 0 9",
    "ZRANGE board 0 9 WITHSCORES",
)
POPS: Final = ("ZPOPMIN board", "SPOP set")


@dataclass(frozen=True)
class Run:
    generator: Generator
    checkouts: list[Path]
    size: int

    @contextmanager
    def servers(self, member_count: int, *flags: str) -> Iterator[list[Peer]]:
        """Start redis-server, and raftkv of each checkout."""
        peers: list[Peer] = []
        with tempfile.TemporaryDirectory(prefix="raftkv-collections-") as scratch:
            try:
                peers.append(Redis(Path(tempfile.mkdtemp(dir=scratch))))
                for checkout in self.checkouts:
                    peers.append(cluster := Raftkv(Path(tempfile.mkdtemp(dir=scratch)), checkout))
                    cluster.member_count, cluster.flags = member_count, flags
                for peer in peers:
                    peer.start()
                if len({b"raftkv_compiled:yes" in ask(peer.main_port, "INFO") for peer in peers[1:]}) > 1:
                    raise GeneratorFailed("only one of the two versions has its compiled modules")
                yield peers
            finally:
                stop_all(process for peer in peers for process in peer.processes)

    def small_values(self, filling: Filling) -> None:
        count = self.size // filling.share
        with self.servers(member_count=1) as peers:
            able = [peer for peer in peers if knows(peer, filling.commands)]
            things = count * filling.things
            grown = [self._growth(peer, filling.commands, count) / things if peer in able else None for peer in peers]
            print_row(f"{things:,} {filling.name}: bytes each", grown)
            for load in filling.reads:
                print_rounds(peers, load, "among these hashes, one member", partial(self._load, load))
            for number, command in enumerate(filling.commands):
                fill = partial(self._refill, command, able)
                prepare = partial(self._begin_again, filling.commands[:number], able)
                print_rounds(peers, command, f"for new {filling.name}, one member", fill, prepare)

    def _growth(self, peer: Peer, commands: tuple[str, ...], count: int) -> int:
        port = peer.main_port
        self.fill(port, "SET warm " + "x" * 1000, 24_000)  # the cache of the log is then full, and grows no more
        before = peer.processes[0].rss_bytes()
        for command in commands:
            self.fill(port, command, count)
        return peer.processes[0].rss_bytes() - before

    def _begin_again(self, commands: tuple[str, ...], peers: list[Peer]) -> None:
        for peer in peers:
            ask(peer.main_port, "FLUSHALL")
            for command in commands:
                self._refill(command, peers, peer)

    def _refill(self, command: str, able: list[Peer], peer: Peer, _seed: int = 0) -> LoadResult | None:
        return self.fill(peer.main_port, command, self.size // FILLED_SHARE) if peer in able else None

    def fill(self, port: int, command: str, count: int) -> LoadResult:
        result = self.generator.run(
            port,
            Workload(command),
            clients=10,
            pipeline=100,
            seconds=SECONDS_MAX,
            keyspace=count,
            requests=count,
            sequential=True,
        )
        if result.total_ops < count:
            raise GeneratorFailed(f"{command[:40]}: only {result.total_ops} of {count}. {result.first_error}")
        return result

    def large_values(self) -> None:
        with self.servers(MEMBERS) as peers:
            for peer in peers:
                self._fill_large(peer.main_port)
            for load in (*LOADS, *POPS):
                about = "three members" if load.startswith("SET") else f"of {self.size:,}, three members"
                print_rounds(peers, load, about, partial(self._load, load))

    def _fill_large(self, port: int) -> None:
        chance = Random(1)
        with RespClient(port, SECONDS_MAX) as client:
            for first in range(0, self.size, ADDED_TOGETHER):
                names = [f"key:{number:012d}" for number in range(first, min(first + ADDED_TOGETHER, self.size))]
                client.send("ZADD", "board", *(word for name in names for word in (chance.randrange(10**9), name)))
                client.send("SADD", "set", *names)
                if (replies := [client.reply(), client.reply()]) != [len(names)] * 2:
                    raise GeneratorFailed(f"ZADD and SADD have replied {replies}")
            client.command("SPOP", "set")  # the first one builds an index

    def _load(self, load: str, peer: Peer, seed: int) -> LoadResult:
        result = self.generator.run(
            peer.main_port,
            Workload(load),
            clients=CLIENTS,
            pipeline=PIPELINE,
            seconds=SECONDS_MAX if load in POPS else SECONDS,
            keyspace=self.size,
            requests=self.size // POPPED_SHARE if load in POPS else 0,
            seed=seed,
        )
        if result.errors or result.nils:
            raise GeneratorFailed(f"{load}: {result.first_error or 'some replies were nil'}")
        return result


def knows(peer: Peer, commands: tuple[str, ...]) -> bool:
    return all(ask(peer.main_port, "COMMAND", "INFO", command.split()[0]) != [None] for command in commands)


def print_rounds(
    peers: list[Peer],
    command: str,
    about: str,
    load: Callable[[Peer, int], LoadResult | None],
    prepare: Callable[[], None] | None = None,
) -> None:
    """Give each server the load in turn, and print the medians. `load` gets a seed. None: the server lacks a
    command."""
    rates: list[list[float]] = [[] for _ in peers]
    ratios = []
    for seed in range(1, ROUNDS + 1):
        if prepare is not None:
            prepare()
        if prepare is not None or seed == 1:
            wait_for_rest(peers)
        before = [peer.cpu_seconds() for peer in peers]
        step = 1 if seed % 2 else -1  # nobody is always the first
        results = [load(peer, seed) for peer in peers[::step]][::step]
        wait_for_rest(peers)
        seconds = []
        for peer, began, result, own_rates in zip(peers, before, results, rates, strict=True):
            if result is not None:
                own_rates.append(result.ops_per_second)
                seconds.append((peer.cpu_seconds() - began) / max(1, result.total_ops))
        if len(peers) > 2 and results[-2] is not None:
            ratios.append(seconds[-1] / seconds[-2])
    name = shorten(command.replace("__key__", "name").replace("__score__", "score"), 40, placeholder=" ...")
    medians = [statistics.median(each) if each else None for each in rates]
    print_row(f"`{name}` {about}: 1/s", medians, statistics.median(ratios) if ratios else None)


def wait_for_rest(peers: list[Peer]) -> None:
    """Servers go on working after a load: followers catch up, or a snapshot is written. This work would slow down
    the next measurement."""
    before = -inf
    while (used := sum(peer.cpu_seconds() for peer in peers)) - before > RESTING_SHARE * REST_SECONDS:
        before = used
        time.sleep(REST_SECONDS)


def print_row(name: str, figures: list[float | None], time_ratio: float | None = None) -> None:
    """`figures`: that of redis-server first, and that of this checkout last."""
    theirs, ours = figures[0], figures[-1]
    cells = ["" if figure is None else f"{figure:,.0f}" for figure in figures]
    cells.append(f"{ours / theirs:.2f}" if ours and theirs else "")
    if len(figures) > 2:
        cells.append("" if time_ratio is None else f"{time_ratio:.2f}")
    print_cells(name, *cells)


def print_cells(*cells: str) -> None:
    print("|", " | ".join(cells), "|", flush=True)


def main(
    old: Annotated[
        Path | None, typer.Argument(help="A checkout of another version.", exists=True, file_okay=False)
    ] = None,
    size: Annotated[int, typer.Option(min=10_000, help="How many hashes, fields, and members.")] = SIZE,
) -> None:
    """Measure memory and speed of collections."""
    checkouts = {"raftkv": CHECKOUT} if old is None else {"old raftkv": old.resolve(), "raftkv": CHECKOUT}
    heads = ["", "redis-server", *checkouts, "raftkv : redis-server"]
    if old is not None:
        heads.append("processor time, raftkv : old raftkv")
    print_cells(*heads)
    print_cells(*["---"] * len(heads))
    with tempfile.TemporaryDirectory() as scratch:
        run = Run(Generator(build(Path(scratch))), [*checkouts.values()], size)
        for filling in FILLINGS:
            run.small_values(filling)
        run.large_values()


if __name__ == "__main__":
    typer.run(main)
