"""Any member serves any client: commands travel to the leader over the link between members.

`Router` decides where requests go on a member that does not lead. Each turn sends all requests that have gathered:

    this member's own reads        stay here (`FollowerReads`)
    the leader is known and linked one message to the leader; or the clients are told where the leader is
    otherwise                      wait for a leader, at most `no_leader_wait_ms`

`Forwarder` sends everything that has gathered in a turn as one Forward, and keeps the requests under its number. The
leader treats a Forward like the commands of a client.

**Writes.** The entry names the Forward (`machine.interface.Origin`). This member applies every entry. So it has the
replies for its clients when it applies this one, whoever leads by then::

    client      this member                        leader
      │ INCR n     │                                  │
      ├───────────>│ ── Forward 17: INCR n ─────────> │
      │            │ <── entry: INCR n; "17 of you" ─ │
      │            │ ── on my disk ─────────────────> │ committed
      │            │ <── committed ────────────────── │
      │ <── 8 ─────┤ applies the entry                │ applies the entry

If the leader dies, the next one syncs with this member. Writes that no entry names by then were certainly not executed,
and are sent again (`forwarding/leader_sync.py`). So the clients of a member that lives notice nothing but a pause.

**Replies of the leader.** The leader answers questions for the read index, and commands of operators. It also answers
other commands if this member is behind, or its disk is full; and writes if the machine has effects, because a reply may
wait for them.

The outcome of a write is unknown in three cases: no majority answers in time; a snapshot has taken the place of the
entry; or the leader had version 0.2.0, whose entries name nobody.

**Commands of operators** may take hours, so they have no time limit while their leader leads and is linked. No entry
names a change of the members or of the leader. So if the leader is lost, the outcome is unknown, and the change is not
sent again: a refusal of the second attempt would deny the first.

A read without commands asks for the leader's *read index*. Its one reply is an index at or above everything that was
committed before the question.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import partial
from random import Random
from typing import Final

import msgspec

from raftkv.commands.command import Kind
from raftkv.commands.numbers import parse_integer
from raftkv.commands.replies import Error, Reply
from raftkv.errors import ProtocolError
from raftkv.group.deferral import Submit, continued
from raftkv.group.forwarding.leader_sync import LeaderSyncReceiver
from raftkv.group.part import Handlers, Part, ReplicaContext, Tick
from raftkv.group.parts.users import UserChanges
from raftkv.group.reads import FollowerReads
from raftkv.group.request import (
    CHANGE_UNKNOWN,
    OUTCOME_UNKNOWN,
    REMOVED,
    TIMED_OUT_UNKNOWN,
    Request,
    answer,
    join,
    with_errors,
)
from raftkv.machine.interface import Origin, StateMachine
from raftkv.machine.internal_commands import SETTINGS, USERS
from raftkv.raft.state import Role
from raftkv.wire.peer import Forward, ForwardRefused, ForwardReply, ForwardUnknown, LeaderSync
from raftkv.wire.resp_encode import encode

SHORT_BYTES_MAX: Final = 64 * 1024
"""A longer request goes to the leader in another message than short ones."""

_CHANGES: Final = (b"raft.node", b"raft.transfer_leader")
"""The other commands of kind ADMIN only ask."""


class _Forwarded(msgspec.Struct, eq=False):
    """Requests that are on their way to the leader.

    leader_sync: the leader sync that they follow.
    is_certain: whether they were certainly not executed if no entry names them that is applied here.
    known: the replies, once the entry is applied and while the leader has not answered yet.
    replies: what the leader has answered so far. unfinished: the part of its next reply that has arrived.
    """

    message: Forward
    requests: list[Request]
    leader_id: int
    leader_sync: LeaderSync
    since_ms: int
    is_certain: bool
    known: list[Reply] | None = None
    replies: list[bytes] = []
    unfinished: bytearray = msgspec.field(default_factory=bytearray)

    @property
    def is_change(self) -> bool:
        """Whether this is a change of the members or of the leader."""
        return self.message.kind == Kind.ADMIN and self.message.commands[0][0].lower() in _CHANGES

    def stop_in(self, origin: Origin) -> int:
        """The position behind the last of these commands in the entry that names them."""
        return origin.start + len(self.message.commands) - sum(map(len, origin.refusals.values()))

    def take(self, message: ForwardReply, reply_bytes_max: int) -> None:
        """A leader of version 0.2.0 sends huge replies in pieces. Raises ProtocolError for impossible replies."""
        if not self.unfinished and not message.unfinished:
            self.replies += message.replies
            return
        if len(message.replies) != 1:
            raise ProtocolError(f"{len(message.replies)} pieces of a reply in one message")
        self.unfinished += message.replies[0]
        size_bytes = len(self.unfinished)
        if size_bytes > reply_bytes_max or (message.unfinished and not message.more):
            raise ProtocolError(f"{size_bytes} bytes of a reply, allowed are {reply_bytes_max}, then its end")
        if not message.unfinished:
            self.replies.append(bytes(self.unfinished))
            self.unfinished = bytearray()

    def end(self, error: Error) -> None:
        """The leader will answer no more. `error`: what the clients get if nobody knows the replies."""
        if self.known is not None:
            answer(self.requests, self.known)
        else:
            for request in self.requests:
                request.responder.on_unknown(CHANGE_UNKNOWN if self.is_change else error)


class Forwarder:
    """Keeps the requests that are on their way to the leader, and finds out what has become of them."""

    def __init__(self, chance: Random, reply_bytes_max: int) -> None:
        self.incarnation = chance.getrandbits(63)
        """A member that restarts applies old entries again. It must not take the writes of its former incarnation for
        new ones with the same number."""

        self._reply_bytes_max = reply_bytes_max
        self.in_flight: dict[int, _Forwarded] = {}
        self._last_id = 0

    def forward(
        self,
        requests: list[Request],
        sync_receiver: LeaderSyncReceiver,
        now_ms: int,
        bytes_max: int,
        *,
        wants_replies: bool,
    ) -> list[Forward]:
        """The messages that carry `requests` to the leader: one for each kind and RESP version. There are more if one
        would be larger than about `bytes_max`. Requests for raftkv's own state go apart, and so do questions
        for the read index. Long requests go apart, because the leader lets short ones overtake them. Each ADMIN request
        goes alone, because the leader may answer it much later."""
        parts: list[list[Request]] = []
        filling: dict[tuple[object, ...], tuple[list[Request], int]] = {}
        for request in requests:
            is_long = request.size_bytes > SHORT_BYTES_MAX
            key = (request.kind, request.responder.resp3, request.system, bool(request.commands), is_long)
            part, size_bytes = filling.get(key, ([], 0))
            if not part or size_bytes + request.size_bytes > bytes_max or request.kind is Kind.ADMIN:
                part, size_bytes = [], 0
                parts.append(part)
            part.append(request)
            filling[key] = part, size_bytes + request.size_bytes
        leader_sync, messages = sync_receiver.leader_sync, []
        for part in parts:
            self._last_id += 1
            first, size_bytes = part[0], sum([request.size_bytes for request in part])
            incarnation = self.incarnation if first.kind is Kind.WRITE else 0
            head = (self._last_id, int(first.kind), first.responder.resp3, *join(part), first.system, size_bytes)
            messages.append(Forward(*head, incarnation, leader_sync.term, leader_sync.number, wants_replies))
            is_certain = leader_sync.names_forwards or first.kind is not Kind.WRITE
            forwarded = _Forwarded(messages[-1], part, sync_receiver.leader_id, leader_sync, now_ms, is_certain)
            self.in_flight[self._last_id] = forwarded
        return messages

    # ---- entries that are applied here

    def named_by(self, origins: Iterable[Origin]) -> list[tuple[_Forwarded, Origin]]:
        """The writes in an entry that clients of this member wait for."""
        own = [origin for origin in origins if origin.life == self.incarnation]
        return [(self.in_flight[origin.number], origin) for origin in own if origin.number in self.in_flight]

    def on_applied(self, named: Iterable[tuple[_Forwarded, Origin]], replies: list[Reply]) -> None:
        """The entry with these writes is applied. `replies`: those to all its commands."""
        for forwarded, origin in named:
            forwarded.known = with_errors(origin.errors, replies[origin.start : forwarded.stop_in(origin)])
            if not forwarded.message.wants_replies:
                answer(self.in_flight.pop(origin.number).requests, forwarded.known)

    def settle(self, sync_receiver: LeaderSyncReceiver, connected: set[int]) -> list[Request]:
        """This member has applied the entry that the leader sync names. So the fate of all writes that follow an older
        leader sync is certain. Returns the requests that were not executed.

        Commands of operators are in no entry. A former leader that is still connected answers them itself. If it has
        just handed over, a second RAFT.TRANSFER_LEADER would depose the new leader."""
        again: list[Request] = []
        for number, forwarded in list(self.in_flight.items()):
            if forwarded.message.kind == Kind.ADMIN and forwarded.leader_id in connected - {sync_receiver.leader_id}:
                continue
            if forwarded.leader_sync is not sync_receiver.leader_sync:
                del self.in_flight[number]
                if forwarded.known is None and forwarded.is_certain and not forwarded.is_change:
                    again += forwarded.requests
                else:
                    forwarded.end(OUTCOME_UNKNOWN)
        return again

    def on_state_replaced(self) -> None:
        """A snapshot has taken the place of entries, and any of them may have named writes of this member. Only the
        leader may still tell."""
        for number, forwarded in list(self.in_flight.items()):
            if forwarded.message.incarnation:
                forwarded.is_certain = False
                if not forwarded.message.wants_replies:
                    self.in_flight.pop(number).end(OUTCOME_UNKNOWN)

    # ---- answers of the leader

    def _asked(self, member: int, number: int) -> _Forwarded | None:
        """What was sent to `member` under this number. None: it was given up already, and the client was told so."""
        forwarded = self.in_flight.get(number)
        return None if forwarded is None or forwarded.leader_id != member else forwarded

    def on_reply(self, sender: int, message: ForwardReply, submit: Submit) -> None:
        """Raises ProtocolError if these cannot be the replies."""
        forwarded = self._asked(sender, message.request_id)
        if forwarded is None:
            return
        forwarded.take(message, self._reply_bytes_max)
        replies = forwarded.replies
        expected = len(forwarded.message.commands) or 1
        if len(replies) > expected or (len(replies) < expected and not message.more):
            raise ProtocolError(f"{len(replies)} replies to {expected} commands")
        if message.more:
            return
        if not forwarded.message.commands and parse_integer(replies[0]) is None:
            raise ProtocolError(f"a read index of {replies[0][:20]!r}")
        del self.in_flight[message.request_id]
        start = 0
        for request in continued(forwarded.requests, submit) if b"" in replies else forwarded.requests:
            stop = start + request.admitted
            own = replies[start:stop] if request.commands else replies
            for position, error in (request.refusals or {}).items():  # in ascending order
                own.insert(position, encode(error, request.responder.resp3))
            request.responder.on_encoded(own)
            start = stop

    def on_refused(self, sender: int, message: ForwardRefused) -> list[Request]:
        """Returns the requests, which were certainly not executed."""
        forwarded = self._asked(sender, message.request_id)
        return [] if forwarded is None else self.in_flight.pop(message.request_id).requests

    def on_leader_linked(self, leader_id: int, now_ms: int) -> None:
        """The time limit of the operators' commands that this leader has begins anew."""
        for forwarded in self.in_flight.values():
            if forwarded.message.kind == Kind.ADMIN and forwarded.leader_id == leader_id:
                forwarded.since_ms = now_ms

    def give_up_older_than(self, since_ms: int) -> list[Request]:
        """Give up what was sent before `since_ms`. Returns everything that changes nothing: it has to be sent again."""
        again: list[Request] = []
        for number in [number for number, each in self.in_flight.items() if each.since_ms < since_ms]:
            forwarded = self.in_flight.pop(number)
            if forwarded.message.incarnation or forwarded.is_change:
                forwarded.end(TIMED_OUT_UNKNOWN)
            else:
                again += forwarded.requests
        return again


