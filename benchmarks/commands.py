"""Measures the leader's CPU time for every command, relative to Redis, and finds commands that are unusually slow::

    python -m benchmarks.commands                        # all lines of command_lines.py
    python -m benchmarks.commands ZADD --old CHECKOUT    # those that begin so, beside another version
    python -m benchmarks.commands --relatives            # the newest commands beside older ones, without Redis

Three members are compared with a Redis 8 primary that has two replicas, without WAIT. Both sync every write, have the
same keys, and get the same commands from 50 clients. The time is that of all threads of the leader or the primary.
A machine may change its speed at any time, so the systems take turns, and the result is the median of the rounds.
"""

import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path
from statistics import geometric_mean, median
from typing import Annotated, Final

import hiredis
import typer
from rich.console import Console
from rich.progress import track
from rich.table import Table

from benchmarks.command_lines import LINES, RELATIVES, commands_in, preparation
from benchmarks.conditions import conditions, first_line, version_in
from benchmarks.loadgen import Generator, GeneratorFailed, Workload, build
from benchmarks.loads import CLIENTS
from benchmarks.peers.base import Peer
from benchmarks.peers.raftkv import Raftkv, of_checkout
from benchmarks.peers.redis import RedisReplicas, redis8
from benchmarks.resp import RespClient, pack
from benchmarks.samples import Result, Sample, rounded
from benchmarks.targets import OURS

RATIO_MAX: Final = 15
RELATIVE_RATIO_MAX: Final = 1.5
TIMEOUT_S: Final = 60
CPU: Final = "cpu_us"
REDIS: Final = "redis"
OLD: Final = "old"


class LineLoad:
    """One line of commands on one system. `pipeline`: how often a client sends it before it reads the replies."""

    def __init__(self, generator: Generator, peer: Peer, line: str, pipeline: int) -> None:
        leader = peer.wait_for_leader()
        self._generator, self._line, self._pipeline = generator, line, pipeline
        self._port, self._pid = peer.ports[leader], peer.processes[leader].pid
        self._commands = commands_in(line) * pipeline
        self._file = peer.directory / "batch"
        self._file.write_bytes(b"".join(pack(*command) for command in self._commands) + b"\0")
        self._batches_per_s = 0.0
        """Of each client, in the last round."""

    def prepare(self) -> None:
        """Create the keys, and warm up."""
        commands = list(preparation(self._line))
        with RespClient(self._port, TIMEOUT_S) as client:
            client.send_packed(b"".join(pack(*command) for command in commands))
            for _ in commands:
                if isinstance(reply := client.reply(), hiredis.ReplyError):
                    raise GeneratorFailed(f"its keys were not created: {reply}")
        self.cpu_us(0)

    def cpu_us(self, seconds: float) -> float:
        """Return the CPU time for the line, in a round of about this duration. The round has a fixed number of
        requests, because those that a time limit leaves unanswered would take CPU time without being counted."""
        batches = max(1, round(seconds * self._batches_per_s))
        result = self._generator.run(
            self._port,
            Workload(batches=self._file, login="SELECT 0"),  # so all connections are accepted before the round
            clients=CLIENTS,
            pipeline=len(self._commands),
            requests=CLIENTS * batches * len(self._commands),
            seconds=TIMEOUT_S,
            keyspace=1,
            watched_pids=[self._pid],
        )
        if result.errors:
            raise GeneratorFailed(result.first_error)
        self._batches_per_s = batches / result.seconds
        lines_done = result.ops / len(self._commands) * self._pipeline
        return result.busiest_cpu_seconds / lines_done * 1e6


def in_turns(loads: dict[str, LineLoad], rounds: int, seconds: float) -> dict[str, float]:
    """Return the median CPU time of each load, in microseconds."""
    for load in loads.values():
        load.prepare()
    measured = [{row: load.cpu_us(seconds) for row, load in loads.items()} for _ in range(rounds)]
    return {row: round(median(each[row] for each in measured), 2) for row in loads}


def start(stack: ExitStack, kind: type[Peer]) -> Peer:
    peer = kind(Path(stack.enter_context(tempfile.TemporaryDirectory())))
    stack.callback(peer.stop)
    peer.start()
    return peer


def times_us(result: Result, row: str) -> dict[str, float]:
    return {sample.load: sample.values[CPU] for sample in result.samples if sample.row == row}


