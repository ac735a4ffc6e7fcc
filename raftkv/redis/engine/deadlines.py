"""The two kinds of deadlines of keys and fields. Both are one integer, so neither needs a flag or an index of its own.

A *relative* deadline, as from EXPIRE, is a running time. No change of a wall clock moves it.

An *absolute* deadline, as from EXPIREAT, is a date minus 2**52. It is compared with the date of the last applied entry,
so it follows a corrected clock without being rewritten, and is the same in every group. In an `Order`, all absolute
deadlines come before the relative ones.

Each absolute deadline is below any running time. So code that is hot first tests ``deadline_ms <= log_time_ms``, and
only then asks `Now.has_reached`.
"""

from collections.abc import Iterable
from typing import Final

import msgspec

from raftkv.redis.types.order import Order

_ABSOLUTE_0_MS: Final = -(2**52)
"""The deadline for the beginning of 1970. An `Order` has floats, which are exact in this range."""

RELATIVE_MS_MIN: Final = -(2**51)
"""Lower deadlines are absolute."""

ABSOLUTE_DATES_END_MS: Final = RELATIVE_MS_MIN - _ABSOLUTE_0_MS
"""A later date, which is after the year 73000, is stored as a running time."""


def absolute_at(date_ms: int) -> int:
    """Return the deadline for a date from 0 up to ABSOLUTE_DATES_END_MS."""
    return date_ms + _ABSOLUTE_0_MS


def is_absolute(deadline_ms: float) -> bool:
    return deadline_ms < RELATIVE_MS_MIN


def date_of(deadline_ms: int, date_ahead_ms: int) -> int:
    """Return a deadline as Unix time. `date_ahead_ms`: date minus running time."""
    return deadline_ms - _ABSOLUTE_0_MS if deadline_ms < RELATIVE_MS_MIN else deadline_ms + date_ahead_ms


def count_absolute(order: Order) -> int:
    return order.place(RELATIVE_MS_MIN, b"")


class Dates(msgspec.Struct, array_like=True, frozen=True, tag="dates"):
    """The date by which absolute deadlines expire. It is also a snapshot record.

    ahead_ms: the date of the last applied entry minus its running time.
    stopped: running time at which keys were locked -> `ahead_ms` at that time, if it has changed since.
    """

    ahead_ms: int = 0
    stopped: dict[int, int] = {}

    def corrected(self, ahead_ms: int, stopped_ms: Iterable[int]) -> Dates:
        return Dates(ahead_ms, {each: self.stopped.get(each, self.ahead_ms) for each in sorted(stopped_ms)})


class Now(msgspec.Struct, frozen=True, gc=False):
    """A moment with which deadlines are compared: its running time, and how far its date is ahead of that."""

    time_ms: int
    date_ahead_ms: int

    @property
    def as_absolute_ms(self) -> int:
        return self.time_ms + self.date_ahead_ms + _ABSOLUTE_0_MS

    def running_ms(self, deadline_ms: int) -> int:
        """Return the running time at which a deadline is reached, unless the date is corrected before."""
        return deadline_ms - _ABSOLUTE_0_MS - self.date_ahead_ms if deadline_ms < RELATIVE_MS_MIN else deadline_ms

    def running_sum_ms(self, order: Order, sum_ms: int) -> int:
        """Return the sum of `running_ms` for the deadlines of an order, which add up to `sum_ms`."""
        return sum_ms - count_absolute(order) * (_ABSOLUTE_0_MS + self.date_ahead_ms)

    def has_reached(self, deadline_ms: int) -> bool:
        return deadline_ms <= (self.as_absolute_ms if deadline_ms < RELATIVE_MS_MIN else self.time_ms)

    def postponed(self, deadline_ms: int) -> int:
        """Return the deadline, or the next millisecond if it is reached."""
        return max(deadline_ms, (self.as_absolute_ms if is_absolute(deadline_ms) else self.time_ms) + 1)

    def reached(self, order: Order) -> tuple[range, range]:
        """Return the places of the absolute deadlines that are reached, and those of the relative ones."""
        split = count_absolute(order)
        dated = min(split, order.place(self.as_absolute_ms + 1, b"")) if split else 0
        return range(dated), range(split, order.place(self.time_ms + 1, b""))


def first_names(order: Order, reached: tuple[range, range], most: int) -> list[bytes]:
    """Return at most so many names at the places from `Now.reached`."""
    dated, timed = reached
    names = order.names(0, min(len(dated), most)) if dated else []
    return names + order.names(timed.start, min(timed.stop, timed.start + most - len(names)))
