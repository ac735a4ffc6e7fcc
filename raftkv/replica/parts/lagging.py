"""Finds the members that do not keep up with the log, such as one with a full or hung disk.

A member gets the replies for its clients by applying entries. So the leader pops nothing for the blocked clients of a
member that cannot receive the entry, and sends the replies to its writes itself (`ReplicaContext.keeps_up`). It also
tells the member (`Health.lagging`), which disconnects its blocked clients if that lasts.
"""

from collections.abc import Sequence
from typing import Final

from raftkv.raft.state import Role
from raftkv.replica.health import HealthExchange
from raftkv.replica.part import Part, ReplicaContext, Tick
from raftkv.replica.parts.stalls import Stalls

UNACKNOWLEDGED_MS_MAX: Final = 1000


class Lagging(Part):
    def __init__(self, replica_context: ReplicaContext, health: HealthExchange, stalls: Stalls) -> None:
        super().__init__(replica_context)
        self._health = health
        self._stalls = stalls
        self._awaited: dict[int, tuple[int, int]] = {}
        """Member -> a committed entry that it has not acknowledged, and since when."""

    @property
    def left_behind_ms(self) -> int:
        """For how long this member's disk has been full or stalled. 0 unless the others commit without it: if all disks
        are full, every member gets the entries with which workers drain a queue."""
        return max(self._stalls.full_ms, self._stalls.disk_ms) if self._health.is_lagging else 0

    def on_role(self, entered: Sequence[Role]) -> None:
        self._awaited, self.replica_context.lagging = {}, frozenset()

    def on_tick(self, tick: Tick) -> None:
        node = self.replica_context.node
        if node.role is not Role.LEADER:
            return
        earlier, self._awaited = self._awaited, {}
        for member, progress in node.progress.items():
            if member in earlier and progress.match < earlier[member][0]:
                self._awaited[member] = earlier[member]
            elif progress.match < node.log.commit:
                self._awaited[member] = node.log.commit, tick.now_ms
        late_ms = tick.now_ms - UNACKNOWLEDGED_MS_MAX
        late = {member for member, (_, since_ms) in self._awaited.items() if since_ms <= late_ms}
        self.replica_context.lagging = node.resting | late
