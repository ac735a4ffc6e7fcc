"""Keeps a member alive while a script blocks its event loop.

A script that walks a backlog can run for minutes, on all members and again in each replay. A liveness probe that killed
them for it would do so forever. So the script reports its progress, and as long as it does, a thread answers /livez and
the liveness heartbeats continue.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack
from typing import Final

import trio

from raftkv.commands.replies import printable
from raftkv.net.listeners import Listeners
from raftkv.runtime import clock
from raftkv.runtime.member import Member
from raftkv.web.loading import liveness_checks

LONG_MS: Final = 5000
LOG_INTERVAL_MS: Final = 30_000


class LongScripts:
    """progress_ms: when a script last made progress. `on_alive` is called with each new value."""

    def __init__(self, member: Member, ports: Listeners, on_alive: Callable[[int], None]) -> None:
        self.progress_ms = 0
        self._member = member
        self._ports = ports
        self._on_alive = on_alive
        self._stall_ms_max = member.settings.raft.stall_ms_max
        self._began_ms: int | None = None
        self._log_due_ms = 0
        self._checks: ExitStack | None = None

    def on_progress(self, name: bytes, entry: int, steps_left: int) -> None:
        """Scripts that follow each other without a pause count as one, like those of a transaction."""
        now_ms = self.progress_ms = clock.now_ms()
        self._on_alive(now_ms)
        if self._began_ms is None:
            self._began_ms, self._log_due_ms = now_ms, now_ms + min(LONG_MS, self._stall_ms_max)
            trio.lowlevel.current_trio_token().run_sync_soon(self.close)
        if now_ms < self._log_due_ms:
            return
        self._log_due_ms = now_ms + LOG_INTERVAL_MS
        log = self._member.log
        if self._checks is None:
            self._checks = ExitStack()
            self._checks.enter_context(liveness_checks(self._ports.http(), self._is_alive, log))
        log.warning(
            "script_running",
            script=printable(name),
            index=max(0, entry),
            running_ms=now_ms - self._began_ms,
            steps_left=steps_left,
            to_do="Wait, because it ends by itself. A restart would run it again",
        )

    def _is_alive(self) -> bool:
        return clock.now_ms() - self.progress_ms <= max(LONG_MS, self._stall_ms_max)

    def close(self) -> None:
        """The event loop runs again."""
        checks, self._checks, self._began_ms = self._checks, None, None
        if checks is not None:
            checks.close()
