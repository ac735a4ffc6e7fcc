"""A limit for log lines that unauthenticated clients can cause as often as they like."""

from typing import Final

SELDOM_MS: Final = 10_000
"""The shortest time between two lines about the same thing."""


class RateLimit:
    """Counts events, and says which of them are logged."""

    def __init__(self) -> None:
        self._count = 0
        self._logged_ms: int | None = None

    def count(self, now_ms: int) -> int:
        """Call this for each event. Returns 0 if it is not logged, and otherwise the number of events since the last
        line."""
        self._count += 1
        if self._logged_ms is not None and now_ms - self._logged_ms < SELDOM_MS:
            return 0
        count, self._count, self._logged_ms = self._count, 0, now_ms
        return count
