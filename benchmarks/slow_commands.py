"""Search for commands that take long on large data: ``python -m benchmarks.slow_commands --seed 1 --seconds 200``.

Every member executes every write, and does so again at each restart. So each command counts its work in steps, and
scripts and transactions have a limit (`raftkv/redis/engine/limits.py`). A command that counts too few steps is a
danger: a client repeats it until the limit is reached, and all members are busy for minutes.

This program does the same. It draws commands from the table, and repeats each one in a script without end and in a
transaction. It prints those that took longest, and ends with status 1 if one took longer than `TOO_LONG_S`. The data
has what makes commands slow: large collections, members of 30 MB, and a sparse string of 512 MB.
"""

import argparse
import gc
import os
import signal
import sys
import time
from collections.abc import Iterator
from itertools import cycle
from random import Random
from typing import Final

from raftkv.commands.command import Command
from raftkv.commands.replies import Error
from raftkv.machine.internal_commands import configure_command, exec_command
from raftkv.redis.engine.script_store import STEPS_MAX
from raftkv.redis.registry import SPECS
from tests.hostile.extremes import Argv, Extremes
from tests.redis_machine.casework import MachineClient

TOO_LONG_S: Final = 10.0
GIVEN_UP_S: Final = 20
MEMBERS: Final = 100_000
REPEATED: Final = 2000
"""How often a transaction has the command."""

LINE_BYTES_MAX: Final = 20_000
DRAWN_MAX: Final = 30
LONG: Final = b"x" * 30_000_000
WITHOUT_END: Final = b"while true do redis.pcall(unpack(ARGV)) end"


def preparation() -> Iterator[Argv]:
    """Yield the commands that write large values to the keys of `Extremes`."""
    names = [b"m%d" % number for number in range(MEMBERS)]
    numbers = [b"%d" % number for number in range(MEMBERS)]
    pairs = [arg for pair in zip(numbers, names, strict=True) for arg in pair]
    yield [b"MSET", b"{k}string", b"text", b"{k}number", b"41", b"{k}long", LONG]
    yield [b"SETRANGE", b"{k}long", b"536870911", b"x"]
    yield [b"PFADD", b"{k}hll", *names]
    yield [b"RPUSH", b"{k}list", *names, LONG]
    yield [b"SADD", b"{k}set", *names, LONG]
    yield [b"SADD", b"{k}integers", *numbers[:20], LONG]
    yield [b"ZADD", b"{k}zset", *pairs, b"5", LONG, b"5", LONG + b"x"]
    yield [
        b"GEOADD",
        b"{k}geo",
        *(arg for number in range(MEMBERS) for arg in (b"%d" % (number % 180), b"1", names[number])),
    ]
    yield [b"HSET", b"{k}hash", *pairs, LONG, b"1"]
    for number in numbers[1:]:
        yield [b"XADD", b"{k}stream", number, b"m1", b"value"]
    yield [b"XGROUP", b"CREATE", b"{k}stream", b"m1", b"0"]
    yield from [[b"XREADGROUP", b"GROUP", b"m1", b"m1", b"STREAMS", b"{k}stream", b">"]] * 10


def seconds_for(client: MachineClient, argv: Argv) -> tuple[float, bool]:
    """Execute a command in a copy of this process. Return the time of the processor, at most GIVEN_UP_S, and
    whether the reply was an error."""
    reading, writing = os.pipe()
    child = os.fork()
    if child == 0:
        signal.setitimer(signal.ITIMER_PROF, GIVEN_UP_S)
        began_s = time.process_time()
        is_error = isinstance(client.call(*argv), Error)
        os.write(writing, b"%f %d" % (time.process_time() - began_s, is_error))
        os._exit(0)
    os.close(writing)
    with os.fdopen(reading, "rb") as told:
        seconds, failed = map(float, told.read().split() or (GIVEN_UP_S, 0))
    os.waitpid(child, 0)
    return seconds, failed > 0


def drawn(client: MachineClient, extremes: Extremes, spec: Command) -> Argv | None:
    """Return a short line for a command that is no error. Return None if there is none among the first ones."""
    for _ in range(DRAWN_MAX):
        argv = extremes.argv(spec)
        if sum(map(len, argv)) <= LINE_BYTES_MAX and not seconds_for(client, argv)[1]:
            return argv
    return None


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.slow_commands", description="Find slow commands.")
    parser.add_argument("--seed", type=int, default=1, help="the same seed draws the same commands")
    parser.add_argument("--seconds", type=int, default=200, help="how long to search")
    options = parser.parse_args()
    client, chance = MachineClient(), Random(options.seed)
    client.call(*configure_command({"script_steps_max": STEPS_MAX // 5}))  # about a second, as for transactions
    for argv in preparation():
        reply = client.call(*argv)
        assert not isinstance(reply, Error), (argv[:3], reply)
    gc.freeze()  # otherwise each copy of the process would copy all data
    extremes, found = Extremes(chance, (1, 1, 2, 3, 40)), []
    end_s = time.monotonic() + options.seconds
    for spec in cycle(chance.sample(SPECS, len(SPECS))):
        if time.monotonic() > end_s:
            break
        line = drawn(client, extremes, spec)
        if line is None:
            continue
        for way, repeated in (
            ("script", [b"EVAL", WITHOUT_END, b"0", *line]),
            ("transaction", exec_command([line] * REPEATED, {}, [])),
        ):
            found.append((seconds_for(client, repeated)[0], way, b" ".join(line)[:150]))
    found.sort(reverse=True)
    print(f"{len(found)} searched; the slowest:")
    for seconds, way, text in found[:15]:
        print(f"  {seconds:6.2f} s  {way:11}  {text!r}")
    return int(found[0][0] > TOO_LONG_S)


if __name__ == "__main__":
    sys.exit(main())
