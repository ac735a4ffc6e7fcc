"""Entries that take long, such as slow scripts, when a member applies many of them at once: after a restart, or because
it was behind."""

from typing import Any

import pytest

from raftkv.machine.interface import StateMachine
from raftkv.raft.membership import Membership
from raftkv.redis.machine import RedisMachine
from raftkv.replica.applier import REPLAYED_BYTES_PER_S, REST
from raftkv.replica.replica import Replica
from raftkv.replica.snapshots.log_length import LOG_BYTES_MIN
from raftkv.replica.timeouts import STALL_MS_MIN
from tests.replica.alone import Alone


class SlowMachine(RedisMachine):
    """Each entry with commands takes `entry_ms` on the clock of the meter."""

    replicated_options = ()

    def __init__(self, entry_ms: int) -> None:
        super().__init__()
        self.entry_ms = entry_ms
        self.spent_ms = 0

    def handle_write(self, *arguments: Any) -> Any:
        self.spent_ms += self.entry_ms
        return super().handle_write(*arguments)


class Busy(Alone):
    """A member with a `SlowMachine`. After a restart it is one of three members, and hears nobody."""

    def _replica(self, machine: StateMachine) -> Replica:
        assert isinstance(machine, SlowMachine)
        replica = super()._replica(machine)
        replica.meter._clock_ns = lambda: machine.spent_ms * 1_000_000
        return replica

    def restart_as_one_of_three(self, entry_ms: int) -> None:
        self.restart(SlowMachine(entry_ms), leads=False)
        node = self.replica.node
        node.memberships._memberships[0] = Membership((1, 2, 3))
        node._adopt()
        node.reset_election_timer()


@pytest.fixture
def member() -> Busy:
    member = Busy(SlowMachine(0))
    for _ in range(20):
        member.write(b"SET", b"a", b"1")
    return member


def test_a_member_listens_between_slow_entries(member: Busy) -> None:
    """Once, a member applied up to ten thousand entries in one go. Slow ones kept all members from electing a leader
    for minutes after a restart."""
    member.restart_as_one_of_three(entry_ms=60)
    steps = []
    before, has_more = member.replica.applied, True
    while has_more:
        has_more = member.replica.apply()
        steps.append(member.replica.applied - before)
        before = member.replica.applied
    assert before == member.replica.node.log.commit > 20
    assert len(steps) >= 19


def test_a_member_without_a_leader_rests_after_an_entry_of_seconds(member: Busy) -> None:
    """The handshake of two members takes several steps. If each had to wait for an entry, it would take too long."""
    member.restart_as_one_of_three(entry_ms=STALL_MS_MIN)
    assert not member.replica.apply()
    applied = member.replica.applied
    member.advance(REST * STALL_MS_MIN)
    assert member.replica.applied == applied
    for _ in range(20):
        member.advance((1 + REST) * STALL_MS_MIN)
    assert member.replica.applied == member.replica.node.log.commit


def test_slow_entries_make_a_snapshot_due_although_they_are_short() -> None:
    """Otherwise a restart could take as long as all commands of the last days together."""
    member = Busy(SlowMachine(1000))
    entries = LOG_BYTES_MIN // REPLAYED_BYTES_PER_S
    for _ in range(entries // 2):
        member.write(b"SET", b"a", b"1")
    member.advance(1000)
    member.do_jobs()
    assert member.replica.snapshots.newest is None
    for _ in range(entries):
        member.write(b"SET", b"a", b"1")
    member.advance(1000)
    member.do_jobs()
    assert member.replica.snapshots.newest is not None
