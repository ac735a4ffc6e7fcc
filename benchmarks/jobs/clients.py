"""Runs clients whose requests depend on replies, which ``loadgen.c`` cannot do.

A client is a generator: ``replies = yield connection.request(data)``. A bare epoll loop resumes it, because with trio
or a client library, a round trip would cost the benchmark more CPU time than it costs Redis.
"""

import select
import socket
import time
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import cycle
from typing import Any

import hiredis

from benchmarks import loadgen
from benchmarks.loadgen import GeneratorFailed, LoadResult
from benchmarks.loads import CLIENTS, Plan

PATIENCE_S = 30.0
"""A job that is not done so long after the end of its round is lost."""

Client = Generator["Connection", list[Any]]


@dataclass(frozen=True)
class Round:
    port: int
    plan: Plan
    generator: loadgen.Generator
    start_meter: Callable[[], None]
    """A load calls this after its preparation. `LoadResult.total_ops` counts the jobs from then on."""

    clients: int = CLIENTS
    other_ports: Sequence[int] = ()
    """The connections of libraries are divided evenly among all `ports`."""

    database: int = 0
    prefix: str = ""
    """Where the keys of libraries are. Celery knows only the database."""

    @property
    def ports(self) -> list[int]:
        return [self.port, *self.other_ports]


class Connection:
    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.waiting: Client | None = None
        self._reader = hiredis.Reader()
        self._replies: list[Any] = []
        self._replies_min = 0

    def request(self, data: bytes, replies_min: int = 1) -> Connection:
        self.socket.sendall(data)
        return self.receive(replies_min)

    def receive(self, replies_min: int = 1) -> Connection:
        """Yield the result to get all replies that have arrived, as soon as there are enough."""
        self._replies_min = replies_min
        return self

    def on_readable(self) -> None:
        data = self.socket.recv(65536)
        if not data:
            raise GeneratorFailed("the server closed a connection")
        self._reader.feed(data)
        while (reply := self._reader.gets()) is not False:
            if isinstance(reply, Exception):
                raise GeneratorFailed(f"the server replied {reply}")
            self._replies.append(reply)
        self._resume()

    def _resume(self) -> None:
        client = self.waiting
        if client is None or len(self._replies) < self._replies_min:
            return
        replies, self._replies, self.waiting = self._replies, [], None
        try:
            awaited = client.send(replies)
        except StopIteration:
            return
        awaited.waiting = client
        awaited._resume()


class Clients:
    """The connections and the job counts of one round. Whoever completes a job adds it to `done`."""

    def __init__(self, round_: Round) -> None:
        self.done = 0
        self._started = 0
        self._is_over = False
        self._round = round_
        self._ports = cycle(round_.ports)
        self._epoll = select.epoll()
        self._connections: dict[int, Connection] = {}

    def connect(self) -> Connection:
        connection = Connection(next(self._ports))
        self._connections[connection.socket.fileno()] = connection
        self._epoll.register(connection.socket, select.EPOLLIN)
        return connection

    def job_numbers(self) -> Iterator[int]:
        """Yield a unique number for each job that a client should start."""
        while not self._is_over:
            self._started += 1
            yield self._started

    def start(self, clients: Iterable[Client]) -> None:
        for client in clients:
            if (awaited := next(client, None)) is not None:
                awaited.waiting = client

    def run(self, clients: Iterable[Client]) -> LoadResult:
        try:
            self.start(clients)
            return self._measure()
        finally:
            self._epoll.close()
            for connection in self._connections.values():
                connection.socket.close()

    def _measure(self) -> LoadResult:
        self._round.start_meter()
        self._serve(PATIENCE_S, until=lambda: self.done > 0)
        self._serve(self._round.plan.warmup_s)

        done_before, began_s, cpu_before_s = self.done, time.monotonic(), time.process_time()
        self._serve(self._round.plan.load_s)
        jobs, seconds, cpu_s = self.done - done_before, time.monotonic() - began_s, time.process_time() - cpu_before_s

        self._is_over = True
        self._serve(PATIENCE_S, until=lambda: self.done >= self._started)
        if self.done != self._started:
            raise GeneratorFailed(f"{self._started} jobs were started, but {self.done} were done")
        return LoadResult(jobs / seconds, ops=jobs, total_ops=self.done, cpu_seconds=cpu_s, wall_seconds=seconds)

    def _serve(self, seconds: float, until: Callable[[], bool] = lambda: False) -> None:
        deadline_s = time.monotonic() + seconds
        while not until() and (left_s := deadline_s - time.monotonic()) > 0:
            for descriptor, _ in self._epoll.poll(left_s):
                self._connections[descriptor].on_readable()
