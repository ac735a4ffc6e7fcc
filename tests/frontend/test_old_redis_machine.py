"""State machines for released versions may hold a `RedisMachine`, or derive from it."""

from __future__ import annotations

from collections.abc import Callable, Container
from typing import Any

import pytest

from raftkv.machine.changes import Changes
from raftkv.machine.interface import StateMachine, changes_of, waiting_of
from raftkv.machine.waiting import Waiting
from raftkv.redis.machine import RedisMachine
from tests.support.cluster import Cluster

BLPOP = [b"BLPOP", b"k", b"0"]
PASSED_ON = """
    awaited_keys awaited_kind can_answer can_serve give_back later_reads report_changes report_events
    commands_in deadline_ms restore snapshot state_hash
"""


class Holder(StateMachine):
    """As version 0.2.0 wanted it: the machine has the methods of the parts itself."""

    name = "holder"
    version = RedisMachine.version
    commands = RedisMachine.commands
    reports_changes = RedisMachine.reports_changes
    knows_origins_since = RedisMachine.knows_origins_since

    def __init__(self) -> None:
        self.inner = RedisMachine()
        for name in PASSED_ON.split():
            setattr(self, name, getattr(self.inner, name))

    def handle_write(self, context: Any, commands: Any) -> Any:
        return self.inner.handle_write(context, commands)

    def handle_read(self, context: Any, commands: Any) -> Any:
        return self.inner.handle_read(context, commands)

    def state_hash(self) -> bytes:
        return self.inner.state_hash()


class Subclass(RedisMachine):
    def __init__(self) -> None:
        super().__init__()
        self.asked: set[str] = set()

    def awaited_keys(self, command: list[bytes]) -> list[bytes]:
        self.asked.add("awaited_keys")
        return super().awaited_keys(command)

    def can_answer(self, command: list[bytes], database: int, *, leads: bool = True) -> bool:
        self.asked.add("can_answer")
        return RedisMachine.can_answer(self, command, database, leads=leads)

    def report_changes(self, keys: Container[bytes] | None) -> None:
        self.asked.add("report_changes")
        super().report_changes(keys)


def wait_and_track(cluster: Cluster) -> None:
    writer, waiter, cache = cluster.connect(), cluster.connect(), cluster.connect()
    assert writer.ask("RPUSH k first") == 1
    assert waiter.ask("BLPOP k 4") == [b"k", b"first"]
    waiter.send(BLPOP)
    assert waiter.is_silent
    assert writer.ask("RPUSH k second") == 1
    assert waiter.receive() == [b"k", b"second"]
    cache.ask("HELLO 3")
    cache.ask("CLIENT TRACKING ON NOLOOP")
    assert cache.ask("GET cached") is None
    writer.ask("SET cached 1")
    assert "invalidate" in repr(cache.receive())


@pytest.mark.parametrize("name", [f"{__name__}:Holder", "raftkv.machines.redis.machine:RedisMachine"])
def test_clients_wait_and_hear_of_changes(make_cluster: Callable[..., Cluster], name: str) -> None:
    cluster = make_cluster(machine_class=name)
    wait_and_track(cluster)
    assert cluster.connect().ask("LLEN k") == 0


def test_the_methods_of_a_subclass_are_asked(make_cluster: Callable[..., Cluster]) -> None:
    cluster = make_cluster(machine_class=f"{__name__}:Subclass")
    wait_and_track(cluster)
    assert cluster.frontend.replica.machine.asked == {"awaited_keys", "can_answer", "report_changes"}


def test_the_machine_has_the_values_of_its_parts() -> None:
    machine = RedisMachine()
    for contract, part in ((Waiting, machine.waiting_part), (Changes, machine.changes_part)):
        values = [name for name, value in vars(contract).items() if name[0] != "_" and not callable(value)]
        assert [getattr(machine, name) for name in values] == [getattr(part, name) for name in values]


def test_a_machine_without_its_part_lets_nobody_wait() -> None:
    machine = RedisMachine()
    assert machine.awaited_keys(BLPOP) == [b"k"]
    machine.waiting_part = None
    assert waiting_of(machine).awaited_keys(BLPOP) == []


def test_the_parts_of_any_other_machine_are_asked_first() -> None:
    """A machine for version 0.3.0 may use the names of their methods for something else."""
    machine = Holder()
    machine.waiting_part, machine.changes_part = Waiting(), Changes()
    assert (waiting_of(machine), changes_of(machine)) == (machine.waiting_part, machine.changes_part)
