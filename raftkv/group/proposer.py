"""The way into the log: the leader refuses commands that must not enter it, and puts all others into it.

**Admission.** A committed entry cannot be refused any more, and every member has to carry it out. So everything that
can be known to be wrong is refused before: a malformed command, a command that some members do not know yet, a write
while memory is full. Only that command is refused; the rest of its pipeline goes on::

    admit(requests)    sets `Request.refusals`, and answers requests of which nothing is left
    join(requests)     leaves the refused commands out
    answer(requests)   puts their errors between the replies

Usually nothing has to be looked at, and this costs nothing: see `Admission.concerns`.

**The next entry** has all waiting writes, or the short ones if that is too much. It goes when enough requests are
waiting (`request.py`), when not too many entries are on their way, and when all committed entries are answered: the
clients of those entries come back with their next requests. `Proposer` also puts the time into the log, and commands of
its own.

`Proposals` remembers each entry by (index, term), together with the requests that wait for it. What becomes of the
entry is decided when entries are *applied*, whoever leads by then:

- An entry with the same index and term is applied. It is ours, it has just been carried out, and the replies are there.
- An entry of a higher term is applied at or before that index. Every later leader has that entry, so ours can never be
  committed. It was certainly not carried out, and may be tried again.
- Neither happens for too long. The outcome is unknown.

So a deposed leader still answers its clients, and the first entry of a new leader settles everything that the old
leader has left.

`Housekeeping` proposes what raftkv's own state needs (`SystemMachine.housekeeping`): the versions of all members,
limits, effects that are done, sessions that expire. At most one such entry is on its way. Otherwise every tick would
add another until the first is applied.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from random import Random

import msgspec

from raftkv.commands.command import Kind
from raftkv.commands.replies import Error, Reply, unknown_command
from raftkv.group.parts.effects import EffectQueue
from raftkv.group.parts.eviction import Eviction
from raftkv.group.remote_replies import RemoteResponder
from raftkv.group.request import OUT_OF_MEMORY, TIMED_OUT_UNKNOWN, PendingRequests, Request, answer, join
from raftkv.group.settings import GroupSettings
from raftkv.group.state import ReplicatedState, Share
from raftkv.group.system.commands import close_command, opens_session
from raftkv.group.system.machine import SET_SESSION_KEY, SystemMachine
from raftkv.group.system.sessions import SESSION_KEY_BYTES, SessionLimits
from raftkv.group.system.versions import Check, Versions
from raftkv.group.parts.waiting.queue import WaitingQueue
from raftkv.machine.interface import IN_DATABASE_0, Batch, Origin, ReadContext, Waiter
from raftkv.machine.meter import Meter
from raftkv.raft.node import Node

_encode_batch = msgspec.msgpack.Encoder().encode

OUTBOX_FULL = Error(
    "BUSY The outbox is full of effects that have not been carried out yet (effects.outbox_max,"
    " effects.outbox_bytes_max); the command was not carried out, try again later"
)

DISKS_FULL = Error(
    "MISCONF The disks of too many members are full (storage.reserve_bytes, storage.quota_bytes); the command was not"
    " carried out. Reads go on, and so do commands that only remove data"
)

Read = Callable[[ReadContext, list[list[bytes]]], list[Reply]]


class Admission:
    def __init__(
        self,
        system_machine: SystemMachine,
        versions: Versions,
        outbox_max: int,
        outbox_bytes_max: int,
        is_settled: Callable[[], bool],
        meter: Meter,
    ) -> None:
        """outbox_max, outbox_bytes_max: with this many waiting effects, or this many bytes of them, the outbox is full.
        is_settled: tells whether everything in the log has been applied here. meter: counts the refused commands."""
        self.has_system = False
        """Whether any request for raftkv's own state has arrived since the start. Before the first one, there is none
        to look for."""

        self.version_check: Check | None = None
        """Set while there are commands that not all members know (`Versions.refusal`)."""

        self.outbox_is_full = False
        """Whether to refuse writes, because the effects of earlier writes have to be carried out first."""

        self.memory_is_full = False
        """Whether to refuse commands that may take more memory (Redis's flag "denyoom")."""

        self.disks_are_full = False
        """Whether to refuse commands that may add data. Commands that free room are let in."""
        self.look_at_memory: Callable[[], None] | None = None
        """Sets `memory_is_full`. Called before each entry while there is a limit."""

        self.checks: list[Check] = []
        """Further checks of writes by the present state. They let everything pass that they cannot judge."""

        self._system_machine = system_machine
        self._versions = versions
        self._outbox_max = outbox_max
        self._outbox_bytes_max = outbox_bytes_max
        self._is_settled = is_settled
        self._meter = meter
        rows = system_machine.machine.commands.values()
        self._knows_growth = any("denyoom" in row.flags for row in rows)
        """Whether the machine's rows tell which commands may add data."""

        self.follow_system_state()

    def follow_settings(self, outbox_max: int, outbox_bytes_max: int) -> None:
        self._outbox_max, self._outbox_bytes_max = outbox_max, outbox_bytes_max
        self.follow_system_state()

    def follow_system_state(self) -> None:
        """Look at raftkv's own replicated state: it decides which commands may enter the log. Call this when it has
        changed."""
        self.version_check = self._versions.refusal if self._versions.has_too_new else None
        outbox = self._system_machine.outbox
        self.outbox_is_full = len(outbox) >= self._outbox_max or outbox.size_bytes >= self._outbox_bytes_max

    def concerns(self, requests: list[Request]) -> bool:
        """Whether any of these writes has to be looked at."""
        if self.look_at_memory is not None:
            self.look_at_memory()
        return (
            self.version_check is not None
            or self.outbox_is_full
            or self.memory_is_full
            or self.disks_are_full
            or bool(self.checks)
            or (self.has_system and any(request.system for request in requests))
        )

    def admit(self, requests: list[Request]) -> list[Request]:
        """The requests of which at least one command may be carried out."""
        return self._admit(requests, self._refusal)

    def admit_for(self, leader_id: int, requests: list[Request]) -> list[Request]:
        """The requests of which at least one command may go to the leader, which is another member."""
        check = self._versions.refusal_for(leader_id)
        if check is None:
            return requests

        def refusal(request: Request, argv: list[bytes]) -> Error | None:
            parts = self._system_machine.machine.commands_in(self._system_machine.inner(argv) or argv)
            found = (check(request.kind, part) for part in parts if request.kind is Kind.WRITE)
            return next((error for error in found if error is not None), None)

        return self._admit(requests, refusal)

    def _admit(
        self, requests: list[Request], refusal_of: Callable[[Request, list[bytes]], Error | None]
    ) -> list[Request]:
        admitted = []
        for request in requests:
            found = ((position, refusal_of(request, argv)) for position, argv in enumerate(request.commands))
            request.refusals = {position: error for position, error in found if error is not None} or None
            for position, error in (request.refusals or {}).items():
                self._meter.reject(request.commands[position], error)
            if request.refusals and len(request.refusals) == len(request.commands):
                answer([request], [])
            else:
                admitted.append(request)
        return admitted

    def read_admitted(self, read: Read, context: ReadContext, commands: list[list[bytes]]) -> list[Reply]:
        """The replies to reads, some of which may be refused."""

        def read_one(alone: ReadContext, command: list[list[bytes]]) -> list[Reply]:
            refusal = self._machine_refusal(Kind.READ, command[0], by_state=False)
            return read(alone, command) if refusal is None else [refusal]

        return read_one_by_one(read_one, context, commands)

    def refusal_of(self, argv: list[bytes], *, by_version: bool = True) -> Error | None:
        """Why a command that would wait must not. The same rules hold for writes."""
        is_system = self._system_machine.is_system(argv)
        refusal = self._system_machine.refusal(argv) if is_system else None
        inner = self._system_machine.inner(argv) or argv
        return refusal or self._machine_refusal(Kind.WRITE, inner, by_version=by_version)

    def _refusal(self, request: Request, argv: list[bytes]) -> Error | None:
        if not self._system_machine.is_system(argv):
            return self._machine_refusal(request.kind, argv)
        # Requests are joined. A command whose request has no `system` flag must not become raftkv's own by the flag of
        # its neighbour.
        refusal = self._system_machine.refusal(argv) if request.system else unknown_command(argv)
        inner = self._system_machine.inner(argv)
        if refusal is not None or inner is None:
            return refusal
        # The state may have changed since the command was applied, and a repeat must get its first reply nevertheless.
        # Whether the command is a repeat is certain only when no entry is under way.
        return self._machine_refusal(
            request.kind, inner, by_state=self._is_settled() and self._system_machine.is_new(argv)
        )

    def _machine_refusal(
        self, kind: Kind, argv: list[bytes], *, by_state: bool = True, by_version: bool = True
    ) -> Error | None:
        """Why a command may not be carried out. A transaction is refused as a whole, for the first of its commands that
        is refused."""
        parts = self._system_machine.machine.commands_in(argv)
        refusals = (self._part_refusal(kind, part, by_state=by_state, by_version=by_version) for part in parts)
        return next((refusal for refusal in refusals if refusal is not None), None)

    def _part_refusal(self, kind: Kind, argv: list[bytes], *, by_state: bool, by_version: bool) -> Error | None:
        if by_version and self.version_check is not None:
            refusal = self.version_check(kind, argv)
            if refusal is not None:
                return refusal
        if kind is not Kind.WRITE or not by_state or self._system_machine.only_reads(argv):
            return None
        if self.outbox_is_full:
            return OUTBOX_FULL
        if self.memory_is_full and self._system_machine.may_grow(argv):
            return OUT_OF_MEMORY
        if self.disks_are_full and (self._system_machine.may_grow(argv) or not self._knows_growth):
            return DISKS_FULL
        for check in self.checks:
            refusal = check(kind, argv)
            if refusal is not None:
                return refusal
        return None


def read_one_by_one(read: Read, context: ReadContext, commands: list[list[bytes]]) -> list[Reply]:
    """Answer each read by itself."""
    replies: list[Reply] = []
    for position, argv in enumerate(commands):
        database = context.databases.get(position)
        databases = IN_DATABASE_0 if database is None else {0: database}
        replies += read(msgspec.structs.replace(context, databases=databases), [argv])
    return replies


class Proposer:
    def __init__(
        self,
        node: Node,
        state: ReplicatedState,
        pending: PendingRequests,
        admission: Admission,
        eviction: Eviction,
        settings: GroupSettings,
        random: Random,
        waiting: WaitingQueue,
    ) -> None:
        self.settings = settings
        self.proposals = Proposals()
        """Entries in the log whose outcome is not known yet."""

        self._node = node
        self._state = state
        self._time = state.time
        self._pending = pending
        self._admission = admission
        self._eviction = eviction
        self._random = random
        self._waiting = waiting

    @property
    def may_propose(self) -> bool:
        """Whether another entry may be proposed now. Committed entries are answered first, because their clients come
        back with the next requests."""
        return (
            len(self.proposals.waiting) < self.settings.proposals_inflight_max
            and self._state.applied == self._node.log.commit
        )

    def propose(self) -> None:
        """Put the waiting writes into the log. They are one entry, unless that would be too large or too much work."""
        writes = self._pending.writes
        while writes.clients >= writes.expected and self.may_propose:
            requests = writes.take(self.settings.entry_bytes_max)
            if not requests:
                return
            if self._admission.concerns(requests):
                admitted = self._admission.admit(requests)
                if not admitted:
                    writes.on_answered(requests)
                    continue
                requests = admitted
            if self._eviction.next_deletion is not None:
                requests = self._after_deletions(requests)
            commands, databases = join(requests)
            system = self._admission.has_system and any(request.system for request in requests)
            if system and not self.proposals.waiting:  # an entry on its way could use the sessions that give way
                self._make_room_for_sessions(commands)
            self._append(commands, databases, requests, system=system)

    def _make_room_for_sessions(self, commands: list[list[bytes]]) -> None:
        """If these commands open more sessions than there may be, close others before, in an entry of its own."""
        sessions = self._state.system_machine.sessions
        surplus = sum(map(opens_session, commands)) - sessions.room if len(commands) > sessions.room else 0
        if surplus > 0:
            waiting = {client.waiter.session for client in self._waiting.clients.values()}
            closed = sessions.giving_way(surplus, self._time.now_ms, waiting)
            if closed:
                self.propose_system([close_command(session_id) for session_id in closed])

    def tell_deadline(self) -> None:
        """If a deadline of the machine has passed, propose an entry that tells it the time. This is not needed if
        another entry is about to do so. A leader that hands over proposes nothing."""
        if self.proposals.waiting or self._pending.writes.clients or self._node.transferring is not None:
            return
        if self._time.deadline_due() is not None:
            self._propose_time()

    def _after_deletions(self, requests: list[Request]) -> list[Request]:
        """Let the deletions that make room go before these requests: in the same entry, or in an entry of their own if
        the requests fill one."""
        deletion = self._eviction.next_deletion
        assert deletion is not None
        size_bytes = sum(map(len, deletion.argv)) + sum([request.size_bytes for request in requests])
        if size_bytes < self.settings.entry_bytes_max:
            return [self._eviction.take(self._node.now_ms), *requests]
        self._propose_deletions()
        return requests

    def _propose_deletions(self) -> None:
        request = self._eviction.take(self._node.now_ms)
        self._append(request.commands, {}, [request], system=False)

    def make_room(self) -> None:
        """Propose the deletions that make room, if no client's write is there to go with them."""
        if self._eviction.next_deletion and not self._pending.writes.clients and not self.proposals.waiting:
            self._propose_deletions()

    def index_after(self, deadline_ms: int) -> int:
        """The entry that must be applied before reads, because the machine has a deadline that has passed. This entry
        tells the machine the time, so that a read does not find a key that should be gone."""
        if self.proposals.waiting and self._time.newest_ms >= deadline_ms:
            return self._node.log.last_index  # an entry under way carries a time that is late enough
        return self._propose_time()

    def serve_waiting(self) -> None:
        """Propose an entry without commands if it can serve waiting clients."""
        if not self._waiting.may_serve or not self.may_propose:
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

    def _append(
        self,
        commands: list[list[bytes]],
        databases: dict[int, int],
        requests: list[Request],
        *,
        system: bool,
        waiters: list[Waiter] | None = None,
    ) -> int:
        """Append an entry. It names the waiting clients that it may serve."""
        time_ms = self._time.stamp()
        date_ms = time_ms + self._time.date_ahead_ms
        if waiters is None and self._waiting.clients:
            waiters = self._waiting.choose(self._node.log.last_index + 1, commands, databases)
        if waiters:
            system = system or any(waiter.session for waiter in waiters)
        origins, shares = _origins_of(requests)
        seed = self._random.getrandbits(63)
        batch = Batch(time_ms, seed, commands, databases, system, date_ms, waiters or [], origins)
        index = self._node.propose(_encode_batch(batch))
        began_ns = self._state.meter.begin_long()
        self.proposals.waiting.append(Proposal(index, self._node.term, batch, requests, shares, began_ns))
        return index


def _origins_of(requests: list[Request]) -> tuple[list[Origin], list[Share]]:
    """Name the members that have forwarded requests of an entry. Also return the commands whose replies are needed
    here."""
    origins: list[Origin] = []
    shares: list[Share] = []
    start = 0
    for request in requests:
        stop, responder = start + request.admitted, request.responder
        is_needed = True
        if isinstance(responder, RemoteResponder) and responder.forward.life:
            origins.append(responder.name(start, request.refusals or {}))
            is_needed = responder.needs_replies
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


class Proposals:
    def __init__(self) -> None:
        self.waiting: deque[Proposal] = deque()
        """Oldest first."""

    def on_applying(self, index: int, term: int) -> tuple[Proposal | None, list[Request]]:
        """The entry (`index`, `term`) is about to be applied. Returns our proposal for it, if it is ours, and the
        requests that are now certain never to be carried out."""
        waiting = self.waiting
        lost: list[Request] = []
        while waiting and waiting[0].term < term:
            lost += waiting.popleft().requests
        if waiting and waiting[0].index == index and waiting[0].term == term:
            return waiting.popleft(), lost
        return None, lost

    def on_skipped(self, index: int) -> list[Request]:
        """A snapshot has replaced the entries up to `index`. Returns the requests in them: nobody can tell their
        replies."""
        skipped: list[Request] = []
        while self.waiting and self.waiting[0].index <= index:
            skipped += self.waiting.popleft().requests
        return skipped

    def give_up_older_than(self, since_ms: int) -> None:
        """Tell the clients of proposals made before `since_ms` that the outcome is unknown."""
        for proposal in self.waiting:
            if proposal.requests and proposal.requests[0].since_ms < since_ms:
                requests, proposal.requests = proposal.requests, []
                for request in requests:
                    request.responder.on_unknown(TIMED_OUT_UNKNOWN)


class Housekeeping:
    def __init__(
        self,
        state: ReplicatedState,
        versions: Versions,
        effects: EffectQueue,
        limits: SessionLimits,
        proposer: Proposer,
        random: Random,
    ) -> None:
        self.are_due = False
        """Whether to look for something to propose: time has passed, or an effect is done."""

        self.limits = limits
        """This leader's settings for exactly-once sessions."""

        self._state = state
        self._versions = versions
        self._effects = effects
        self._proposer = proposer
        self._random = random
        self._index = 0
        """The newest entry that this leader has proposed here."""

    def on_elected(self) -> None:
        """Forget the last entry: what an earlier leadership has proposed may be lost. The session key goes into the log
        before any command of a client."""
        self._index = 0
        self.are_due = True

    def propose(self) -> None:
        """Put everything that is needed into the log."""
        self.are_due = False
        if self._state.applied < self._index:
            return
        effects_done = self._effects.done()
        now_ms = self._state.time.now_ms
        system_machine = self._state.system_machine
        commands = system_machine.housekeeping(self.limits, self._versions.lowest, now_ms, effects_done)
        if not system_machine.sessions.key:
            commands = [[SET_SESSION_KEY, self._random.randbytes(SESSION_KEY_BYTES)], *(commands or ())]
        if commands is not None:
            self._index = self._proposer.propose_system(commands)
