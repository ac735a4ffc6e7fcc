"""When an automatic save is due. No I/O.

Redis's `save` points decide, with two additions. The first dump is due a minute after the start, because a start leaves
none. And a pause follows each automatic save, which bounds their share of the CPU time.
"""

from __future__ import annotations

from typing import Final

FIRST_SAVE_MS: Final = 60_000
PAUSE_FACTOR: Final = 50
PAUSE_MS_MIN: Final = 5000
"""As long as Redis waits after a failure."""


class SavePoints:
    def __init__(self, now_ms: int) -> None:
        self._saved_ms = self._paused_until_ms = now_ms
        self._has_saved = False

    def is_due(self, points: str, changes: int, now_ms: int) -> bool:
        """`points`: the value of `save`. `changes`: since the last save."""
        if not points or now_ms < self._paused_until_ms:
            return False
        age_ms, numbers = now_ms - self._saved_ms, [int(word) for word in points.split()]
        if not self._has_saved and age_ms >= FIRST_SAVE_MS:
            return True
        pairs = zip(numbers[::2], numbers[1::2], strict=True)
        return any(age_ms >= seconds * 1000 and changes >= changes_min for seconds, changes_min in pairs)

    def on_saved(self, now_ms: int) -> None:
        self._saved_ms, self._has_saved = now_ms, True

    def pause(self, took_ms: int, now_ms: int) -> None:
        """An automatic save has ended, with or without success."""
        self._paused_until_ms = now_ms + max(PAUSE_MS_MIN, PAUSE_FACTOR * took_ms)
