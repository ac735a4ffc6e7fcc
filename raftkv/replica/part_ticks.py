"""Which of a replica's ticks reach its parts. A tick of all parts costs about as much as an entry."""

from __future__ import annotations

from typing import Final

from raftkv.replica.part import Part, ReplicaContext

IDLE_INTERVAL_MS: Final = 500
BUSY_INTERVAL_MS: Final = 40
"""How often sleeping parts get a tick while nobody waits, and while requests do or the log grows. Quick writes
cause no ticks, but the parts must still notice soon that a follower does not keep up with them."""


class PartTicks:
    def __init__(self, group: ReplicaContext) -> None:
        self._group = group
        self.is_forced = True
        """Whether all parts need a tick soon, however recent their last one is."""

        self._last_ms = 0
        self._last_index = 0
        """Where the log ended at `_last_ms`."""

    def take_due(self, *, somebody_waits: bool) -> list[Part]:
        """Return the parts that get this tick."""
        group = self._group
        if self._are_all_due(somebody_waits=somebody_waits):
            self._last_ms, self._last_index = group.node.now_ms, group.node.log.last_index
            self.is_forced = False
            return group.parts
        return [part for part in group.parts if part in group.awake] if group.awake else []

    def _are_all_due(self, *, somebody_waits: bool) -> bool:
        group = self._group
        if self.is_forced or group.state.time.deadline_due() is not None:
            return True
        elapsed_ms = group.node.now_ms - self._last_ms
        if not somebody_waits and group.node.log.last_index == self._last_index:
            return elapsed_ms >= IDLE_INTERVAL_MS
        return group.node.leader_id is None or elapsed_ms >= BUSY_INTERVAL_MS
