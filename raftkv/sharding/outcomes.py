"""Replies for foreign members: why their clients notice no failover.

A member of the group finds its replies when it applies an entry (`forwarding/forwarder.py`). A foreign member applies
none. So it gets a `GroupOutcome` for each entry that concerns it::

    foreign member                    leader                       follower
      │ ── Forward 17: INCR n ──────>   │ ── entry: INCR n; "17" ──>  │
      │                                 │ applies, and keeps "17: 8"  │ applies, and keeps "17: 8"
      │ <── GroupOutcome: 17 is 8 ────  │                             │

1. **All** members keep the outcomes in memory, until a later entry says that they have arrived, or for a minute. They
   are no part of the state: replies to reads differ between members.
2. A leader syncs with a foreign member only when it has applied its newest entry, and sends the kept outcomes first.
   What is still open then was certainly not executed (`forwarding/leader_sync.py`).
3. The leader sync says after which entry no outcome is missing. The leader may have loaded a snapshot, or dropped some.
   If the member has not heard of this entry, the outcome of its open writes is unknown.
4. An idle foreign member learns the applied index only once a second, so a snapshot is often ahead of it. A member
   that begins a snapshot therefore sends it the range of recent entries without outcomes for it. If the sender
   restarts from that snapshot and becomes leader, these entries do not count as missing.
"""

from collections import deque
from collections.abc import Iterator, Sequence
from typing import Final

import msgspec

from raftkv.commands.failures import REPLY_TOO_LARGE
from raftkv.commands.replies import Reply
from raftkv.machine.batch import Batch
from raftkv.machine.interface import Context
from raftkv.replica.forwarding.leader_sync import LeaderSyncSender
from raftkv.replica.forwarding.remote_replies import encoded_for_member, in_parts
from raftkv.replica.part import Part, ReplicaContext, Tick
from raftkv.replica.request import with_errors
from raftkv.replica.system.stored_replies import is_longer, pack
from raftkv.sharding.state import BatchResults
from raftkv.wire.peer import GroupOutcome

INTERVAL_MS: Final = 1000
"""How often the leader tells each foreign member how far it is."""

KEPT_MS: Final = 60_000
KEPT_BYTES_MAX: Final = 16 << 20
"""For each member."""

_OUTCOME_BYTES: Final = 300
_REPLY_BYTES: Final = 40
"""The memory for an outcome, and for each reply, beside their texts."""


class _Kept(msgspec.Struct, eq=False):
    """The outcomes for one member, oldest first: (entry, when it was applied, size, its messages).

    after: of the later entries, none is missing here that the member may lack.
    """

    outcomes: deque[tuple[int, int, int, list[GroupOutcome]]] = msgspec.field(default_factory=deque)
    size_bytes: int = 0
    after: int = 0

    def drop_oldest(self) -> int:
        index, _, size_bytes, _ = self.outcomes.popleft()
        self.size_bytes -= size_bytes
        return index


class Outcomes(Part):
    def __init__(self, replica_context: ReplicaContext, sync_sender: LeaderSyncSender) -> None:
        super().__init__(replica_context)
        self._sync_sender = sync_sender
        self._due_ms = 0
        self.on_restored()

    def on_restored(self) -> None:
        self._kept: dict[int, _Kept] = {}
        self._kept_after = self.replica_context.state.applied
        """Like `_Kept.after`, for all members."""

    def on_entry(self, batch: Batch, context: Context, replies: list[Reply], results: list[BatchResults]) -> None:
        """Keep what an entry has done for foreign members. The leader also sends it."""
        outcomes: dict[int, list[GroupOutcome]] = {}
        for origin in batch.origins:
            if (foreign := origin.foreign) is not None:
                self._on_received(foreign.member, foreign.received)
                own = replies[origin.start : foreign.stop]
                own = with_errors(origin.errors, own) if origin.refusals else own
                outcomes.setdefault(foreign.member, []).extend(self._of_replies(origin.number, own, foreign.resp3))
        for address, start, own in results:
            if address.received is not None:
                self._on_received(address.member, address.received)
                messages = outcomes.setdefault(address.member, [])
                messages += self._of_replies(address.batch, own, address.resp3, start)
        if context.served:
            members = {waiter.ticket: waiter.member for waiter in batch.waiters}
            for ticket, reply in context.served:
                if member := members.get(ticket):
                    is_too_long = is_longer(reply, self.replica_context.settings.message_bytes_max // 2)
                    served = [(ticket, pack(REPLY_TOO_LARGE if is_too_long else reply))]
                    outcomes.setdefault(member, []).append(GroupOutcome(0, [], served))
        for member, messages in outcomes.items():
            messages[-1] = msgspec.structs.replace(messages[-1], index=context.index)
            self._keep(member, context.index, messages)
            if self._sync_sender.serves(member):
                self._send(member, messages)

    def _of_replies(self, number: int, replies: list[Reply], resp3: bool, start: int = 0) -> Iterator[GroupOutcome]:
        bytes_max = self.replica_context.settings.message_bytes_max
        for part in in_parts(encoded_for_member(replies, resp3, bytes_max), bytes_max):
            yield GroupOutcome(0, [(number, start, part)])
            start += len(part)

    def _send(self, member: int, messages: Sequence[GroupOutcome]) -> None:
        for message in messages:
            self.replica_context.links.send(member, message)

    def _keep(self, member: int, index: int, messages: list[GroupOutcome]) -> None:
        size_bytes = 0
        for message in messages:
            size_bytes += _OUTCOME_BYTES + sum([len(packed) for _, packed in message.served])
            for _, _, replies in message.replies:
                size_bytes += sum(map(len, replies)) + _REPLY_BYTES * len(replies)
        kept = self._kept.get(member) or self._kept.setdefault(member, _Kept())
        kept.outcomes.append((index, self.replica_context.node.now_ms, size_bytes, messages))
        kept.size_bytes += size_bytes
        while kept.size_bytes > KEPT_BYTES_MAX:
            kept.after = kept.drop_oldest()

    def _on_received(self, member: int, index: int) -> None:
        kept = self._kept.get(member)
        while kept is not None and kept.outcomes and kept.outcomes[0][0] <= index:
            kept.drop_oldest()

    def send_kept(self, member: int) -> int:
        kept = self._kept.get(member) or _Kept()
        for *_, messages in kept.outcomes:
            self._send(member, messages)
        return max(self._kept_after, kept.after)

    def send_empty_ranges(self) -> None:
        for member in self.replica_context.links.foreign:
            kept = self._kept.get(member) or _Kept()
            newest = kept.outcomes[-1][0] if kept.outcomes else 0
            after = max(self._kept_after, kept.after, newest)
            self.replica_context.send(member, GroupOutcome(0, empty_range=(after, self.replica_context.state.applied)))

    def on_tick(self, tick: Tick) -> None:
        if tick.now_ms < self._due_ms:
            return
        self._due_ms = tick.now_ms + INTERVAL_MS
        for member, kept in list(self._kept.items()):
            while kept.outcomes and kept.outcomes[0][1] < tick.now_ms - KEPT_MS:
                self._kept_after = max(self._kept_after, kept.drop_oldest())
            if not kept.outcomes and kept.after <= self._kept_after:
                del self._kept[member]
        progress = GroupOutcome(self.replica_context.state.applied)
        for member in filter(self._sync_sender.serves, self.replica_context.links.foreign):
            self.replica_context.links.send(member, progress)