def ratios(result: Result, row: str = OURS) -> dict[str, float]:
    """Return line -> CPU time divided by Redis's, the highest first."""
    ours_us, theirs_us = times_us(result, row), times_us(result, REDIS)
    found = {line: ours_us[line] / theirs_us[line] for line in ours_us}
    return dict(sorted(found.items(), key=lambda each: -each[1]))


def show(result: Result, rows: list[str]) -> None:
    """Print all lines, the worst first."""
    times = {f"{row} µs": times_us(result, row) for row in rows}
    relative = {f"{row} ratio": ratios(result, row) for row in rows if row != REDIS}
    table = Table("command", *times, *relative, box=None)
    for line, ratio in ratios(result).items():
        cells = [rounded(column[line]) for column in (times | relative).values()]
        table.add_row(line, *cells, style="red" if ratio > RATIO_MAX else None)
    means = [rounded(geometric_mean(column.values())) for column in (times | relative).values()]
    table.add_row(f"geometric mean, beside Redis {result.conditions['Redis']}", *means)
    _print(table)


def _print(table: Table) -> None:
    Console(width=None if sys.stdout.isatty() else 160, markup=False, emoji=False).print(table)


def compare_with_relatives(lines: list[str], pipeline: int, rounds: int, seconds: float) -> float:
    """Print the CPU time of each line and of its relative. Return the highest ratio."""
    table, highest = Table("command", "µs", "relative µs", "ratio", box=None), 0.0
    with tempfile.TemporaryDirectory() as scratch, ExitStack() as stack:
        generator, peers = Generator(build(Path(scratch))), [start(stack, Raftkv) for _ in range(2)]
        for line in lines:
            pair = zip(peers, (line, RELATIVES[line]), strict=True)
            loads = {each: LineLoad(generator, peer, each, pipeline) for peer, each in pair}
            line_us, relative_us = in_turns(loads, rounds, seconds).values()
            highest = max(highest, ratio := line_us / relative_us)
            style = "red" if ratio > RELATIVE_RATIO_MAX else None
            table.add_row(line, *map(rounded, (line_us, relative_us, ratio)), style=style)
    _print(table)
    return highest


def main(
    beginnings: Annotated[list[str] | None, typer.Argument(help="Only the lines that begin with these words.")] = None,
    pipeline: Annotated[int, typer.Option(min=1, max=256, help="How many times a line is sent together.")] = 1,
    rounds: Annotated[int, typer.Option(min=1)] = 3,
    seconds: Annotated[float, typer.Option(min=0, help="The duration of a round.")] = 0.07,
    old: Annotated[Path | None, typer.Option(exists=True, file_okay=False, help="Another version's checkout.")] = None,
    relatives: Annotated[bool, typer.Option(help="Compare the newest commands with older ones instead.")] = False,
) -> None:
    """Compare the CPU time of every command with Redis's. The exit code is 1 if one takes over 15 times as much."""
    known = RELATIVES if relatives else LINES
    lines = [line for line in known if not beginnings or any(f"{line} ".startswith(f"{each} ") for each in beginnings)]
    if not lines:
        raise typer.BadParameter("no line of benchmarks/command_lines.py begins so")
    if relatives:
        raise typer.Exit(int(compare_with_relatives(lines, pipeline, rounds, seconds) > RELATIVE_RATIO_MAX))
    kinds: dict[str, type[Peer]] = {OURS: Raftkv, REDIS: RedisReplicas}
    if old:
        kinds[OLD] = of_checkout(old.resolve())
    with tempfile.TemporaryDirectory() as scratch, ExitStack() as stack:
        result, generator = Result(conditions(Path(scratch)), []), Generator(build(Path(scratch)))
        result.conditions["Redis"] = version_in(first_line(redis8(), "--version"))
        peers = {row: start(stack, kind) for row, kind in kinds.items()}
        for line in track(lines, "measuring", disable=not sys.stdout.isatty()):
            loads = {row: LineLoad(generator, peer, line, pipeline) for row, peer in peers.items()}
            try:
                found_us = in_turns(loads, rounds, seconds)
            except GeneratorFailed as failure:
                result.failures[line] = str(failure)
                typer.echo(f"error: {line}: {failure}", err=True)
            else:
                result.samples.extend(Sample(row, line, 0, {CPU: cpu_us}) for row, cpu_us in found_us.items())
    if result.samples:
        show(result, list(kinds))
    if result.failures:
        raise SystemExit("error: some lines were not measured")
    raise typer.Exit(int(max(ratios(result).values()) > RATIO_MAX))


if __name__ == "__main__":
    typer.run(main)
