"""A state machine may hold a `RedisMachine`, or derive from it."""

from collections.abc import Callable, Container
from typing import Any

from raftkv.machine.changes import Changes
from raftkv.machine.interface import StateMachine, waiting_of
from raftkv.machine.waiting import Waiting
from raftkv.redis.machine import RedisMachine
from tests.support.cluster import Cluster

BLPOP = [b"BLPOP", b"k", b"0"]
PASSED_ON = "waiting_part changes_part commands_in deadline_ms restore snapshot"


class Holder(StateMachine):
    name = "holder"
    version = RedisMachine.version
    commands = RedisMachine.commands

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

    def can_answer(self, command: list[bytes], database: int) -> bool:
        self.asked.add("can_answer")
        return RedisMachine.can_answer(self, command, database)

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


def test_clients_of_a_holder_wait_and_hear_of_changes(make_cluster: Callable[..., Cluster]) -> None:
    cluster = make_cluster(machine_class=f"{__name__}:Holder")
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
