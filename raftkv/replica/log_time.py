"""The two times of the log. The leader chooses both for each entry.

The *running time* decides when TTLs, sessions and the deadlines of a state machine expire. It begins as Unix
time, and then follows monotonic clocks. So setting a clock can neither shorten a time to live nor extend it.

**The rule.** Between two committed entries, the running time advances by no more than the real time does, apart from
the drift of clocks. So a time to live lasts at least its length from the moment when the client sent the command. It
holds whatever is paused or late, for these reasons:

1. Within a term, the running time is the leader's monotonic clock plus a constant. The leader reads the clock when it
   makes an entry, so after the commands have arrived (`stamp`).
2. Each other member keeps a `LowerBound` of this time. Entries and `Health` messages are its samples. A sample is
   compared only with a clock that is read after the sample has arrived. Delays and pauses then make it too low, never
   too high. So the highest sample counts, and a late one does no harm.
3. A new leader begins at its lower bound, after it has applied all earlier entries (`lead`). So the time of a term may
   be behind that of the term before, and samples of an earlier term prove nothing.

Members tell each other their bounds, also when they learn of a new leader (`health.py`). So a change of the
leader delays deadlines by the travel time of the quickest messages. That is seconds only if no member that the new
leader hears has had a timely message of the old one.

**After a restart**, a member has only old entries as samples. If no other member tells a new leader more, wall clocks
tell how long the members were down. Only then can a wrong wall clock break the rule.

The *wall-clock time* (`date_ms` in code) is Unix time, as right as the members' clocks are together (`clocks.py`). It
serves EXPIREAT, EXPIRETIME, and everything that people read. In an entry, it is the running time plus a fixed
difference, which the leader changes only if it is wrong by more than DATE_ERROR_MS_MAX. So a running time that is shown
as a date stays the same across elections. Each entry also has the remaining error, its *lag*, which is added wherever
the present is meant.

Keys expire by the time of entries alone. If the running time has passed the machine's next deadline, the leader first
commits an empty batch with the new time, and then answers the reads that may show such a key. Otherwise a client could
see a key gone on one leader, and back on the next.
"""

from collections.abc import Callable
from math import floor
from typing import Final

import msgspec

from raftkv.errors import Fatal
from raftkv.machine.declared.machine import timers_of
from raftkv.machine.interface import StateMachine

Report = Callable[[str, BaseException], None]
"""Takes an exception that does not stop the member, and the name of the work that has raised it."""

DRIFT_MAX: Final = 1 / 8
"""The monotonic clocks of two members may differ in speed by this share. chrony slews a clock by up to a twelfth."""

ROUNDING_MS: Final = 1
"""Clocks are read in whole milliseconds. So the difference of two clocks may seem larger than it is by this much."""

DATE_ERROR_MS_MAX: Final = 100

STUCK_DEADLINE_MS: Final = 1000
"""How often a machine is told the time while its deadline has passed and does not move."""

_LONG_AGO_MS: Final = -(2.0**62)


class LowerBound(msgspec.Struct, gc=False):
    """The running time of the leader of `term` is at least this member's monotonic clock plus `ahead_ms`.

    sampled_ms: the newest sample. Since then the bound has followed the clocks of other members than the leader.
    """

    term: int = -1
    sampled_ms: int = 0
    ahead_ms: float = _LONG_AGO_MS

    def add(self, term: int, sampled_ms: int, ahead_ms: float) -> None:
        """Take in another bound. Of two in the same term, the older one loses what clocks may have drifted between
        their samples. Otherwise a fast clock would gain time for weeks, and expire new keys at once when it leads."""
        if term > self.term:
            self.term, self.sampled_ms, self.ahead_ms = term, sampled_ms, ahead_ms
        elif term == self.term:
            drift_ms = (sampled_ms - self.sampled_ms) * DRIFT_MAX
            if drift_ms > 0:
                self.sampled_ms = sampled_ms
                self.ahead_ms -= drift_ms
            else:
                ahead_ms += drift_ms
            if ahead_ms > self.ahead_ms:
                self.ahead_ms = ahead_ms


