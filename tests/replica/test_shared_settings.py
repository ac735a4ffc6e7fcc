"""The system machine keeps the shared settings: they are in snapshots and hashes, and the same on every member."""

import msgspec

from raftkv.commands.replies import Error, Reply
from raftkv.machine.interface import Context
from raftkv.machine.internal_commands import SETTINGS, settings_command
from raftkv.machine.register import RegisterMachine
from raftkv.replica.system.machine import SETTINGS_BYTES_MAX, SystemMachine
from raftkv.replica.system.sessions import SessionLimits


def decide(system_machine: SystemMachine, index: int, *args: bytes) -> Reply:
    context = Context(index=index, term=1, time_ms=index * 1000, seed=1, members=(1,), wants_replies=True)
    [reply] = system_machine.handle_write(context, [[SETTINGS, *args]])
    return reply


def test_a_snapshot_contains_the_settings() -> None:
    system_machine, other = SystemMachine(RegisterMachine()), SystemMachine(RegisterMachine())
    assert decide(system_machine, 7, b"b", b"1", b"a", b"2") == 7
    other.restore(iter(list(system_machine.snapshot())))
    assert (other.settings, other.digest()) == ({"a": "2", "b": "1"}, system_machine.digest())


def test_the_hash_does_not_depend_on_the_order_of_changes() -> None:
    system_machine, other = SystemMachine(RegisterMachine()), SystemMachine(RegisterMachine())
    decide(system_machine, 1, b"a", b"1", b"b", b"2")
    decide(other, 1, b"b", b"2")
    decide(other, 2, b"a", b"1")
    assert system_machine.digest() == other.digest()


def test_a_snapshot_of_an_older_version_has_no_settings() -> None:
    head = msgspec.msgpack.encode([1, SessionLimits(), 5, 0])
    system_machine = SystemMachine(RegisterMachine())
    system_machine.restore(iter([head]))
    assert (system_machine.settings, system_machine.sessions.opened) == ({}, 5)


def test_malformed_settings_in_the_log_do_no_harm() -> None:
    system_machine = SystemMachine(RegisterMachine())
    for args in ([b"odd"], [b"\xff\xfe", b"\x00"], [b"", b""], []):
        assert decide(system_machine, 3, *args) == 3
        assert len(list(system_machine.snapshot())) == 1


def test_the_leader_refuses_settings_that_are_too_long() -> None:
    system_machine = SystemMachine(RegisterMachine())
    assert system_machine.refusal(settings_command({"a": "1"})) is None
    assert isinstance(system_machine.refusal(settings_command({"a": "1" * SETTINGS_BYTES_MAX})), Error)
    assert isinstance(system_machine.refusal([SETTINGS, b"odd"]), Error)
