"""``python -m benchmarks.restarts``: what the history of an aged server costs on disk and at a restart.

One member with default settings and a Redis 8 with `appendonly yes` get each of HISTORIES. Redis rewrites its file as
it does by default. Right after the last write, the server is killed. Each restart gets a copy of the directory as it
was then, and lasts until a write is acknowledged. The number of keys must then be as before.

Disk space counts allocated blocks. The peak RSS is that of the restarted process. The files are in the page cache.
"""

import compileall
import os
import shutil
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from statistics import median
from typing import Annotated, Final, NamedTuple

import typer

from benchmarks import pages
from benchmarks.applications import APPLICATIONS, load_scripts
from benchmarks.conditions import conditions, first_line, is_in_memory, version_in
from benchmarks.loadgen import Generator, Workload, build
from benchmarks.loads import CLIENTS, PIPELINE
from benchmarks.peers.base import CHECKOUT
from benchmarks.peers.redis import redis8
from benchmarks.processes import PeerFailed, ServerProcess, free_ports, wait_until
from benchmarks.replacing_redis import CONDITIONS, TIMEOUT_S, call, new_directory
from benchmarks.resp import ask
from benchmarks.samples import Result, Sample, Samples, rounded

PUBLISHED: Final = Path("benchmarks/published_restarts.json")
OURS, REDIS = "raftkv", "Redis"
RESTARTS: Final = 3
FIGURES: Final = {"seconds": "Restart, s", "disk_mb": "Disk, MB", "rss_mb": "Peak RSS, MB"}


class History(NamedTuple):
    title: str
    workload: Workload
    operations: int
    keys: int = 1
    pipeline: int = 1


HISTORIES: Final = (
    History("None", Workload("PING"), CLIENTS),
    History("A queue, 200,000 jobs", APPLICATIONS["queue"], 200_000),
    History("A million keys, 8 writes each", Workload(f"SET __key__ {'x' * 20}"), 8_000_000, 1_000_000, PIPELINE),
)


class Server:
    """Its data is in the folder `data` of `directory`."""

    def __init__(self, system: str, directory: Path) -> None:
        self.port, peer_port = free_ports(2)
        self.data = directory / "data"
        self.data.mkdir()
        if system == OURS:
            argv = [sys.executable, "-m", "raftkv", "serve", "--peer-port", str(peer_port), "--data", str(self.data)]
        else:
            argv = [redis8(), "--bind", "127.0.0.1", "--appendonly", "yes", "--save", "", "--dir", str(self.data)]
        self.process = ServerProcess([*argv, "--port", str(self.port)], directory / "log", CHECKOUT)

    @contextmanager
    def running(self) -> Iterator[float]:
        """Yield the seconds until the first write, and kill the server afterwards. Raises PeerFailed."""
        began = time.monotonic()
        self.process.start()
        try:
            wait_until(lambda: ask(self.port, "SET", "probe", "x") == b"OK", [self.process], "a write", TIMEOUT_S)
            yield time.monotonic() - began
        finally:
            self.process.kill()

    def age(self, history: History, generator: Generator) -> None:
        load_scripts(self.port)
        done = generator.run(
            self.port,
            history.workload,
            clients=CLIENTS,
            pipeline=history.pipeline,
            seconds=TIMEOUT_S,
            keyspace=history.keys,
            requests=history.operations,
            sequential=True,
        )
        if done.errors or done.total_ops < history.operations:
            raise PeerFailed(f"{history.title}: only {done.total_ops:,} operations succeeded. {done.first_error}")

    def flush_redis(self) -> None:
        """Redis may still buffer acknowledged writes, and the child that rewrites its file would outlive it."""
        call(self.port, "CONFIG", "SET", "appendfsync", "always", "auto-aof-rewrite-percentage", 0)
        wait_until(
            lambda: "aof_rewrite_in_progress:0" in str(call(self.port, "INFO")), [self.process], "the rewrite ends"
        )


def measure(system: str, history: History, generator: Generator) -> Iterator[Sample]:
    with new_directory() as directory:
        server = Server(system, directory)
        with server.running():
            server.age(history, generator)
            if system == REDIS:
                server.flush_redis()
            keys = call(server.port, "DBSIZE")
        aged = server.data.rename(directory / "aged")
        disk_bytes = sum(512 * path.stat().st_blocks for path in aged.rglob("*"))
        for number in range(RESTARTS):
            shutil.copytree(aged, server.data)
            os.sync()  # a member syncs its files when it starts
            with server.running() as seconds:
                rss_bytes = server.process.peak_rss_bytes()
                if call(server.port, "DBSIZE") != keys:
                    raise PeerFailed(f"{system} has other keys after its restart")
            shutil.rmtree(server.data)
            figures = {"seconds": seconds, "disk_mb": disk_bytes / 1e6, "rss_mb": rss_bytes / 1e6}
            yield Sample(system, history.title, number, {name: round(value, 3) for name, value in figures.items()})


def blocks(result: Result) -> dict[str, str]:
    samples = Samples(result.samples)

    def cells(history: History) -> Iterator[str]:
        for figure in FIGURES:
            ours, theirs = (
                median(each.values[figure] for each in samples.of(system, history.title)) for system in (OURS, REDIS)
            )
            yield from (f"{rounded(ours)} ({ours / theirs:.1f})", rounded(theirs))

    table = pages.markdown(
        ["History", *(heading for title in FIGURES.values() for heading in (title, REDIS))],
        [[history.title, *cells(history)] for history in HISTORIES],
    )
    shown = pages.condition_list(result, CONDITIONS)
    return {"restarts": f"{table}\n\n{shown}"}


def main(update_docs: Annotated[bool, typer.Option(help="Write the table into the manual.")] = False) -> None:
    """Measure the restart, the disk space and the peak RSS of an aged member beside Redis."""
    with new_directory() as directory:
        if update_docs and is_in_memory(directory):
            raise typer.BadParameter("--update-docs needs a TMPDIR on a disk")
        compileall.compile_dir(CHECKOUT / "raftkv", quiet=1)  # as pip does, even with PYTHONDONTWRITEBYTECODE
        generator = Generator(build(directory))
        result = Result(conditions(directory) | {REDIS: version_in(first_line(redis8(), "--version"))}, [])
        for history in HISTORIES:
            for system in (OURS, REDIS):
                result.samples.extend(measure(system, history, generator))
    typer.echo(blocks(result)["restarts"])
    if update_docs:
        result.write(CHECKOUT / PUBLISHED)
        pages.write_blocks(blocks(result))


if __name__ == "__main__":
    typer.run(main)
