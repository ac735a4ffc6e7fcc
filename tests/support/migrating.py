"""Run `raftkv import` and `raftkv export` while a redis-server is written to."""

import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from random import Random

from tests.import_export.content import changes, commands_of
from tests.integration.cluster import Client, ReplyError


def begin(*args: object) -> subprocess.Popen[str]:
    """Start a raftkv command."""
    command = [sys.executable, "-m", "raftkv", *map(str, args)]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def finish(process: subprocess.Popen[str], exit_code: int = 0, timeout_s: float | None = 100) -> str:
    """Wait for the end of a command, and return its output."""
    output, _ = process.communicate(timeout=timeout_s)
    assert process.returncode == exit_code, output
    return output


@contextmanager
def writing(port: int, keys: int = 0, pause_s: float = 0.002) -> Iterator[None]:
    """Write to a redis-server all the time. `keys`: how many keys `fill` has made, of which some are made anew."""
    stop = threading.Event()

    def write() -> None:
        random = Random(1)
        with Client(port) as client:
            while not stop.wait(pause_s):
                for _ in range(10):
                    commands = changes(random, 200)
                    if keys:
                        old, new = random.randrange(keys), random.randrange(keys)
                        commands += [("DEL", f"key:{old}"), *commands_of(old), ("RENAME", f"key:{old}", f"key:{new}")]
                    for command in commands:
                        client.send(*command)
                    for _ in commands:
                        with suppress(ReplyError):
                            client.receive()

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()
