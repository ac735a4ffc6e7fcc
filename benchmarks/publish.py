"""Measures PUBLISH with 1, 10, 50 and 1,000 subscribers, on three raftkv members and on one redis-server::

    python -m benchmarks.publish

redis-benchmark publishes with 50 connections. The subscribers are in a process of their own, which only reads. They are
all connected to the leader, where the publishers are. At the end, each subscriber must have received every message.

Servers and clients share the processors, so the processor time of the servers says more than the messages per second.
It is the time of all three members.
"""

import multiprocessing
import selectors
import socket
import subprocess
import sys
import tempfile
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Final, NamedTuple

from rich.console import Console
from rich.table import Table

from benchmarks.peers.base import Peer
from benchmarks.peers.raftkv import Raftkv
from benchmarks.peers.redis import Redis

SUBSCRIBERS: Final = (1, 10, 50, 1000)
COPIES: Final = 500_000
MESSAGES_MAX: Final = 30_000
PUBLISHERS: Final = 50
TEXT: Final = "x" * 32
COPY_BYTES: Final = len(f"*3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n${len(TEXT)}\r\n{TEXT}\r\n")


class Result(NamedTuple):
    per_second: float
    cpu_us: float


def _subscribe(port: int, subscribers: int, messages: int, parent: Connection) -> None:
    """Read what `subscribers` connections get, until each has `messages`."""
    selector = selectors.DefaultSelector()
    missing_bytes: dict[int, int] = {}
    for _ in range(subscribers):
        sock = socket.create_connection(("127.0.0.1", port))
        sock.sendall(b"SUBSCRIBE news\r\n")
        sock.recv(1024)
        selector.register(sock, selectors.EVENT_READ)
        missing_bytes[sock.fileno()] = messages * COPY_BYTES
    parent.send("ready")
    left = subscribers
    while left:
        for key, _ in selector.select():
            count = len(key.fileobj.recv(1 << 20))  # type: ignore[union-attr]
            assert count, "closed by the server"
            missing_bytes[key.fd] -= count
            left -= not missing_bytes[key.fd]
    parent.send("complete")


def measure(peer: Peer, port: int, subscribers: int) -> Result:
    messages = min(MESSAGES_MAX, COPIES // subscribers)
    here, there = multiprocessing.Pipe()
    reading = multiprocessing.Process(target=_subscribe, args=(port, subscribers, messages, there), daemon=True)
    reading.start()
    here.recv()
    began_s = peer.cpu_seconds()
    argv = ["redis-benchmark", "-p", str(port), "-c", str(PUBLISHERS), "-n", str(messages), "--csv"]
    report = subprocess.run([*argv, "PUBLISH", "news", TEXT], check=True, capture_output=True, text=True).stdout
    assert here.poll(60), "a subscriber misses messages"
    cpu_us = (peer.cpu_seconds() - began_s) / messages * 1e6
    reading.join()
    return Result(float(report.splitlines()[-1].split('","')[1]), cpu_us)


def main() -> int:
    table = Table("subscribers", "raftkv msg/s", "redis msg/s", "ratio", "raftkv CPU us", "redis CPU us", box=None)
    found: dict[int, list[Result]] = {count: [] for count in SUBSCRIBERS}
    with tempfile.TemporaryDirectory() as name:
        for kind in (Raftkv, Redis):
            directory = Path(name) / kind.__name__
            directory.mkdir()
            peer = kind(directory)
            try:
                peer.start()
                for count in SUBSCRIBERS:
                    found[count].append(measure(peer, peer.main_port, count))
            finally:
                peer.stop()
    for count, (ours, theirs) in found.items():
        ratio = ours.per_second / theirs.per_second
        rates = (f"{ours.per_second:,.0f}", f"{theirs.per_second:,.0f}", f"{ratio:.2f}")
        table.add_row(str(count), *rates, f"{ours.cpu_us:.0f}", f"{theirs.cpu_us:.0f}")
    Console(width=None if sys.stdout.isatty() else 120).print(table)
    return 0


if __name__ == "__main__":
    sys.exit(main())
