"""Sends a follower's commands to the leader, and finds out what has become of them.

A client may send INCR to any member, but only the leader can put it into the log. So commands travel over the link
between members, and must not run twice if the leader fails meanwhile. `router.py` decides which requests are forwarded.

`Forwarder` sends everything that has gathered in a turn as one Forward, and keeps the requests under its number. The
leader treats a Forward like the commands of a client.

**Writes.** The entry names the Forward (`machine.batch.Origin`). This member applies every entry. So it has the
replies for its clients when it applies this one, whoever leads by then::

    client      this member                        leader
      │ INCR n     │                                  │
      ├───────────>│ ── Forward 17: INCR n ─────────> │
      │            │ <── entry: INCR n; "17 of you" ─ │
      │            │ ── on my disk ─────────────────> │ committed
      │            │ <── committed ────────────────── │
      │ <── 8 ─────┤ applies the entry                │ applies the entry

With follower commit, this member does not wait for the last two messages (`raft/follower_commit.py`). If the leader
dies, the next one syncs with this member. Writes that no entry names by then were certainly not executed, and are sent
again (`leader_sync.py`). So the clients of a surviving member notice nothing but a pause.

**Replies of the leader.** The leader answers read index requests, and commands of operators. It also answers
other commands if this member is behind, or its disk is full or stalled; and writes if the machine has effects, because
a reply may wait for them. Unasked, it answers a write whose entry this member may not get in time
(`parts/lagging.py`). A reply that precedes its entry is *early*: this member has not invalidated its clients' caches
yet. The entry usually arrives together with such a reply, so the reply waits until the end of the turn.

The outcome of a write is unknown if no majority answers in time, or if a snapshot has taken the place of the entry.

**Commands of operators** may take hours, so they have no time limit while their leader leads and is linked. No entry
names a change of the members or of the leader. So if the leader is lost, the outcome is unknown, and the change is not
sent again: a refusal of the second attempt would deny the first.

A read without commands asks for the leader's *read index*. Its one reply is an index at or above everything that was
committed before the request. Only a `ReadIndexRequest` may skip the read round, and get an uncommitted index.
"""

from collections.abc import Callable, Iterable, Sequence
from random import Random
from typing import Final

import msgspec

from raftkv.commands.command import Kind
from raftkv.commands.failures import CHANGE_UNKNOWN, OUTCOME_UNKNOWN, OVERLOADED, TIMED_OUT_UNKNOWN, Failure
from raftkv.commands.numbers import parse_integer
from raftkv.commands.replies import Reply
from raftkv.errors import ProtocolError
from raftkv.machine.batch import Origin
from raftkv.replica.abandoned import SHED_AFTER_MS, is_abandoned, shed
from raftkv.replica.deferral import continued
from raftkv.replica.outbound import Outbound
from raftkv.replica.reads import ReadIndexRequest
from raftkv.replica.request import Request, Submit, answer, join, with_errors
from raftkv.wire.peer import (
    Forward,
    ForwardRefused,
    ForwardReply,
    ForwardsAbandoned,
    ForwardUnknown,
    LeaderSync,
)
from raftkv.wire.resp_encode import encode

SHORT_WEIGHT_MAX: Final = 64 * 1024
"""A request of more weight goes to the leader in another message than short ones."""

_CHANGES: Final = (b"raft.node", b"raft.transfer_leader", b"raft.upgrade")
"""The ADMIN commands that change something, and so are not repeated after an unknown outcome. The others are
queries."""


