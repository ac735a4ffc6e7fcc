"""Proposals: how the leader turns waiting writes into log entries, and how it learns their outcome.

**The next entry** has all waiting writes, or the short ones if that is too much. It goes when its pace allows
(`pace.py`), and when all committed entries are answered: the clients of those entries may come back with their next
requests. `Proposer` also puts the time into the log, and commands of its own.

`Proposals` remembers each entry by (index, term), together with the requests that wait for it. What becomes of the
entry is decided when entries are *applied*, whoever leads by then:

- An entry with the same index and term is applied. It is ours, it has just been executed, and the replies are there.
- An entry of a higher term is applied at or before that index. Every later leader has that entry, so ours can never be
  committed. It was certainly not executed, and may be tried again.
- Neither happens for too long. The outcome is unknown.

So a deposed leader still answers its clients, and the first entry of a new leader settles everything that the old
leader has left.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from typing import Final

import msgspec
from msgspec.structs import astuple

from raftkv.commands.failures import OUTCOME_UNKNOWN, TIMED_OUT_UNKNOWN, Failure
from raftkv.machine.declared.machine import declared_machine
from raftkv.machine.envelope import is_once
from raftkv.machine.interface import Batch, Origin, StreamPosition, Waiter
from raftkv.machine.transactions import commands_inside
from raftkv.raft.node import Node
from raftkv.replica.announcer import Announcer
from raftkv.replica.deferral import estimated_cost
from raftkv.replica.events import MessagesSkipped
from raftkv.replica.forwarding.remote_replies import RemoteResponder
from raftkv.replica.guards import Guards
from raftkv.replica.moments import last_moment_of
from raftkv.replica.pace import Pace
from raftkv.replica.part import Applied, Part, ReplicaContext, Tick
from raftkv.replica.parts.blocking.queue import WaitingQueue
from raftkv.replica.parts.eviction import Eviction
from raftkv.replica.request import LONG_WEIGHT, Request, apart, join
from raftkv.replica.speculation import SpeculativeReads
from raftkv.replica.state import Share
from raftkv.replica.subscriber_updates import SubscriberUpdates
from raftkv.replica.system.commands import close_command
from raftkv.replica.write_trials import WriteTrials

REMOVAL_PAUSE_MS: Final = 5
"""If more keys have expired than one entry removes, further entries follow. Reads get this much time between them."""

BURST_REST_MS_MAX: Final = 50
"""In a burst of timers, every entry fires hundreds of them, even that of a short write. So the leader rests for as long
as it has worked, up to this time. Otherwise any slightly slower follower would fall behind, with its clients."""

ARGUMENTS_PER_REMOVAL: Final = 2000
REMOVALS_MAX: Final = 100
"""An entry removes 1,000 expired keys or fields, and creating one takes at least two arguments or cost units. So while
some are left, writes are followed by an empty entry for each 2,000, up to REMOVALS_MAX. Otherwise long pipelines would
create keys faster than they are removed."""

_encode = msgspec.msgpack.Encoder().encode


class Proposer(Part):
    """The part of a leader that appends all entries with commands: clients' writes, the time, and system commands."""

    def __init__(self, group: ReplicaContext, eviction: Eviction, waiting: WaitingQueue, announcer: Announcer) -> None:
        super().__init__(group)
        self.proposals = Proposals(group.node, group.pending.writes.pace)
        """Entries in the log whose outcome is not known yet."""

        self.read_ms = 0
        """When reads have last been begun, here or for another member."""

        self._removed_ms = 0
        """When the last entry has removed expired keys, if it has left some. Otherwise 0."""

        self._burst_rest_end_ms = 0
        """When the next entry may be proposed. 0 outside of a burst of timers."""

        self._node = group.node
        self._state = group.state
        self._time = group.state.time
        self._pending = group.pending
        self._limit = group.entry_limit
        self._admission = group.admission
        self._opens_session = group.state.system_machine.opens_session
        self._eviction = eviction
        self._waiting = waiting
        self._announcer = announcer
        self._guards = Guards(group)
        self._speculative_reads = SpeculativeReads(group, self._guards, lambda: self.has_deadline_passed)
        counting = group.state.machine.inspection_part.subscribers
        self._subscribers = None if counting is None else SubscriberUpdates(group, counting)
        self._trials: WriteTrials | None = None
        if (machine := declared_machine(group.state.machine)) is not None:
            self._trials = WriteTrials(group, machine, lambda: (each.batch for each in self.proposals.waiting))
            group.admission.trial = self._trials.refusal

    def on_lead(self) -> None:
        self._tell_deadline()

    def on_applied(self, applied: Applied) -> None:
        deadline_ms = self._time.deadline_due() if applied.context.removed and applied.is_own else None
        self._removed_ms = self._burst_rest_end_ms = 0
        if deadline_ms is not None and deadline_ms <= self._time.applied_ms:
            self._removed_ms = now_ms = self._time.read_clock()
            if self._time.has_timers:
                self._burst_rest_end_ms = now_ms + min(now_ms - self._node.now_ms, BURST_REST_MS_MAX)
            self.wake()

    def on_tick(self, tick: Tick) -> None:
        self.proposals.give_up_older_than(tick.timed_out_ms, self.group.named(TIMED_OUT_UNKNOWN))
        self.wake()

    def poll(self) -> bool:
        """Propose evictions and the time, unless a client's write is about to carry them."""
        if self.group.may_propose and not self.rests:
            if self._eviction.next_deletion and not self._pending.writes.clients and not self.proposals.waiting:
                self._propose_deletions()
            if self._node.now_ms >= min(self._removed_ms, self.read_ms) + REMOVAL_PAUSE_MS:
                self._tell_deadline()
        return self._removed_ms > 0 and self.group.may_propose

    @property
    def has_deadline_passed(self) -> bool:
        """Whether the machine may still show something whose time is over."""
        if self._burst_rest_end_ms:  # the timers are late anyway
            return self._time.deadline_due(with_timers=False) is not None
        return self._removed_ms > 0 or self._time.deadline_due() is not None

    @property
    def rests(self) -> bool:
        """See BURST_REST_MS_MAX."""
        return self._node.now_ms < self._burst_rest_end_ms

    def on_restored(self) -> None:
        index, proposed = self._state.applied, self.proposals.waiting
        self.group.links.message_order.last_event = index
        self.group.events.append(MessagesSkipped(index, has_own=bool(proposed) and proposed[0].index <= index))
        for request in self.proposals.on_skipped(self._state.applied):
            request.responder.on_unknown(self.group.named(OUTCOME_UNKNOWN))

    @property
    def has_room(self) -> bool:
        """Whether another entry may be proposed now. Committed entries are answered first, because their clients come
        back with the next requests."""
        if self._state.applied != self._node.log.commit or self._eviction.delays_writes or self.group.views_are_behind:
            return False
        if self._burst_rest_end_ms and self.rests:
            return False
        if self._limit.weight and 2 * self.proposals.weight > self._limit.weight:
            return False
        in_flight, in_flight_max = len(self.proposals.waiting), self.group.settings.proposals_inflight_max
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
        while writes.is_ready and self.has_room:
            if writes.holds_long:
                writes.add_all(part for request in writes.take_all() for part in self._estimated_anew(request))
            if self._limit.weight:
                writes.add_all(self._limit.split(writes.take_all()))
            requests = writes.take(self._limit.weight or self.group.settings.entry_bytes_max)
            if not requests:
                return
            self.propose_requests(requests)

    def _estimated_anew(self, request: Request) -> list[Request]:
        """A request may look short only because its script had always been short when it arrived. Return it with its
        present cost, split by client. A message with commands of several clients cannot be split, and stays short."""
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
        """Put those of these writes into one entry that may enter the log."""
        if self.group.owner_check is not None:
            self.group.owner_check.check_writes(requests)
            if not requests:
                return
        admitted = self._admission.admit(requests) if self._admission.concerns(requests) else requests
        if self._trials is not None:
            admitted = self._trials.admit(admitted)
        if self._admission.undo_limits.is_active:
            admitted = self._admission.admit_in_pause(admitted, self._may_be_repeat)
        if not admitted:
            self._pending.writes.on_answered(requests)
            return
        requests = self._speculative_reads.take(admitted)
        if not requests:
            return
        self._eviction.on_writing(requests)
        is_settled = not self.proposals.waiting
        if self._eviction.next_deletion is not None:
            requests = self._after_own(self._eviction.take(self._node.now_ms), requests)
        if self._subscribers is not None and self._subscribers.are_due:
            for update in self._subscribers.take(requests, (each.batch.commands for each in self.proposals.waiting)):
                requests = self._after_own(update, requests)
        commands, databases = join(requests)
        system = self._admission.has_system and any(request.system for request in requests)
        if system and is_settled:  # an entry in flight could use the sessions that are closed
            self._make_room_for_sessions(commands)
        self._append(commands, databases, requests, system=system)
        if len(requests) == 1 and requests[0].weight > LONG_WEIGHT:
            for peer in self._node.peers:  # otherwise followers execute it after the leader, and clients wait twice
                self._node.on_asked(peer)
        self._pending.writes.on_begun(requests, self._node.now_ms)
        if self._removed_ms:
            self._keep_up_with_expiry(commands, sum(request.cost for request in requests))

    def _may_be_repeat(self, argv: list[bytes]) -> bool:
        """Whether this is a RAFT.ONCE that is applied already, or in flight."""
        if not is_once(argv):
            return False
        is_in_flight = any(argv[1:3] == other[1:3] for each in self.proposals.waiting for other in each.batch.commands)
        return is_in_flight or not self._state.system_machine.is_new(argv)

    def _keep_up_with_expiry(self, commands: list[list[bytes]], cost: int) -> None:
        inner, machine = self._state.system_machine.inner, self._state.machine
        with self._state.meter.contained("estimating costs"):
            cost += sum(len(part) for argv in commands for part in commands_inside(machine, inner(argv) or argv))
        for _ in range(min(cost // ARGUMENTS_PER_REMOVAL, REMOVALS_MAX)):
            self._propose_time()

    def _make_room_for_sessions(self, commands: list[list[bytes]]) -> None:
        """If these commands open more sessions than there may be, close others before, in an entry of its own."""
        sessions = self._state.system_machine.sessions
        surplus = sum(map(self._opens_session, commands)) - sessions.room if len(commands) > sessions.room else 0
        if surplus > 0:
            waiting = {client.waiter.session for client in self._waiting.clients.values()}
            closed = sessions.giving_way(surplus, self._time.now_ms, waiting)
            if closed:
                self.propose_system([close_command(session_id) for session_id in closed])

    def _tell_deadline(self) -> None:
        """If a deadline of the machine has passed, or the date has changed, propose an entry that tells it the time.
        This is not needed if another entry is about to do so. A leader that hands over proposes nothing."""
        if self.proposals.waiting or self._pending.writes.clients or self._node.transferring is not None:
            return
        if self._time.deadline_due() is not None or (self._time.is_date_outdated and self._state.adds_date_lag):
            self._propose_time()

    def _after_own(self, own: Request, requests: list[Request]) -> list[Request]:
        """Let a request of the leader go before these: in the same entry, or in its own if they fill one."""
        if own.size_bytes + sum([request.weight for request in requests]) < self.group.settings.entry_bytes_max:
            return [own, *requests]
        self._propose_own(own)
        return requests

    def _propose_deletions(self) -> None:
        self._propose_own(self._eviction.take(self._node.now_ms))

    def _propose_own(self, request: Request) -> None:
        self._append(request.commands, {}, [request], system=False)

    def index_after(self, deadline_ms: int) -> int:
        """The entry that must be applied before reads, because the machine has a deadline that has passed. This entry
        tells the machine the time, so that a read does not find a key that has expired."""
        if self.proposals.waiting and self._time.proposed_ms >= deadline_ms:
            return self._node.log.last_index  # an entry in flight carries a time that is late enough
        return self._propose_time()

    def serve_waiting(self) -> None:
        """Propose an entry without commands if it can serve waiting clients, unless writes are about to do that."""
        writes = self._pending.writes
        if not (self.group.may_propose and self.has_room) or writes.is_ready:
            return
        waiters = self._waiting.choose(self._node.log.last_index + 1, [], {})
        if waiters:
            self._append([], {}, [], system=False, waiters=waiters)

    def _propose_time(self) -> int:
        """Propose an entry without commands. It only tells the time."""
        self._time.on_telling()
        return self._append([], {}, [], system=False)

    def propose_system(self, commands: list[list[bytes]]) -> int:
        """Put commands for raftkv's own state into the log. No client may send them. Returns the index of their
        entry."""
        return self._append(commands, {}, [], system=True)

    def propose_alone(self, command: list[bytes], only_if: Callable[[Batch], bool] | None = None) -> bool:
        """Like `propose_system`, for a command that may take keys away. Nothing follows until it is applied. So
        the leader can judge each write by its state, and followers need not check. The entry serves no waiting
        client, because those for these keys are sent back as not served. Returns False if `only_if` rejects it."""
        index = self._append([command], {}, [], system=True, waiters=[], only_if=only_if)
        self.group.barrier_index = index
        self.group.ask_turn()
        return index > 0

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
        """Append an entry, which names the waiting clients that it may serve. Returns 0 if `only_if` rejects it."""
        time_ms = self._time.stamp()
        date_ms, lag_ms = time_ms + self._time.date_ahead_ms, self._time.date_lag_ms
        if waiters is None and self._waiting.clients:
            waiters = self._waiting.choose(self._node.log.last_index + 1, commands, databases)
        if waiters:
            system = system or any(waiter.session for waiter in waiters)
        origins, shares = _origins_of(requests)
        seed = self.group.random.getrandbits(63)
        batch = Batch(time_ms, seed, commands, databases, system, date_ms, waiters or [], origins, lag_ms)
        if only_if is not None and not only_if(batch):
            return 0
        present_ms = date_ms + self._state.context_lag_ms(lag_ms)
        if self.group.named_group:
            batch.moment_us = self.group.moments.stamp(present_ms)
        elif present_ms != date_ms:  # the archive must agree with stream IDs and TIME
            batch.moment_us = last_moment_of(present_ms)
        if self._admission.memory_is_full and self._admission.machine_checks_memory:
            batch.memory_is_full = True
            batch.has_automatic_limit = self._admission.has_automatic_limit
        batch.guard = self._guards.take()
        if origins or self.group.links.message_order.unconfirmed:
            batch.published_before = self._published_before(requests)
        index = self._node.propose(_encode(batch if batch.published_before else astuple(batch)[:-1]))
        if origins or system:
            self._announcer.on_proposed(index, requests, is_system=system)
        began_ns = self._state.meter.begin_long()
        earlier, term = self.proposals.waiting, self._node.term
        assert not earlier or (earlier[-1].term, earlier[-1].index) < (term, index), "proposals are in log order"
        earlier.append(Proposal(index, term, batch, requests, shares, began_ns, self._node.now_ms))
        return index

    def _published_before(self, requests: list[Request]) -> list[StreamPosition]:
        own = self.group.links.message_order.unconfirmed
        responders = [request.responder for request in requests]
        positions = (each.published_before if isinstance(each, RemoteResponder) else own for each in responders)
        return [*filter(None, dict.fromkeys(positions))]


def _origins_of(requests: list[Request]) -> tuple[list[Origin], list[Share]]:
    """Name the members that have forwarded requests of an entry. Also return the commands whose replies are needed
    here."""
    origins: list[Origin] = []
    shares: list[Share] = []
    start = 0
    for request in requests:
        stop, responder = start + request.admitted, request.responder
        is_needed = True
        if isinstance(responder, RemoteResponder) and responder.forward.incarnation:
            origins.append(responder.name(start, stop, request.refusals or {}))
            is_needed = responder.needs_replies or responder.is_foreign
        if is_needed and shares and shares[-1][1] == start:
            shares[-1] = (shares[-1][0], stop)
        elif is_needed:
            shares.append((start, stop))
        start = stop
    return origins, shares


class Proposal(msgspec.Struct, eq=False):
    """An entry that this member has put into the log, and the requests that wait for it. `shares`: see
    `ReplicatedState.apply`. `began_ns`: see `Meter.note`."""

    index: int
    term: int
    batch: Batch
    requests: list[Request]
    shares: Sequence[Share] = ()
    began_ns: int = 0
    began_ms: int = 0


class Proposals:
    """The queue of this member's proposals that are not applied yet."""

    def __init__(self, node: Node, pace: Pace) -> None:
        self._node = node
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
            lost += waiting.popleft().requests
        if waiting and waiting[0].index == index and waiting[0].term == term:
            self._pace.on_confirmed(waiting[0].began_ms, self._node.now_ms, self._node.sync_ms)
            return waiting.popleft(), lost
        return None, lost

    def on_skipped(self, index: int) -> list[Request]:
        """A snapshot has replaced the entries up to `index`. Returns the requests in them: nobody can tell their
        replies."""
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
