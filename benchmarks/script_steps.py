"""Measures how long the steps of scripts take::

    python -m benchmarks.script_steps | sort -n

Each case repeats one operation until the script is ended at its limit. Where this takes much longer than five seconds,
one script keeps all clients waiting for too long. Where it takes milliseconds, ordinary scripts pay too much.
"""

import argparse
import os
import sys
import time
from collections.abc import Iterable, Iterator
from math import inf
from pathlib import Path
from random import Random

from raftkv.machine.internal_commands import configure_command
from raftkv.redis.engine.script_store import STEPS_MAX
from raftkv.redis.registry import SPECS
from tests.hostile.extremes import PREPARATION, Extremes
from tests.redis_machine.casework import MachineClient, context, write_without_undo

STEPS = 50_000
"""A case runs for this many steps. The time that is shown is that of the whole limit."""

REPETITIONS = 3
"""The shortest time counts, because other programs disturb this one."""

CASES = Path(__file__).with_suffix(".txt")
"""For each case its name, what the script does once, and what it repeats. The second one may be missing."""

Measurement = tuple[float, str, str]
"""The CPU time of a script, its name, and its end if that is not the usual one."""


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("word", nargs="?", default="", help="only cases whose name contains this")
    parser.add_argument("--version", type=int, help="the version of the Redis machine")
    parser.add_argument("--commands", action="store_true", help="call all commands with extreme arguments")
    options = parser.parse_args()
    if not os.environ.get("RAFTKV_PURE"):  # members without a compiler are the slowest
        os.execve(
            sys.executable,
            [sys.executable, "-m", "benchmarks.script_steps", *sys.argv[1:]],
            os.environ | {"RAFTKV_PURE": "1"},
        )
    measure = _commands if options.commands else _operations
    for seconds, name, reply in measure(options.word, options.version):
        print(f"{1000 * seconds:7.0f} ms  {name}{reply}", flush=True)


def _operations(word: str, version: int | None) -> Iterator[Measurement]:
    for case in CASES.read_text().split("\n\n"):
        name, *before, repeated = case.splitlines()
        if word in name:
            yield _measured(name, f"{' '.join(before)} while true do {repeated} end".encode(), [], version, [])


def _commands(word: str, version: int | None) -> Iterator[Measurement]:
    extremes = Extremes(Random(1), reps=(1, 1, 2, 40))
    for spec in SPECS:
        for _ in range(12):
            argv = extremes.argv(spec)
            if word in spec.name:
                shown = b" ".join(argv)[:100].decode("latin-1")
                yield _measured(shown, b"while true do redis.pcall(unpack(ARGV)) end", argv, version, PREPARATION)


def _measured(
    name: str, text: bytes, arguments: list[bytes], version: int | None, preparation: Iterable[list[bytes]]
) -> Measurement:
    client = MachineClient()
    for argv in preparation:
        client.call(*argv)
    client.call(*configure_command({"script_steps_max": STEPS}))
    entry = context(client.index + 1)
    if version is not None:
        entry.version = version
    client.machine.handle_write(entry, [[b"SCRIPT", b"LOAD", text]])
    seconds = inf
    for _ in range(REPETITIONS):
        began = time.process_time()
        [reply] = write_without_undo(client.machine, entry, [[b"EVAL", text, b"0", *arguments]])
        seconds = min(seconds, time.process_time() - began)
    shown = getattr(reply, "text", repr(reply))
    return seconds * STEPS_MAX / STEPS, name, "" if "script-steps-max" in shown else f"   !! {shown[:80]}"


if __name__ == "__main__":
    main()
