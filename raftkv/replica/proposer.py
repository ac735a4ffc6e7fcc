"""Proposals: how the leader turns waiting writes into log entries, and how it learns their outcome.

A write such as SET is answered when its entry is committed and applied. Each entry costs a disk write and a round trip,
so **the next entry** takes all waiting writes, or the short ones if that is too much. It is proposed when its pace
allows (`pace.py`), and when all committed entries are answered: the clients of those entries may come back with their
next requests. `Proposer` also logs commands of its own, and empty entries, so that keys expire (`expiry_entries.py`)::

    waiting writes --> filters --> the leader's own commands in front --> one entry --> Raft core

A *filter* takes requests out of this path: it refuses them, answers them, or queues them elsewhere.

`Proposals` remembers each entry by (index, term), together with the requests that wait for it. After a failover,
another entry may take that index. So the outcome is decided when entries are *applied*, whoever leads by then:

- An entry with the same index and term is applied. It is ours, it has just been executed, and the replies are there.
- An entry of a higher term is applied at or before that index. Every later leader has that entry, so ours can never be
  committed. It was certainly not executed, and may be tried again.
- Neither happens for too long. The outcome is unknown.

So a deposed leader still answers its clients, and the first entry of a new leader settles everything that the old
leader has left.
"""

from collections import deque
from collections.abc import Callable, Sequence

import msgspec
from msgspec.structs import astuple

from raftkv.commands.failures import OUTCOME_UNKNOWN, TIMED_OUT_UNKNOWN, WRITE_TOO_SLOW, Failure
from raftkv.machine.batch import Batch, Origin, StreamPosition
from raftkv.machine.declared.machine import declared_machine
from raftkv.machine.interface import Waiter
from raftkv.raft.node import Node
from raftkv.replica.announcer import Announcer
from raftkv.replica.deferral import estimated_cost
from raftkv.replica.events import MessagesSkipped
from raftkv.replica.expiry_entries import ExpiryEntries
from raftkv.replica.forwarding.remote_replies import RemoteResponder
from raftkv.replica.guards import Guards
from raftkv.replica.moments import last_moment_of
from raftkv.replica.outcomes.executing import OutcomeExecutor
from raftkv.replica.pace import Pace
from raftkv.replica.part import Applied, Part, ReplicaContext, Tick
from raftkv.replica.parts.blocking.queue import WaitingQueue
from raftkv.replica.parts.eviction import Eviction
from raftkv.replica.request import LONG_WEIGHT, Request, apart, join
from raftkv.replica.speculation import SpeculativeReads
from raftkv.replica.state import CommandRange
from raftkv.replica.subscriber_updates import SubscriberUpdates
from raftkv.replica.system.commands import close_command
from raftkv.replica.system.machine_record import SET_VERSION
from raftkv.replica.write_checks import WriteChecks

_encode = msgspec.msgpack.Encoder().encode


