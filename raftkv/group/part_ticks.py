"""Which of a replica's ticks reach its parts. A tick of all parts costs about as much as an entry."""

from __future__ import annotations

from typing import Final

from raftkv.group.part import ReplicaContext

IDLE_INTERVAL_MS: Final = 500
BUSY_INTERVAL_MS: Final = 40
"""How often sleeping parts get a tick while nobody waits, and while requests do."""


class PartTicks:
    def __init__(self, group: ReplicaContext) -> None:
        self._group = group
        self._last_ms: int | None = None

    def make_due(self) -> None:
        self._last_ms = None

    def on_ticked(self, now_ms: int) -> None:
        self._last_ms = now_ms

    def is_due(self, *, somebody_waits: bool, is_frequent: bool) -> bool:
        """`is_frequent`: see `Replica.on_tick`."""
        group = self._group
        if self._last_ms is None or group.awake or group.state.time.deadline_due() is not None:
            return True
        elapsed_ms = group.node.now_ms - self._last_ms
        if not somebody_waits:
            return elapsed_ms >= IDLE_INTERVAL_MS
        return not is_frequent or group.node.leader_id is None or elapsed_ms >= BUSY_INTERVAL_MS
