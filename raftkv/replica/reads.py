"""Linearizable reads, on the leader and on the other members.

A GET must see every write that was acknowledged before it arrived. A member's state alone cannot ensure that: a
follower may be behind, and a leader may be deposed without knowing it. So a read waits until a quorum has confirmed the
leader, and until the member has applied the *read index*, which covers all those writes.

**On the leader** (`LeaderReads`)::

    waiting  --round begins-->  in the round  --a quorum answers-->  confirmed  --applied-->  answered
                                     '--read ahead, if applied already--'

Reads that arrive during a round (`raft/reads.py`) wait for the next one. `pace.py` says when it begins.

While a round is in flight, the leader *reads ahead*: it looks up the answers, and keeps them until the round is
confirmed. That is as good as reading afterwards, because the state was read after the commands had arrived, at or
after their read index. If the round fails, the answers are dropped. So reading overlaps with the round trip.

With a lease there is no round. The leader looks up the answers, and then asks the clock whether the lease still holds.
If it does not, a round begins.

A confirmed read may be answered even after this member has stepped down. It certainly led after the read had arrived,
and the client could have seen exactly this state then.

**On the other members** (`FollowerReads`), from their own state (thesis, section 6.4)::

    waiting  --read index request-->  asked  --the read index-->  confirmed  --applied up to there-->  answered

The waiting reads share one read index request, so any number of them costs the leader one place in a read round, and no
reading. Reads that arrive later wait for the next request: the answer to one that was sent before a read had arrived
would not cover the writes in between. If the follower and the leader are a quorum, the leader answers without a round.

A read index request is a READ without commands. So it travels, is repeated and waits for a leader like any other read.
If it fails, its reads have failed.

**Deadlines.** Reads that may show something whose deadline has passed wait for an entry that tells the machine the time
(`log_time.py`). The leader does not know the keys of another member's reads. So an answer without a round has the
leader's time, and the follower looks at the keys. If they need the entry, it asks again, and takes a round.

**Announced entries** may be acknowledged before the leader has committed them (`raft/follower_commit.py`). So a round
also waits until it knows which of them are committed, and reads ahead only from a state that has them all. Without a
round, the read index includes them all. They may bring deadlines that have passed, so those are checked afterwards.
"""

from collections import deque
from collections.abc import Callable, Mapping, Sequence
from typing import Final

import msgspec

from raftkv.commands.command import Kind
from raftkv.commands.failures import DIVERGED, Failure
from raftkv.commands.replies import Reply
from raftkv.errors import Fatal
from raftkv.machine.envelope import transaction_in, transaction_positions
from raftkv.machine.interface import IN_DATABASE_0, ReadContext
from raftkv.machine.meter import READ_ROUND
from raftkv.machine.return_values import checked_replies, internal_error
from raftkv.raft.follower_commit import is_settled
from raftkv.raft.reads import ROUND_PATIENCE_MS
from raftkv.raft.state import LEADER
from raftkv.replica.admission import read_one_by_one
from raftkv.replica.expiry_entries import ExpiryEntries
from raftkv.replica.pace import ReadPace
from raftkv.replica.part import ReplicaContext
from raftkv.replica.read_index import BarrierResponder
from raftkv.replica.request import INTERNAL, Request, RequestBatch, answer, by_age, join, part_ids, prepare

ROUND_WEIGHT_MAX: Final = 4 * 1024 * 1024
"""The maximum weight of the reads of one round, if it has several (`Request.weight`). All reads of a round are answered
together, and no other client is served meanwhile."""

UNANSWERED_MAX: Final = 3
"""The most read index requests that a member near its leader has in flight when answers are late. Usually it has
one."""


class _Round(msgspec.Struct, eq=False):
    """A read round, and the reads that wait for it.

    number: the round's number in `raft/reads.py`. None: the leader holds a lease, and asks no quorum.
    announced: the highest announced index at its beginning.
    unchecked_ms: the running time up to which deadlines must be checked after applying those entries. 0: no check.
    replies: the answers, if they were read ahead.
    """

    requests: list[Request]
    read_index: int
    term: int
    number: int | None
    began_ms: int
    began_ns: int
    announced: int
    unchecked_ms: int
    replies: list[Reply] | None = None


