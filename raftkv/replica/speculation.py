"""Speculative reads: the leader answers writes that turn out to change nothing, without a log entry.

An EVAL counts as a write even if its script only reads, and an entry for it would cost every member a disk write.

Just before it proposes writes, the leader executes likely candidates as reads (`redis/speculation.py`). If one of
them tries to write, the replies are dropped, and all enter the log in the same turn. Otherwise the replies wait for the
next read round. This is linearizable for the same reason as reading ahead (`reads.py`): the state had all committed and
announced entries, and a quorum has confirmed after the requests arrived that no newer leader existed.

A follower's `Forward` confirms that as well as its read index request does. So if the follower and the leader are a
quorum, its replies leave at once.

The requests have passed all checks for writes by then: owner, locks and admission.
"""

from collections.abc import Callable, Sequence
from itertools import filterfalse
from typing import Final

from raftkv.commands.command import READ
from raftkv.commands.failures import Failure
from raftkv.commands.replies import Reply
from raftkv.machine.interface import IN_DATABASE_0
from raftkv.replica.forwarding.remote_replies import RemoteResponder, confirms_leader
from raftkv.replica.guards import Guards
from raftkv.replica.part import ReplicaContext
from raftkv.replica.request import INTERNAL, OwnResponder, Request, answer, join
from raftkv.replica.system.stored_replies import is_longer

_ENCODED_GROWTH_MAX: Final = 32
"""A number in an array counts 1 for `is_longer`, and takes up to this many bytes in RESP."""


class SpeculativeReads:
    """The leader's filter that executes writes as reads, before they would enter the log."""

    def __init__(
        self, replica_context: ReplicaContext, guards: Guards, has_deadline_passed: Callable[[], bool]
    ) -> None:
        self._has_deadline_passed = has_deadline_passed
        self._replica_context = replica_context
        self._guards = guards
        self._state = replica_context.state
        self._speculation = replica_context.state.machine.inspection_part.speculation

    def take(self, requests: list[Request]) -> list[Request]:
        """Take over the writes that need no entry, and return the others."""
        mark = self._guards.begin_speculation()
        is_candidate = self._speculation.is_candidate
        candidates = [request for request in requests if is_candidate(request.commands)]
        if not candidates or not self._is_state_current():
            return requests
        confirmed = list(filter(self._confirms_leader, candidates))
        unconfirmed = list(filterfalse(self._confirms_leader, candidates))
        self._replica_context.executing = candidates = confirmed + unconfirmed
        replies = self._read(candidates)
        self._replica_context.executing = ()
        if replies is None:
            self._guards.roll_back(mark)
            return requests
        self._answer(confirmed, unconfirmed, replies)
        taken = set(candidates)
        return [request for request in requests if request not in taken]

    def _is_state_current(self) -> bool:
        state = self._state
        return (
            state.applied == self._replica_context.node.commit_bound
            and not self._has_deadline_passed()  # only an entry can expire a key
            and state.system_machine.version == state.machine.version  # reads follow the newest version
        )

    def _read(self, requests: list[Request]) -> list[Reply] | None:
        """Execute the requests as reads, and return the replies. None: they need an entry after all."""
        state, meter = self._state, self._state.meter
        commands, databases = join(requests)
        context = state.read_context(databases)
        replies = None
        mark = meter.begin()
        with meter.contained("speculative read"):
            replies = self._speculation.read(context, commands)
        if replies is None or not self._can_be_sent(requests, replies):
            meter.end(mark, ())
            return None
        meter.end(mark, commands, replies)
        return replies

    def _can_be_sent(self, requests: list[Request], replies: list[Reply]) -> bool:
        """Whether forwarded requests can get these replies in a message. A follower can get a larger reply only by
        applying an entry."""
        is_forwarded = any(request.responder.remote for request in requests)
        return not (
            is_forwarded and is_longer(replies, self._replica_context.settings.message_bytes_max // _ENCODED_GROWTH_MAX)
        )

    def _confirms_leader(self, request: Request) -> bool:
        sender, node = request.responder, self._replica_context.node
        return isinstance(sender, RemoteResponder) and confirms_leader(node, sender.member, sender.forward)

    def _answer(self, confirmed: list[Request], unconfirmed: list[Request], replies: list[Reply]) -> None:
        """Answer the requests whose `Forward` has confirmed this leader. The others wait for a read round."""
        pending = self._replica_context.pending
        if confirmed:
            pending.writes.on_answered(confirmed)
            answer(confirmed, replies)
        if unconfirmed:
            held = _HeldReplies(
                self._replica_context, unconfirmed, replies[sum(request.admitted for request in confirmed) :]
            )
            since_ms = min(request.since_ms for request in unconfirmed)
            pending.reads.add(Request(READ, [], IN_DATABASE_0, 0, held, INTERNAL, since_ms=since_ms, has_client=False))


class _HeldReplies(OwnResponder):
    """The replies of speculative reads, which are held until a read round of the same term has confirmed them."""

    def __init__(self, replica_context: ReplicaContext, requests: list[Request], replies: list[Reply]) -> None:
        self.requests = requests
        self._replica_context = replica_context
        self._replies = replies
        self._term = replica_context.node.term

    def on_replies(self, replies: list[Reply], start: int, stop: int) -> None:
        self._on_read_index()

    def on_encoded(self, replies: Sequence[bytes]) -> None:
        self._on_read_index()

    def _on_read_index(self) -> None:
        if self._replica_context.node.term == self._term:
            self._replica_context.pending.writes.on_answered(self.requests)
            answer(self.requests, self._replies)
        else:
            self._requeue()

    def on_redirect(self, leader_id: int) -> None:
        self._requeue()

    def on_failed(self, error: Failure) -> None:
        for request in self.requests:
            request.responder.on_not_done(error)

    def _requeue(self) -> None:
        self._replica_context.requeue_allowed(self.requests)
        self._replica_context.ask_turn()
