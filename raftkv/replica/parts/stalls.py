"""Measures for how long this member's disk has finished no sync or has been full, for how long waiting entries were not
committed, and for how long no leader has sent it a message other than liveness heartbeats.

Members whose disks hang still answer heartbeats, so no stall causes an election. The health rules report them
(`health/problems.py`).
"""

from collections.abc import Callable
from typing import Final

from raftkv.replica.part import Part, ReplicaContext, Tick

COUNTED_GAP_MS_MAX: Final = 1000
"""Of a longer time between two ticks, only this much counts. The member was busy or paused, and could see no progress.
"""


class Stall:
    def __init__(self, awaited: Callable[[], int | None]) -> None:
        """`awaited` returns the number of what the member waits for. None: nothing."""
        self._awaited = awaited
        self._seen: int | None = None
        self._seen_ms = self._duration_ms = 0

    @property
    def duration_ms(self) -> int:
        return self._duration_ms if self._awaited() == self._seen else 0

    def on_tick(self, now_ms: int) -> None:
        awaited = self._awaited()
        if awaited is None or awaited != self._seen:
            self._duration_ms = 0
        else:
            self._duration_ms += min(now_ms - self._seen_ms, COUNTED_GAP_MS_MAX)
        self._seen, self._seen_ms = awaited, now_ms


class Stalls(Part):
    def __init__(self, replica_context: ReplicaContext, has_room: Callable[[], bool]) -> None:
        super().__init__(replica_context)
        node = replica_context.node
        self._disk = Stall(lambda: node.awaited_write)
        self._full = Stall(lambda: None if has_room() else 0)
        self._commits = Stall(lambda: node.log.commit + 1 if node.log.commit < node.log.last_index else None)
        self._leader = Stall(lambda: None if node.leader_id == node.id else node.leader_spoke_ms)

    @property
    def disk_ms(self) -> int:
        return self._disk.duration_ms

    @property
    def full_ms(self) -> int:
        return self._full.duration_ms

    @property
    def commits_ms(self) -> int:
        """A leader whose event loop stands still cannot report it, so its followers do."""
        node = self.replica_context.node
        follows = node.leader_id not in (None, node.id)
        return max(self._commits.duration_ms, node.leader_busy_ms if follows else 0)

    @property
    def leader_ms(self) -> int:
        return self._leader.duration_ms

    def on_tick(self, tick: Tick) -> None:
        self._leader.on_tick(tick.now_ms)
        self._disk.on_tick(tick.now_ms)
        self._full.on_tick(tick.now_ms)
        self._commits.on_tick(tick.now_ms)