class Proposer(Part):
    """The part of a leader that appends all entries with commands: clients' writes, the time, and system commands."""

    def __init__(
        self, replica_context: ReplicaContext, eviction: Eviction, waiting: WaitingQueue, announcer: Announcer
    ) -> None:
        super().__init__(replica_context)
        self.proposals = Proposals(
            replica_context.node, replica_context.pending.writes.pace, replica_context.settings.stall_ms_max
        )
        """Entries in the log whose outcome is not known yet."""

        self.expiry = ExpiryEntries(
            replica_context, lambda: self._append([], {}, [], system=False), self.proposals.waiting
        )
        self._node = replica_context.node
        self._state = replica_context.state
        self._time = replica_context.state.time
        self._pending = replica_context.pending
        self._limit = replica_context.entry_limit
        self._admission = replica_context.admission
        self._opens_session = replica_context.state.system_machine.opens_session
        self._eviction = eviction
        self._waiting = waiting
        self._announcer = announcer
        self._guards = Guards(replica_context)
        counting = replica_context.state.machine.inspection_part.subscribers
        self._subscribers = None if counting is None else SubscriberUpdates(replica_context, counting)
        self._outcomes: OutcomeExecutor | None = None
        if (
            machine := declared_machine(replica_context.state.machine)
        ) is not None and replica_context.state.outcomes is not None:
            self._outcomes = OutcomeExecutor(replica_context, machine, replica_context.state.outcomes)
        replica_context.write_filters += (
            WriteChecks(replica_context, lambda: (each.batch for each in self.proposals.waiting)).admit,
            # A WATCH, or a script that only reads, may need no entry. It is answered here, so all checks come first.
            SpeculativeReads(replica_context, self._guards, lambda: self.expiry.has_deadline_passed).take,
        )

    def on_lead(self) -> None:
        if self._outcomes is not None:
            self._outcomes.on_lead()
            self.wake()
        self.expiry.advance_time_if_due()

    def on_applied(self, applied: Applied) -> None:
        """Wake up if another entry must follow: for an outcome, or for the expired keys that this one has left."""
        if self._outcomes is not None and self._outcomes.is_due:
            self.wake()
        self.expiry.on_applied(applied)
        if self.expiry.backlog_ms:
            self.wake()

    def on_tick(self, tick: Tick) -> None:
        self.proposals.give_up_older_than(tick.timed_out_ms, self.replica_context.named(TIMED_OUT_UNKNOWN))
        self.wake()

    def poll(self) -> bool:
        """Propose evictions and the time, unless a client's write is about to carry them."""
        if self._outcomes is not None and self._outcomes.is_due and self.replica_context.may_propose:
            self.expiry.advance_time()
        if self.replica_context.may_propose and not self.expiry.rests:
            if self._eviction.next_deletion and not self._pending.writes.clients and not self.proposals.waiting:
                self._propose_deletions()
            self.expiry.poll()
        return self.expiry.backlog_ms > 0 and self.replica_context.may_propose

    def on_restored(self) -> None:
        """A snapshot has replaced entries that were never applied here, so their messages and replies are lost."""
        index, proposed = self._state.applied, self.proposals.waiting
        self.replica_context.links.message_order.last_event = index
        self.replica_context.events.append(
            MessagesSkipped(index, has_own=bool(proposed) and proposed[0].index <= index)
        )
        for request in self.proposals.on_skipped(self._state.applied):
            request.responder.on_unknown(self.replica_context.named(OUTCOME_UNKNOWN))

    @property
    def has_room(self) -> bool:
        """Whether another entry may be proposed now. Committed entries are answered first, because their clients come
        back with the next requests."""
        if (
            self._state.applied != self._node.log.commit
            or self._eviction.delays_writes
            or self.replica_context.views_are_behind
        ):
            return False
        if self.expiry.rest_end_ms and self.expiry.rests:
            return False
        if self._limit.weight and 2 * self.proposals.weight > self._limit.weight:
            return False
        in_flight, in_flight_max = len(self.proposals.waiting), self.replica_context.settings.proposals_inflight_max
        if not in_flight:
            return True
        writes = self._pending.writes
        if in_flight_max:
            is_allowed = in_flight < in_flight_max
        else:
            is_allowed = writes.pace.allows(in_flight, self._node.now_ms) and not self._needs_settled_sessions()
        return is_allowed and not self._waiting.could_be_overtaken(writes)

    def _needs_settled_sessions(self) -> bool:
        """Whether waiting requests can only be judged while no entry is in flight: RAFT.ONCE while writes are refused
        (`Admission`), and new sessions for which others have to be closed."""
        if not self._admission.has_system:
            return False
        commands = [argv for request in self._pending.writes if request.system for argv in request.commands]
        if commands and self._admission.concerns([]):
            return True
        if not any(map(self._opens_session, commands)):
            return False
        commands += [argv for each in self.proposals.waiting if each.batch.system for argv in each.batch.commands]
        return sum(map(self._opens_session, commands)) > self._state.system_machine.sessions.room

    def propose(self) -> None:
        """Put the waiting writes into the log. They are one entry, unless that would be too large or too much work."""
        writes = self._pending.writes
        if self._eviction.next_deletion and self._eviction.delays_writes and not self.proposals.waiting:
            self._propose_deletions()
        while writes.is_ready and self.has_room and self._state.applied >= self.replica_context.barrier_index:
            # While long requests have to wait, a stale estimate would let one pass as short.
            if writes.holds_long:
                writes.add_all(part for request in writes.take_all() for part in self._estimated_anew(request))
            if self._limit.weight:
                writes.add_all(self._limit.split(writes.take_all()))
            requests = writes.take(self._limit.weight or self.replica_context.settings.entry_bytes_max)
            if not requests:
                return
            self.propose_requests(requests)

    def _estimated_anew(self, request: Request) -> list[Request]:
        """Return `request` with its present cost, split by client if the cost has risen. It may look short only because
        its script had always been short when it arrived. A `Forward` with commands of several clients cannot be split,
        and stays short."""
        responder = request.responder
        is_mixed = isinstance(responder, RemoteResponder) and not responder.forward.is_of_one_client
        if is_mixed or request.weight > LONG_WEIGHT:
            return [request]
        if estimated_cost(self._state, request.commands, request.databases) <= request.cost:
            return [request]
        parts = apart(request)
        for part in parts:
            part.cost = estimated_cost(self._state, part.commands, part.databases)
        return parts

    def propose_requests(self, requests: list[Request]) -> None:
        """Put the writes of `requests` that pass all filters, if any, into one entry. The others are refused, queued
        elsewhere, or answered as speculative reads. The leader's own entries may precede and follow that entry."""
        for write_filter in self.replica_context.write_filters:
            if not (requests := write_filter(requests)):
                return

        # Evictions go in front of the writes. So do new subscriber counts, which the writes may read.
        is_settled = not self.proposals.waiting
        requests = self._with_subscriber_counts(self._with_evictions(requests))
        commands, databases = join(requests)

        system = self._admission.has_system and any(request.system for request in requests)
        if system and is_settled:  # an entry in flight could use the sessions that are closed
            self._make_room_for_sessions(commands)

        self._append(commands, databases, requests, system=system)
        self._hurry_followers_if_long(requests)
        self._pending.writes.on_begun(requests, self._node.now_ms)
        self.expiry.keep_up_with(commands, requests)

    def _with_evictions(self, requests: list[Request]) -> list[Request]:
        self._eviction.on_writing(requests)
        if self._eviction.next_deletion is None:
            return requests
        return self._after_own(self._eviction.take(self._node.now_ms), requests)

    def _with_subscriber_counts(self, requests: list[Request]) -> list[Request]:
        if self._subscribers is not None and self._subscribers.are_due:
            for update in self._subscribers.take(requests, (each.batch.commands for each in self.proposals.waiting)):
                requests = self._after_own(update, requests)
        return requests

    def _hurry_followers_if_long(self, requests: list[Request]) -> None:
        """If the entry is a single long request, have followers learn of its commit at once. Otherwise they would
        execute it after the leader, and clients would wait twice."""
        if len(requests) == 1 and requests[0].weight > LONG_WEIGHT:
            for peer in self._node.peers:
                self._node.on_asked(peer)

    def _make_room_for_sessions(self, commands: list[list[bytes]]) -> None:
        """If these commands open more sessions than there may be, close others before, in an entry of its own."""
        sessions = self._state.system_machine.sessions
        surplus = sum(map(self._opens_session, commands)) - sessions.room if len(commands) > sessions.room else 0
        if surplus > 0:
            waiting = {client.waiter.session for client in self._waiting.clients.values()}
            closed = sessions.giving_way(surplus, self._time.now_ms, waiting)
            if closed:
                self.propose_system([close_command(session_id) for session_id in closed])

    def _after_own(self, own: Request, requests: list[Request]) -> list[Request]:
        """Put the leader's request `own` before `requests`: into the same entry, or into an entry of its own if they
        fill one. Return the requests that are still to be proposed."""
        if (
            own.size_bytes + sum([request.weight for request in requests])
            < self.replica_context.settings.entry_bytes_max
        ):
            return [own, *requests]
        self._propose_own(own)
        return requests

    def _propose_deletions(self) -> None:
        self._propose_own(self._eviction.take(self._node.now_ms))

    def _propose_own(self, request: Request) -> None:
        self._append(request.commands, {}, [request], system=False)

    def serve_waiting(self) -> None:
        """Propose an empty entry if it can serve blocked clients, such as those of BLPOP, unless writes are about to do
        that."""
        writes = self._pending.writes
        if not (self.replica_context.may_propose and self.has_room) or writes.is_ready:
            return
        waiters = self._waiting.choose(self._node.log.last_index + 1, [], {})
        if waiters:
            self._append([], {}, [], system=False, waiters=waiters)

    def propose_system(self, commands: list[list[bytes]]) -> int:
        """Put commands for raftkv's own state into the log. No client may send them. Returns the index of their
        entry."""
        return self._append(commands, {}, [], system=True)

    def propose_alone(self, command: list[bytes], only_if: Callable[[Batch], bool] | None = None) -> bool:
        """Like `propose_system`, for a command that may take keys away. No entry follows until this one is applied. So
        the leader can judge each write by its state, and followers need not check. The entry serves no blocked client,
        because the clients of these keys are sent back as not served. Returns False if `only_if` rejects the batch."""
        return self.propose_record([command], only_if) > 0

    def propose_record(self, commands: list[list[bytes]], only_if: Callable[[Batch], bool] | None = None) -> int:
        """Like `propose_alone`, for the system commands around a machine record. Returns the index of their entry."""
        index = self.replica_context.barrier_index = self._append(
            commands, {}, [], system=True, waiters=[], only_if=only_if
        )
        self.replica_context.ask_turn()
        return index

    def _append(
        self,
        commands: list[list[bytes]],
        databases: dict[int, int],
        requests: list[Request],
        *,
        system: bool,
        waiters: list[Waiter] | None = None,
        only_if: Callable[[Batch], bool] | None = None,
    ) -> int:
        """Append an entry with `commands`, and remember that `requests` wait for it. Return its index, or 0 if
        `only_if` rejects the batch.

        waiters: the blocked clients that the entry may serve. None: the queue chooses them.
        """
        batch, ranges = self._new_batch(commands, databases, requests, waiters, system=system)
        if only_if is not None and not only_if(batch):
            return 0

        self._set_moment(batch)
        self._admission.mark_if_memory_is_full(batch)
        batch.guard = self._guards.take()
        if batch.origins or self.replica_context.links.message_order.unconfirmed:
            batch.published_before = self._published_before(requests)

        index = self._put_into_log(batch, requests)
        if batch.origins or batch.system:
            self._announcer.on_proposed(index, requests, is_system=batch.system)

        began_ns = self._state.meter.begin_long()
        earlier, term = self.proposals.waiting, self._node.term
        assert not earlier or (earlier[-1].term, earlier[-1].index) < (term, index), "proposals are in log order"
        earlier.append(Proposal(index, term, batch, requests, ranges, began_ns, self._node.now_ms))
        return index

    def _new_batch(
        self,
        commands: list[list[bytes]],
        databases: dict[int, int],
        requests: list[Request],
        waiters: list[Waiter] | None,
        *,
        system: bool,
    ) -> tuple[Batch, list[CommandRange]]:
        """Return the next batch, and the ranges of its commands whose replies the leader needs. The batch carries the
        time, the random seed and the blocked clients. If each member used its own, their states would differ."""
        time_ms = self._time.stamp()
        date_ms, lag_ms = time_ms + self._time.date_ahead_ms, self._time.date_lag_ms
        if waiters is None and self._waiting.clients:
            waiters = self._waiting.choose(self._node.log.last_index + 1, commands, databases)
        if waiters:
            system = system or any(waiter.session for waiter in waiters)
        origins, ranges = _origins_of(requests)
        seed = self.replica_context.random.getrandbits(63)
        return Batch(time_ms, seed, commands, databases, system, date_ms, waiters or [], origins, lag_ms), ranges

    def _set_moment(self, batch: Batch) -> None:
        """Give the batch a moment (`moments.py`): with several groups always, otherwise if its date implies a wrong
        one."""
        present_ms = batch.date_ms + self._state.context_lag_ms(batch.date_lag_ms)
        if self.replica_context.named_group:
            batch.moment_us = self.replica_context.moments.stamp(present_ms)
        elif present_ms != batch.date_ms:  # the archive must agree with stream IDs and TIME
            batch.moment_us = last_moment_of(present_ms)

    def _put_into_log(self, batch: Batch, requests: list[Request]) -> int:
        """Give the batch to the Raft core, and return its index. A batch that `_needs_outcome` is executed now, and
        logged with its outcome. Any other batch is logged as it is, without its empty last fields."""
        if self._outcomes is None or not self._needs_outcome(batch):
            return self._node.propose(_encode(astuple(batch)[: -1 if batch.published_before else -2]))
        chosen_for, index = self._node.log.last_index + 1, self._outcomes.append(batch, requests)
        if index != chosen_for:
            self._waiting.on_entry_moved(chosen_for, index)
        return index

    def _needs_outcome(self, batch: Batch) -> bool:
        """Whether the leader executes this batch of a `Machine` in advance, and logs its outcome. No batch may follow a
        machine record in flight: it would meet another schema, version or format than the leader has now."""
        waiting = self.proposals.waiting
        assert not (waiting and _has_record(waiting[-1].batch)), "nothing follows a machine record until it is applied"
        return self._state.system_machine.has_outcomes and not _has_record(batch)

    def _published_before(self, requests: list[Request]) -> list[StreamPosition]:
        """Return the positions of the Pub/Sub messages that must be delivered before those of this entry
        (`message_order.py`)."""
        own = self.replica_context.links.message_order.unconfirmed
        responders = [request.responder for request in requests]
        positions = (each.published_before if isinstance(each, RemoteResponder) else own for each in responders)
        return [*filter(None, dict.fromkeys(positions))]


