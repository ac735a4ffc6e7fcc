"""Snapshots in situations that are set up on purpose."""

import errno

import msgspec
import pytest

from raftkv.commands.command import Kind
from raftkv.errors import StorageCorrupt
from raftkv.raft.messages import Entry
from raftkv.replica.proposer import Proposer
from raftkv.replica.replica import Replica
from raftkv.replica.settings import SnapshotSettings
from tests.simulation.directing import WITHOUT_MEMORY, directed, leader_of, separate
from tests.simulation.mutants import cuts_what_a_snapshot_in_progress_needs, takes_skipped_writes_for_lost
from tests.simulator.history import Outcome
from tests.simulator.linearizability import check_history
from tests.simulator.member import SimulatedMember
from tests.simulator.simulation import Simulation
from tests.support.current import current

APPEND, OTHER = [[b"APPEND", b"a1", b"<x>"]], [[b"APPEND", b"a2", b"<y>"]]
SLOWLY = SnapshotSettings(log_entries_max=2, send_bytes_per_s_max=1000, send_chunk_bytes=20)


def others(simulation: Simulation, member: SimulatedMember) -> list[SimulatedMember]:
    return [other for other in simulation.members.values() if other is not member]


def base_of(member: SimulatedMember) -> int:
    assert member.replica is not None
    return member.replica.node.log.snapshot_index


def write_until_cut(simulation: Simulation, leader: SimulatedMember, index: int) -> None:
    """Write until the log begins after `index`."""
    for _ in range(50):
        if base_of(leader) > index:
            return
        simulation.ask_until_done(leader, Kind.WRITE, OTHER, 1000)
        simulation.run_for(30)
    raise AssertionError("the log is never cut")


def fall_behind(simulation: Simulation) -> tuple[SimulatedMember, SimulatedMember, int]:
    """Let a member miss entries that the leader's log no longer has when it is back. Return the leader, this member,
    and how many entries it had."""
    leader = leader_of(simulation)
    away = others(simulation, leader)[0]
    away.crash()
    had = len(away.log)
    write_until_cut(simulation, leader, had)
    away.start()
    return leader, away, had


@pytest.mark.slow
def test_a_write_that_a_received_snapshot_may_contain_has_an_unknown_outcome() -> None:
    """The leader was lost when all members had the entry. The old leader gets it only as a part of a snapshot."""
    simulation = directed(3, WITHOUT_MEMORY, request_timeout_ms=60_000, snapshots=SnapshotSettings(log_entries_max=2))
    old = leader_of(simulation)
    simulation.ask_until_done(old, Kind.WRITE, APPEND, 1000)
    simulation.run_until(simulation.has_recovered, 1000, "the first write")
    for other in others(simulation, old):
        simulation.network.cut(other.id, old.id)
    write = simulation.clients.ask(old, Kind.WRITE, APPEND, lambda operation: None)
    end = len(old.log) + 1
    simulation.run_until(lambda: all(len(m.log) == end for m in simulation.members.values()), 1000, "its way")
    separate(simulation, {old.id})
    simulation.run_until(lambda: any(m.leads for m in others(simulation, old)), 5000, "another leader")
    new = next(member for member in others(simulation, old) if member.leads)
    write_until_cut(simulation, new, end)
    assert write.outcome is None
    for other in others(simulation, old):
        simulation.network.break_link(old.id, other.id)  # messages on their way are lost
    separate(simulation, {old.id}, cut=False)
    simulation.run_until(lambda: write.outcome is not None, 5000, "an answer")
    simulation.converge()
    assert current(write.outcome) is Outcome.UNKNOWN
    check_history(simulation.clients.operations)


@pytest.mark.slow
def test_repeating_such_a_write_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    takes_skipped_writes_for_lost(monkeypatch)
    with pytest.raises(AssertionError):
        test_a_write_that_a_received_snapshot_may_contain_has_an_unknown_outcome()


@pytest.mark.long
def test_a_read_does_not_wait_for_entries_that_only_a_snapshot_has() -> None:
    """The read is sent to a follower that lacks entries. No log has these entries any more."""
    simulation = directed(3, WITHOUT_MEMORY, snapshots=SLOWLY)
    leader = leader_of(simulation)
    away = others(simulation, leader)[0]
    away.crash()
    had = len(away.log)
    simulation.ask_until_done(leader, Kind.WRITE, APPEND, 1000)
    write_until_cut(simulation, leader, had)
    away.start()
    replica = away.replica
    assert replica is not None
    simulation.run_until(lambda: replica.snapshots.receiver.progress is not None, 2000, "the snapshot on its way")
    read = simulation.clients.ask(away, Kind.READ, [[b"GET", b"a1"]], lambda operation: None)
    simulation.run_until(lambda: read.outcome is not None, 5000, "an answer")
    assert (current(read.outcome), read.replies) == (Outcome.OK, [b"<x>"])
    assert replica.snapshots.receiver.progress is not None, "the leader has answered"


@pytest.mark.slow
def test_the_log_keeps_the_entries_after_a_snapshot_that_is_being_sent() -> None:
    """Sending the snapshot takes long, and clients write during this time. Without the entries after this snapshot, the
    receiver would need a newer one, and so on for ever."""
    simulation = directed(3, WITHOUT_MEMORY, snapshots=SLOWLY)
    leader, away, had = fall_behind(simulation)
    for _ in range(100):
        simulation.ask_until_done(leader, Kind.WRITE, OTHER, 1000)
        simulation.run_for(20)
        if base_of(away) > had:
            break
    assert base_of(away) > had
    simulation.converge()
    assert sum("installed=True" in line for line in simulation.events.lines()) == 1, (
        "the log continues after the first snapshot"
    )


