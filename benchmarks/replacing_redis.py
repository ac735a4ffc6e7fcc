"""``python -m benchmarks.replacing_redis``: how long raftkv-server takes to start with a dump.rdb, and to stop.

redis-server writes one file for each of DATASETS. In each round, both servers get a copy of it in an empty directory,
and default settings. A start lasts until the server has acknowledged a write. A stop lasts from SIGTERM until the
process has ended. redis-server then loads raftkv's export, which must have the digest of the original data.

Starts without data compare the CPU time of raftkv-server and `raftkv serve`, up to the first acknowledged write.
"""

import shutil
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from statistics import median
from typing import Annotated, Final, NamedTuple

import typer

from benchmarks import pages
from benchmarks.conditions import conditions, is_in_memory
from benchmarks.peers.base import CHECKOUT
from benchmarks.processes import PeerFailed, ServerProcess, free_ports, wait_until
from benchmarks.resp import ask
from benchmarks.samples import Result, Sample, Samples, rounded

PUBLISHED: Final = Path("benchmarks/published_replacing.json")
CONDITIONS: Final = ("CPU", "Disk", "raftkv", "Python", "Python build", "Redis", "Rounds")
KEYS: Final = 1_000_000
TIMEOUT_S: Final = 1200
EMPTY_STARTS_PER_ROUND: Final = 5

OURS, REDIS, SERVE = "raftkv-server", "redis-server", "raftkv serve"
PROGRAMS: Final = {REDIS: [REDIS], OURS: [sys.executable, "-m", "raftkv.cli.redis_server"]}


class Dataset(NamedTuple):
    """The content of a file. arguments: the Lua arguments of the command that adds item number i."""

    arguments: str
    items_per_key: int = 1


STRINGS, NO_DATA = "Strings of 20 bytes", "no data"
DATASETS: Final = {
    STRINGS: Dataset("'SET', key, token"),
    "The same with a TTL": Dataset("'SET', key, token, 'EX', 86400 + i"),
    "Hashes of 5 fields": Dataset(
        "'HSET', key, 'id', i, 'name', 'user ' .. i, 'plan', 'free', 'age', i % 90, 'token', token"
    ),
    "Members of sorted sets, 20 in each": Dataset("'ZADD', key, i * 7919 % 100003, token", 20),
    "Entries of streams, 2,000 in each": Dataset("'XADD', key, '*', 'user', i, 'token', token", 2000),
}

_FILL: Final = """
for i = 1, %d do
    local key, token = 'key:' .. math.ceil(i / %d), redis.sha1hex(i):sub(1, 20)
    redis.call(%s)
end
return 1
"""

START_RATIO_MAX, STOP_RATIO_MAX = 15, 4
"""The targets for STRINGS, as multiples of Redis's start."""

EMPTY_CPU_RATIO_MAX: Final = 1.1


@contextmanager
def running(program: str, directory: Path) -> Iterator[tuple[ServerProcess, int]]:
    """Yield the process and its port as soon as it has acknowledged a write. Raises PeerFailed."""
    port, peer_port = free_ports(2)
    if program == SERVE:
        argv = [sys.executable, "-m", "raftkv", "serve", "--peer-port", str(peer_port), "--data", f"{directory}/member"]
    else:
        argv = [*PROGRAMS[program], "--bind", "127.0.0.1", "--dir", str(directory)]
    if program == REDIS:
        argv += ["--enable-debug-command", "local"]
    process = ServerProcess([*argv, "--port", str(port)], directory / "log", CHECKOUT)
    process.start()
    try:
        wait_until(lambda: ask(port, "DEL", "absent") == 0, [process], f"{program} takes writes", TIMEOUT_S)
        yield process, port
    finally:
        process.kill()


@contextmanager
def new_directory() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="raftkv-bench-") as name:
        yield Path(name)


def call(port: int, *args: str | int) -> object:
    """Raises PeerFailed unless there is a proper reply."""
    reply = ask(port, *args, timeout_s=TIMEOUT_S)
    if reply is None or isinstance(reply, Exception):
        raise PeerFailed(f"{args[0]} has failed: {reply or 'no reply'}")
    return reply


def start_and_stop(program: str, dump: Path, digest: object) -> dict[str, float]:
    with new_directory() as directory:
        shutil.copy(dump, directory)
        began = time.monotonic()
        with running(program, directory) as (process, _):
            ready = time.monotonic()
            process.stop(TIMEOUT_S)
            ended = time.monotonic()
        if program == OURS:
            with running(REDIS, directory) as (_, port):
                if call(port, "DEBUG", "DIGEST") != digest:
                    raise PeerFailed(f"the file of {program} lacks the original data")
    return {"start_s": round(ready - began, 3), "stop_s": round(ended - ready, 3)}


