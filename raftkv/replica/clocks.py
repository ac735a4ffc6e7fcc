"""The clocks of the members, and which wall-clock time is the best one.

Members tell each other their wall-clock times (`health.py`). Each member notes how far the wall-clock time of
another one is ahead of its own *monotonic* clock. So setting the wall-clock time of this member changes nothing of what
it knows about the others. The travelling time of a message makes the difference too small, never too large. So the
largest of the last few values counts.

With three clocks or more, the median shows which one is wrong. With two, nobody can tell.
"""

from collections import deque
from typing import Final

SAMPLES: Final = 4

NEAR_MS: Final = 500
"""A clock this near to the median is better than the median, which lags by the travelling time of messages."""


class ClockSamples:
    """The last few values of a difference that delays make smaller, never larger."""

    def __init__(self) -> None:
        self._values: deque[int] = deque(maxlen=SAMPLES)

    def add(self, value: int) -> int:
        """Returns the best value now."""
        self._values.append(value)
        return max(self._values)


class Clocks:
    def __init__(self, own_id: int) -> None:
        self._own_id = own_id
        self._samples: dict[int, ClockSamples] = {}
        self._aheads_ms = {own_id: 0}
        """Member -> its wall-clock time minus the monotonic clock of this member."""

    def on_date(self, member: int, ahead_ms: int) -> None:
        """The wall-clock time of `member` was `ahead_ms` ahead of this member's monotonic clock when it arrived.
        `member` may be this one."""
        self._aheads_ms[member] = self._samples.setdefault(member, ClockSamples()).add(ahead_ms)

    def forget(self, member: int) -> None:
        """`member` was removed."""
        self._aheads_ms.pop(member, None)
        self._samples.pop(member, None)

    @property
    def known(self) -> int:
        """How many clocks are known, this member's included."""
        return len(self._aheads_ms)

    @property
    def own_ahead_ms(self) -> int:
        """This member's wall-clock time minus its monotonic clock."""
        return self._aheads_ms[self._own_id]

    @property
    def cautious_ahead_ms(self) -> int:
        """The difference for a wall-clock time that is probably not too late: the median of all wall-clock times, or
        this member's own wall-clock time if that is near the median. Of two, the median is the earlier one."""
        own_ms, median_ms = self.own_ahead_ms, self._median_ahead_ms
        return own_ms if abs(own_ms - median_ms) <= NEAR_MS else median_ms

    @property
    def best_ahead_ms(self) -> int:
        """The difference for the wall-clock time that is most likely right: this member's own, unless two others show
        that it is wrong."""
        return self.own_ahead_ms if self.known < 3 else self.cautious_ahead_ms

    @property
    def correction_ms(self) -> int:
        """The number to add to this member's wall-clock time to get the best one."""
        return self.best_ahead_ms - self.own_ahead_ms

    @property
    def offsets_ms(self) -> dict[int, int]:
        """Member -> how far its clock is ahead of the median (negative: behind)."""
        median_ms = self._median_ahead_ms
        return {member: ahead_ms - median_ms for member, ahead_ms in sorted(self._aheads_ms.items())}

    @property
    def _median_ahead_ms(self) -> int:
        """The median. Of an even number of clocks, the lower one of the two in the middle."""
        return sorted(self._aheads_ms.values())[(len(self._aheads_ms) - 1) // 2]