def _has_record(batch: Batch) -> bool:
    return batch.system and batch.outcome is None and any(argv[:1] == [SET_VERSION] for argv in batch.commands)


def _origins_of(requests: list[Request]) -> tuple[list[Origin], list[CommandRange]]:
    """Return an `Origin` for each forwarded request, by which its member finds the replies in the entry. Also return
    the ranges of the commands whose replies the leader needs itself."""
    origins: list[Origin] = []
    ranges: list[CommandRange] = []
    start = 0
    for request in requests:
        stop, responder = start + request.admitted, request.responder
        is_needed = True
        if isinstance(responder, RemoteResponder) and responder.forward.incarnation:
            origins.append(responder.name(start, stop, request.refusals or {}))
            is_needed = responder.needs_replies or responder.is_foreign
        if is_needed and ranges and ranges[-1][1] == start:
            ranges[-1] = (ranges[-1][0], stop)
        elif is_needed:
            ranges.append((start, stop))
        start = stop
    return origins, ranges


class Proposal(msgspec.Struct, eq=False):
    """An entry that this member has put into the log, and the requests that wait for it.

    ranges: the ranges of the commands whose replies this member needs.
    began_ns, began_ms: when it was proposed, for the statistics (`Meter.note`) and for the pace.
    """

    index: int
    term: int
    batch: Batch
    requests: list[Request]
    ranges: Sequence[CommandRange] = ()
    began_ns: int = 0
    began_ms: int = 0


