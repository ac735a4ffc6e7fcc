"""Which member writes the archive (`runtime/backups.py` does the writing), and how far the archive is.

Once a second, each member that has a `backup.directory` sends a `BackupOffer` to all others. The leader chooses one of
them, and tells all members its `BackupPlan`. A member writes while the last plan names it. Nothing of this is in the
log, because it does no harm if two members write for a moment.

All members keep the entries that the archive does not have yet, so each of them can take over without a gap. They do
not keep them without limit (`snapshots/log_length.py`): the cluster goes on if the archive is gone.
"""

from collections import deque
from collections.abc import Sequence
from typing import Final

import msgspec

from raftkv.raft.state import Role
from raftkv.replica.events import ChosenForBackups
from raftkv.replica.part import Handlers, Part, ReplicaContext, Tick
from raftkv.replica.snapshots.log_length import KeptEntries
from raftkv.replica.snapshots.manager import Snapshots
from raftkv.wire.peer import BackupOffer, BackupPlan

INTERVAL_MS: Final = 1000
SILENT_MS: Final = 3500
"""An offer counts for so long."""

BEHIND_INTERVALS: Final = 10
"""A member is behind if it lacks entries that were committed so many intervals ago."""

NOBODY: Final = "no member with a backup.directory answers"


class Backups(Part):
    def __init__(self, replica_context: ReplicaContext, snapshots: Snapshots) -> None:
        super().__init__(replica_context)
        self.plan = BackupPlan()
        self.has_room = True
        """Whether this member's disk has room for entries that only the archive needs."""

        self._snapshots = snapshots
        self._offers: dict[int, tuple[BackupOffer, int]] = {}
        """Member -> its last offer, and when it came."""

        self._commits: deque[int] = deque(maxlen=BEHIND_INTERVALS)
        self._kept = KeptEntries(1)
        self._due_ms = 0

    @property
    def status(self) -> BackupPlan | None:
        """Return the plan for the archive, or None if no member has a `backup.directory`."""
        return self.plan if self._offers else None

    def offer(self, offer: BackupOffer) -> None:
        """This member can write the archive, or tells why not."""
        self._on_offer(self.replica_context.node.id, offer)
        self._keep_entries()

    def messages(self) -> Handlers:
        return {BackupOffer: self._on_offer, BackupPlan: self._on_plan}

    def _on_offer(self, sender: int, offer: BackupOffer) -> None:
        self._offers[sender] = offer, self.replica_context.node.now_ms

    def _on_plan(self, sender: int, plan: BackupPlan) -> None:
        node = self.replica_context.node
        if sender == node.leader_id:
            before, self.plan = self.plan, plan
            if before.member != node.id == plan.member:
                self.replica_context.events.append(ChosenForBackups())

    def on_role(self, entered: Sequence[Role]) -> None:
        self.plan = msgspec.structs.replace(self.plan, commit=0)  # the next leader may be much further

    def on_link(self, peer: int, *, is_up: bool) -> None:
        if is_up:
            self._offers.pop(peer, None)  # it may have other settings after a restart
            if own := self._offers.get(self.replica_context.node.id):
                self.replica_context.links.send(peer, own[0])

    def on_lead(self) -> None:
        self._look()

    def on_tick(self, tick: Tick) -> None:
        if tick.now_ms >= self._due_ms:
            self._look()

    def _look(self) -> None:
        node = self.replica_context.node
        self._due_ms = node.now_ms + INTERVAL_MS
        for removed in self._offers.keys() - {node.id, *node.members}:
            del self._offers[removed]
        self._keep_entries()
        if not self._offers:
            return
        self._commits.append(node.log.commit)
        told: list[BackupOffer | BackupPlan] = [self._offers[node.id][0]] if node.id in self._offers else []
        if self.replica_context.may_propose:
            self._on_plan(node.id, self._new_plan())
            told.append(self.plan)
        for peer in sorted(self.replica_context.links.connected):
            for message in told:
                self.replica_context.links.send(peer, message)

    def _new_plan(self) -> BackupPlan:
        node, plan, now_ms = self.replica_context.node, self.plan, self.replica_context.state.present_ms
        offers = {
            member: offer
            for member, (offer, heard_ms) in self._offers.items()
            if member == node.id
            or (member in self.replica_context.links.connected and heard_ms > node.now_ms - SILENT_MS)
        }
        if not offers:
            return msgspec.structs.replace(plan, member=0, problem=NOBODY)
        member = min(offers, key=lambda each: self._drawbacks(each, offers[each]))
        offer = offers[member]
        needed = node.commit_bound
        if self.replica_context.named_group:  # another group may build on an entry that is still on its way
            needed, now_ms = node.log.last_index, self.replica_context.moments.end_millisecond(now_ms)
        has_all = offer.index >= needed and not offer.problem
        safe_ms = now_ms if has_all else min(now_ms, max(plan.safe_ms, offer.date_ms))
        return BackupPlan(member, max(plan.index, offer.index), safe_ms, offer.problem, node.commit_bound)

    def _drawbacks(self, member: int, offer: BackupOffer) -> tuple[int, ...]:
        """What speaks against a member, the worst first. So the leader writes only if nobody else can."""
        node = self.replica_context.node
        progress = node.progress.get(member)
        is_behind = progress is not None and progress.match < self._commits[0]
        return not offer.is_able, is_behind, member == node.id, member != self.plan.member, member

    def _keep_entries(self) -> None:
        """Tell `Snapshots` which entries have to stay in the log."""
        if self.replica_context.node.id not in self._offers or not self.has_room:
            self._snapshots.kept_from = None
            return
        may_stay = self._kept.first_within(self._snapshots.limits.for_archive, self.replica_context.state.extent)
        self._snapshots.kept_from = max(self.plan.index + 1, may_stay)
