"""Measures this member's backlog: for how long committed entries have waited to be applied.

A follower acknowledges an entry when it is on disk, so a slow one does not slow down its leader. Its backlog grows for
as long as the load lasts, and as a leader it would answer nobody until it has applied all of it. There are three steps:

    catching up   The leader answers its clients (`forwarding/router.py`), also while it gets a snapshot.
    behind        It campaigns late, is the last choice of a handover, and gets no jobs (`RaftState.behind`).
    stays behind  It is not ready, disconnects its workers, and is reported (`health/problems.py`).

The last two steps count only entries that the leader has applied, because a long script delays all members alike.
"""

from collections import deque
from typing import Final

from raftkv.replica.health import HealthExchange
from raftkv.replica.part import Part, ReplicaContext, Tick
from raftkv.replica.parts.stalls import Stall
from raftkv.replica.snapshots.manager import Snapshots

CATCHING_UP_MS: Final = 500
CAUTION_MS: Final = 2000
"""A member with a backlog of `CATCHING_UP_MS` counts as catching up for this long afterwards. More entries may have
gathered at the leader than it knows of."""

BEHIND_MS: Final = 2000
STAYS_BEHIND_MS: Final = 3000
"""This limits the time for which a member is behind, not its backlog. Otherwise the workers of a member with a steady
backlog between two limits would neither get jobs nor move."""


class _Unapplied:
    """Log indexes that this member has not reached, each with the time since which it is known."""

    def __init__(self, replica_context: ReplicaContext) -> None:
        self._replica_context = replica_context
        self._indexes: deque[tuple[int, int]] = deque()

    def add(self, index: int) -> None:
        if not self._indexes or index > self._indexes[-1][0]:
            self._indexes.append((index, self._replica_context.node.now_ms))

    def age_ms(self) -> int:
        """Forget those that are applied, and return the age of the oldest other one."""
        while self._indexes and self._indexes[0][0] <= self._replica_context.state.applied:
            self._indexes.popleft()
        return self._replica_context.node.now_ms - self._indexes[0][1] if self._indexes else 0


class ApplyBacklog(Part):
    def __init__(self, replica_context: ReplicaContext, health: HealthExchange, snapshots: Snapshots) -> None:
        super().__init__(replica_context)
        self._health = health
        self._receiver = snapshots.receiver
        self._committed = _Unapplied(replica_context)
        self._applied_by_leader = _Unapplied(replica_context)
        self._behind = Stall(lambda: 0 if replica_context.node.is_behind else None)
        self._starving = Stall(lambda: 0 if self._is_slow_follower else None)
        self._catching_up_until_ms = 0
        self._was_restored = False

    @property
    def age_ms(self) -> int:
        return self._committed.age_ms()

    @property
    def stays_behind(self) -> bool:
        return self._behind.duration_ms >= STAYS_BEHIND_MS

    @property
    def starves_workers(self) -> bool:
        """Whether blocked clients would get their jobs sooner at another member."""
        return self._starving.duration_ms >= STAYS_BEHIND_MS

    @property
    def _is_slow_follower(self) -> bool:
        """The replay at a start does not count: it ends by itself, and all members may be in one."""
        node, has_replayed = (
            self.replica_context.node,
            self.replica_context.state.applied >= self.replica_context.stored_index,
        )
        return node.is_behind and has_replayed and node.leader_id != node.id

    def on_restored(self) -> None:
        # Only the next tick knows how long that has taken.
        self.replica_context.is_catching_up = self._was_restored = True

    def on_tick(self, tick: Tick) -> None:
        replica_context = self.replica_context
        self._committed.add(replica_context.node.log.commit)
        if self.age_ms >= CATCHING_UP_MS or self._was_restored or self._receiver.reception is not None:
            self._was_restored, self._catching_up_until_ms = False, tick.now_ms + CAUTION_MS
        replica_context.is_catching_up = tick.now_ms < self._catching_up_until_ms
        self._compare_with_leader()
        self._behind.on_tick(tick.now_ms)
        self._starving.on_tick(tick.now_ms)
        if replica_context.node.is_behind and replica_context.node.leads_and_is_ready:
            self._hand_over()

    def _compare_with_leader(self) -> None:
        node = self.replica_context.node
        if node.leader_id is not None and node.leader_id != node.id:
            commit = node.log.commit
            self._applied_by_leader.add(min(commit, self._health.applied.get(node.leader_id, commit)))
        is_behind = self._applied_by_leader.age_ms() >= BEHIND_MS
        if is_behind != node.is_behind:
            (node.behind.add if is_behind else node.behind.discard)(node.id)
            self._health.tell_all()

    def _hand_over(self) -> None:
        """This member was elected although it is behind, perhaps for the only complete log. As soon as another voter
        has that log, it can serve earlier."""
        node = self.replica_context.node
        if node.was_appointed or node.transferring is not None:
            return
        able = [
            peer
            for peer in node.voter_peers
            if peer in self.replica_context.links.connected
            and peer not in node.behind
            and node.progress[peer].match == node.log.last_index
            and self._health.applied.get(peer, 0) > self.replica_context.state.applied
        ]
        if able:
            node.transfer_leadership(node.best_successor(able))
