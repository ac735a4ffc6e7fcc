"""The running time and the date, which come with each log entry, and a machine whose deadline does not move."""

from __future__ import annotations

import pytest

from raftkv.commands.command import Kind
from raftkv.group.state import DATE_ERROR_MS_MAX, STUCK_DEADLINE_MS, LogTime
from raftkv.machine.internal_commands import users_command
from raftkv.redis.machine import RedisMachine
from tests.group.alone import Alone

NEWEST_MS = 1_700_000_000_000
HOUR_MS = 3_600_000


class Stuck(RedisMachine):
    def deadline_ms(self) -> int | None:
        return 1000


def restarted(newest_ms: int = NEWEST_MS, newest_date_ms: int = NEWEST_MS) -> LogTime:
    """Return the time of a member that has just applied its log again. Its monotonic clock shows 50."""
    time = LogTime(RedisMachine(), lambda what, error: None, 50)
    time.on_applied(newest_ms, newest_date_ms)
    return time


def leading() -> LogTime:
    time = restarted()
    time.lead(NEWEST_MS, NEWEST_MS)
    return time


def test_a_new_cluster_begins_with_the_date() -> None:
    time = LogTime(RedisMachine(), lambda what, error: None, 50)
    time.lead(NEWEST_MS, NEWEST_MS)
    assert (time.stamp(), time.date_ahead_ms) == (NEWEST_MS, 0)


@pytest.mark.parametrize("shift_ms", [HOUR_MS, -HOUR_MS, 20 * 365 * 24 * HOUR_MS])
def test_setting_a_clock_moves_the_date_but_not_the_running_time(shift_ms: int) -> None:
    time = leading()
    time.on_clock(1050)
    time.correct_date(NEWEST_MS + 1000 + shift_ms)
    assert (time.stamp(), time.date_ms) == (NEWEST_MS + 1000, NEWEST_MS + 1000 + shift_ms)
    time.on_clock(1350)
    time.correct_date(NEWEST_MS + 1300)
    assert (time.stamp(), time.date_ms) == (NEWEST_MS + 1300, NEWEST_MS + 1300)


def test_a_small_error_of_the_date_is_not_corrected() -> None:
    time = leading()
    time.correct_date(NEWEST_MS + DATE_ERROR_MS_MAX)
    assert time.date_ahead_ms == 0
    time.correct_date(NEWEST_MS + DATE_ERROR_MS_MAX + 1)
    assert time.date_ahead_ms == DATE_ERROR_MS_MAX + 1


def test_after_a_restart_of_all_members_the_clocks_tell_how_long_they_were_down() -> None:
    time = restarted()
    assert time.now_ms == NEWEST_MS, "no member knows the time yet"
    time.lead(NEWEST_MS + HOUR_MS, NEWEST_MS + HOUR_MS)
    assert time.stamp() == NEWEST_MS + HOUR_MS


def test_a_new_leader_writes_nothing_before_it_knows_the_time() -> None:
    """Rights that it has just read from its log do not change this."""
    member = Alone(RedisMachine())
    member.replica.health.on_date(member.now_ms, NEWEST_MS)
    member.send(Kind.WRITE, users_command(0, {b"anna": b"on"}), system=True)
    member.restart(machine := RedisMachine(), leads=False)
    member.replica.health.on_date(member.now_ms, NEWEST_MS + HOUR_MS)
    member.send(Kind.WRITE, [b"SET", b"key", b"value", b"PX", b"5000"])
    member.advance(10)
    assert machine.keyspace.databases[0].expires[b"key"] >= NEWEST_MS + HOUR_MS + 5000


def test_the_lower_of_two_dates_tells_how_long_the_members_were_down() -> None:
    time = restarted()
    time.lead(NEWEST_MS + HOUR_MS, NEWEST_MS + 1000)
    assert time.stamp() == NEWEST_MS + 1000
    assert time.date_ms == NEWEST_MS + HOUR_MS


def test_clocks_that_differ_do_not_add_their_difference_again_and_again() -> None:
    """Two members lead in turn, and each time all members were down before."""
    running_ms = date_ms = NEWEST_MS
    for clock_error_ms in (0, 5000) * 10:
        time = restarted(running_ms, date_ms)
        time.lead(NEWEST_MS + clock_error_ms, NEWEST_MS + clock_error_ms)
        running_ms, date_ms = time.stamp(), time.date_ms
    assert running_ms == NEWEST_MS + 5000


