"""Applies committed entries, and gives the replies to the clients of this member that wait for them.

Every member applies every entry (`state.py`), but a client waits at only one member. This file handles what differs
between members. The leader finds the waiting requests among its proposals (`proposer.py`), and a follower among the
writes that it has forwarded (`forwarding/forwarder.py`).
"""

from collections.abc import Mapping, Sequence
from typing import Final

from raftkv.commands.replies import Reply
from raftkv.machine.batch import Batch
from raftkv.machine.changes import NOTIFICATIONS_SETTING
from raftkv.machine.interface import DEFERRED, Context
from raftkv.machine.meter import COMMIT
from raftkv.raft.messages import Entry
from raftkv.replica.changes.recorder import ChangeRecorder
from raftkv.replica.deferral import continued
from raftkv.replica.entry_limit import ENTRY_NS
from raftkv.replica.events import KeysChanged, Published
from raftkv.replica.forwarding.forwarder import Forwarder, NamedForwards
from raftkv.replica.part import Applied, Part, ReplicaContext
from raftkv.replica.parts.undos import Undos
from raftkv.replica.proposer import Proposal, Proposals
from raftkv.replica.request import Request, Submit, answer, part_ids
from raftkv.replica.state import CommandRange, commands_of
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


class Applier:
    def __init__(
        self,
        replica_context: ReplicaContext,
        proposals: Proposals,
        forwarder: Forwarder,
        submit: Submit,
        applying: Applying,
        skipped: Mapping[int, int],
        recorder: ChangeRecorder,
        undos: Undos,
    ) -> None:
        """`submit` resubmits deferred commands (`deferral.py`). `applying` and `skipped`: see `Replica`."""
        self.applying = applying
        self._replica_context = replica_context
        self._proposals = proposals
        self._forwarder = forwarder
        self._submit = submit
        self._skipped = skipped
        self._recorder = recorder
        self._undos = undos
        self._rests_until_ms = 0
        self._stored_term = replica_context.node.log.last_term
        self._hooks = [
            part.on_applied for part in replica_context.parts if type(part).on_applied is not Part.on_applied
        ]

    @property
    def rests(self) -> bool:
        """Whether to apply nothing for a while, because members must first be able to elect a leader. See REST."""
        node = self._replica_context.node
        return node.now_ms < self._rests_until_ms and node.leader_id is None

    def apply_committed(self) -> None:
        """Apply the next committed entries. Stop after about `apply_commands_max` commands, after APPLY_NS_MAX, or
        after an entry whose replies have to be sent."""
        node, state = self._replica_context.node, self._replica_context.state
        budget = self._replica_context.settings.apply_commands_max
        began_ns, bytes_before, taken_ns = state.meter.begin_long(), state.applied_bytes, 0
        work_before_ns = state.meter.work_ns
        while state.applied < node.log.commit and budget > 0 and taken_ns < APPLY_NS_MAX:
            for entry in node.log.slice(state.applied + 1, node.log.commit, 256, 1024 * 1024):
                budget -= self._apply_entry(entry)
                taken_ns = state.meter.taken_ns(began_ns)
                if budget <= 0 or taken_ns >= APPLY_NS_MAX:
                    break
            self.applying.end(min(state.applied, node.log.synced), state.applied)

        # Account for the time taken: it brings the next snapshot nearer, and shows whether this member is overloaded.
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
        """Apply one entry, and answer its clients. Return how much of the budget `apply_commands_max` it uses up."""
        state = self._replica_context.state
        assert entry.index == state.applied + 1, "entries are applied in order, each once"

        proposal, batch = self._begin(entry)
        if batch is None:
            self._apply_without_commands(entry)
            return 1

        requests, forwards, ranges = self._find_clients(entry.index, batch, proposal)
        is_own, is_awaited, settings = proposal is not None, bool(ranges or forwards), state.system_machine.settings
        replies, context = self._execute(entry, batch, ranges, requests, forwards)
        if context.published:  # before any reply, because its client may publish at once
            self._announce_messages(context, batch, is_own=is_own)
        self._reply(batch, context, replies, requests, forwards, is_own=is_own, is_awaited=is_awaited)

        # Replies leave before the next entry is applied, because that one may be long.
        if is_awaited or (batch.system and self._has_new_notifications(settings)):
            return self._replica_context.settings.apply_commands_max
        return 1 + len(batch.commands)

    def _begin(self, entry: Entry) -> tuple[Proposal | None, Batch | None]:
        """Prepare to apply an entry. Return this member's proposal for it, and its commands, if it has either."""
        # An entry of a newer term proves that this member's older proposals will never commit, so they can be retried.
        proposal, lost = self._proposals.on_applying(entry.index, entry.term)
        if lost:
            self._replica_context.requeue_allowed(lost)
            self._replica_context.ask_turn()

        # Note the entry first, so that the next start can name it if it kills the process.
        self.applying.begin(entry.index, entry.term)
        if entry.index <= self._recorder.replay_end:
            self._recorder.expect(entry)
        is_skipped = self._skipped.get(entry.index) == entry.term
        return proposal, commands_of(entry, is_skipped=is_skipped) if proposal is None or is_skipped else proposal.batch

    def _find_clients(
        self, index: int, batch: Batch, proposal: Proposal | None
    ) -> tuple[list[Request], NamedForwards, Sequence[CommandRange]]:
        """Return what waits for an entry at this member: the requests that the member has proposed, the writes that it
        has forwarded, and the ranges of the commands that its statistics count."""
        requests: list[Request] = []
        ranges: Sequence[CommandRange] = ()
        if proposal is not None:
            requests, ranges = proposal.requests, proposal.ranges
            if requests:  # the leader's own entries, such as those that expire keys, are no writes
                self._replica_context.state.meter.note(COMMIT, proposal.began_ns)
                self._recorder.answered = index
        forwards = self._forwarder.named_by(batch.origins) if batch.origins else ()
        if forwards:
            forwards, ranges = self._accept_forwards(index, forwards, ranges)
        return requests, forwards, ranges

    def _execute(
        self,
        entry: Entry,
        batch: Batch,
        ranges: Sequence[CommandRange],
        requests: list[Request],
        forwards: NamedForwards,
    ) -> tuple[list[Reply], Context]:
        """Apply the entry to the state, and report the time that it has taken. Return what `ReplicatedState.apply`
        returns."""
        replica_context, state = self._replica_context, self._replica_context.state
        began_ns = state.meter.begin_long()
        if replica_context.other_groups is None:
            replies, context = state.apply(entry, batch, ranges, keeps_replies=bool(ranges or forwards))
        else:
            replies, context = self._apply_sharded(entry, batch, ranges, requests, forwards)

        taken_ns = state.meter.taken_ns(began_ns)
        if batch.outcome is not None:
            taken_ns += batch.outcome.taken_us * 1000
        if taken_ns >= ENTRY_NS or replica_context.entry_limit.weight:
            self._adapt_entry_limit(requests, forwards, taken_ns)
        if context.undone is not None:
            self._undos.on_undone(batch, context, replies, taken_ns // 1_000_000)
        return replies, context

    def _reply(
        self,
        batch: Batch,
        context: Context,
        replies: list[Reply],
        requests: list[Request],
        forwards: NamedForwards,
        *,
        is_own: bool,
        is_awaited: bool,
    ) -> None:
        """Give the replies to the forwards and to the requests. In between, the parts learn of the entry, and may take
        the requests over (`Applied.requests`)."""
        replica_context = self._replica_context
        if requests:
            replica_context.pending.writes.on_answered(requests)
        if not is_awaited:
            requests = []  # other members answer these requests, and the machine may have returned no replies
        elif replies and replies[-1] is DEFERRED:
            requests = self._continue_deferred(requests, forwards)
        if forwards:  # before the parts, because a leader sync may now settle that all other forwards are lost
            self._forwarder.on_applied(forwards, replies)

        if (
            replica_context.awake
            or batch.system
            or context.effects
            or context.served
            or context.removed
            or context.exceptions
        ):
            applied = Applied(context, replies, requests, batch.system, is_own)
            self._tell_parts(applied)
            requests = applied.requests
        if context.changed:
            replica_context.events.append(KeysChanged(context.changed))
        if requests:
            answer(requests, replies)

    # ---- what an ordinary write at the leader does not need

    def _has_new_notifications(self, settings_before: Mapping[str, str]) -> bool:
        """Whether the entry has changed the setting of keyspace notifications. The front end must see that before the
        next entry is applied, because it tells the machine which notifications to make."""
        settings = self._replica_context.state.system_machine.settings
        return settings.get(NOTIFICATIONS_SETTING) != settings_before.get(NOTIFICATIONS_SETTING)

    def _apply_without_commands(self, entry: Entry) -> None:
        is_skipped = self._skipped.get(entry.index) == entry.term
        context = self._replica_context.state.apply_without_commands(entry, tells_machine=not is_skipped)
        self._tell_parts(Applied(context, [], [], is_system=False, is_own=True))

    def _accept_forwards(
        self, index: int, forwards: NamedForwards, ranges: Sequence[CommandRange]
    ) -> tuple[NamedForwards, Sequence[CommandRange]]:
        """Return the forwards that get this member's own replies, and `ranges` with the commands that count here. A
        member whose state differs from the majority's leaves the replies to the leader."""
        if self._replica_context.is_outvoted:
            self._forwarder.on_applied_wrongly(forwards)
            return (), ranges
        if not self._replica_context.doubts_state:
            self._recorder.answered = index
        own = [(origin.start, each.stop_in(origin)) for each, origin in forwards if not each.counts_at_leader]
        return forwards, [*ranges, *own]

    def _apply_sharded(
        self,
        entry: Entry,
        batch: Batch,
        ranges: Sequence[CommandRange],
        requests: list[Request],
        forwards: NamedForwards,
    ) -> tuple[list[Reply], Context]:
        """Like `ReplicatedState.apply`. Members of other shards may wait for replies, too, and the statistics leave
        out the parts of cross-shard commands."""
        replica_context, meter = self._replica_context, self._replica_context.state.meter
        assert replica_context.other_groups is not None
        if replica_context.before_entry is not None:
            replica_context.before_entry(batch.moment_us)
        keeps_replies = bool(forwards) or any(origin.foreign for origin in batch.origins)
        replica_context.executing = requests
        meter.parts = parts = part_ids(requests)
        for forwarded, origin in forwards:
            if any(request.is_part for request in forwarded.requests):  # a part is forwarded alone
                parts.update(map(id, batch.commands[origin.start : forwarded.stop_in(origin)]))
        replies, context = replica_context.state.apply(entry, batch, ranges, keeps_replies=keeps_replies)
        replica_context.executing = meter.parts = ()
        replica_context.other_groups.on_entry(batch, context, replies)
        return replies, context

    def _adapt_entry_limit(self, requests: list[Request], forwards: NamedForwards, taken_ns: int) -> None:
        """Update `EntryLimit`, because this entry was slow, or an earlier one was. A member knows the weight only of
        its own requests."""
        if requests or forwards:
            known = requests or [request for forwarded, _ in forwards for request in forwarded.requests]
            self._replica_context.entry_limit.on_applied(
                known, taken_ns, self._replica_context.settings.entry_bytes_max
            )

    def _continue_deferred(self, requests: list[Request], forwards: NamedForwards) -> list[Request]:
        """Give all requests responders that submit the deferred commands again. Returns the new `requests`."""
        for forwarded, _ in forwards:
            forwarded.requests = continued(forwarded.requests, self._submit)
        return continued(requests, self._submit)

    def _announce_messages(self, context: Context, batch: Batch, *, is_own: bool) -> None:
        """Give the entry's Pub/Sub messages to the front end, unless the entry is replayed after a restart. An earlier
        incarnation has sent the messages of the entries that it has stored, unless a newer leader has replaced them."""
        replica_context, order = self._replica_context, self._replica_context.links.message_order
        if context.index > replica_context.stored_index or context.term > self._stored_term:
            order.last_event, order.last_entry = context.index, max(order.last_entry, context.index)
            replica_context.events.append(Published(context.published, is_own, context.index, batch.published_before))

    def _tell_parts(self, applied: Applied) -> None:
        for on_applied in self._hooks:
            on_applied(applied)
