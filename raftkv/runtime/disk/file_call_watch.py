"""Finds out whether the event loop is blocked in one of raftkv's own file calls, as on a frozen volume.

All these calls are in two modules. Another thread looks at the event loop's innermost frame while the event loop is
late, so the calls themselves cost nothing more.
"""

import sys
import threading
from collections.abc import Callable
from types import FrameType
from typing import Final

BLOCKED_MS: Final = 1000
_FILE_MODULES: Final = ("raftkv.storage.files", "raftkv.portable.disks")


class FileCallWatch:
    """Watches the thread that makes it. `on_blocked` gets the name of each call that has lasted `BLOCKED_MS`."""

    def __init__(self, on_blocked: Callable[[str], None]) -> None:
        self.is_blocked = False
        self._on_blocked = on_blocked
        self._thread_id = threading.get_ident()
        self._call: FrameType | None = None
        self._since_ms = 0

    def look(self, now_ms: int) -> None:
        frame = sys._current_frames().get(self._thread_id)
        if frame is None or frame.f_globals.get("__name__") not in _FILE_MODULES:
            self.reset()
        elif frame is not self._call:
            self._call, self._since_ms, self.is_blocked = frame, now_ms, False
        elif now_ms - self._since_ms >= BLOCKED_MS and not self.is_blocked:
            self.is_blocked = True
            self._on_blocked(frame.f_code.co_name)

    def reset(self) -> None:
        self._call, self.is_blocked = None, False
