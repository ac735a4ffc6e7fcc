"""When an automatic save is due. No I/O.

Redis's `save` points decide, with two additions. A start and a failed command leave no dump, so one is due a minute
later. And a pause follows each automatic save, which bounds their share of the CPU time.
"""

from typing import Final

FIRST_SAVE_MS: Final = 60_000
PAUSE_FACTOR: Final = 50
PAUSE_MS_MIN: Final = 5000
"""As long as Redis waits after a failure."""

PAUSE_MS_MAX: Final = 3_600_000


class SavePoints:
    def __init__(self, now_ms: int) -> None:
        self._saved_ms = self._paused_until_ms = now_ms
        self._missing_since_ms: int | None = now_ms
        """Since when there is no dump. None: there is one."""

    def is_due(self, points: str, changes: int, now_ms: int) -> bool:
        """Whether an automatic save should begin. `points`: the value of `save`. `changes`: since the last save."""
        if not points or now_ms < self._paused_until_ms:
            return False
        age_ms, numbers = now_ms - self._saved_ms, [int(word) for word in points.split()]
        if self._missing_since_ms is not None and now_ms - self._missing_since_ms >= FIRST_SAVE_MS:
            return True
        pairs = zip(numbers[::2], numbers[1::2], strict=True)
        return any(age_ms >= seconds * 1000 and changes >= changes_min for seconds, changes_min in pairs)

    def on_saved(self, now_ms: int) -> None:
        self._saved_ms, self._missing_since_ms = now_ms, None

    def on_set_aside(self, now_ms: int) -> None:
        """A failed command has left no dump. Neither a pause nor more such failures postpone the next one."""
        if self._missing_since_ms is None:
            self._missing_since_ms = now_ms
        self._paused_until_ms = min(self._paused_until_ms, now_ms + FIRST_SAVE_MS)

    def pause(self, took_ms: int, now_ms: int) -> None:
        """An automatic save has ended, with or without success."""
        self._paused_until_ms = now_ms + min(max(PAUSE_MS_MIN, PAUSE_FACTOR * took_ms), PAUSE_MS_MAX)
