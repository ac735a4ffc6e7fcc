"""``python -m benchmarks.path [CHECKOUT]``: how many functions and files of raftkv a single request passes through.

Three members run with a profiler that counts calls. A single client sends the same request a few hundred times, first
to the leader, then to a follower. The table shows the calls of one request in the member that got it, without ticks. A
file counts if at least half of the requests pass through it.

The profiler makes each request longer. On a busy machine, a member would then have several ticks and time-outs in each
request. So its clock goes slower while calls are counted.
"""

import json
import os
import runpy
import shutil
import signal
import socket
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from types import FrameType
from typing import Annotated, Any

import hiredis
import typer
from rich.console import Console
from rich.table import Table

from benchmarks.loads import SCRIPT
from benchmarks.peers.base import CHECKOUT
from benchmarks.peers.raftkv import Raftkv
from benchmarks.processes import ServerProcess, stop_all
from benchmarks.resp import ask


def _encode(*words: str) -> bytes:
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word.encode()) for word in words)


REQUESTS = 300
SLOWER = 20
"""The clock of a member goes slower by this factor while its calls are counted."""

TICKS = ("_tick", "on_tick", "tick", "beat")
PUSH = _encode("RPUSH", "queue", "v")
KINDS = {
    "SET": _encode("SET", "k", "v"),
    "GET": _encode("GET", "k"),
    "MULTI, SET, EXEC": _encode("MULTI") + _encode("SET", "k", "v") + _encode("EXEC"),
    "EVAL of a GET and a SET": _encode("EVAL", SCRIPT, "1", "k", "v"),
    "RPUSH that serves a BLPOP": PUSH,
}


class CountedRaftkv(Raftkv):
    """Members that count their calls between two SIGUSR1, and then write the counts into `counts`."""

    def add_process(self, name: str, argv: list[str]) -> ServerProcess:
        serve = argv[argv.index("serve") :]
        return super().add_process(name, [self.python, __file__, str(self.counts), *serve])

    @property
    def counts(self) -> Path:
        return self.directory / "counts.json"

    def count(self, member: int, request: bytes) -> tuple[float, int]:
        """Return the calls and files of one request."""
        pid, port = self.processes[member].pid, self.ports[member]
        waiting = _waiting_clients(port, 2 * REQUESTS if request is PUSH else 0)
        with waiting, socket.create_connection(("127.0.0.1", port)) as client:
            _ask(client, request, REQUESTS)
            os.kill(pid, signal.SIGUSR1)
            _ask(client, request, REQUESTS)
            os.kill(pid, signal.SIGUSR1)
            while not self.counts.exists():
                _ask(client, _encode("PING"), 1)
                time.sleep(0.01)
        counts: dict[str, int] = json.loads(self.counts.read_text())
        self.counts.unlink()
        files: Counter[str] = Counter()
        for function, calls in counts.items():
            files[function.split(":")[0]] += calls
        return sum(files.values()) / REQUESTS, sum(calls >= REQUESTS / 2 for calls in files.values())


def main(checkout: Annotated[Path, typer.Argument(help="The version to look at.")] = CHECKOUT) -> None:
    """Count the functions and files that a single request passes through."""
    scratch = Path(tempfile.mkdtemp(prefix="raftkv-path-"))
    cluster = CountedRaftkv(scratch, checkout.resolve())
    table = Table("request", "leader: calls", "files", "follower: calls", "files")
    try:
        cluster.start()
        leader = cluster.wait_for_leader()
        for name, request in KINDS.items():
            cells = []
            for member in (leader, (leader + 1) % len(cluster.ports)):
                calls, files = cluster.count(member, request)
                cells += [f"{calls:.0f}", str(files)]
            table.add_row(name, *cells)
    finally:
        stop_all(cluster.processes)
        shutil.rmtree(scratch, ignore_errors=True)
    Console(width=None if sys.stdout.isatty() else 120).print(table)


@contextmanager
def _waiting_clients(port: int, count: int) -> Iterator[None]:
    """Let `count` clients wait in BLPOP, so that each RPUSH serves one."""
    with ExitStack() as clients:
        for _ in range(count):
            client = clients.enter_context(socket.create_connection(("127.0.0.1", port)))
            client.sendall(_encode("BLPOP", "queue", "0"))
        while b"blocked_clients:%d\r" % count not in (ask(port, "INFO", "clients") or b""):
            time.sleep(0.01)
        ask(port, "SET", "k", "v")  # When this is answered, the BLPOPs before it are applied.
        yield


def _ask(client: socket.socket, request: bytes, times: int) -> None:
    """Send the request again and again, each time after all replies to the last one have come."""
    replies = max(request.count(b"*"), 1)
    reader = hiredis.Reader()
    for _ in range(times):
        client.sendall(request)
        missing = replies
        while missing:
            if reader.gets() is False:
                received = client.recv(4096)
                if not received:
                    raise ConnectionError("the member has closed the connection")
                reader.feed(received)
            else:
                missing -= 1


def _serve(counts_path: str, argv: list[str]) -> None:
    """Run ``raftkv`` with these arguments and a profiler."""
    counts: Counter[Any] = Counter()
    counting = False
    read_clock, counting_since_ns, lost_ns = time.clock_gettime_ns, 0, 0

    def slow_clock(clock: int) -> int:
        now_ns = read_clock(clock) - lost_ns
        return counting_since_ns + (now_ns - counting_since_ns) // SLOWER if counting else now_ns

    inside = os.path.join(os.getcwd(), "raftkv") + os.sep
    depths: Counter[int] = Counter()

    def profile(frame: FrameType, event: str, _: object) -> None:
        """Count the call, unless it is part of a tick. Ticks come with time, and the profiler makes time longer."""
        if counting and event in ("call", "return"):
            thread = threading.get_ident()
            if frame.f_code.co_name in TICKS:
                depths[thread] += 1 if event == "call" else -1
            elif event == "call" and depths[thread] <= 0:
                counts[frame.f_code] += 1

    def switch(*_: object) -> None:
        nonlocal counting, counting_since_ns, lost_ns
        now_ns = slow_clock(time.CLOCK_BOOTTIME)
        counting = not counting
        if counting:
            counting_since_ns = now_ns
        else:
            lost_ns = read_clock(time.CLOCK_BOOTTIME) - now_ns
            named: Counter[str] = Counter()
            for code, calls in counts.copy().items():
                if code.co_filename.startswith(inside):
                    named[f"{code.co_filename.removeprefix(inside)}:{code.co_qualname}"] += calls
            counts.clear()
            Path(counts_path + "~").write_text(json.dumps(named))
            Path(counts_path + "~").rename(counts_path)

    time.clock_gettime_ns = slow_clock
    signal.signal(signal.SIGUSR1, switch)
    threading.setprofile(profile)
    sys.setprofile(profile)
    sys.path[0] = os.getcwd()
    sys.argv = ["raftkv", *argv]
    runpy.run_module("raftkv", run_name="__main__")


if __name__ == "__main__":
    if "serve" in sys.argv:
        _serve(sys.argv[1], sys.argv[2:])
    else:
        typer.run(main)
