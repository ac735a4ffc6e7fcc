"""Clients that wait: what a member refuses, and what a faulty state machine or a faulty member can do.
tests/simulation/test_directed_waiting.py has the other tests."""

import pytest
from msgspec.structs import replace

from raftkv.commands.command import Kind
from raftkv.errors import ProtocolError
from raftkv.machine.interface import Waiter
from raftkv.raft.state import Role
from raftkv.redis.machine import RedisMachine, WaitingForKeys
from raftkv.replica.events import ClientServed, Event, WaitEnded
from raftkv.replica.parts.blocking.clients import MEMBER_BYTES_MAX
from raftkv.replica.request import TOO_LONG_TO_WAIT, TOO_MANY_WAIT, WAITER_BYTES_MAX
from raftkv.wire.peer import NewWaiter, WaitReport
from tests.replica.alone import Alone
from tests.replica.test_hostile_messages import OneOfThree

BLPOP = [b"BLPOP", b"q", b"0"]


def leader(machine: RedisMachine) -> Alone:
    alone = Alone(machine)
    alone.advance(100)  # until the newest machine version is in force
    alone.take_events()
    return alone


def events_of(alone: Alone) -> list[Event]:
    alone.run()
    return [event for event in alone.take_events() if isinstance(event, WaitEnded | ClientServed)]


def test_commands_that_are_too_long_do_not_wait() -> None:
    alone = leader(RedisMachine())
    alone.replica.waiting.begin(1, 0, [b"BLPOP", b"x" * WAITER_BYTES_MAX, b"0"])
    assert events_of(alone) == [WaitEnded(1, TOO_LONG_TO_WAIT)]


def test_the_waiting_commands_of_one_member_take_limited_memory() -> None:
    alone = leader(RedisMachine())
    command = [b"BLPOP", b"x" * (WAITER_BYTES_MAX - 1000), b"0"]
    count = MEMBER_BYTES_MAX // (WAITER_BYTES_MAX - 1000)
    for ticket in range(count + 1):
        alone.replica.waiting.begin(ticket, 0, command)
    assert events_of(alone) == [WaitEnded(count, TOO_MANY_WAIT)]
    alone.replica.waiting.stop(0)
    assert events_of(alone) == [WaitEnded(0)]
    alone.replica.waiting.begin(count + 1, 0, command)
    assert events_of(alone) == [], "the ended command has made room"


def test_a_member_that_has_just_started_does_not_refuse_its_first_clients() -> None:
    """It has not applied the entry yet that says which version is in force. Workers connect at once after a restart."""
    alone = leader(RedisMachine())
    alone.restart(RedisMachine(), leads=False)
    alone.replica.waiting.begin(1, 0, BLPOP)
    alone.advance(10)
    assert alone.write(b"RPUSH", b"q", b"a") == 1
    assert events_of(alone) == [ClientServed(1, [b"q", b"a"])]


class WithNewBlpop(RedisMachine):
    version = RedisMachine.version + 1
    commands = RedisMachine.commands | {b"blpop": replace(RedisMachine.commands[b"blpop"], version=int(version))}


def test_a_command_that_waits_for_a_newer_version_is_refused_when_the_version_is_certain() -> None:
    alone = Alone(WithNewBlpop(), leads=False)
    alone.replica.waiting.begin(1, 0, BLPOP)
    alone.replica.admission.versions.known[1] = RedisMachine.version  # as if another member had older software
    alone.advance(10)
    [event] = events_of(alone)
    assert isinstance(event, WaitEnded)
    assert f"'blpop' needs version {WithNewBlpop.version} of the machine" in str(event.refusal)


class CannotTell(WaitingForKeys):
    def awaited_keys(self, command: list[bytes]) -> list[bytes]:
        raise ZeroDivisionError


class CannotServe(WaitingForKeys):
    def can_serve(self, waiter: Waiter) -> bool:
        raise ZeroDivisionError


def machine_with(waiting: type[WaitingForKeys]) -> RedisMachine:
    machine = RedisMachine()
    machine.waiting_part = waiting(machine)
    return machine


def test_an_exception_in_awaited_keys_costs_one_command() -> None:
    alone = leader(machine_with(CannotTell))
    alone.replica.waiting.begin(1, 0, BLPOP)
    [event] = events_of(alone)
    assert isinstance(event, WaitEnded)
    assert "ZeroDivisionError" in str(event.refusal)
    assert alone.reported[0][0] == "awaited_keys"


def test_after_an_exception_in_can_serve_the_client_waits() -> None:
    alone = leader(machine_with(CannotServe))
    alone.replica.waiting.begin(1, 0, BLPOP)
    assert events_of(alone) == []
    assert alone.reported[0][0] == "can_serve"
    assert alone.write(b"RPUSH", b"q", b"a") == 1
    assert events_of(alone) == [ClientServed(1, [b"q", b"a"])]


def test_a_command_that_older_members_lack_does_not_wait() -> None:
    alone = Alone(RedisMachine())
    alone.replica.system_machine.version = 1
    alone.replica.admission.follow_system_state()
    alone.replica.waiting.begin(1, 0, BLPOP)
    [event] = events_of(alone)
    assert isinstance(event, WaitEnded)
    assert "needs version 10" in str(event.refusal)


@pytest.mark.parametrize(
    "begun",
    [[NewWaiter(0, 1, 0, BLPOP), NewWaiter(0, 1, 0, BLPOP)], [NewWaiter(0, 1, 0, [b"BLPOP", b"x" * WAITER_BYTES_MAX])]],
    ids=["the same ticket twice", "too long"],
)
def test_an_impossible_report_costs_the_link(begun: list[NewWaiter]) -> None:
    member = OneOfThree(Role.LEADER)
    member.third_agrees()
    member.advance(10)
    number = member.replica._queue._sync_sender._numbers[2]
    with pytest.raises(ProtocolError):
        member.tell(2, WaitReport(1, number, begun, []))
    member.replica.on_link_down(2)
    assert not member.replica._queue.clients


def test_a_blocking_command_in_a_write_does_not_wait() -> None:
    """Connections never send such a write. If one arrives, it is answered at once."""
    alone = leader(RedisMachine())
    assert alone.send(Kind.WRITE, BLPOP).replies is not None


def test_entries_with_many_waiting_clients_can_be_sent() -> None:
    """Once, an entry could name clients with more bytes than fit into a message between members. The link broke each
    time, until another member led."""
    frame_bytes_max = 1024 * 1024
    alone = Alone(RedisMachine(), frame_bytes_max=frame_bytes_max)
    alone.advance(100)
    keys = [b"%d" % number for number in range(20)]
    for ticket, key in enumerate(keys):
        alone.replica.waiting.begin(ticket, 0, [b"BLPOP", key, key + b"x" * 100_000, b"0"])
    assert events_of(alone) == []
    pushes = b"for i = 1, 10 do redis.call('RPUSH', KEYS[i], 'a') end"
    alone.write(b"EVAL", pushes, b"10", *keys[:10])
    alone.send(Kind.WRITE, *([b"RPUSH", key, b"a" * 90_000] for key in keys[10:]))
    assert {event.ticket for event in events_of(alone) if isinstance(event, ClientServed)} == set(range(20))
    assert max(len(entry.data) for write in alone._writes for entry in write.entries) < frame_bytes_max
