"""Writes the messages of `redis.log` to a member's log, with a rate limit.

Every member executes a script, but only the one that answers it logs. The `Meter` knows which one that is, and holds
the messages back until it is certain that the script will not be executed again.
"""

import logging
from collections import Counter
from collections.abc import Callable
from typing import Final

from raftkv.runtime.reporting.logs import MemberLogger

LINES_PER_S_MAX: Final = 100
"""For each level, so that a flood of notices hides no warning."""

_LEVELS: Final = (logging.DEBUG, logging.DEBUG, logging.INFO, logging.WARNING)
"""By the levels of Redis: debug, verbose, notice and warning."""


class ScriptLog:
    def __init__(self, log: MemberLogger, now_ms: Callable[[], int]) -> None:
        self._log = log
        self._now_ms = now_ms
        self._admitted: Counter[int] = Counter()
        self._until_ms = 0
        self._left_out = 0

    def admits(self, level: int) -> bool:
        """Whether a message of this level is to be written. If so, it counts against the limit."""
        if not self._log.isEnabledFor(_LEVELS[level]):
            return False
        if (now_ms := self._now_ms()) >= self._until_ms:
            self._admitted, self._until_ms = Counter(), now_ms + 1000
        if self._admitted[level] >= LINES_PER_S_MAX:
            self._left_out += 1
            return False
        self._admitted[level] += 1
        return True

    def write(self, level: int, text: bytes) -> None:
        counts = {"left_out": self._left_out} if self._left_out else {}
        self._left_out = 0
        self._log.log(_LEVELS[level], "script_log", text=text.decode(errors="backslashreplace"), **counts)
