"""Which of a replica's ticks reach its parts. A tick of all parts costs about as much as an entry."""

from __future__ import annotations

from typing import Final

from raftkv.group.part import Part, ReplicaContext

IDLE_INTERVAL_MS: Final = 500
BUSY_INTERVAL_MS: Final = 40
"""How often sleeping parts get a tick while nobody waits, and while requests do."""


class PartTicks:
    def __init__(self, group: ReplicaContext) -> None:
        self._group = group
        self._last_ms: int | None = None

    def make_due(self) -> None:
        self._last_ms = None

    def take_due(self, *, somebody_waits: bool) -> list[Part]:
        """Return the parts that get this tick."""
        group = self._group
        if self._are_all_due(somebody_waits=somebody_waits):
            self._last_ms = group.node.now_ms
            return group.parts
        return [part for part in group.parts if part in group.awake] if group.awake else []

    def _are_all_due(self, *, somebody_waits: bool) -> bool:
        group = self._group
        if self._last_ms is None or group.state.time.deadline_due() is not None:
            return True
        elapsed_ms = group.node.now_ms - self._last_ms
        if not somebody_waits:
            return elapsed_ms >= IDLE_INTERVAL_MS
        return group.node.leader_id is None or elapsed_ms >= BUSY_INTERVAL_MS
