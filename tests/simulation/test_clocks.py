"""Clocks that are wrong for a while. The tests direct the runs themselves."""

from collections.abc import Callable

import pytest

from raftkv.commands.command import Kind
from raftkv.replica.log_time import LogTime
from raftkv.testing.failure import RuleBroken
from tests.simulation.directing import IMPATIENT, directed, leader_of, restart
from tests.simulator.clock import HOUR_MS, YEAR_MS
from tests.simulator.member import SimulatedMember
from tests.simulator.simulation import Simulation
from tests.support.current import current

pytestmark = pytest.mark.slow

TTL_MS = 300
LATE_MS = 100
"""The members learn this much later that a key has expired."""


def has_key(member: SimulatedMember) -> bool:
    assert member.replica is not None
    return member.replica.keys.read_dirty([[b"GET", b"k"]], {}, member.clock.now_ms()) != [None]


def set_key(simulation: Simulation, *expiry: bytes) -> None:
    write = [b"SET", b"k", b"1", *(expiry or (b"PX", b"%d" % TTL_MS))]
    simulation.ask_until_done(leader_of(simulation), Kind.WRITE, [write], 5000)


def ends_in_time(simulation: Simulation) -> None:
    """Check that the key exists nearly as long as it should, and that it is then gone on all running members."""
    members = [member for member in simulation.members.values() if member.is_up]
    simulation.run_for(TTL_MS - 50)
    assert all(map(has_key, members))
    simulation.run_for(50 + LATE_MS)
    assert not any(map(has_key, members))


@pytest.mark.long
@pytest.mark.parametrize("shift_ms", [HOUR_MS, -HOUR_MS, 20 * YEAR_MS])
def test_a_leader_whose_clock_was_wrong_for_a_second(shift_ms: int) -> None:
    simulation = directed(3, IMPATIENT)
    leader = leader_of(simulation)
    leader.clock.wall_offset_ms += shift_ms
    set_key(simulation)
    ends_in_time(simulation)
    simulation.run_for(1000 - TTL_MS)
    leader.clock.wall_offset_ms -= shift_ms
    set_key(simulation)
    ends_in_time(simulation)
    leader.crash()
    set_key(simulation)
    ends_in_time(simulation)


@pytest.mark.parametrize("shift_ms", [HOUR_MS, -HOUR_MS])
def test_a_key_that_was_set_before_a_failover_to_a_member_with_a_wrong_clock(shift_ms: int) -> None:
    simulation = directed(3, IMPATIENT)
    leader = leader_of(simulation)
    for member in simulation.members.values():
        if member is not leader:
            member.clock.wall_offset_ms += shift_ms
    set_key(simulation, b"PX", b"2000")
    leader.crash()
    simulation.run_for(1900)
    leader_of(simulation)
    assert all(has_key(member) for member in simulation.members.values() if member.is_up)
    simulation.run_for(100 + LATE_MS)
    assert not any(has_key(member) for member in simulation.members.values() if member.is_up)


@pytest.mark.long
@pytest.mark.parametrize("wrong_ms", [0, -HOUR_MS, YEAR_MS])
def test_all_members_are_down_for_an_hour(wrong_ms: int) -> None:
    """Afterwards, keys with half an hour to live are gone, and keys with two hours are there, although one clock is
    wrong."""
    simulation = directed(3, IMPATIENT)
    set_key(simulation, b"EX", b"1800")
    write = [b"SET", b"long", b"1", b"EX", b"7200"]
    simulation.ask_until_done(leader_of(simulation), Kind.WRITE, [write], 5000)
    for member in simulation.members.values():
        member.crash()
    simulation.schedule.now_us += HOUR_MS * 1000
    simulation.members[1].clock.wall_offset_ms += wrong_ms
    for member in simulation.members.values():
        member.start()
    leader = leader_of(simulation)
    simulation.run_for(LATE_MS)
    assert not any(map(has_key, simulation.members.values()))
    assert leader.replica is not None
    [remaining_ms] = leader.replica.keys.read_dirty([[b"PTTL", b"long"]], {}, leader.clock.now_ms())
    assert isinstance(remaining_ms, int)
    assert HOUR_MS - 5000 < remaining_ms < HOUR_MS + 5000