class Proposals:
    """The queue of this member's proposals that are not applied yet."""

    def __init__(self, node: Node, pace: Pace, stall_ms_max: int) -> None:
        self._node = node
        self._stall_us_max = stall_ms_max * 1000
        self._pace = pace
        self.waiting: deque[Proposal] = deque()
        """The proposals whose outcome is open, in ascending order of term and index."""

    @property
    def weight(self) -> int:
        return sum(request.weight for proposal in self.waiting for request in proposal.requests)

    def on_applying(self, index: int, term: int) -> tuple[Proposal | None, list[Request]]:
        """The entry (`index`, `term`) is about to be applied. Returns our proposal for it, if it is ours, and the
        requests that are now certain never to be executed."""
        waiting = self.waiting
        lost: list[Request] = []
        while waiting and waiting[0].term < term:
            lost += self._to_repeat(waiting.popleft())
        if waiting and waiting[0].index == index and waiting[0].term == term:
            self._pace.on_confirmed(waiting[0].began_ms, self._node.now_ms, self._node.sync_ms)
            return waiting.popleft(), lost
        return None, lost

    def _to_repeat(self, lost: Proposal) -> list[Request]:
        """Return the requests of a lost entry, to be retried. Refuse them instead if their execution has stalled this
        leader for too long, because a retry would depose the next leader, too."""
        if lost.batch.outcome is None or lost.batch.outcome.taken_us <= self._stall_us_max:
            return lost.requests
        for request in lost.requests:
            request.responder.on_not_done(WRITE_TOO_SLOW)
        return []

    def on_skipped(self, index: int) -> list[Request]:
        """A snapshot has replaced the entries up to `index`. Return their requests, whose outcome is unknown."""
        skipped: list[Request] = []
        while self.waiting and self.waiting[0].index <= index:
            skipped += self.waiting.popleft().requests
        return skipped

    def give_up_older_than(self, since_ms: int, error: Failure) -> None:
        """Tell the clients of proposals made before `since_ms` that the outcome is unknown."""
        for proposal in self.waiting:
            if proposal.requests and proposal.requests[0].since_ms < since_ms:
                requests, proposal.requests = proposal.requests, []
                for request in requests:
                    request.responder.on_unknown(error)
