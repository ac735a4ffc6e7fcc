"""Members whose disks are full, and what the others do meanwhile.

All members hold the same bytes, so their disks fill up together. Each member tells whether it has room (`Health`)::

    a majority has room     The full members get no entries, so they keep their reserve. A full leader hands over.
    no majority has room    The leader refuses writes that may add data, before they enter the log. Reads go on, and
                            so do writes that remove data. All members get their entries.

A member that is not heard has no room: without it, a majority may need a full member.

Everything ends by itself once there is room.
"""

from typing import Final

from raftkv.raft.membership import are_enough
from raftkv.raft.reads import silent_members
from raftkv.raft.state import Role
from raftkv.replica.health import HealthExchange
from raftkv.replica.part import Part, ReplicaContext, Tick
from raftkv.replica.snapshots.manager import Snapshots

SLOW_SYNC_MS: Final = 500
"""A follower whose sync takes this long soon gets no entries either: the leader limits the unacknowledged ones."""

HAND_OVER_AGAIN_MS: Final = 10_000
SNAPSHOT_AGAIN_MS: Final = 10_000
"""How often a full member takes a new snapshot, so that the log before it can go."""


class DiskRoom(Part):
    def __init__(self, replica_context: ReplicaContext, health: HealthExchange, snapshots: Snapshots) -> None:
        super().__init__(replica_context)
        self._node = replica_context.node
        self._admission = replica_context.admission
        self._health = health
        self._snapshots = snapshots
        self._may_hand_over_ms = 0
        self._snapshot_due_ms = 0

    @property
    def is_enough(self) -> bool:
        """Whether this member takes entries as usual."""
        return self._health.has_room

    def on_measured(self, *, is_enough: bool) -> None:
        """The disk of this member was measured."""
        if is_enough is not self._health.has_room:
            self._health.has_room = is_enough
            self._health.tell_all()
            self.replica_context.ask_turn()

    def on_tick(self, tick: Tick) -> None:
        node, full = self._node, self._health.without_room
        self.replica_context.gets_entries = self.is_enough and node.awaited_write_age_ms < SLOW_SYNC_MS
        if not self.is_enough:
            self._free_log(self.replica_context.state.applied)
        if node.role is not Role.LEADER:
            return
        if self.is_enough and not full:  # nearly always
            node.resting, self._admission.disks_are_full = frozenset(), False
            return
        with_room = sorted(node.progress.keys() - full - {*silent_members(node)})
        is_majority = are_enough(node.voter_sets, with_room, with_self=self.is_enough)
        node.resting = frozenset(full) if is_majority else frozenset()
        self._admission.disks_are_full = not is_majority
        if is_majority and not self.is_enough:
            self._hand_over(with_room)

    def _free_log(self, applied: int) -> None:
        newest, now_ms = self._snapshots.newest, self._node.now_ms
        if now_ms >= self._snapshot_due_ms and (newest is None or newest.meta.index < applied):
            self._snapshot_due_ms = now_ms + SNAPSHOT_AGAIN_MS
            self._snapshots.replace_all()

    def _hand_over(self, with_room: list[int]) -> None:
        node = self._node
        able = [peer for peer in with_room if peer in node.voters and peer in self.replica_context.links.connected]
        if able and node.leads_and_is_ready and node.transferring is None and node.now_ms >= self._may_hand_over_ms:
            self._may_hand_over_ms = node.now_ms + HAND_OVER_AGAIN_MS
            node.transfer_leadership(node.best_successor(able))