def write_dump(directory: Path, title: str, keys: int) -> object:
    """Have Redis write dump.rdb with one of DATASETS, and return its digest."""
    with running(REDIS, directory) as (_, port):
        dataset = DATASETS[title]
        call(port, "EVAL", _FILL % (keys, dataset.items_per_key, dataset.arguments), 0)
        call(port, "SAVE")
        return call(port, "DEBUG", "DIGEST")


def measure_dataset(title: str, keys: int, rounds: int) -> Iterator[Sample]:
    with new_directory() as directory:
        digest = write_dump(directory, title, keys)
        for number in range(rounds):
            for program in PROGRAMS:
                yield Sample(program, title, number, start_and_stop(program, directory / "dump.rdb", digest))


def measure_empty(starts: int) -> Iterator[Sample]:
    for number in range(starts):
        for program in (SERVE, OURS):
            with new_directory() as directory, running(program, directory) as (process, _):
                yield Sample(program, NO_DATA, number, {"cpu_s": round(process.cpu_seconds(), 3)})


def _median(result: Result, program: str, title: str, figure: str) -> float:
    return median(each.values[figure] for each in Samples(result.samples).of(program, title))


def _ratio(result: Result, title: str, figure: str) -> float:
    return _median(result, OURS, title, figure) / _median(result, REDIS, title, "start_s")


def _empty_cpu_ratio(result: Result) -> float:
    return _median(result, OURS, NO_DATA, "cpu_s") / _median(result, SERVE, NO_DATA, "cpu_s")


def blocks(result: Result) -> dict[str, str]:
    def cell(program: str, title: str, figure: str) -> str:
        seconds = f"{rounded(_median(result, program, title, figure))} s"
        return f"{seconds} ({_ratio(result, title, figure):.1f})" if program == OURS else seconds

    columns = [(program, figure) for program in PROGRAMS for figure in ("start_s", "stop_s")]
    table = pages.markdown(
        [f"{result.conditions['Keys']} items", "Redis: start", "Stop", "raftkv: first start", "Stop with export"],
        [[title, *(cell(program, title, figure) for program, figure in columns)] for title in DATASETS],
    )
    empty = (
        f"Without data, a start takes {_median(result, OURS, NO_DATA, 'cpu_s'):.2f} s of CPU time, which is"
        f" {_empty_cpu_ratio(result):.2f} times that of `{SERVE}`."
    )
    shown = pages.condition_list(result, CONDITIONS)
    return {"replacing": f"{table}\n\n{empty}\n\n{shown}"}


def verdicts(result: Result) -> Iterator[str]:
    for name, ratio, limit in (
        ("first start with strings / Redis's start", _ratio(result, STRINGS, "start_s"), START_RATIO_MAX),
        ("stop with strings / Redis's start", _ratio(result, STRINGS, "stop_s"), STOP_RATIO_MAX),
        (f"CPU time of a start without data / {SERVE}", _empty_cpu_ratio(result), EMPTY_CPU_RATIO_MAX),
    ):
        yield f"{'met' if ratio <= limit else 'MISSED'}: {name} is {ratio:.2f}, and the target is at most {limit}"


def checked_conditions(keys: int, rounds: int, update_docs: bool) -> dict[str, str]:
    """Raises BadParameter."""
    if shutil.which(REDIS) is None:
        raise typer.BadParameter(f"{REDIS} 7.0 or later must be on PATH")
    with new_directory() as directory:
        if update_docs and (keys != KEYS or is_in_memory(directory)):
            raise typer.BadParameter(f"--update-docs needs {KEYS:,} keys, and a TMPDIR on a disk")
        return conditions(directory) | {"Keys": f"{keys:,}", "Rounds": str(rounds)}


def main(
    keys: Annotated[
        int, typer.Option(min=1, help="Keys, members or entries in each file. The targets need the default.")
    ] = KEYS,
    rounds: Annotated[int, typer.Option(min=1, help="Starts of each server with each file.")] = 3,
    update_docs: Annotated[bool, typer.Option(help="Write the table into the manual.")] = False,
) -> None:
    """Measure the start and the stop of raftkv-server beside those of redis-server."""
    found = checked_conditions(keys, rounds, update_docs)
    samples = list(measure_empty(rounds * EMPTY_STARTS_PER_ROUND))
    samples += [sample for title in DATASETS for sample in measure_dataset(title, keys, rounds)]
    result = Result(found, samples)
    typer.echo(blocks(result)["replacing"])
    if keys == KEYS:
        typer.echo("\n".join(["", *verdicts(result)]))
    if update_docs:
        result.write(CHECKOUT / PUBLISHED)
        pages.write_blocks(blocks(result))


if __name__ == "__main__":
    typer.run(main)
