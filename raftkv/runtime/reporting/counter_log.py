"""Logs what the group only counts, because it has no log: snapshots, FLUSHALL and FLUSHDB."""

from typing import Any, Final

from raftkv.replica.replica import Replica

LOOK_MS: Final = 1000
"""A client can flush all the time, and must not fill the log with that."""


class CounterLog:
    def __init__(self, replica: Replica, log: Any) -> None:
        self._replica = replica
        self._log = log
        self._due_ms = self._snapshots = 0
        self._flushes = {"flushall": 0, "flushdb": 0}

    def on_tick(self, now_ms: int) -> None:
        if now_ms < self._due_ms:
            return
        self._due_ms = now_ms + LOOK_MS
        snapshots = self._replica.snapshots
        if snapshots.taken > self._snapshots and snapshots.newest is not None:
            self._snapshots = snapshots.taken
            self._log.info("snapshot_taken", index=snapshots.newest.meta.index, bytes=snapshots.newest.size_bytes)
        for name, before in self._flushes.items():
            figures = self._replica.meter.commands.get(name)
            self._flushes[name] = done = 0 if figures is None else figures.durations.count - figures.failed
            if done > before:  # CONFIG RESETSTAT makes it less
                self._log.info("flushed", command=name.upper(), count=done - before)