class LogTime:
    def __init__(
        self, machine: StateMachine, report: Report, clock_ms: int, read_clock: Callable[[], int] | None = None
    ) -> None:
        """`clock_ms`: the time on this member's monotonic clock. `read_clock` reads this clock anew. Without it, time
        stands still between two calls of `on_clock`."""
        self.now_ms = 0
        """The running time at the last reading of the clock. Never below `applied_ms`."""

        self.proposed_ms = 0
        """The running time of the newest entry that this leader has proposed."""

        self.applied_ms = 0
        """The running time of the last applied entry. It is the same on every member."""

        self.applied_date_ahead_ms = 0
        """The wall-clock time of the last applied entry minus its running time."""

        self.date_ahead_ms = 0
        """The difference that this member, while it leads, adds to the running time of an entry to get its wall-clock
        time."""

        self.applied_date_lag_ms = self.date_lag_ms = 0
        """`Batch.date_lag_ms` of the last applied entry, and of the entries that this leader proposes."""

        self.applied_moment_us = 0
        """`Batch.moment_us` of the last applied entry."""

        self._clock_ms = clock_ms
        self.read_clock = read_clock or (lambda: self._clock_ms)
        self._bound = LowerBound()
        self._told = LowerBound()
        """The same without the entries. Those may be hours old, whereas a member that tells the time knows it."""

        self._own_term = -1
        """The term in which this member has led last. It needs no samples of that term."""

        self._machine = machine
        self._timers = timers_of(machine)
        self._timers_deadline_ms: int | None = None
        self._report = report
        self._deadline_ms: int | None = None
        self._deadline_is_known = False
        """Whether the machine was asked for its deadline since the last entry. A leader needs the deadline in every
        turn."""

        self.has_deadline_raised = False
        """Whether the machine raised an exception when it was last asked."""

        self._told_deadline_ms: int | None = None
        """The machine's deadline when it was last told the time. It is not told again for the same deadline before
        `_tell_again_ms`."""
        self._tell_again_ms = 0
        self._said_stuck = False

    @property
    def applied_date_ms(self) -> int:
        """The wall-clock time of the last applied entry."""
        return self.applied_ms + self.applied_date_ahead_ms

    @property
    def date_ms(self) -> int:
        """The wall-clock time now, on the leader."""
        return self.now_ms + self.date_ahead_ms

    @property
    def _is_known(self) -> bool:
        """Whether this member has led, or was told the time, in the term of its last entry or later."""
        return self._told.term >= max(self._bound.term, 0)

    # ---- how the running time moves on

    def on_clock(self, clock_ms: int) -> None:
        """This member's monotonic clock shows `clock_ms`."""
        self._clock_ms = clock_ms
        now_ms = clock_ms + floor(self._bound.ahead_ms)
        self.now_ms = now_ms if now_ms > self.applied_ms else self.applied_ms

    def on_applied(self, term: int, time_ms: int, date_ms: int, date_lag_ms: int, *, is_sample: bool = True) -> None:
        """An entry of `term` with these times is being applied, or a snapshot that ends with such an entry. The times
        of a snapshot are no sample: they may be from an earlier term than its last entry."""
        self.applied_ms = time_ms
        self.applied_date_ahead_ms = date_ms - time_ms
        self.applied_date_lag_ms = date_lag_ms
        self._deadline_is_known = False
        if term != self._own_term:
            clock_ms = self.read_clock()
            self._bound.add(term, time_ms, time_ms - clock_ms - ROUNDING_MS if is_sample else _LONG_AGO_MS)
            self.on_clock(clock_ms)

    def on_told(self, term: int, sampled_ms: int, time_ms: int) -> None:
        """Another member has sent what its `tell` has returned."""
        if term != self._own_term:
            clock_ms = self.read_clock()
            for bound in (self._bound, self._told):
                bound.add(term, sampled_ms, time_ms - clock_ms - ROUNDING_MS)
            self.on_clock(clock_ms)

    def tell(self) -> tuple[int, int, int]:
        """Return this member's bound for the others: its term, its newest sample, and the running time that it gives
        now. All are 0 if this member knows only entries."""
        bound = self._bound if self._is_known else self._told
        time_ms = max(0, self._clock_ms + floor(bound.ahead_ms))
        return max(0, bound.term), time_ms if bound.term == self._own_term else bound.sampled_ms, time_ms

    def lead(self, term: int, wall_ahead_ms: int, wall_ahead_ms_min: int) -> int:
        """This member leads `term` from now on, and has applied all entries of earlier terms. The wall clock is
        probably `wall_ahead_ms` ahead of its monotonic clock, and not less than `wall_ahead_ms_min`.

        Returns by how much the running time has advanced on the evidence of wall clocks alone."""
        clock_ms = self.read_clock()
        ahead_ms = proven_ms = max(self._bound.ahead_ms, self.applied_ms - clock_ms)
        if not self._is_known:
            # A wall clock that is behind the last entry proves nothing. The running time then goes on from that entry.
            # This also repairs logs of version 0.1.0, whose only time was that of a wall clock, perhaps years ahead.
            #
            # The running time never moves ahead of the wall clock here. Otherwise clocks that differ by seconds would
            # add these seconds again and again, if different members led after several restarts.
            by_wall_ms: float = wall_ahead_ms_min - max(0, self.applied_date_ahead_ms + self.applied_date_lag_ms)
            # The time of an earlier term is no lower bound, but it limits a wrong wall clock.
            if self._told.term >= 0:
                by_wall_ms = min(by_wall_ms, self._told.ahead_ms)
            ahead_ms = max(ahead_ms, by_wall_ms)
        self._own_term = term
        self._bound, self._told = LowerBound(term, 0, ahead_ms), LowerBound(term, 0, ahead_ms)
        self.on_clock(clock_ms)
        self._told_deadline_ms = None  # the entry with this deadline may be lost
        self.proposed_ms = 0  # so may the entries that it proposed when it led before
        self.date_ahead_ms = self.applied_date_ahead_ms
        self.date_lag_ms = self.applied_date_lag_ms
        self.correct_date(wall_ahead_ms, wall_ahead_ms_min)
        return floor(ahead_ms - proven_ms) if self.applied_ms else 0

    # ---- the times of new entries

    def correct_date(self, wall_ahead_ms: int, wall_ahead_ms_min: int) -> None:
        """The best wall-clock time that this leader knows is `wall_ahead_ms` ahead of its monotonic clock. Use it for
        new entries, if their wall-clock time would be too wrong otherwise. The date does not jump forward beyond
        `wall_ahead_ms_min`, because one wrong clock would then expire keys with absolute deadlines."""
        own_ms, present_ms = floor(self._bound.ahead_ms), self.date_ahead_ms + self.date_lag_ms - ROUNDING_MS
        right_ms = min(wall_ahead_ms - own_ms, max(wall_ahead_ms_min - own_ms, present_ms))
        if right_ms == present_ms - ROUNDING_MS:
            return  # rounding alone must not set the present back
        if abs(right_ms - self.date_ahead_ms) > DATE_ERROR_MS_MAX:
            self.date_ahead_ms = right_ms
        self.date_lag_ms = right_ms - self.date_ahead_ms + ROUNDING_MS

    @property
    def is_date_outdated(self) -> bool:
        """Whether the last applied entry gives another present than this leader's clock."""
        applied_ms = self.applied_date_ahead_ms + self.applied_date_lag_ms
        return self.applied_ms > 0 and abs(self.date_ahead_ms + self.date_lag_ms - applied_ms) > ROUNDING_MS

    def stamp(self) -> int:
        """Return the running time for an entry that is proposed now."""
        self.on_clock(self.read_clock())
        self.proposed_ms = self.now_ms
        return self.now_ms

    # ---- the machine's deadline

    def on_state_changed(self) -> None:
        """The machine may have another deadline from now on."""
        self._deadline_is_known = False

    def on_keys_removed(self) -> None:
        """The machine is not stuck, even if its deadline stays: more keys may have this deadline than one entry
        removes."""
        self._told_deadline_ms = None

    @property
    def deadline_ms(self) -> int | None:
        if not self._deadline_is_known:
            self._ask_machine()
        return self._deadline_ms

    @property
    def has_timers(self) -> bool:
        return self._timers is not None

    def has_deadline_until(self, time_ms: int) -> bool:
        """Whether the applied state has a deadline or a timer at or before this running time."""
        return any(each is not None and each <= time_ms for each in (self.deadline_ms, self._timers_deadline_ms))

    def deadline_due(self, *, with_timers: bool = True) -> int | None:
        """The machine's deadline, if it has passed and the machine has to be told so by an entry."""
        if not self._deadline_is_known:
            self._ask_machine()
        if self._timers_deadline_ms is not None and self._timers_deadline_ms <= self.now_ms and with_timers:
            return self._timers_deadline_ms  # never stuck, because each entry deletes or postpones its rows
        deadline_ms = self._deadline_ms
        if deadline_ms is None or deadline_ms > self.now_ms:
            return None
        if deadline_ms == self._told_deadline_ms and self.applied_ms >= deadline_ms:
            # The machine was told, and its deadline has not moved, for example because `on_time` raises an exception.
            # Telling it in every turn would fill the log for ever. Reads need not wait, because nothing will change by
            # the time alone.
            if self.now_ms < self._tell_again_ms:
                return None
            if not self._said_stuck:
                self._said_stuck = True
                reason = f"the timer has run, but deadline_ms() still returns {deadline_ms}, which is in the past"
                self._report("deadline_ms", ValueError(reason))
        else:
            self._said_stuck = False
        return deadline_ms

    def _ask_machine(self) -> None:
        """Ask the machine for its deadline. If it raises an exception, time changes nothing until the next entry.
        Otherwise each new leader would end at once."""
        try:
            self._deadline_ms, self.has_deadline_raised = self._machine.deadline_ms(), False
        except Fatal, MemoryError:
            raise
        except Exception as error:
            self._report("deadline_ms", error)
            self._deadline_ms, self.has_deadline_raised = None, True
        if self._timers is not None:
            self._timers_deadline_ms = self._timers.deadline_ms
        self._deadline_is_known = True

    def on_telling(self) -> None:
        """An entry is being proposed to tell the machine the time."""
        self._told_deadline_ms = self._deadline_ms
        self._tell_again_ms = self.now_ms + STUCK_DEADLINE_MS
