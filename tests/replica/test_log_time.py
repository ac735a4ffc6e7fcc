"""The running time and the date, which come with each log entry, and a machine whose deadline does not move."""

import pytest

from raftkv.commands.command import Kind
from raftkv.machine.internal_commands import users_command
from raftkv.redis.machine import RedisMachine
from raftkv.replica.log_time import DATE_ERROR_MS_MAX, DRIFT_MAX, ROUNDING_MS, STUCK_DEADLINE_MS, LogTime
from tests.replica.alone import Alone

NEWEST_MS = 1_700_000_000_000
HOUR_MS = 3_600_000


class Stuck(RedisMachine):
    def deadline_ms(self) -> int | None:
        return 1000


class Member(LogTime):
    """The time of a member whose monotonic clock shows `clock_ms`. It begins at 50."""

    def __init__(self) -> None:
        self.clock_ms = 50
        super().__init__(RedisMachine(), lambda what, error: None, self.clock_ms, lambda: self.clock_ms)

    def wait(self, duration_ms: int) -> None:
        self.clock_ms += duration_ms
        self.on_clock(self.clock_ms)

    def correct_date_to(self, wall_ahead_ms: int) -> None:
        self.correct_date(wall_ahead_ms, wall_ahead_ms)

    def lead_at(self, term: int, date_ms: int, date_ms_min: int | None = None) -> None:
        self.lead(term, date_ms - self.clock_ms, (date_ms_min or date_ms) - self.clock_ms)

    def hear(self, term: int, time_ms: int) -> None:
        """Receive a message of a leader. It has the earliest time that the leader's clock may have shown."""
        self.on_told(term, time_ms, time_ms + ROUNDING_MS)


def restarted(newest_ms: int = NEWEST_MS, newest_date_ms: int = NEWEST_MS, date_lag_ms: int = 0) -> Member:
    """Return the time of a member that has just applied its log again. The log ends in term 1."""
    time = Member()
    time.on_applied(1, newest_ms, newest_date_ms, date_lag_ms)
    return time


def leading() -> Member:
    time = restarted()
    time.lead_at(2, NEWEST_MS)
    return time


def test_a_new_cluster_begins_with_the_date() -> None:
    time = Member()
    time.lead_at(1, NEWEST_MS)
    assert (time.stamp(), time.date_ahead_ms) == (NEWEST_MS, 0)


@pytest.mark.parametrize("shift_ms", [HOUR_MS, -HOUR_MS, 20 * 365 * 24 * HOUR_MS])
def test_setting_a_clock_moves_the_date_but_not_the_running_time(shift_ms: int) -> None:
    time = leading()
    time.wait(1000)
    time.correct_date_to(NEWEST_MS - 50 + shift_ms)
    assert (time.stamp(), time.date_ms) == (NEWEST_MS + 1000, NEWEST_MS + 1000 + shift_ms)
    time.wait(300)
    time.correct_date_to(NEWEST_MS - 50)
    assert (time.stamp(), time.date_ms) == (NEWEST_MS + 1300, NEWEST_MS + 1300)


def test_a_small_error_of_the_date_is_noted_but_not_corrected() -> None:
    time = leading()
    time.correct_date_to(NEWEST_MS - 50 + DATE_ERROR_MS_MAX)
    assert (time.date_ahead_ms, time.date_lag_ms) == (0, DATE_ERROR_MS_MAX + ROUNDING_MS)
    time.correct_date_to(NEWEST_MS - 50 + DATE_ERROR_MS_MAX + 1)
    assert (time.date_ahead_ms, time.date_lag_ms) == (DATE_ERROR_MS_MAX + 1, ROUNDING_MS)


@pytest.mark.parametrize("date_lag_ms", [0, 80])
def test_after_a_restart_of_all_members_the_clocks_tell_how_long_they_were_down(date_lag_ms: int) -> None:
    time = restarted(date_lag_ms=date_lag_ms)
    assert time.now_ms == NEWEST_MS, "no member knows the time yet"
    time.lead_at(2, NEWEST_MS + date_lag_ms + HOUR_MS)
    assert (time.stamp(), time.date_ahead_ms) == (NEWEST_MS + HOUR_MS, 0)


def test_a_new_leader_writes_nothing_before_it_knows_the_time() -> None:
    """Rights that it has just read from its log do not change this."""
    member = Alone(RedisMachine(), leads=False)
    member.wall_ahead_ms = NEWEST_MS - member.now_ms
    member.tick_parts()
    member.send(Kind.WRITE, users_command(0, {b"anna": b"on"}), system=True)
    member.restart(machine := RedisMachine(), leads=False)
    member.wall_ahead_ms += HOUR_MS
    member.send(Kind.WRITE, [b"SET", b"key", b"value", b"PX", b"5000"])
    member.advance(10)
    assert machine.keyspace.databases[0].expires[b"key"] >= NEWEST_MS + HOUR_MS + 5000


def test_the_lower_of_two_dates_tells_how_long_the_members_were_down() -> None:
    time = restarted()
    time.lead_at(2, NEWEST_MS + HOUR_MS, NEWEST_MS + 1000)
    assert time.stamp() == time.date_ms == NEWEST_MS + 1000


