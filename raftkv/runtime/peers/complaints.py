"""Log lines about faults of other members and unauthenticated callers. There are only as many as a person can read.

Each fault of each sender is logged once, until `forget` says that the sender is well again. There is room for a few
lines in each minute. Further faults are counted, and the count is logged when the minute is over.
"""

from typing import Any, Final

from raftkv.runtime import clock

LINES_MAX: Final = 20
WINDOW_MS: Final = 60_000
REMEMBERED_MAX: Final = 1000


class Complaints:
    """Logs each fault once, and limits the number of lines.

    `counts_repeats`: a known fault is counted as well, because each time it may be somebody else.
    """

    def __init__(self, log: Any, *, counts_repeats: bool = False) -> None:
        self._log = log
        self._counts_repeats = counts_repeats
        self._said: dict[tuple[object, str], None] = {}
        self._lines = self._left_out = 0
        self._due_ms = clock.now_ms() + WINDOW_MS

    def say(self, who: object, event: str, reason: str, **more: object) -> None:
        """Log a warning, unless this fault was logged already, or there were too many."""
        if (who, reason) in self._said:
            self._left_out += self._counts_repeats
        elif self._lines == LINES_MAX:
            self._left_out += 1
        else:
            self._lines += 1
            self._said[who, reason] = None
            if len(self._said) > REMEMBERED_MAX:
                del self._said[next(iter(self._said))]
            self._log.warning(event, peer=who, reason=reason, **more)

    def forget(self, who: object) -> None:
        """`who` is well again. The next fault is news."""
        for said in [said for said in self._said if said[0] == who]:
            del self._said[said]

    def on_time(self) -> None:
        """Log the counts that are due. Call this now and then."""
        now_ms = clock.now_ms()
        if now_ms < self._due_ms:
            return
        if self._left_out:
            self._log.warning("peers_refused_more", count=self._left_out)
        self._lines = self._left_out = 0
        self._due_ms = now_ms + WINDOW_MS
