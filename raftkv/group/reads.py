"""Linearizable reads, on the leader and on the other members.

**On the leader** (`LeaderReads`)::

    waiting  --round begins-->  in the round  --a quorum answers-->  confirmed  --applied-->  answered
                                     '--read ahead, if applied already--'

One read round (`raft/reads.py`) is in flight at a time. Reads that arrive meanwhile wait for the next round, which
begins when the confirmed reads are answered and their clients have come back (`request.py`).

While the round is in flight, the leader *reads ahead*: it looks up the answers, and keeps them until the round is
confirmed. That is as good as reading afterwards, because the state was read after the commands had arrived, at or
after their read index. If the round fails, nobody sees the answers. So the time of the round trip is used.

With a lease there is no round. The leader looks up the answers, and then asks the clock whether the lease still holds.
If it does not, a round begins.

A confirmed read may be answered even after this member has stepped down. It certainly led after the read had arrived,
and the client could have seen exactly this state then.

**On the other members** (`FollowerReads`), from their own state (thesis, section 6.4)::

    waiting  --question sent-->  asked  --answer: the read index-->  confirmed  --applied up to there--> answered

The waiting reads share one question, so any number of them costs the leader one place in a read round, and no reading.
One question is in flight at a time. Reads that arrive meanwhile wait for the next one: the answer to a question that
was asked before a read had arrived would not cover the writes in between.

The question is a READ request without commands. So it travels, is repeated and waits for a leader like any other read.
If it fails, its reads have failed.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from raftkv.commands.command import Kind
from raftkv.commands.replies import Error, Reply
from raftkv.errors import Fatal
from raftkv.group.admission import read_one_by_one
from raftkv.group.callbacks import internal_error
from raftkv.group.part import ReplicaContext
from raftkv.group.proposer import Proposer
from raftkv.group.request import Request, RequestBatch, answer, by_age, join, prepare
from raftkv.group.state import ReplicatedState
from raftkv.machine.interface import IN_DATABASE_0, ReadContext
from raftkv.machine.meter import READ_ROUND
from raftkv.raft.state import Role

ROUND_WEIGHT_MAX: Final = 4 * 1024 * 1024
"""The weight of the reads of one round, if it has several (`Request.weight`). All reads of a round are answered
together, and nobody else is served meanwhile."""


class LeaderReads:
    def __init__(self, group: ReplicaContext, proposer: Proposer, reader: ReadExecutor) -> None:
        self.requests: list[Request] = []
        """The reads in the round in flight. Empty: there is no round."""

        self.confirmed: deque[tuple[int, list[Request], list[Reply] | None]] = deque()
        """(read index, reads, their answers if they were read ahead)"""

        self._node = group.node
        self._state = group.state
        self._pending = group.pending
        self._proposer = proposer
        self._reader = reader
        self._ahead: list[Reply] | None = None
        """The answers that were read ahead for the reads in the round."""

        self.awaits_clock = False
        """Whether the answers were read by lease, so that a turn has to look at the clock before they are sent."""

        self._term = 0
        self._number: int | None = 0
        """The number of the round. None: the leader holds a lease."""

        self._read_index = 0
        self._began_ns = 0

    # ---- beginning

    @property
    def may_begin(self) -> bool:
        """Whether the next round may begin. Confirmed reads are answered first, as with writes."""
        reads = self._pending.reads
        return not self.requests and not self.confirmed and reads.clients >= reads.expected

    def begin(self) -> None:
        """Begin a round for the waiting reads. Call this only if `may_begin`."""
        node = self._node
        self.requests = self._pending.reads.take(ROUND_WEIGHT_MAX)
        if not self.requests:
            return
        self._read_index = node.log.commit
        deadline_ms = self._state.time.deadline_due()
        if deadline_ms is not None:
            self._read_index = self._proposer.index_after(deadline_ms)
        self._term = node.term
        self._began_ns = self._state.meter.begin_long()
        has_lease = node.lease_from_ms is not None and node.holds_lease
        self._number = None if has_lease else node.begin_read_round()

    # ---- in flight

    def settle(self) -> None:
        """See whether the round in flight is confirmed. If leadership was lost, its reads are tried again."""
        node = self._node
        # The numbers of rounds begin again with each leadership, so only rounds of this one may be compared.
        is_lost = node.role is not Role.LEADER or node.term != self._term
        if self.awaits_clock and not is_lost and not node.holds_lease:
            self._number = node.begin_read_round()
            self.awaits_clock = False
        if is_lost:
            self._pending.requeue(self.requests)
        elif self.awaits_clock or (self._number is not None and node.confirmed_round >= self._number):
            self._state.meter.note(READ_ROUND, self._began_ns)
            self.confirmed.append((self._read_index, self.requests, self._ahead))
        else:
            return
        self.requests, self._ahead, self.awaits_clock = [], None, False

    def serve(self) -> None:
        """Answer the confirmed reads, and read ahead for those in the round."""
        if self.requests:
            self.settle()
        while self.confirmed and self.confirmed[0][0] <= self._state.applied:
            _, requests, replies = self.confirmed.popleft()
            self._pending.reads.on_answered(requests)
            answer(requests, self._reader.read_requests(requests) if replies is None else replies)
        if self.requests and self._ahead is None and self._read_index <= self._state.applied:
            self._ahead = self._reader.read_requests(self.requests)
            self.awaits_clock = self._number is None
            prepare(self.requests, self._ahead)

    def give_up_older_than(self, since_ms: int) -> list[Request]:
        """Give up the reads that arrived before `since_ms`, and return them, whether they wait for the quorum or for
        the read index."""
        late, rest = by_age(self.requests, since_ms)
        if late:  # the answers no longer fit the requests
            self.requests, self._ahead, self.awaits_clock = rest, None, False
        for position, (read_index, requests, _) in enumerate(self.confirmed):
            too_late, rest = by_age(requests, since_ms)
            if too_late:
                self.confirmed[position] = (read_index, rest, None)
                late += too_late
        return late


class ReadExecutor:
    def __init__(self, group: ReplicaContext) -> None:
        self._machine = group.state.machine
        self._admission = group.admission
        self._time = group.state.time
        self._report = group.report
        self._meter = group.state.meter

    def read_requests(self, requests: Sequence[Request]) -> list[Reply]:
        """Answer the reads of one round. They share one limit of work, so a very long one is answered alone. Otherwise
        the others would get an error."""
        if len(requests) > 1 and requests[0].weight > ROUND_WEIGHT_MAX:
            return self.read(*join(requests[:1])) + self.read(*join(requests[1:]))
        return self.read(*join(requests))

    def read(self, commands: list[list[bytes]], databases: Mapping[int, int]) -> list[Reply]:
        context = ReadContext(self._time.now_ms, databases, self._time.applied_date_ahead_ms)
        if self._admission.version_check is None:
            return self._handle(context, commands)
        return self._admission.read_admitted(self._handle, context, commands)

    def _handle(self, context: ReadContext, commands: list[list[bytes]]) -> list[Reply]:
        mark = self._meter.begin()
        try:
            replies = self._machine.handle_read(context, commands)
        except (Fatal, MemoryError):
            raise
        except Exception as error:
            self._meter.end(mark, ())
            if len(commands) == 1:
                self._report("read", error)
                return [internal_error(commands[0], error)]
        else:
            self._meter.end(mark, commands, replies)
            return replies
        return read_one_by_one(self._handle, context, commands)


class FollowerReads:
    def __init__(self, state: ReplicatedState) -> None:
        self.answered = 0
        """How many reads were answered here since the start."""

        self._state = state
        self.waiting = RequestBatch()
        """Reads for which no question was asked yet."""

        self.asked: _Question | None = None
        """The question that is in flight."""

        self.confirmed: deque[tuple[int, list[Request]]] = deque()

    @property
    def wants_turn(self) -> bool:
        """Whether a question can be asked now."""
        waiting = self.waiting
        return self.asked is None and not self.confirmed and waiting.clients >= waiting.expected

    def take(self, request: Request) -> None:
        self.waiting.add(request)

    def requeue(self) -> list[Request]:
        """Give back the reads for which no question was asked yet. This member leads now, or sends its reads to the
        leader again."""
        return self.waiting.take_all()

    def ask(self, now_ms: int, questions: RequestBatch) -> None:
        """Add the question for the waiting reads to `questions`. It goes to the leader."""
        requests = self.waiting.take(ROUND_WEIGHT_MAX)
        if requests:
            self.asked = _Question(self, requests)
            questions.add(Request(Kind.READ, [], IN_DATABASE_0, 0, self.asked, now_ms))

    def on_answered(self, question: _Question, read_index: int) -> None:
        self.asked = None
        if question.requests:
            self.confirmed.append((read_index, question.requests))

    def on_own_answer(self, question: _Question) -> None:
        """This member leads by now, and has applied the read index."""
        self.on_answered(question, self._state.applied)

    def on_failed(self, question: _Question, tell: Callable[[Request], None]) -> None:
        self.asked = None
        for request in question.requests:
            tell(request)

    def take_answerable(self) -> list[Request]:
        """Take the reads that may be answered from the present state."""
        if not self.confirmed or self.confirmed[0][0] > self._state.applied:
            return []
        _, requests = self.confirmed.popleft()
        self.waiting.on_answered(requests)
        for request in requests:
            self.answered += request.clients
        return requests

    def give_up_older_than(self, since_ms: int) -> list[Request]:
        """Give up the reads that arrived before `since_ms`, and return them."""
        late = self.waiting.take_older_than(since_ms)

        def keep(requests: list[Request]) -> list[Request]:
            too_late, rest = by_age(requests, since_ms)
            late.extend(too_late)
            return rest

        if self.asked is not None:
            self.asked.requests = keep(self.asked.requests)
        self.confirmed = deque((index, kept) for index, requests in self.confirmed if (kept := keep(requests)))
        return late


class _Question:
    """A question for the read index: the `Responder` that gets the answer, and the reads that wait for it."""

    resp3 = False
    remote = False
    readonly = True

    def __init__(self, reads: FollowerReads, requests: list[Request]) -> None:
        self.requests = requests
        self._reads = reads

    def on_replies(self, replies: list[Reply], start: int, stop: int) -> None:
        self._reads.on_own_answer(self)

    def on_encoded(self, replies: Sequence[bytes]) -> None:
        self._reads.on_answered(self, int(replies[0]))

    def on_redirect(self, leader_id: int) -> None:
        self._reads.on_failed(self, lambda request: request.responder.on_redirect(leader_id))

    def on_not_done(self, error: Error) -> None:
        self._reads.on_failed(self, lambda request: request.responder.on_not_done(error))

    def on_unknown(self, error: Error) -> None:
        self._reads.on_failed(self, lambda request: request.responder.on_not_done(error))