class LeaderReads:
    """The reads that the leader serves, from the beginning of their round to their replies."""

    def __init__(self, replica_context: ReplicaContext, expiry: ExpiryEntries, reader: ReadExecutor) -> None:
        self.rounds: deque[_Round] = deque()
        """The rounds in flight, oldest first."""

        self.confirmed: deque[_Round] = deque()
        """The rounds that are confirmed, and wait until their read index is applied."""

        self.awaits_clock = False
        """Whether answers were just read by lease, so that a turn has to look at the clock before they are sent."""

        self._replica_context = replica_context
        self._node = replica_context.node
        self._state = replica_context.state
        self._pending = replica_context.pending
        self._expiry = expiry
        self._reader = reader

    # ---- beginning

    @property
    def may_begin(self) -> bool:
        """Whether the next round may begin."""
        reads = self._pending.reads
        if not reads.is_ready:
            return False
        in_flight = len(self.rounds) + len(self.confirmed)
        return not in_flight or reads.pace.allows(in_flight, self._node.now_ms)

    def begin(self) -> None:
        """Begin a round for the waiting reads. Call this only if `may_begin`."""
        node, time, reads = self._node, self._state.time, self._pending.reads
        requests = reads.take(ROUND_WEIGHT_MAX)
        if not requests:
            return

        # Only an entry can expire a key. If these reads could find an expired one, they wait for such an entry.
        read_index, self._expiry.read_ms = node.log.commit, node.now_ms
        if self._expiry.has_deadline_passed and (deadline_ms := self._reader.awaited_ms(requests, time.now_ms)):
            read_index = self._expiry.index_after(deadline_ms)

        began_ns = self._state.meter.begin_long()
        has_lease = node.lease_from_ms is not None and node.holds_lease
        number = None if has_lease else node.begin_read_round()
        announced, unchecked_ms = (
            node.announcements.highest,
            time.now_ms if self._replica_context.lacks_announced else 0,
        )
        self.rounds.append(
            _Round(requests, read_index, node.term, number, node.now_ms, began_ns, announced, unchecked_ms)
        )
        reads.on_begun(requests, node.now_ms)

    def without_round(self) -> tuple[int, int]:
        """The answer to a read index request that needs no round: the read index, and `ForwardReply.time_ms`."""
        self._expiry.read_ms = self._node.now_ms
        may_miss_deadline = self._expiry.has_deadline_passed or self._replica_context.lacks_announced
        return self._node.commit_bound, self._state.time.now_ms if may_miss_deadline else 0

    # ---- in flight

    def settle(self) -> None:
        """Move the confirmed rounds from `rounds` to `confirmed`. If leadership was lost, their reads are retried."""
        node, rounds = self._node, self.rounds
        self.awaits_clock = False
        while rounds:
            oldest = rounds[0]
            # The numbers of rounds begin again with each leadership, so only rounds of this one may be compared.
            if node.role is not LEADER or node.term != oldest.term:
                self._pending.requeue(rounds.popleft().requests)
                continue

            # The lease may have ended before the answers were read, so a quorum must confirm them after all.
            if oldest.number is None and oldest.replies is not None and not node.holds_lease:
                oldest.number = node.begin_read_round()
            is_confirmed = (
                oldest.replies is not None if oldest.number is None else node.confirmed_round >= oldest.number
            )
            if not is_confirmed:
                return

            # A follower may have acknowledged the writes of an announced entry, and the reads must not miss them.
            if oldest.announced > oldest.read_index:
                assert oldest.number is not None  # a leader with leases announces nothing
                if not is_settled(node, oldest.announced, oldest.number):
                    return
                oldest.read_index = max(oldest.read_index, min(oldest.announced, node.log.commit))
            self._state.meter.note(READ_ROUND, oldest.began_ns)
            self._pending.reads.pace.on_confirmed(oldest.began_ms, node.now_ms)
            self.confirmed.append(rounds.popleft())

    def serve(self) -> None:
        """Answer the confirmed reads, and read ahead for those in flight."""
        if self.rounds:
            self.settle()
        applied = self._state.applied
        while self.confirmed and self.confirmed[0].read_index <= applied:
            done = self.confirmed.popleft()
            if done.replies is None and self._misses_deadline(done):
                self._wait_for_time(done)
                continue
            self._pending.reads.on_answered(done.requests)
            answer(done.requests, self._reader.read_requests(done.requests) if done.replies is None else done.replies)

        for each in self.rounds:
            if each.replies is None and each.read_index <= applied and each.announced <= applied:
                if self._misses_deadline(each):
                    continue
                each.replies = self._reader.read_requests(each.requests)
                self.awaits_clock = self.awaits_clock or each.number is None
                prepare(each.requests, each.replies)

    def _misses_deadline(self, round_: _Round) -> bool:
        """Whether announced entries have brought a deadline that had passed when the round began."""
        return self._reader.needs_time(round_.requests, round_.unchecked_ms) and self._expiry.has_deadline_passed

    def _wait_for_time(self, round_: _Round) -> None:
        """Let a confirmed round wait for an entry that tells the machine the time."""
        self._replica_context.ask_turn()
        if self._replica_context.may_propose and self._node.term == round_.term:
            round_.read_index = self._expiry.index_after(round_.unchecked_ms)
            self.confirmed.appendleft(round_)
        else:
            self._pending.requeue(round_.requests)

    def give_up_older_than(self, since_ms: int) -> list[Request]:
        """Give up the reads that arrived before `since_ms`, and return them, whether they wait for the quorum or for
        the read index."""
        late: list[Request] = []
        for rounds in (self.rounds, self.confirmed):
            for each in list(rounds):
                too_late, each.requests = by_age(each.requests, since_ms)
                if too_late:
                    late += too_late
                    each.replies = None  # they no longer fit the requests
                if not each.requests:
                    rounds.remove(each)
        self.awaits_clock = self.awaits_clock and bool(self.rounds)
        return late