@pytest.mark.long
def test_removing_these_entries_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    cuts_what_a_snapshot_in_progress_needs(monkeypatch)
    with pytest.raises(AssertionError):
        test_the_log_keeps_the_entries_after_a_snapshot_that_is_being_sent()


@pytest.mark.long
def test_the_log_keeps_these_entries_until_the_receiver_has_them(monkeypatch: pytest.MonkeyPatch) -> None:
    """The receiver needs longer for the entries than the leader needs for the next look at its log. Once, it got one
    snapshot after the other."""
    one_by_one = msgspec.structs.replace(WITHOUT_MEMORY, append_entries_max=1, inflight_appends_max=1)
    simulation = directed(3, one_by_one, snapshots=SLOWLY)
    leader, away, _ = fall_behind(simulation)
    away.disk.slow_factor = 50
    installed = []
    monkeypatch.setattr(Proposer, "on_restored", lambda self: installed.append(self.replica_context.state.applied))
    while not installed:
        simulation.ask_until_done(leader, Kind.WRITE, OTHER, 1000)
    assert len(leader.log) > installed[0] + 30
    for _ in range(20):
        simulation.ask_until_done(leader, Kind.WRITE, OTHER, 1000)
        simulation.run_for(100)
    assert len(installed) == 1
    assert base_of(leader) > installed[0], "the log is cut again"
    away.disk.slow_factor = 1
    simulation.converge()


def test_the_next_leader_sends_its_own_snapshot() -> None:
    """The next leader has only an older snapshot. Nobody writes, so there will be no newer one."""
    slowly = SnapshotSettings(log_entries_max=1_000_000, send_bytes_per_s_max=1000, send_chunk_bytes=20)
    simulation = directed(3, WITHOUT_MEMORY, snapshots=slowly)
    leader = leader_of(simulation)
    away, next_ = others(simulation, leader)
    simulation.ask_until_done(leader, Kind.WRITE, OTHER, 1000)
    simulation.run_until(simulation.has_recovered, 1000, "the first write")
    away.crash()
    simulation.ask_until_done(leader, Kind.WRITE, OTHER, 1000)
    for member in (next_, leader):
        replica_of(member).snapshots.room_bytes = 0  # so it keeps no entries for the member that is away
        simulation.ask_until_done(leader, Kind.WRITE, OTHER, 1000)
        simulation.run_for(100)
        member.request_snapshot()
        simulation.run_for(200)
    assert len(away.log) < base_of(next_) < base_of(leader)
    away.start()
    replica = away.replica
    assert replica is not None
    simulation.run_until(lambda: (replica.snapshots.receiver.progress or (0, 0))[0] > 0, 5000, "the first bytes")
    leader.crash()
    simulation.run_until(lambda: replica.applied == len(next_.log), 20_000, "catching up")


@pytest.mark.long
@pytest.mark.parametrize("error", [OSError(errno.ENOSPC, "the disk is full"), StorageCorrupt("it is damaged")])
def test_after_a_disk_error_the_receiver_gets_the_whole_snapshot_again(error: OSError | StorageCorrupt) -> None:
    simulation = directed(3, WITHOUT_MEMORY, snapshots=SnapshotSettings(log_entries_max=2, send_chunk_bytes=20))
    _, away, _ = fall_behind(simulation)
    replica = away.replica
    assert replica is not None
    simulation.run_until(lambda: (replica.snapshots.receiver.progress or (0, 0))[0] > 100, 5000, "a part")
    away.snapshots.fails_next = error
    simulation.converge()


@pytest.mark.slow
def test_a_member_that_needs_damaged_entries_gets_a_snapshot(monkeypatch: pytest.MonkeyPatch) -> None:
    """The old entries on the leader's disk are damaged. Its memory is sound, but once it stopped."""
    simulation = directed(3, WITHOUT_MEMORY, snapshots=SnapshotSettings(log_entries_max=1_000_000))
    leader = leader_of(simulation)
    away = others(simulation, leader)[0]
    simulation.ask_until_done(leader, Kind.WRITE, OTHER, 1000)
    leader.request_snapshot()
    simulation.run_for(100)
    away.crash()
    for _ in range(5):
        simulation.ask_until_done(leader, Kind.WRITE, OTHER, 1000)
    incarnation, log, damaged = leader.incarnation, replica_of(leader).node.log, len(leader.log)
    read = log._read_stored

    def read_sound(first: int, last: int, bytes_max: int) -> list[Entry]:
        if first <= damaged:
            raise StorageCorrupt("a checksum is wrong")
        return read(first, last, bytes_max)

    monkeypatch.setattr(log, "_read_stored", read_sound)
    away.start()
    simulation.run_until(lambda: replica_of(away).applied >= damaged, 5000, "a snapshot")
    simulation.converge()
    assert leader.incarnation == incarnation
    assert base_of(leader) >= damaged, "the damaged entries are gone"


def replica_of(member: SimulatedMember) -> Replica:
    assert member.replica is not None
    return member.replica
