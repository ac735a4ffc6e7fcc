"""Records the events of a run. Two runs with equal digests did exactly the same. The last few thousand events are kept
as text, to explain a failure."""

import hashlib
from collections import deque
from typing import Any

from tests.simulator.schedule import Schedule


class EventRecorder:
    """`count`: number of events so far. `keep`: how many events are kept as text."""

    def __init__(self, schedule: Schedule, keep: int = 3000) -> None:
        self.count = 0
        self._schedule = schedule
        self._hash = hashlib.blake2b(digest_size=16)
        self._last: deque[tuple[int, str]] = deque(maxlen=keep)

    def record(self, *what: Any) -> None:
        """Record an event. The repr of each part must not depend on memory addresses or on the order of a set."""
        text = repr(what)
        now_us = self._schedule.now_us
        self.count += 1
        self._hash.update(b"%d %b\n" % (now_us, text.encode()))
        self._last.append((now_us, text))

    def digest(self) -> str:
        """Return a hash of all events with their times."""
        return self._hash.hexdigest()

    def lines(self) -> list[str]:
        """Return the last events as text, oldest first."""
        return [f"{now_us / 1e6:10.6f}  {text}" for now_us, text in self._last]