class _Forwarded(msgspec.Struct, eq=False):
    """Requests that are on their way to the leader.

    leader_sync: the leader sync that they follow.
    is_certain: whether the absence of an applied entry that names them proves that they were not executed.
    is_abandoned: whether the leader was told that all their clients have left.
    counts_at_leader: whether the leader answers these writes, and so has them in its statistics.
    known: the replies, once the entry is applied and while the leader has not answered yet.
    replies: what the leader has answered so far.
    """

    message: Forward
    requests: list[Request]
    leader_id: int
    leader_sync: LeaderSync
    since_ms: int
    is_certain: bool = True
    is_abandoned: bool = False
    counts_at_leader: bool = False
    known: list[Reply] | None = None
    replies: list[bytes] = []

    @property
    def is_change(self) -> bool:
        """Whether this is a change of the members or of the leader."""
        return self.message.kind == Kind.ADMIN and self.message.commands[0][0].lower() in _CHANGES

    def stop_in(self, origin: Origin) -> int:
        """The position behind the last of these commands in the entry that names them."""
        return origin.start + len(self.message.commands) - sum(map(len, origin.refusals.values()))

    def end(self, error: Failure) -> None:
        """Stop waiting for the leader's reply, and answer the clients: with this member's own replies if it has them,
        and otherwise with `error`, as an unknown outcome."""
        if self.known is not None:
            answer(self.requests, self.known)
        else:
            for request in self.requests:
                request.responder.on_unknown(CHANGE_UNKNOWN if self.is_change else error)


def _may_skip_round(request: Request) -> bool:
    responder = request.responder
    return request.kind is Kind.WRITE or (isinstance(responder, ReadIndexRequest) and not responder.needs_round)


def _same(error: Failure) -> Failure:
    return error


NamedForwards = Sequence[tuple[_Forwarded, Origin]]
"""This member's forwards that an entry names, each with its place in the entry."""


