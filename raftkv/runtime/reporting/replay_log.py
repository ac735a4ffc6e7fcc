"""Logs the progress of a long replay, so that an operator can tell it from a member that hangs."""

from typing import Any, Final

from raftkv.replica.replica import Replica

INTERVAL_MS: Final = 5000


class ReplayLog:
    def __init__(self, replica: Replica, log: Any, now_ms: int) -> None:
        self._replica = replica
        self._log = log
        self._began_at, self._last = replica.applied, replica.node.log.last_index
        self._began_ms = self._logged_ms = now_ms
        self._is_unfinished = False
        """Whether the last line has reported a replay in progress."""

    def on_tick(self, now_ms: int) -> None:
        applied = self._replica.applied
        if applied >= self._last or not self._replica.status().is_replaying:
            if self._is_unfinished:
                self._log.info("replay_finished", applied=applied, took_ms=now_ms - self._began_ms)
            self._began_ms = self._logged_ms = now_ms  # a leader may commit more of the stored entries later
            self._is_unfinished = False
        elif now_ms - self._logged_ms >= INTERVAL_MS:
            percent = 100 * (applied - self._began_at) // (self._last - self._began_at)
            self._log.info("replay_progress", applied=applied, last=self._last, percent=percent)
            self._logged_ms, self._is_unfinished = now_ms, True
