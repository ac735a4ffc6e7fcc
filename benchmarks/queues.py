"""Measures how soon a job reaches a waiting worker, on three raftkv members and on one redis-server::

    python -m benchmarks.queues

1,000 workers wait with BLPOP on 100 queues. They are connected to the leader, or to a follower. One producer, connected
to the leader, pushes a job, and pushes the next one when a worker has it. The latency is the time from the push until
the job is at the worker. The same producer's SET is measured in turns with the pushes: both take one commit.

Each latency is the median of all rounds. A ratio is computed within each round, and the table has its median.
"""

import select
import socket
import statistics
import sys
import tempfile
import time
from pathlib import Path
from typing import Final

from rich.console import Console
from rich.progress import track
from rich.table import Table

from benchmarks.peers.base import Peer
from benchmarks.peers.raftkv import Raftkv
from benchmarks.peers.redis import Redis
from benchmarks.processes import stop_all
from benchmarks.resp import RespClient

WORKERS: Final = 1000
QUEUES: Final = 100
ROUNDS: Final = 15
JOBS: Final = 200
WAIT_S: Final = 30.0
SETTLE_S: Final = 0.3
"""How long the servers have to hear of all workers that wait again."""


class Workers:
    """Connections that always wait for a job."""

    def __init__(self, port: int) -> None:
        self._ready = select.epoll()
        self._workers: dict[int, tuple[socket.socket, bytes]] = {}
        for number in range(WORKERS):
            sock = socket.create_connection(("127.0.0.1", port), WAIT_S)
            request = f"BLPOP queue:{number % QUEUES} 0\r\n".encode()
            sock.sendall(request)
            self._workers[sock.fileno()] = sock, request
            self._ready.register(sock, select.EPOLLIN)

    def wait_for_job(self) -> socket.socket:
        """Wait until a worker has a job. Returns its connection."""
        ((fd, _),) = self._ready.poll(WAIT_S)
        sock = self._workers[fd][0]
        reply = sock.recv(1024)
        assert reply.startswith(b"*2\r\n"), reply
        return sock

    def wait_again(self, sock: socket.socket) -> None:
        sock.sendall(self._workers[sock.fileno()][1])

    def close(self) -> None:
        for sock, _ in self._workers.values():
            sock.close()
        self._ready.close()


def measure_pushes(port: int, workers: Workers) -> float:
    """Return the median time, in microseconds, from a push until a worker has the job. The workers wait again after the
    last push, so that the servers do nothing else meanwhile."""
    times_ns, served = [], []
    with RespClient(port, WAIT_S) as producer:
        for number in range(JOBS):
            began_ns = time.perf_counter_ns()
            producer.send("RPUSH", f"queue:{number % QUEUES}", "job")
            served.append(workers.wait_for_job())
            times_ns.append(time.perf_counter_ns() - began_ns)
            assert producer.reply() == 1
    for worker in served:
        workers.wait_again(worker)
    time.sleep(SETTLE_S)
    return statistics.median(times_ns) / 1000


def measure_sets(port: int) -> float:
    """Return the median time of a SET, in microseconds."""
    times_ns = []
    with RespClient(port, WAIT_S) as producer:
        for number in range(JOBS):
            began_ns = time.perf_counter_ns()
            assert producer.command("SET", f"key:{number}", "job") == b"OK"
            times_ns.append(time.perf_counter_ns() - began_ns)
    return statistics.median(times_ns) / 1000


def measure(peer: Peer, table: Table) -> None:
    """Measure one system, and add its rows to the table."""
    port = peer.main_port
    for row, workers_port in peer.rows().items():
        workers = Workers(workers_port)
        try:
            measure_pushes(port, workers)  # the first pushes wait until all workers are known
            progress = track(range(ROUNDS), row, console=Console(stderr=True), disable=not sys.stderr.isatty())
            rounds = [(measure_pushes(port, workers), measure_sets(port)) for _ in progress]
        finally:
            workers.close()
        push_us, set_us = (statistics.median(times) for times in zip(*rounds, strict=True))
        ratio = statistics.median(push / plain for push, plain in rounds)
        table.add_row(row, f"{push_us:.0f}", f"{set_us:.0f}", f"{ratio:.2f}")


def main() -> int:
    table = Table("workers at", "push to worker, us", "SET, us", "push : SET", box=None)
    with tempfile.TemporaryDirectory() as name:
        for kind in (Raftkv, Redis):
            directory = Path(name) / kind.name
            directory.mkdir()
            peer = kind(directory)
            try:
                peer.start()
                measure(peer, table)
            finally:
                stop_all(peer.processes)
    Console(width=None if sys.stdout.isatty() else 120).print(table)
    return 0


if __name__ == "__main__":
    sys.exit(main())