class Forwarder:
    """Keeps the requests that are on their way to the leader, and finds out what has become of them."""

    def __init__(
        self,
        chance: Random,
        named: Callable[[Failure], Failure] = _same,
        *,
        is_foreign: bool = False,
    ) -> None:
        """`named`: see `ReplicaContext.named`. `is_foreign`: the leader is that of another group."""
        self.incarnation = chance.getrandbits(63)
        """A random ID of this run of the member. A member that restarts applies old entries again. It must not take the
        writes of its former incarnation for new ones with the same number."""

        self.early: list[_Forwarded] = []
        """The writes whose early replies wait for `answer_early`."""

        self.early_index = 0
        """Until this index is applied, clients may have replies to writes that this member has not applied."""

        self._named = named
        self._is_foreign = is_foreign
        self.in_flight: dict[int, _Forwarded] = {}
        """`Forward.request_id` -> the requests of that message, until their outcome is known."""

        self._last_id = chance.getrandbits(62) if is_foreign else 0  # outcomes outlive an incarnation, too

    def forward(
        self,
        requests: list[Request],
        leader_id: int,
        leader_sync: LeaderSync,
        now_ms: int,
        weight_max: int,
        *,
        wants_replies: bool,
        has_data: bool = False,
        received: int = 0,
        sync_us: int = 0,
    ) -> list[Forward]:
        """Return the messages that carry `requests` to the leader, and keep the requests in `in_flight`.

        There is one message for each kind and RESP version, or more if one would weigh more than `weight_max`. Requests
        for raftkv's own state go apart, and so do read index requests. Long requests go apart, because the leader lets
        short ones overtake them. Each ADMIN request goes alone, because the leader may answer it much later. So does a
        request with `goes_alone`: a leader refuses a message as a whole, and keys that are being moved must not hold up
        the others.

        `has_data`: whether this member has not lost its data. `received`, `sync_us`: see `Forward`.
        """
        parts: list[list[Request]] = []
        weights: list[int] = []
        filling: dict[tuple[object, ...], int] = {}
        for request in requests:
            weight = request.weight
            is_long = weight > SHORT_WEIGHT_MAX
            key: tuple[object, ...] = (
                request.kind,
                request.responder.resp3,
                request.system,
                bool(request.commands),
                is_long,
            )
            if request.goes_alone or request.slots_digest:
                key = (len(parts),)
            at = filling.get(key)
            if at is None or weights[at] + weight > weight_max or request.kind is Kind.ADMIN:
                at = filling[key] = len(parts)
                parts.append([])
                weights.append(0)
            parts[at].append(request)
            weights[at] += weight

        # Only writes carry the incarnation, because only they are named by an entry.
        messages, follows = [], (leader_sync.term, leader_sync.number)
        for part, weight in zip(parts, weights, strict=True):
            self._last_id += 1
            first = part[0]
            incarnation = self.incarnation if first.kind is Kind.WRITE else 0
            head = (self._last_id, int(first.kind), first.responder.resp3, *join(part), first.system, weight)
            skips = has_data and all(map(_may_skip_round, part))
            slots_digest, is_alone = first.slots_digest, len(part) == 1 and first.clients == 1
            messages.append(
                Forward(*head, incarnation, *follows, wants_replies, skips, received, slots_digest, is_alone, sync_us)
            )
            self.in_flight[self._last_id] = _Forwarded(
                messages[-1], part, leader_id, leader_sync, now_ms, counts_at_leader=wants_replies
            )
        return messages

    def tell_abandoned(self, links: Outbound, leader_id: int, now_ms: int) -> None:
        """Report the forwards whose clients have left. Only the leader can shed them, because they may be in its log
        by now."""
        numbers = []
        for number, each in self.in_flight.items():
            has_waited = each.leader_id == leader_id and each.since_ms <= now_ms - SHED_AFTER_MS
            if has_waited and not each.is_abandoned and all(map(is_abandoned, each.requests)):
                each.is_abandoned = True
                numbers.append(number)
        if numbers:
            links.send(leader_id, ForwardsAbandoned(numbers))

    # ---- entries that are applied here

    def named_by(self, origins: Iterable[Origin]) -> NamedForwards:
        """Return this member's forwards in flight that an entry with these `origins` contains."""
        own, in_flight = self.incarnation, self.in_flight
        return [(in_flight[each.number], each) for each in origins if each.life == own and each.number in in_flight]

    def on_applied(self, named: NamedForwards, replies: list[Reply]) -> None:
        """Take the replies to these forwards from `replies`, which are those of the whole entry. Answer the clients,
        unless the leader was asked for the replies."""
        for forwarded, origin in named:
            forwarded.known = with_errors(origin.errors, replies[origin.start : forwarded.stop_in(origin)])
            if not forwarded.message.wants_replies:
                answer(self.in_flight.pop(origin.number).requests, forwarded.known)

    def on_applied_wrongly(self, named: NamedForwards) -> None:
        """Like `on_applied`, on a member whose own replies must not be used."""
        for forwarded, origin in named:
            self._rely_on_leader(origin.number, forwarded)

    def settle(self, leader_id: int, leader_sync: LeaderSync, connected: set[int]) -> list[Request]:
        """Resolve the requests that follow an older leader sync, and return those that were not executed. This member
        has applied the entry that `leader_sync` names, so no later entry can contain them.

        Commands of operators are in no entry. A former leader that is still connected answers them itself. If it has
        just handed over, a second RAFT.TRANSFER_LEADER would depose the new leader.
        """
        again: list[Request] = []
        for number, forwarded in list(self.in_flight.items()):
            if forwarded.message.kind == Kind.ADMIN and forwarded.leader_id in connected - {leader_id}:
                continue
            if forwarded.leader_sync is not leader_sync:
                del self.in_flight[number]
                if forwarded.known is None and forwarded.is_certain and not forwarded.is_change:
                    again += forwarded.requests
                else:
                    forwarded.end(self._named(OUTCOME_UNKNOWN))
        return again

    def on_state_replaced(self) -> None:
        """A snapshot has taken the place of entries, and any of them may have named writes of this member. So these
        writes must not be sent again, and only a reply of the leader can still tell their outcome."""
        for number, forwarded in list(self.in_flight.items()):
            if forwarded.message.incarnation:
                self._rely_on_leader(number, forwarded)

    def _rely_on_leader(self, number: int, forwarded: _Forwarded) -> None:
        forwarded.is_certain = False
        if not forwarded.message.wants_replies:
            self.in_flight.pop(number).end(self._named(OUTCOME_UNKNOWN))

    # ---- answers of the leader

    def _asked(self, member: int, number: int) -> _Forwarded | None:
        """What was sent to `member` under this number. None: it was given up already, and the client was told so."""
        forwarded = self.in_flight.get(number)
        return None if forwarded is None or forwarded.leader_id != member else forwarded

    def on_reply(self, sender: int, message: ForwardReply, submit: Submit) -> None:
        """Collect the leader's replies, and answer the clients once all have arrived. Raises ProtocolError if the
        replies do not fit the commands."""
        forwarded = self._asked(sender, message.request_id)
        if forwarded is None:
            return
        forwarded.counts_at_leader = True
        forwarded.replies += message.replies
        replies = forwarded.replies
        expected = len(forwarded.message.commands) or 1
        if len(replies) > expected or (len(replies) < expected and not message.more):
            raise ProtocolError(f"{len(replies)} replies to {expected} commands")
        if message.more:
            return
        if not forwarded.message.commands and parse_integer(replies[0]) is None:
            raise ProtocolError(f"a read index of {replies[0][:20]!r}")

        # An early reply waits for the end of the turn, so that its entry usually invalidates the clients' caches first.
        del self.in_flight[message.request_id]
        if message.index and forwarded.known is None and not self._is_foreign:
            self.early.append(forwarded)
            self.early_index = max(self.early_index, message.index)
        else:
            self._answer(forwarded, submit, message.time_ms)

    def answer_early(self, submit: Submit) -> None:
        """Pass on the early replies. This member has applied what it can in this turn."""
        early, self.early = self.early, []
        for forwarded in early:
            self._answer(forwarded, submit)

    def on_outcome(self, number: int, start: int, replies: list[bytes], submit: Submit) -> None:
        """A member of another group tells replies from position `start` on. Several leaders may tell the same ones."""
        forwarded = self.in_flight.get(number)
        if forwarded is not None and start <= len(forwarded.replies):
            forwarded.replies[start:] = replies
            if len(forwarded.replies) == len(forwarded.message.commands):
                self._answer(self.in_flight.pop(number), submit)

    def _answer(self, forwarded: _Forwarded, submit: Submit, time_ms: int = 0) -> None:
        """Give each request its part of the leader's replies. An empty reply marks a deferred command, which is
        submitted again."""
        start, replies = 0, forwarded.replies
        for request in continued(forwarded.requests, submit) if b"" in replies else forwarded.requests:
            stop = start + request.admitted
            own = replies[start:stop] if request.commands else replies
            for position, error in (request.refusals or {}).items():  # in ascending order
                own.insert(position, encode(error, request.responder.resp3))
            if time_ms and isinstance(request.responder, ReadIndexRequest):
                request.responder.time_ms = time_ms
            request.responder.on_encoded(own)
            start = stop

    def on_refused(self, sender: int, message: ForwardRefused) -> list[Request]:
        """Handle a refusal, and return the requests to retry, which were certainly not executed. If the leader is
        overloaded, their clients get an error instead."""
        if self._asked(sender, message.request_id) is None:
            return []
        requests = self.in_flight.pop(message.request_id).requests
        if not message.is_overloaded:
            return requests
        for request in requests:
            if is_abandoned(request):
                shed(request)
            else:
                request.responder.on_not_done(self._named(OVERLOADED))
        return []

    def on_unknown(self, sender: int, message: ForwardUnknown) -> None:
        """The leader of another group has given up on these commands, so their outcome is unknown."""
        if self._asked(sender, message.request_id) is not None:
            self.in_flight.pop(message.request_id).end(self._named(TIMED_OUT_UNKNOWN))

    def on_link_down(self, peer: int) -> None:
        """Give up the operators' changes that were sent to `peer`. They are answered only on their own link, and
        `settle` cannot tell that the peer has restarted."""
        for number, forwarded in list(self.in_flight.items()):
            if forwarded.is_change and forwarded.leader_id == peer:
                self.in_flight.pop(number).end(self._named(OUTCOME_UNKNOWN))

    def on_leader_linked(self, leader_id: int, now_ms: int) -> None:
        """Restart the timeout of the operators' commands that this leader has, because they may take hours."""
        for forwarded in self.in_flight.values():
            if forwarded.message.kind == Kind.ADMIN and forwarded.leader_id == leader_id:
                forwarded.since_ms = now_ms

    def give_up_older_than(self, since_ms: int) -> list[Request]:
        """Give up the messages that were sent before `since_ms`. Writes and operators' changes end here, because they
        may have been executed. Return the other requests, which change nothing, and have to be sent again."""
        again: list[Request] = []
        for number in [number for number, each in self.in_flight.items() if each.since_ms < since_ms]:
            forwarded = self.in_flight.pop(number)
            if forwarded.message.incarnation or forwarded.is_change:
                forwarded.end(self._named(TIMED_OUT_UNKNOWN))
            else:
                again += forwarded.requests
        return again