class ReadExecutor:
    """The caller of the state machine's `handle_read`, on any member. It does not check that the state is current."""

    def __init__(self, replica_context: ReplicaContext) -> None:
        self._replica_context = replica_context
        self._machine = replica_context.state.machine
        self._admission = replica_context.admission
        self._time = replica_context.state.time
        self._report = replica_context.report
        self._meter = replica_context.state.meter

    def awaited_ms(self, requests: Sequence[Request], now_ms: int) -> int:
        """The running time that an entry must reach before these reads, which have arrived by `now_ms`, may be
        answered. 0: they need no further entry."""
        # A read without commands names no keys, so it waits for all deadlines. Only a `ReadBarrier` waits for none.
        if not all(request.commands for request in requests):
            reads = [request for request in requests if not isinstance(request.responder, BarrierResponder)]
            if len(reads) == len(requests):
                return now_ms
            return self.awaited_ms(reads, now_ms) if reads else 0

        awaited_ms = self._machine.inspection_part.last_deadline_ms(*join(requests), now_ms)
        if awaited_ms is None:
            return now_ms
        return awaited_ms if awaited_ms > self._time.applied_ms else 0

    def needs_time(self, requests: Sequence[Request], time_ms: int) -> bool:
        """Whether the applied state may show these reads something whose deadline is at or before `time_ms`."""
        if time_ms <= self._time.applied_ms or not self._time.has_deadline_until(time_ms):
            return False
        return self.awaited_ms(requests, time_ms) > 0

    def read_requests(self, requests: list[Request]) -> list[Reply]:
        """Answer the reads of one round. They share one limit of work, so a very long one is answered alone. Otherwise
        the others would get an error. Reads for another group, or of locked keys, are taken out of `requests`."""
        replica_context = self._replica_context
        if replica_context.owner_check is not None:
            replica_context.owner_check.check_reads(requests)
            replica_context.executing = requests
            self._meter.parts = part_ids(requests)
        if len(requests) > 1 and requests[0].weight > ROUND_WEIGHT_MAX:
            replies = self.read(*join(requests[:1])) + self.read(*join(requests[1:]))
        else:
            replies = self.read(*join(requests))
        replica_context.executing = self._meter.parts = ()
        return replies

    def read(self, commands: list[list[bytes]], databases: Mapping[int, int]) -> list[Reply]:
        """Execute reads on the applied state, and return their replies."""
        if self._replica_context.is_outvoted:
            return [DIVERGED] * len(commands)
        context = self._replica_context.state.read_context(databases)
        handle = self._handle if self._machine.has_transactions else self._handle_unwrapped
        if self._admission.version_check is None and not self._admission.arguments.concern(commands):
            return handle(context, commands)
        return self._admission.read_admitted(handle, context, commands)

    def _handle_unwrapped(self, context: ReadContext, commands: list[list[bytes]]) -> list[Reply]:
        """Like `_handle`, for a machine that does not execute transactions itself."""
        if not transaction_positions(commands):
            return self._handle(context, commands)
        transaction = transaction_in(commands[0])
        if transaction is None or len(commands) > 1:
            return read_one_by_one(self._handle_unwrapped, context, commands)
        self._meter.add_calls(commands)
        return [self._handle(msgspec.structs.replace(context, databases=transaction.databases), transaction.commands)]

    def _handle(self, context: ReadContext, commands: list[list[bytes]]) -> list[Reply]:
        """Call `handle_read`. If it raises, repeat each command alone, so that only the faulty one gets an error."""
        mark = self._meter.begin()
        try:
            replies = checked_replies("handle_read", self._machine.handle_read(context, commands), len(commands))
        except Fatal, MemoryError:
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
    """The reads that a follower or learner serves from its own state, once it has applied their read index."""

    def __init__(self, replica_context: ReplicaContext, reader: ReadExecutor) -> None:
        self.answered = 0
        """How many reads were answered here since the start."""

        self.waiting = RequestBatch(ReadPace())
        """Reads for which no read index request was sent yet."""

        self.asked: list[ReadIndexRequest] = []
        """The read index requests in flight."""

        self.confirmed: deque[ReadIndexRequest] = deque()
        """The answered read index requests, whose reads wait until that index is applied."""

        self._needs_round = False
        """Whether the next read index request must take a read round (`ReadIndexRequest.needs_round`)."""

        self._replica_context = replica_context
        self._node = replica_context.node
        self._state = replica_context.state
        self._reader = reader

    @property
    def wants_turn(self) -> bool:
        """Whether a read index request can be sent now."""
        waiting = self.waiting
        if not waiting.is_ready:
            return False
        in_flight, now_ms = len(self.asked) + len(self.confirmed), self._node.now_ms
        if not in_flight or waiting.pace.allows(in_flight, now_ms):
            return True
        # The request or its answer may be lost. TCP notices that at once if a packet follows, otherwise after 200 ms.
        return 0 < len(self.asked) < UNANSWERED_MAX and now_ms - self.asked[-1].asked_ms >= ROUND_PATIENCE_MS

    def take(self, request: Request) -> None:
        self.waiting.on_arrived(request)

    def requeue(self) -> list[Request]:
        """Give back the reads for which no read index request was sent yet. This member leads now, or sends its reads
        to the leader again."""
        return self.waiting.take_all()

    def ask(self, to_leader: RequestBatch) -> None:
        """Add a read index request for the waiting reads to the batch that goes to the leader."""
        requests, now_ms = self.waiting.take(ROUND_WEIGHT_MAX), self._node.now_ms
        if requests:
            needs_round = self._needs_round or (self._node.commits_on_sync and self._is_sync_late)
            self.asked.append(ReadIndexRequest(self, requests, now_ms, needs_round=needs_round))
            self._needs_round = self._needs_round and self.waiting.clients > 0
            to_leader.add(Request(Kind.READ, [], IN_DATABASE_0, 0, self.asked[-1], INTERNAL, since_ms=now_ms))
            self.waiting.on_begun(requests, now_ms)

    def on_answered(self, index_request: ReadIndexRequest, read_index: int) -> None:
        self.asked.remove(index_request)
        self._state.meter.note(READ_ROUND, index_request.began_ns)
        self.waiting.pace.on_confirmed(index_request.asked_ms, self._node.now_ms)
        index_request.read_index = read_index
        if index_request.requests:
            self.confirmed.append(index_request)

    def on_own_answer(self, index_request: ReadIndexRequest) -> None:
        """This member has become the leader, and has answered its own request. So the read index is applied."""
        self.on_answered(index_request, self._state.applied)

    def on_failed(self, index_request: ReadIndexRequest, tell: Callable[[Request], None]) -> None:
        self.asked.remove(index_request)
        for request in index_request.requests:
            tell(request)

    def serve(self) -> None:
        """Answer the reads whose read index this member has applied."""
        while self.confirmed and self.confirmed[0].read_index <= self._state.applied:
            index_request = self.confirmed.popleft()
            requests = index_request.requests
            if self._reader.needs_time(requests, index_request.time_ms):
                self._retry_with_round(requests)
                continue
            self.waiting.on_answered(requests)
            for request in requests:
                self.answered += request.clients
            answer(requests, self._reader.read_requests(requests))
        if self._node.role is LEADER:  # this member was elected since it asked, so some reads must ask again
            self._replica_context.pending.reads.add_all(self.requeue())
        if self.wants_turn:
            self._replica_context.ask_turn()

    def retry_uncommitted(self) -> None:
        """Retry the reads whose read index is an announced entry that this member cannot commit soon. After a change of
        the term, the log may never get that long. If its own sync is late, they take a round, which needs no disk.
        Only an answer with `time_ms` can name an announced entry."""
        node = self._node
        for index_request in [each for each in self.confirmed if each.read_index > node.log.commit]:
            if index_request.term != node.term:
                self.confirmed.remove(index_request)
                self._replica_context.pending.requeue(index_request.requests)
            elif index_request.time_ms and self._is_sync_late:
                self.confirmed.remove(index_request)
                self._retry_with_round(index_request.requests)

    @property
    def _is_sync_late(self) -> bool:
        return self._node.awaited_write_age_ms >= ROUND_PATIENCE_MS

    def _retry_with_round(self, requests: list[Request]) -> None:
        self._needs_round = True
        self.waiting.add_all(requests)

    def give_up_older_than(self, since_ms: int) -> list[Request]:
        """Give up the reads that arrived before `since_ms`, and return them."""
        late = self.waiting.take_older_than(since_ms)
        for index_request in (*self.asked, *self.confirmed):
            too_late, index_request.requests = by_age(index_request.requests, since_ms)
            late += too_late
        self.confirmed = deque(index_request for index_request in self.confirmed if index_request.requests)
        return late