@pytest.mark.long
def test_a_leader_whose_clock_stays_wrong_hands_over_once() -> None:
    simulation = directed(3, IMPATIENT)
    leader = leader_of(simulation)
    simulation.run_for(2000)
    terms = len(simulation.observed.leaders)
    leader.clock.wall_offset_ms += HOUR_MS
    simulation.run_for(3000)
    assert leader.leads, "somebody may soon correct the clock"
    simulation.run_for(30_000)
    assert not current(leader.leads)
    assert len(simulation.observed.leaders) == terms + 1
    assert leader_of(simulation).replica is not None


def test_with_two_members_nobody_hands_over() -> None:
    simulation = directed(2, IMPATIENT)
    leader = leader_of(simulation)
    leader.clock.wall_offset_ms += HOUR_MS
    simulation.run_for(10_000)
    assert leader.leads


def lock_lasts(simulation: Simulation, ttl_ms: int, meanwhile: Callable[[], None]) -> None:
    """Check that a key lasts its time to live, and at most a second longer."""
    sent_us = simulation.schedule.now_us
    set_key(simulation, b"PX", b"%d" % ttl_ms)
    meanwhile()
    leader = leader_of(simulation)
    simulation.run_until(lambda: leader.leads and not has_key(leader), ttl_ms + 1000, "the end of the key")
    assert 0 <= (simulation.schedule.now_us - sent_us) / 1000 - ttl_ms < 1000


def hand_over(simulation: Simulation, successor: SimulatedMember) -> None:
    successor.trigger_election()
    simulation.run_until(lambda: successor.leads, 1000, "the election")
    simulation.run_for(50)


@pytest.mark.long
def test_a_follower_is_paused_after_reading_its_clock_and_then_leads() -> None:
    simulation = directed(3, IMPATIENT)
    follower = simulation.members[leader_of(simulation).id % 3 + 1]

    def meanwhile() -> None:
        follower.pause_in_step(0, 5_000_000)
        simulation.run_for(5100)
        hand_over(simulation, follower)

    lock_lasts(simulation, 8000, meanwhile)


@pytest.mark.long
def test_a_follower_finds_only_late_messages_and_then_leads() -> None:
    """The third member still has the right time. It tells the new leader, and then takes over from it."""
    simulation = directed(3, IMPATIENT)
    leader = leader_of(simulation)
    late, other = (member for member in simulation.members.values() if member is not leader)

    def meanwhile() -> None:
        late.pause()
        simulation.run_for(20_000)
        leader.crash()
        other.pause()
        simulation.run_for(7000)
        late.resume()
        simulation.run_for(50)
        other.resume()
        hand_over(simulation, late)

    lock_lasts(simulation, 30_000, meanwhile)
    lock_lasts(simulation, 6000, lambda: hand_over(simulation, other))


@pytest.mark.long
def test_a_key_expires_later_if_only_a_busy_member_has_heard_the_last_leader() -> None:
    simulation = directed(3, IMPATIENT)
    leader = leader_of(simulation)
    busy, other = (member for member in simulation.members.values() if member is not leader)
    sent_us = simulation.schedule.now_us
    set_key(simulation, b"PX", b"6000")
    busy.compute(3_000_000)
    hand_over(simulation, other)
    leader.crash()
    other.crash()
    simulation.run_for(3000)
    leader.start()
    leader = leader_of(simulation)
    simulation.ask_until_done(leader, Kind.WRITE, [[b"SET", b"other", b"1"]], 5000)
    simulation.run_until(lambda: not has_key(leader), 10_000, "the end of the key")
    assert 1000 < (simulation.schedule.now_us - sent_us) / 1000 - 6000 < 3100


@pytest.mark.long
@pytest.mark.parametrize("fault", ["busy", "restart"])
def test_one_fault_excuses_no_leader_that_loses_time(monkeypatch: pytest.MonkeyPatch, fault: str) -> None:
    def lead_from_the_last_entry(time: LogTime, *arguments: int) -> int:
        time._bound.ahead_ms = time.applied_ms - time.read_clock()
        return lead(time, *arguments)

    simulation, lead = directed(3, IMPATIENT), LogTime.lead
    follower = simulation.members[leader_of(simulation).id % 3 + 1]
    set_key(simulation, b"EX", b"60")
    monkeypatch.setattr(LogTime, "lead", lead_from_the_last_entry)
    if fault == "busy":
        follower.compute(2_000_000)
    else:
        restart(simulation, follower.id)
    simulation.run_for(3000)
    hand_over(simulation, follower)
    with pytest.raises(RuleBroken, match="keeps a key"):
        set_key(simulation, b"EX", b"61")
