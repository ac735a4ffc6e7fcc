"""``python -m benchmarks.saves``: the time and the extra memory of a BGSAVE, in raftkv-server and in redis-server.

Both load the same file. A save lasts until INFO reports its end. CPU time and memory include the child process. Memory
is the peak of the proportional set size (PSS), which counts shared pages once. No client writes meanwhile, so Redis
copies no pages.
"""

import os
import re
import shutil
import time
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from statistics import median
from typing import Annotated, Final

import typer

from benchmarks import pages
from benchmarks.peers.base import CHECKOUT
from benchmarks.processes import PeerFailed, ServerProcess
from benchmarks.replacing_redis import (
    CONDITIONS,
    KEYS,
    OURS,
    PROGRAMS,
    REDIS,
    STRINGS,
    call,
    checked_conditions,
    new_directory,
    running,
    write_dump,
)
from benchmarks.samples import Result, Sample, Samples, rounded

PUBLISHED: Final = Path("benchmarks/published_saves.json")
POLL_S: Final = 0.05
FIGURES: Final = {"time_s": "Time (s)", "cpu_s": "CPU time (s)", "memory_mb": "Extra memory (MB)"}


def cpu_seconds(process: ServerProcess) -> float:
    """Includes the children that have ended."""
    fields = Path(f"/proc/{process.pid}/stat").read_text().rpartition(")")[2].split()
    return sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK")


def memory_bytes(process: ServerProcess) -> int:
    total_kib = 0
    for pid in (process.pid, *Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split()):
        with suppress(OSError):  # it has just ended
            total_kib += sum(map(int, re.findall(r"\nPss: +(\d+)", Path(f"/proc/{pid}/smaps_rollup").read_text())))
    return total_kib * 1024


def save(process: ServerProcess, port: int) -> dict[str, float]:
    call(port, "INCR", "saves")  # otherwise raftkv would export its last snapshot again
    peak_bytes = before_bytes = memory_bytes(process)
    began, cpu_before_s = time.monotonic(), cpu_seconds(process)
    call(port, "BGSAVE")
    while "rdb_bgsave_in_progress:1" in (info := str(call(port, "INFO", "persistence"))):
        peak_bytes = max(peak_bytes, memory_bytes(process))
        time.sleep(POLL_S)
    if "rdb_last_bgsave_status:ok" not in info:
        raise PeerFailed("BGSAVE has failed")
    return {
        "time_s": round(time.monotonic() - began, 3),
        "cpu_s": round(cpu_seconds(process) - cpu_before_s, 3),
        "memory_mb": round((peak_bytes - before_bytes) / 1e6, 1),
    }


def measure(keys: int, rounds: int) -> Iterator[Sample]:
    with new_directory() as source, ExitStack() as stack:
        write_dump(source, STRINGS, keys)
        servers = {}
        for program in PROGRAMS:
            directory = stack.enter_context(new_directory())
            shutil.copy(source / "dump.rdb", directory)
            servers[program] = _, port = stack.enter_context(running(program, directory))
            call(port, "CONFIG", "SET", "save", "")
        for number in range(rounds):
            for program, (process, port) in servers.items():
                yield Sample(program, STRINGS, number, save(process, port))


def blocks(result: Result) -> dict[str, str]:
    def value(program: str, figure: str) -> float:
        return median(each.values[figure] for each in Samples(result.samples).of(program, STRINGS))

    def cell(program: str, figure: str) -> str:
        has_ratio = program == OURS and figure != "memory_mb" and value(REDIS, figure)
        ratio = f" ({value(OURS, figure) / value(REDIS, figure):.1f})" if has_ratio else ""
        return f"{rounded(value(program, figure))}{ratio}"

    table = pages.markdown(
        [f"{result.conditions['Keys']} strings", *FIGURES.values()],
        [[program, *(cell(program, figure) for figure in FIGURES)] for program in PROGRAMS],
    )
    return {"saves": f"{table}\n\n{pages.condition_list(result, CONDITIONS)}"}


def main(
    keys: Annotated[int, typer.Option(min=1, help="Keys in each server.")] = KEYS,
    rounds: Annotated[int, typer.Option(min=1, help="Saves of each server.")] = 5,
    update_docs: Annotated[bool, typer.Option(help="Write the table into the manual.")] = False,
) -> None:
    """Measure BGSAVE of raftkv-server beside that of redis-server."""
    result = Result(checked_conditions(keys, rounds, update_docs), list(measure(keys, rounds)))
    typer.echo(blocks(result)["saves"])
    if update_docs:
        result.write(CHECKOUT / PUBLISHED)
        pages.write_blocks(blocks(result))


if __name__ == "__main__":
    typer.run(main)
