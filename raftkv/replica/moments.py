"""One order for the entries of all groups, so that a backup or a restore can cut all logs at one *moment*.

Dates do not give this order: no two clocks agree. The source of a move could drop its keys "before" the target has
taken them. So with several groups, each entry also has a moment, in microseconds (a hybrid logical clock):

1. A member knows the highest moment of the entries that it has proposed or applied, and of those that it was told.
2. It tells this moment before any other message (`KnownMoment`), unless the receiver has it. A link keeps its order.
3. The moment of a new entry is its date, or one more than the known moment if that is later.

So an entry has a later moment than all that have led to it, and the entries up to any moment are a state that failures
could have left. Order that only a client knows, through two members, is kept as exactly as the clocks agree.

Moments follow the fastest clock. The archive takes them for dates. Commands never see them. With one
group, an entry has a moment only if its stored date lags behind the present (`log_time.py`).
"""

from collections.abc import Callable, Sequence
from typing import Final

from raftkv.replica.log_time import LogTime
from raftkv.replica.outbound import Outbound
from raftkv.wire.peer import KnownMoment, PeerMessage

US_PER_MS: Final = 1000

AHEAD_MS_MAX: Final = 3_600_000
"""A moment that is further ahead of a member's date does not count there. Otherwise a clock that was once wrong by
years would spoil the dates of the archive for years."""


def last_moment_of(date_ms: int) -> int:
    return (date_ms + 1) * US_PER_MS - 1


class MomentClock:
    def __init__(self, time: LogTime, links: Outbound, date_ms: Callable[[], int]) -> None:
        """`date_ms`: returns the best wall-clock time that this member knows."""
        self._time = time
        self._links = links
        self._date_ms = date_ms
        self._known_us = 0
        self._told: dict[int, tuple[int, int]] = {}
        """Member -> the number of its link, and the moment that was last sent there."""

    @property
    def applied_us(self) -> int:
        """The moment of the last applied entry. See `state.moment_of_batch`."""
        return self._time.applied_moment_us or last_moment_of(self._time.applied_date_ms)

    @property
    def now_us(self) -> int:
        return self._at(self._date_ms())

    def _at(self, date_ms: int) -> int:
        date_us = date_ms * US_PER_MS
        limit_us = date_us + AHEAD_MS_MAX * US_PER_MS
        known_us, applied_us = self._known_us, self.applied_us
        return max(date_us, known_us if known_us <= limit_us else 0, applied_us if applied_us <= limit_us else 0)

    def is_too_late(self, moment_us: int) -> bool:
        return moment_us > (self._date_ms() + AHEAD_MS_MAX) * US_PER_MS

    def on_told(self, moment_us: int) -> None:
        if moment_us > self._known_us and not self.is_too_late(moment_us):
            self._known_us = moment_us

    def stamp(self, date_ms: int) -> int:
        """Return the moment of a new entry with this date."""
        self._known_us = self._at(date_ms) + 1
        return self._known_us

    def end_millisecond(self, date_ms: int) -> int:
        """Return the present millisecond of a leader with this date. All its further entries get later ones."""
        ended_ms = self._at(date_ms) // US_PER_MS
        self._known_us = (ended_ms + 1) * US_PER_MS
        return ended_ms

    def tell(self, sends: Sequence[tuple[int, PeerMessage]], leader_id: int | None) -> list[tuple[int, PeerMessage]]:
        """Return what has to go before these messages. This member's leader knows all applied entries."""
        applied_us, before = self.applied_us, list[tuple[int, PeerMessage]]()
        moment_us = max(self._known_us, applied_us)
        for peer, _ in sends:
            told = self._links.number_of(peer), moment_us
            if self._told.get(peer) != told and (peer != leader_id or moment_us > applied_us):
                self._told[peer] = told
                before.append((peer, KnownMoment(moment_us)))
        return before
