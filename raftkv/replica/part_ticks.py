"""Which of a replica's ticks reach its parts. A tick of all parts costs about as much as an entry."""

from typing import Final

from raftkv.replica.part import Part, ReplicaContext

IDLE_INTERVAL_MS: Final = 500
BUSY_INTERVAL_MS: Final = 40
"""How often sleeping parts get a tick on an idle replica, and while requests wait or the log grows. Quick writes
cause no ticks, but the parts must still notice soon that a follower does not keep up with them."""


class PartTicks:
    def __init__(self, replica_context: ReplicaContext) -> None:
        self._replica_context = replica_context
        self.is_forced = True
        """Whether all parts need a tick soon, however recent their last one is."""

        self._last_ms = 0
        self._last_index = 0
        """Where the log ended at `_last_ms`."""

    def take_due(self, *, somebody_waits: bool) -> list[Part]:
        """Return the parts that get this tick."""
        replica_context = self._replica_context
        if self._are_all_due(somebody_waits=somebody_waits):
            self._last_ms, self._last_index = replica_context.node.now_ms, replica_context.node.log.last_index
            self.is_forced = False
            return replica_context.parts
        return (
            [part for part in replica_context.parts if part in replica_context.awake] if replica_context.awake else []
        )

    def _are_all_due(self, *, somebody_waits: bool) -> bool:
        replica_context = self._replica_context
        if self.is_forced or replica_context.state.time.deadline_due() is not None:
            return True
        elapsed_ms = replica_context.node.now_ms - self._last_ms
        if not somebody_waits and replica_context.node.log.last_index == self._last_index:
            return elapsed_ms >= IDLE_INTERVAL_MS
        return replica_context.node.leader_id is None or elapsed_ms >= BUSY_INTERVAL_MS
