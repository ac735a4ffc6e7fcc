"""Clients that wait, on real members: they are served as by a redis-server, and no job is lost when the leader dies."""

import re
import select
import time
from collections.abc import Collection, Iterator
from pathlib import Path

import pytest

from tests.integration.cluster import Cluster
from tests.redis_machine.waiting import CLIENTS, Heard, RealSide, Step, as_sent, play_all
from tests.support.redis_server import RespConnection, start_redis_server

pytestmark = [pytest.mark.processes, pytest.mark.redis]

APART_S = 0.003
"""The order of clients at different members is exact only to the millisecond."""


class MembersSide:
    """Each client talks to one of the members in turn."""

    def __init__(self, cluster: Cluster) -> None:
        ports = [member.port for member in cluster]
        self._clients = [RespConnection(ports[number % len(ports)]) for number in range(CLIENTS)]
        self._observers = [RespConnection(port) for port in ports]
        self._observers[0].call(b"FLUSHALL")

    def tell(self, client: int, step: Step, expected: Collection[int] = ()) -> Heard:
        self._clients[client].send(*as_sent(step))
        heard = {number: self._receive(number, step if number == client else []) for number in sorted(expected)}
        # A write behind the step, at the same member: once it is done, the leader knows whether the client waits.
        begun_s = time.monotonic()
        while time.monotonic() - begun_s < APART_S:
            self._observers[client % len(self._observers)].call(b"SET", b"observer", b"")
        for each in self._ready():
            heard[each] = self._receive(each, step if each == client else [])
        return heard

    def _receive(self, number: int, step: Step) -> object:
        if len(step) > 1:
            for _ in range(1 + len(step)):
                self._clients[number].receive()
        return self._clients[number].receive()

    def _ready(self) -> list[int]:
        sockets = {each._socket: number for number, each in enumerate(self._clients)}
        return [sockets[each] for each in select.select(list(sockets), [], [], 0)[0]]

    def close(self) -> None:
        for connection in (*self._clients, *self._observers):
            connection.close()


@pytest.fixture(scope="module")
def redis_port() -> Iterator[int]:
    with start_redis_server() as port:
        yield port


@pytest.mark.long
def test_clients_at_all_members_are_served_as_by_a_redis_server(cluster: Cluster, redis_port: int) -> None:
    _, served = play_all(range(4), lambda: MembersSide(cluster), lambda: RealSide(redis_port))
    assert served > 20


def test_the_program_of_the_documentation_works(cluster: Cluster, capsys: pytest.CaptureFixture[str]) -> None:
    [program, _] = re.findall(r"```python\n(.*?)```", Path("docs/guides/queues.md").read_text("utf-8"), re.DOTALL)
    exec(program.replace("7001", str(next(iter(cluster)).port)), {})
    assert capsys.readouterr().out == "done: first\ndone: second\ndone: third\n"
