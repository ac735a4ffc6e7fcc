"""Ends a process that is asked to stop while user code blocks its event loop.

trio passes a signal to a task, which never runs then. But Python still calls signal handlers, even inside a regular
expression match. So a stop signal also starts a timer, whose handler exits if the event loop stays blocked. Like
SIGKILL, this loses no acknowledged write.
"""

import os
import signal
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Any, Final

import trio

from raftkv.runtime.reporting.logs import finish_log
from raftkv.runtime.user_code.watchdog import stack_of, stuck_entry
from raftkv.server.incarnation import Incarnation
from raftkv.settings import Settings

CHECK_MS: Final = 250
BLOCKED_MS_MAX: Final = 5000
EXIT_CODE: Final = 3


class ForcedStop:
    def __init__(self, settings: Settings, log: Any) -> None:
        self._data_dir = settings.node.data_dir
        self._log = log
        self._token = trio.lowlevel.current_trio_token()
        self._handlers: dict[int, Any] = {}
        self._blocked_ms = 0

    @contextmanager
    def installed(self) -> Iterator[None]:
        """Use this inside `trio.open_signal_receiver`, whose handlers still get the signals."""
        for stop_signal in (signal.SIGTERM, signal.SIGINT):
            self._handlers[stop_signal] = signal.signal(stop_signal, self._on_stop_signal)
        try:
            yield
        finally:
            for number, handler in self._handlers.items():
                signal.signal(number, handler)
            signal.setitimer(signal.ITIMER_REAL, 0)

    def _on_stop_signal(self, number: int, frame: FrameType | None) -> None:
        self._handlers[number](number, frame)
        if signal.signal(signal.SIGALRM, self._on_timer) != self._on_timer:
            signal.setitimer(signal.ITIMER_REAL, CHECK_MS / 1000, CHECK_MS / 1000)

    def _on_timer(self, _number: int, frame: FrameType | None) -> None:
        self._blocked_ms += CHECK_MS
        self._token.run_sync_soon(self._on_event_loop_ran)
        if self._blocked_ms >= BLOCKED_MS_MAX and frame is not None and not _is_closing(frame):
            self._exit(frame)

    def _on_event_loop_ran(self) -> None:
        self._blocked_ms = 0

    def _exit(self, frame: FrameType) -> None:
        signal.setitimer(signal.ITIMER_REAL, 0)
        try:
            reason = f"the member was asked to stop, but stayed blocked for {BLOCKED_MS_MAX // 1000} s"
            self._log.critical(
                "stop_forced", reason=reason, stack=stack_of(frame), **stuck_entry(frame, self._data_dir)
            )
            finish_log()
        finally:
            os._exit(EXIT_CODE)


def _is_closing(innermost: FrameType) -> bool:
    """The last sync of the log and the machine's `terminate` may take their time."""
    return any(frame.f_code is Incarnation.close.__code__ for frame, _ in traceback.walk_stack(innermost))