class Router(Part):
    def __init__(
        self,
        group: ReplicaContext,
        follower_reads: FollowerReads,
        sync_receiver: LeaderSyncReceiver,
        users: UserChanges,
        submit: Submit,
    ) -> None:
        super().__init__(group)
        sync_receiver.settling.append(
            lambda: users.try_again(self.forwarder.settle(sync_receiver, group.links.connected))
        )
        self.forwarder = Forwarder(group.random, group.settings.message_bytes_max)
        self.applies_entries = True
        """Whether this member gets entries as usual. Otherwise its reads would wait for long, so the leader answers
        them."""

        self._users_needed = 0
        """The leader takes no commands from this member before it has applied the change of users in this entry."""

        self._has_effects = type(group.state.machine).run_effect is not StateMachine.run_effect
        """Whether replies may have to wait for effects, which only the leader executes."""

        self._follower_reads = follower_reads
        self._sync_receiver = sync_receiver
        self._users = users
        self._submit = submit

    def messages(self) -> Handlers:
        return {
            ForwardReply: partial(self.forwarder.on_reply, submit=self._submit),
            ForwardRefused: self._on_refused,
            ForwardUnknown: lambda *_: None,  # from a leader of 0.2.0. This member's own time limit ends now, too
        }

    def _on_refused(self, sender: int, message: ForwardRefused) -> None:
        self._users_needed = max(self._users_needed, message.users_index)
        self._users.try_again(self.forwarder.on_refused(sender, message))

    def on_role(self, entered: Sequence[Role]) -> None:
        self._users_needed = 0  # a faulty leader may have asked for an entry that never comes

    def on_tick(self, tick: Tick) -> None:
        leader_id = self.group.node.leader_id
        if leader_id is not None and leader_id in self.group.links.connected:
            self.forwarder.on_leader_linked(leader_id, tick.now_ms)
        self.group.pending.requeue(self.forwarder.give_up_older_than(tick.timed_out_ms))

    def on_restored(self) -> None:
        self.forwarder.on_state_replaced()

    def route(self) -> None:
        """Send the waiting requests to the leader, tell their clients where it is, or let them wait for one."""
        group, node = self.group, self.group.node
        pending = group.pending
        if pending.reads.clients and self.applies_entries:
            self._keep_reads()
        if self._follower_reads.wants_turn:
            self._follower_reads.ask(node.now_ms, pending.reads)
        if not pending:
            return
        mine = pending.take_all()
        if node.is_removed:
            # Nobody will hear this member again. Its clients should not find that out by waiting.
            for request in mine:
                request.responder.on_not_done(REMOVED)
            return
        leader_id = node.leader_id
        if leader_id is not None and not group.settings.forwards:
            mine = _redirect(mine, leader_id)
        if leader_id is None or leader_id not in group.links.connected or not self._sync_receiver.is_current:
            pending.requeue(mine)
            return
        mine = group.admission.admit_for(leader_id, mine)
        if self._users.index < self._users_needed:
            pending.requeue([request for request in mine if request.commands])
            mine = [request for request in mine if not request.commands]
        sync_receiver = self._sync_receiver
        is_behind = not (sync_receiver.is_settled and self.applies_entries)
        wants_replies = is_behind or self._has_effects or not sync_receiver.leader_sync.names_forwards
        for message in self.forwarder.forward(
            mine, sync_receiver, node.now_ms, group.settings.entry_bytes_max, wants_replies=wants_replies
        ):
            group.links.send(leader_id, message)

    def _keep_reads(self) -> None:
        """Keep the reads that this member answers itself: those of its own clients, for the machine. Questions for the
        read index go to the leader."""
        for request in self.group.pending.reads.take_all():
            is_ours = request.commands and not request.system
            is_welcome = self.group.settings.forwards or request.responder.readonly  # others are told who leads
            if is_ours and is_welcome:
                self._follower_reads.take(request)
            else:
                self.group.pending.reads.add(request)


def _redirect(requests: list[Request], leader_id: int) -> list[Request]:
    """Tell clients who leads. Returns the requests that go to the leader all the same: reads of READONLY connections,
    and commands of operators."""
    carried = []
    for request in requests:
        is_for_operators = request.kind is Kind.ADMIN or (
            request.system and request.commands[0][0] in (SETTINGS, USERS)
        )
        if is_for_operators or (request.responder.readonly and request.kind is not Kind.WRITE):
            carried.append(request)
        else:
            request.responder.on_redirect(leader_id)
    return carried