def test_clocks_that_differ_do_not_add_their_difference_again_and_again() -> None:
    """Two members lead in turn, and each time all members were down before."""
    running_ms = date_ms = NEWEST_MS
    for clock_error_ms in (0, 5000) * 10:
        time = restarted(running_ms, date_ms)
        time.lead_at(2, NEWEST_MS + clock_error_ms)
        running_ms, date_ms = time.stamp(), time.date_ms
    assert running_ms == NEWEST_MS + 5000


def test_a_log_whose_time_is_in_the_future_goes_on_from_there() -> None:
    time = restarted(NEWEST_MS + HOUR_MS, NEWEST_MS + HOUR_MS)
    time.lead_at(2, NEWEST_MS)
    time.wait(300)
    assert time.stamp() == NEWEST_MS + HOUR_MS + 300
    assert time.date_ms == NEWEST_MS + 300


def test_the_start_value_of_the_monotonic_clock_does_not_matter() -> None:
    time = Member()
    time.wait(HOUR_MS)
    time.on_applied(1, NEWEST_MS, NEWEST_MS, 0)
    time.wait(10)
    assert time.now_ms == NEWEST_MS + 10 - ROUNDING_MS


def test_a_member_that_was_away_learns_the_time_from_another() -> None:
    other, time = restarted(), restarted()
    assert other.tell() == (0, 0, 0), "old entries do not tell the time"
    other.hear(1, NEWEST_MS + 5000)
    time.on_told(*other.tell())
    time.wait(1000)
    time.lead_at(2, NEWEST_MS + HOUR_MS)
    assert time.stamp() == NEWEST_MS + 6000 - ROUNDING_MS, "a leader that knows the running time does not need the date"


@pytest.mark.parametrize(("date_ms", "time_ms"), [(3000, 3000), (HOUR_MS, 5000)])
def test_the_time_of_an_earlier_term_only_limits_the_date(date_ms: int, time_ms: int) -> None:
    time = restarted()
    time.on_applied(2, NEWEST_MS, NEWEST_MS, 0)
    time.hear(1, NEWEST_MS + 5000)
    assert time.now_ms == NEWEST_MS
    time.lead_at(3, NEWEST_MS + date_ms)
    assert time.stamp() == NEWEST_MS + time_ms


def test_followers_with_fast_clocks_keep_the_leaders_time_although_they_tell_each_other_theirs() -> None:
    one, other = restarted(), restarted()
    for seconds in range(1, 1000):
        for time, peer in ((one, other), (other, one)):
            time.wait(1100)
            time.hear(1, NEWEST_MS + 1000 * seconds)
            time.on_told(*peer.tell())
    assert one.now_ms == other.now_ms == NEWEST_MS + 999_000


def test_late_messages_hardly_set_the_time_back() -> None:
    time = restarted()
    time.hear(1, NEWEST_MS)
    time.wait(12_000)
    for seconds in range(1, 6):
        time.hear(1, NEWEST_MS + 1000 * seconds)
    assert time.now_ms == NEWEST_MS + 12_000 - 5000 * DRIFT_MAX


def test_a_pause_before_a_message_is_read_does_not_set_the_time_forward() -> None:
    time = restarted()
    time.clock_ms += 5000
    time.hear(1, NEWEST_MS + 5000)
    time.clock_ms += 5000
    time.on_applied(1, NEWEST_MS + 10_000, NEWEST_MS + 10_000, 0)
    time.wait(0)
    assert time.now_ms == NEWEST_MS + 10_000


def test_a_pause_before_a_command_is_read_does_not_count_for_its_time_to_live() -> None:
    time = leading()
    time.clock_ms += 5000
    assert time.stamp() == NEWEST_MS + 5000


@pytest.mark.parametrize("by_snapshot", [False, True])
def test_the_time_of_a_later_term_counts_although_it_is_behind(by_snapshot: bool) -> None:
    time = leading()
    time.wait(9000)
    time.stamp()
    time.on_applied(3, NEWEST_MS + 2000, NEWEST_MS + 9000, 0, is_sample=not by_snapshot)
    time.hear(2, NEWEST_MS + 9000)
    assert time.now_ms == NEWEST_MS + 2000
    time.lead_at(4, NEWEST_MS + 9000)
    assert time.stamp() == NEWEST_MS + 2000


def test_a_leader_takes_no_samples_of_its_own_term() -> None:
    time = leading()
    time.hear(2, NEWEST_MS + 2000)
    time.wait(1000)
    time.on_applied(2, NEWEST_MS + 500, NEWEST_MS + 500, 0)
    assert (time.stamp(), time.tell()) == (NEWEST_MS + 1000, (2, NEWEST_MS + 1000, NEWEST_MS + 1000))


def test_a_deadline_that_does_not_move_is_due_again_after_a_while() -> None:
    reported: list[str] = []
    time = LogTime(Stuck(), lambda what, error: reported.append(what), 0)
    time.lead(1, 0, 0)

    def due(now_ms: int) -> int | None:
        time.on_clock(now_ms)
        return time.deadline_due()

    assert due(999) is None
    assert due(1000) == 1000
    time.on_telling()
    assert due(1000) == 1000, "the entry for this deadline is not applied yet"
    time.on_applied(1, time.stamp(), 1000, 0)
    assert due(1001) is None
    for _ in range(2):
        assert due(1000 + STUCK_DEADLINE_MS) == 1000
    assert reported == ["deadline_ms"]
    time.lead(2, 0, 0)
    assert due(1001) == 1000, "the former leader's entry for this deadline may be lost"
