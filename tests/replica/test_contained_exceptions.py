"""Exceptions raised while entries are applied, and their effect on the member."""

from collections.abc import Iterator
from typing import Any

import msgspec
import pytest

from raftkv.commands.replies import OK, Error, Reply
from raftkv.errors import MachineTooOld
from raftkv.machine.batch import Batch
from raftkv.machine.eviction import EvictionSettings
from raftkv.machine.interface import Context
from raftkv.raft.messages import EntryKind
from raftkv.redis.eviction import KeyEvictor
from raftkv.redis.machine import RedisMachine
from raftkv.replica.parts.contained_exceptions import CHECK_INTERVAL_MS
from raftkv.replica.system.machine import SystemMachine
from raftkv.wire.peer import KeysRead
from tests.replica.alone import Alone
from tests.support.handler_tables import WRITE_HANDLERS


def broken(*_: Any) -> Reply:
    raise ValueError("a bug")


@pytest.fixture
def member(monkeypatch: pytest.MonkeyPatch) -> Alone:
    monkeypatch.setitem(WRITE_HANDLERS, b"GETDEL", (broken, 2))
    return Alone(RedisMachine())


def marks(member: Alone) -> int:
    """Return how many consistency checks have begun."""
    entries = member.store.read(1, member.replica.applied, 1 << 30)
    batches = [msgspec.msgpack.decode(each.data, type=Batch) for each in entries if each.kind == EntryKind.COMMANDS]
    return sum([b"RAFT.MARK"] in batch.commands for batch in batches)


def test_an_exception_is_logged_and_a_consistency_check_begins(member: Alone) -> None:
    reply = member.write(b"GETDEL", b"a")
    assert isinstance(reply, Error)
    assert [(what, str(error)) for what, error in member.reported] == [("write getdel", "a bug")]
    member.tick_parts()
    assert marks(member) == 1


def test_a_repeated_failing_command_does_not_keep_the_members_busy(member: Alone) -> None:
    for _ in range(100):
        member.write(b"GETDEL", b"a")
        member.advance(10)
    assert marks(member) == 1
    member.advance(CHECK_INTERVAL_MS)
    member.tick_parts()
    assert marks(member) == 2


def test_a_system_command_that_raises_is_contained_too(member: Alone, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(member.replica.system_machine._handlers, b"raft.session", broken)
    monkeypatch.setattr(SystemMachine, "refusal", lambda *_: None)
    member.replica.admission.has_system = True
    context = Context(index=9, term=1, time_ms=1, seed=1)
    replies = member.replica.system_machine.handle_write(context, [[b"SET", b"a", b"1"], [b"RAFT.SESSION", b"OPEN"]])
    assert replies[0] == OK
    assert isinstance(replies[1], Error)


# ---- the entry that ends an incarnation of the member


def test_the_replica_knows_which_entry_it_is_applying(member: Alone, monkeypatch: pytest.MonkeyPatch) -> None:
    seen = []
    monkeypatch.setitem(WRITE_HANDLERS, b"GETDEL", (lambda *_: seen.append(member.replica.applier.applying.index), 2))
    member.write(b"GETDEL", b"a")
    assert seen == [member.replica.applied]
    assert member.replica.applier.applying.index == 0


def test_after_a_fatal_exception_the_failed_entry_is_known(member: Alone, monkeypatch: pytest.MonkeyPatch) -> None:
    def run_out(*_: Any) -> Reply:
        raise MemoryError

    monkeypatch.setitem(WRITE_HANDLERS, b"GETDEL", (run_out, 2))
    with pytest.raises(MemoryError):
        member.write(b"GETDEL", b"a")
    assert member.replica.applier.applying.index == member.replica.applied > 0


def test_a_skipped_entry_still_moves_the_time(member: Alone) -> None:
    member.write(b"SET", b"a", b"1")
    member.write(b"SET", b"b", b"1")
    index, time_ms = member.replica.applied, member.replica.state.time.applied_ms
    term = member.replica.node.log.term(index)
    member.skipped = {index: term, index - 1: term + 1}  # this index has another term, so this entry is not skipped
    member.restart(RedisMachine(), leads=False)
    member.replica.apply()
    member.advance(10)
    assert member.read(b"MGET", b"a", b"b") == [b"1", None]
    assert member.replica.state.time.applied_ms >= time_ms


# ---- exceptions outside the log


def test_a_snapshot_that_raises_is_abandoned(member: Alone, monkeypatch: pytest.MonkeyPatch) -> None:
    """If it ended the incarnation, the snapshot would be due again in the next one, and every member would fail
    again and again."""

    def later(self: RedisMachine) -> Iterator[bytes]:
        yield b"first"
        raise ValueError("in the middle")

    def at_once(self: RedisMachine) -> Iterator[bytes]:
        raise ValueError("at the begin")

    for snapshot, reason in ((later, "in the middle"), (at_once, "at the begin")):
        monkeypatch.setattr(RedisMachine, "snapshot", snapshot)
        number = member.replica.snapshots.request(member.replica.applied)
        member.advance(10)
        member.do_jobs()
        assert member.replica.snapshots.outcome_of(number) == reason
        assert member.write(b"SET", b"a", b"1") == OK
    monkeypatch.undo()
    number = member.replica.snapshots.request(member.replica.applied)
    member.advance(10)
    member.do_jobs()
    assert member.replica.snapshots.outcome_of(number) == member.replica.applied


def test_an_exception_in_deadline_ms_does_not_stop_the_leader(member: Alone, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(RedisMachine, "deadline_ms", broken)
    assert member.write(b"SET", b"a", b"1") == OK
    assert member.read(b"GET", b"a") == b"1"
    assert ("deadline_ms", "a bug") in [(what, str(error)) for what, error in member.reported]


def test_a_machine_that_is_too_old_still_ends_the_member(member: Alone) -> None:
    with pytest.raises(MachineTooOld):
        member.replica.system_machine.handle_write(
            Context(index=9, term=1, time_ms=1, seed=1), [[b"RAFT.VERSION", b"99"]]
        )


# ---- what a setting starts inside a member


@pytest.mark.parametrize("method", ["on_writes", "on_reads", "on_tick", "take_reads", "on_reads_elsewhere", "choose"])
def test_an_exception_in_the_eviction_of_keys_costs_only_this_work(
    method: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(KeyEvictor, method, broken)
    member = Alone(RedisMachine(), eviction=EvictionSettings("allkeys-lfu"))
    for _ in range(2):
        assert member.write(b"SET", b"a", b"x" * 100) == OK
        assert member.read(b"STRLEN", b"a") == 100
        member.advance(2000)
        member.replica.eviction.on_measured(1000, 10)
        member.replica.on_message(2, KeysRead([1]))
        member.run()
        member.restart(RedisMachine())
    assert {str(error) for _, error in member.reported} == {"a bug"}


def test_writes_are_refused_if_no_keys_can_be_chosen(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise memory would grow without a limit."""
    monkeypatch.setattr(KeyEvictor, "choose", broken)
    member = Alone(RedisMachine(), eviction=EvictionSettings("allkeys-lfu"))
    member.write(b"SET", b"a", b"x" * 100)
    member.replica.eviction.on_measured(1000, 10)
    assert not member.replica.eviction.makes_room