def test_a_log_whose_time_is_in_the_future_goes_on_from_there() -> None:
    time = restarted(NEWEST_MS + HOUR_MS, NEWEST_MS + HOUR_MS)
    time.lead(NEWEST_MS, NEWEST_MS)
    time.on_clock(350)
    assert time.stamp() == NEWEST_MS + HOUR_MS + 300
    assert time.date_ms == NEWEST_MS + 300


def test_the_start_value_of_the_monotonic_clock_does_not_matter() -> None:
    time = LogTime(RedisMachine(), lambda what, error: None, HOUR_MS)
    time.on_applied(NEWEST_MS, NEWEST_MS)
    time.on_clock(HOUR_MS + 10)
    assert time.now_ms == NEWEST_MS + 10


def test_a_member_that_was_away_learns_the_time_from_another() -> None:
    time = restarted()
    time.on_told(NEWEST_MS + 5000, by_leader=False)
    assert time.now_ms == NEWEST_MS + 5000
    time.on_told(NEWEST_MS + HOUR_MS, by_leader=False)
    assert time.now_ms == NEWEST_MS + 5000, "the member knows the time already"
    time.on_clock(1050)
    time.lead(NEWEST_MS + HOUR_MS, NEWEST_MS + HOUR_MS)
    assert time.stamp() == NEWEST_MS + 6000, "a leader that knows the running time does not need the date"


def test_a_follower_whose_monotonic_clock_runs_too_fast_keeps_the_leaders_time() -> None:
    time = restarted()
    for seconds in range(1, 1000):
        time.on_clock(50 + 1010 * seconds)
        time.on_told(NEWEST_MS + 1000 * seconds, by_leader=True)
    assert NEWEST_MS + 999_000 <= time.now_ms <= NEWEST_MS + 999_050


def test_a_late_message_does_not_set_the_time_back() -> None:
    time = restarted()
    time.on_told(NEWEST_MS + 1000, by_leader=True)
    time.on_clock(5050)
    time.on_told(NEWEST_MS + 2000, by_leader=True)
    assert time.now_ms == NEWEST_MS + 6000


def test_log_time_is_never_below_that_of_an_applied_entry() -> None:
    time = leading()
    time.on_applied(NEWEST_MS + 2000, NEWEST_MS)
    assert (time.stamp(), time.applied_ms) == (NEWEST_MS + 2000, NEWEST_MS + 2000)
    time.on_told(NEWEST_MS, by_leader=True)
    assert time.now_ms == NEWEST_MS + 2000


def test_a_future_time_that_was_never_committed_is_forgotten() -> None:
    time = restarted()
    time.on_told(NEWEST_MS + HOUR_MS, by_leader=False)
    time.lead(NEWEST_MS, NEWEST_MS)
    time.stamp()
    for _ in range(4):
        time.on_told(NEWEST_MS + 10, by_leader=True)
    time.lead(NEWEST_MS, NEWEST_MS)
    time.on_clock(60)
    assert time.stamp() < NEWEST_MS + HOUR_MS


def test_a_deadline_that_does_not_move_is_due_again_after_a_while() -> None:
    reported: list[str] = []
    time = LogTime(Stuck(), lambda what, error: reported.append(what), 0)

    def due(now_ms: int) -> int | None:
        time.on_clock(now_ms)
        return time.deadline_due()

    assert due(999) is None
    assert due(1000) == 1000
    time.on_telling()
    assert due(1000) == 1000, "the entry for this deadline is not applied yet"
    time.on_applied(time.stamp(), 1000)
    assert due(1001) is None
    for _ in range(2):
        assert due(1000 + STUCK_DEADLINE_MS) == 1000
    assert reported == ["deadline_ms"]
    time.lead(1001, 1001)
    assert due(1001) == 1000, "the former leader's entry for this deadline may be lost"


def test_one_late_message_does_not_set_back_the_time_of_a_former_leader() -> None:
    """It was paused, and the message of the new leader has lain in the socket meanwhile."""
    time = LogTime(RedisMachine(), lambda *_: None, clock_ms=0)
    time.lead(50_000, 50_000)
    time.on_clock(3000)
    time.on_told(51_000, by_leader=True)
    assert time.now_ms == 53_000