class ReadIndexRequest:
    """A follower's read index request: the `Responder` that gets the answer, and the reads that wait for it.

    needs_round: whether it must take a read round, whose read index is committed, and covers all deadlines that have
        passed.
    read_index, time_ms: the answer (`ForwardReply`).
    """

    resp3 = False
    remote = False
    readonly = True
    read_index = time_ms = 0

    def __init__(self, reads: FollowerReads, requests: list[Request], asked_ms: int, *, needs_round: bool) -> None:
        self.requests = requests
        self.asked_ms = asked_ms
        self.began_ns = reads._state.meter.begin_long()
        self.term = reads._node.term
        self.needs_round = needs_round
        self._reads = reads

    def on_replies(self, replies: list[Reply], start: int, stop: int) -> None:
        self._reads.on_own_answer(self)

    def on_encoded(self, replies: Sequence[bytes]) -> None:
        self._reads.on_answered(self, int(replies[0]))

    def on_redirect(self, leader_id: int) -> None:
        self._reads.on_failed(self, lambda request: request.responder.on_redirect(leader_id))

    def on_not_done(self, error: Failure) -> None:
        self._reads.on_failed(self, lambda request: request.responder.on_not_done(error))

    def on_unknown(self, error: Failure) -> None:
        self._reads.on_failed(self, lambda request: request.responder.on_not_done(error))
