"""A replica may answer each question about keys with "not here". The front end then takes the ordinary way."""

from collections.abc import Iterator
from typing import Any

import pytest
import trio
import trio.testing

from raftkv.commands.command import Kind
from raftkv.frontend.calls import Calls
from raftkv.replica.machine_info import KeyQueries
from raftkv.replica.request import Request
from tests.support.cluster import Cluster


class Elsewhere:
    """Replaces a `KeyQueries`."""

    are_outdated = False

    def are_here(self, *_: object) -> bool:
        return False

    def cost_of(self, *_: object) -> None:
        return None

    def side_effects(self, argv: list[bytes], database: int) -> list[list[bytes]]:
        return []

    read_dirty = can_answer = later_reads = refusal_of = cost_of


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    made = Cluster(voters=3, at=2)
    made.connect(at=1).pipeline("SET k v", "RPUSH q a b")
    yield made
    made.close()


@pytest.fixture
def submitted(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> list[tuple[Kind, bytes]]:
    """Let the keys be elsewhere. Returns kind and name of all commands that are submitted from now on."""
    replica, found = cluster.frontend.replica, []
    submit = replica.submit

    def noted(request: Request) -> None:
        found.extend((request.kind, argv[0]) for argv in request.commands)
        submit(request)

    monkeypatch.setattr(replica, "keys", Elsewhere())
    monkeypatch.setattr(replica, "submit", noted)
    return found


def test_all_questions_are_covered(cluster: Cluster) -> None:
    keys = cluster.frontend.replica.keys
    assert isinstance(keys, KeyQueries)
    assert {name for name in dir(keys) if name[0] != "_"} - {"limit_to"} == {
        name for name in dir(Elsewhere) if name[0] != "_"
    }


@pytest.mark.parametrize("line", ["DIRTYGET k", "DIRTYGET k MAXLAG 100"])
def test_a_dirty_read_becomes_an_ordinary_read(cluster: Cluster, submitted: list[Any], line: str) -> None:
    client = cluster.connect()
    assert client.ask(line) == b"v"
    assert client.connection.can_take_fast_path
    assert client.ask(line) == b"v"
    assert client.pipeline("ECHO a", line) == [b"a", b"v"]
    assert submitted == [(Kind.READ, b"DIRTYGET")] * 3


@pytest.mark.parametrize("argv", [[b"DIRTYGET", b"k"], [b"DIRTYGET", b"k", b"MAXLAG", b"100"], [b"BLPOP", b"q", b"0"]])
def test_calls_of_an_embedded_member_are_submitted(cluster: Cluster, submitted: list[Any], argv: list[bytes]) -> None:
    calls, outcome = Calls(cluster.frontend), []
    is_read = argv[0] == b"DIRTYGET"

    async def call() -> None:
        outcome.extend([await calls.read_dirty(argv)] if is_read else await calls.execute(Kind.WRITE, [argv]))

    async def main() -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(call)
            await trio.testing.wait_all_tasks_blocked()
            cluster.run()
            calls.close()

    trio.run(main)
    assert outcome == [b"v" if is_read else [b"q", b"a"]]
    assert submitted == [(Kind.READ if is_read else Kind.WRITE, argv[0])]


def test_commands_without_a_known_cost_are_executed(cluster: Cluster, submitted: list[Any]) -> None:
    client = cluster.connect()
    assert [client.ask("KEYS k"), client.ask("KEYS k")] == [[b"k"]] * 2
    assert client.pipeline("KEYS k", "KEYS q") == [[b"k"], [b"q"]]
    assert client.pipeline("ECHO a", "KEYS k") == [b"a", [b"k"]]
    assert client.pipeline("MULTI", "KEYS k", "EXEC")[-1] == [[b"k"]]
    assert len(submitted) == 6


def test_a_pop_is_tried_as_a_write_before_its_client_waits(cluster: Cluster, submitted: list[Any]) -> None:
    client = cluster.connect()
    assert client.ask("BLPOP q 0") == [b"q", b"a"]
    client.send([b"BLPOP", b"empty", b"0"])
    assert submitted == [(Kind.WRITE, b"BLPOP")] * 2
    assert client.is_silent
    cluster.connect(at=1).ask("RPUSH empty x")
    assert client.receive() == [b"empty", b"x"]
