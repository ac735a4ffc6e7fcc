"""Applies committed entries, and gives the replies to the clients of this member that wait for them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from raftkv.commands.replies import Reply
from raftkv.machine.interface import DEFERRED, Batch, Context
from raftkv.machine.meter import COMMIT
from raftkv.raft.messages import Entry
from raftkv.replica.changes.recorder import ChangeRecorder
from raftkv.replica.deferral import continued
from raftkv.replica.entry_limit import ENTRY_NS
from raftkv.replica.events import KeysChanged, Published
from raftkv.replica.forwarding.forwarder import Forwarder, NamedForwards
from raftkv.replica.part import Applied, Part, ReplicaContext
from raftkv.replica.parts.undos import Undos
from raftkv.replica.proposer import Proposals
from raftkv.replica.request import Request, Submit, answer, part_ids
from raftkv.replica.state import Share, commands_of
from raftkv.replica.timeouts import STALL_MS_MIN
from raftkv.storage.applying import Applying

APPLY_NS_MAX: Final = 50_000_000
"""After this time, further entries are left for the next call. A member that catches up must still take part in
elections, and a single entry may take as long as ten thousand others."""

REPLAYED_BYTES_PER_S: Final = 4 * 1024 * 1024
"""Entries count at least this much in `ReplicatedState.applied_bytes` for each second that they take. Otherwise a log
of short but slow commands could grow for days before a snapshot is due, and a restart would take as long."""

REST: Final = 3
"""After slow entries, a member that knows no leader applies nothing for REST times as long as they took. Otherwise
members that start together could not finish a handshake before all entries are applied, and nobody would lead."""

KEY_EVENTS: Final = "redis.notify_keyspace_events"


class Applier:
    def __init__(
        self,
        group: ReplicaContext,
        proposals: Proposals,
        forwarder: Forwarder,
        submit: Submit,
        applying: Applying,
        skipped: Mapping[int, int],
        recorder: ChangeRecorder,
        undos: Undos,
    ) -> None:
        """`applying` and `skipped`: see `Replica`."""
        self.applying = applying
        self._group = group
        self._proposals = proposals
        self._forwarder = forwarder
        self._submit = submit
        self._skipped = skipped
        self._recorder = recorder
        self._undos = undos
        self._rests_until_ms = 0
        self._stored_term = group.node.log.last_term
        self._hooks = [part.on_applied for part in group.parts if type(part).on_applied is not Part.on_applied]

    @property
    def rests(self) -> bool:
        """Whether to apply nothing for a while, because members must first be able to elect a leader. See REST."""
        node = self._group.node
        return node.now_ms < self._rests_until_ms and node.leader_id is None

    def apply_committed(self) -> None:
        """Apply about `apply_commands_max` commands, and hardly longer than for APPLY_NS_MAX."""
        node, state = self._group.node, self._group.state
        budget = self._group.settings.apply_commands_max
        began_ns, bytes_before, taken_ns = state.meter.begin_long(), state.applied_bytes, 0
        work_before_ns = state.meter.work_ns
        while state.applied < node.log.commit and budget > 0 and taken_ns < APPLY_NS_MAX:
            for entry in node.log.slice(state.applied + 1, node.log.commit, 256, 1024 * 1024):
                budget -= self._apply_entry(entry)
                taken_ns = state.meter.taken_ns(began_ns)
                if budget <= 0 or taken_ns >= APPLY_NS_MAX:
                    break
            self.applying.end(min(state.applied, node.log.synced), state.applied)
        replayed_bytes = taken_ns * REPLAYED_BYTES_PER_S // 1_000_000_000
        state.applied_bytes = max(state.applied_bytes, bytes_before + replayed_bytes)
        # By itself, the meter counts only entries with clients of this member.
        state.meter.work_ns = work_before_ns + min(taken_ns, state.meter.work_step_ns_max)
        if taken_ns > state.meter.longest_ns:
            state.meter.longest_ns = taken_ns
        if taken_ns >= STALL_MS_MIN * 1_000_000:
            self._rests_until_ms = node.now_ms + (1 + REST) * taken_ns // 1_000_000
        node.log.trim(node.log.commit)  # a member that catches up gets entries faster than it applies them

    def _apply_entry(self, entry: Entry) -> int:
        """Apply one entry, and answer its clients. Returns what the entry counts in `apply_commands_max`."""
        group, state = self._group, self._group.state
        assert entry.index == state.applied + 1, "entries are applied in order, each once"
        proposal, lost = self._proposals.on_applying(entry.index, entry.term)
        if lost:
            group.requeue_allowed(lost)
            group.ask_turn()
        self.applying.begin(entry.index, entry.term)
        if entry.index <= self._recorder.replay_end:
            self._recorder.expect(entry)
        is_skipped = self._skipped.get(entry.index) == entry.term
        batch = commands_of(entry, is_skipped=is_skipped) if proposal is None or is_skipped else proposal.batch
        if batch is None:
            self._apply_without_commands(entry, is_skipped=is_skipped)
            return 1

        # Clients of this member wait for the entry if the member has proposed it, or forwarded some of its writes.
        requests: list[Request] = []
        shares: Sequence[Share] = ()
        if proposal is not None:
            requests, shares = proposal.requests, proposal.shares
            if requests:  # the leader's own entries, such as those that expire keys, are no writes
                state.meter.note(COMMIT, proposal.began_ns)
        forwards = self._forwarder.named_by(batch.origins) if batch.origins else ()
        if forwards:
            forwards, shares = self._accept_forwards(entry.index, forwards, shares)
        if requests:
            self._recorder.answered = entry.index

        began_ns, settings = state.meter.begin_long(), state.system_machine.settings
        if group.other_groups is None:
            replies, context = state.apply(entry, batch, shares)
        else:
            replies, context = self._apply_sharded(entry, batch, shares, requests, forwards)
        taken_ns = state.meter.taken_ns(began_ns)
        if taken_ns >= ENTRY_NS or group.entry_limit.weight:
            self._adapt_entry_limit(requests, forwards, taken_ns)
        if context.undone is not None:
            forwarded = (request for each, _ in forwards if not each.message.wants_replies for request in each.requests)
            self._undos.on_undone(batch, context, replies, [*requests, *forwarded], taken_ns // 1_000_000)

        if context.published:  # before any reply, because its client may publish at once
            self._announce_messages(context, batch, is_own=proposal is not None)
        if requests:
            group.pending.writes.on_answered(requests)
        if not shares:
            requests = []  # other members answer these requests, and the machine may have returned no replies
        elif replies and replies[-1] is DEFERRED:
            requests = self._continue_deferred(requests, forwards)
        if forwards:  # before the parts, because a leader sync may now settle that all other forwards are lost
            self._forwarder.on_applied(forwards, replies)
        if group.awake or batch.system or context.effects or context.served or context.removed or context.exceptions:
            applied = Applied(context, replies, requests, batch.system, is_own=proposal is not None)
            self._tell_parts(applied)
            requests = applied.requests
        if context.changed:
            group.events.append(KeysChanged(context.changed))
        if requests:
            answer(requests, replies)
        # Replies leave before the next entry is applied, because that one may be long. The front end must also see a
        # new setting of notifications first, because it tells the machine which ones to make.
        is_last = shares or (batch.system and settings.get(KEY_EVENTS) != state.system_machine.settings.get(KEY_EVENTS))
        return group.settings.apply_commands_max if is_last else 1 + len(batch.commands)

    # ---- what an ordinary write at the leader does not need

    def _apply_without_commands(self, entry: Entry, *, is_skipped: bool) -> None:
        context = self._group.state.apply_without_commands(entry, tells_machine=not is_skipped)
        self._tell_parts(Applied(context, [], [], is_system=False, is_own=True))

    def _accept_forwards(
        self, index: int, forwards: NamedForwards, shares: Sequence[Share]
    ) -> tuple[NamedForwards, Sequence[Share]]:
        """Return the forwards that get this member's own replies, and `shares` with their commands added. A member
        whose state differs from the majority's leaves the replies to the leader."""
        if self._group.is_outvoted:
            self._forwarder.on_applied_wrongly(forwards)
            return (), shares
        if not self._group.doubts_state:
            self._recorder.answered = index
        return forwards, [*shares, *[(origin.start, forwarded.stop_in(origin)) for forwarded, origin in forwards]]

    def _apply_sharded(
        self, entry: Entry, batch: Batch, shares: Sequence[Share], requests: list[Request], forwards: NamedForwards
    ) -> tuple[list[Reply], Context]:
        """Like `ReplicatedState.apply`. Members of other shards may wait for replies, too, and the statistics leave
        out the parts of cross-shard commands."""
        group, meter = self._group, self._group.state.meter
        assert group.other_groups is not None
        if group.before_entry is not None:
            group.before_entry(batch.moment_us)
        keeps_replies = any(origin.foreign for origin in batch.origins)
        group.executing = requests
        meter.parts = parts = part_ids(requests)
        for forwarded, origin in forwards:
            if any(request.is_part for request in forwarded.requests):  # a part is forwarded alone
                parts.update(map(id, batch.commands[origin.start : forwarded.stop_in(origin)]))
        replies, context = group.state.apply(entry, batch, shares, keeps_replies=keeps_replies)
        group.executing = meter.parts = ()
        group.other_groups.on_entry(batch, context, replies)
        return replies, context

    def _adapt_entry_limit(self, requests: list[Request], forwards: NamedForwards, taken_ns: int) -> None:
        """This entry was slow, or an earlier one was. A member knows the weight only of its own requests."""
        if requests or forwards:
            known = requests or [request for forwarded, _ in forwards for request in forwarded.requests]
            self._group.entry_limit.on_applied(known, taken_ns, self._group.settings.entry_bytes_max)

    def _continue_deferred(self, requests: list[Request], forwards: NamedForwards) -> list[Request]:
        """Give all requests responders that submit the deferred commands again. Returns the new `requests`."""
        for forwarded, _ in forwards:
            forwarded.requests = continued(forwarded.requests, self._submit)
        return continued(requests, self._submit)

    def _announce_messages(self, context: Context, batch: Batch, *, is_own: bool) -> None:
        """An earlier incarnation has sent the messages of the entries that it has stored, unless they were replaced."""
        group, order = self._group, self._group.links.message_order
        if context.index > group.stored_index or context.term > self._stored_term:
            order.last_event, order.last_entry = context.index, max(order.last_entry, context.index)
            group.events.append(Published(context.published, is_own, context.index, batch.published_before))

    def _tell_parts(self, applied: Applied) -> None:
        for on_applied in self._hooks:
            on_applied(applied)
