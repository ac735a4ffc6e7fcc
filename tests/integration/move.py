"""An account of a move from Redis and back. ``python -m tests.integration.move --keys 1000000`` does it at length.

A redis-server with keys of all types is written to all the time. Meanwhile a cluster follows it, and then takes its
place. At the end the cluster has every key as the redis-server has it. So has another redis-server that loads what
`raftkv export` has written.
"""

from __future__ import annotations

import argparse
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from random import Random

from tests.integration.cluster import Client, Cluster, ReplyError
from tests.migration.content import SHORT_LIVED_S, ask_all, assert_same_data, changes, commands_of, fill
from tests.support.redis_server import start_redis_server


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


PAUSE_S = 0.05
"""A pause between writes. The copy takes minutes, and the cluster then has to catch up."""

PATIENT = ("--raft-election-timeout-ms-min", "3000", "--raft-election-timeout-ms-max", "6000")
"""The members share their processors with the redis-server and the comparison."""


class Stopwatch:
    """Prints how long each step has taken."""

    def __init__(self) -> None:
        self._since_s = time.monotonic()

    def tell(self, done: str) -> None:
        now_s = time.monotonic()
        print(f"{now_s - self._since_s:7.1f} s  {done}", flush=True)
        self._since_s = now_s


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--seconds", type=float, default=30, help="how long to write once the cluster has the copy")
    options = parser.parse_args()
    watch = Stopwatch()
    with (
        tempfile.TemporaryDirectory() as directory,
        start_redis_server() as port,
        Client(port, timeout_s=600) as redis,
        Cluster(Path(directory), 3, *PATIENT) as cluster,
        cluster.wait_leader().client(timeout_s=600) as client,
    ):
        at = f":{client.sock.getpeername()[1]}"
        fill(redis, options.keys)
        watch.tell(f"the redis-server has {redis('DBSIZE')} keys")
        with writing(port, options.keys, PAUSE_S):
            command = begin("import", f"redis://127.0.0.1:{port}", "--at", at)
            assert command.stdout is not None
            while not command.stdout.readline().startswith("following"):
                assert command.poll() is None
            watch.tell("the cluster has the copy")
            time.sleep(options.seconds)
            watch.tell("the cluster follows the redis-server")
        command.send_signal(signal.SIGINT)
        told = finish(command, timeout_s=None)
        watch.tell(f"from the last write to the end of the import, which says:\n{told}")
        assert "refused" not in told
        time.sleep(SHORT_LIVED_S)  # a key must not expire between two looks at it
        print(f"           {redis('GET', 'count').decode()} of the writes have increased one number")
        watch.tell(f"{assert_same_data(redis, client)} keys are equal in the cluster and in the redis-server")
        exported = Path(directory) / "redis" / "dump.rdb"
        exported.parent.mkdir()
        finish(begin("export", exported, "--at", at), timeout_s=None)
        watch.tell(f"the export has {exported.stat().st_size} bytes")
        with start_redis_server("--dir", str(exported.parent)) as new_port, Client(new_port, timeout_s=600) as new:
            watch.tell("another redis-server has loaded the export")
            watch.tell(f"{assert_same_data(redis, new)} keys are equal in both redis-servers")
            assert ask_all(new, [("FCALL", "f", 0)]) == [1]


if __name__ == "__main__":
    main()
