"""RAFT.VERIFY: do all members have the same state? Each member makes a hash of its state at the same entry.

    the leader    puts a mark into the log (RAFT.MARK)
    each member   applies the mark, makes the hash of its state as of that entry, a piece between two turns
                  (`StateHasher`), and sends the hash to all others
    the leader    compares the hashes, answers the client, and raises an alarm if they differ (`ConsistencyCheck`)
    each member   stops if a majority has another hash than this member (`MajorityCheck`)

The hash is a sum over the parts of the state. So it does not depend on the order of keys, which is different on a
restored member. A member cannot walk over its state twice at the same time. So it gives up an early snapshot, and
answers "busy" during any other. So does a member whose machine raises an exception; its log says why. A member that
gets the mark in a snapshot, or applies it once more after a restart, sends nothing.

A member with the wrong state must stop, because clients read from it. Each member finds that out for itself: no member
can end another one, and each hash counts for its sender only. If no hash has a majority, for instance with two members
that differ, nobody can tell which one is right, and nobody stops. So a quorum always remains.

A difference that user code has caused stops nobody, because the minority may have the acknowledged data. The chains
of change digests then differ too, and `changes/comparison.py` deals with it.

A low-level machine need not have change digests, and its reads can change its state. So the leader compares such
members regularly, without being asked.
"""

import sys
from collections.abc import Callable, Generator, Mapping, Sequence
from typing import Final

import msgspec

from raftkv.commands.failures import LEADERSHIP_LOST
from raftkv.errors import Fatal
from raftkv.machine.digests import sum_bytes
from raftkv.machine.interface import StateMachine
from raftkv.machine.user_code import user_code_of
from raftkv.raft.membership import are_enough
from raftkv.raft.state import Role
from raftkv.replica.events import ConsistencyVerdict, StateDifference
from raftkv.replica.part import Applied, Handlers, Part, ReplicaContext, Tick
from raftkv.replica.proposer import Proposer
from raftkv.replica.request import Request
from raftkv.replica.snapshots.manager import Snapshots
from raftkv.replica.system.machine import MARK, SystemMachine
from raftkv.wire.peer import StateDigest

PARTS_PER_TICK: Final = 2
"""Parts of a hash between two ticks: 5 to 10 ms, about a quarter of the member's time. Without a limit, all members
would be half as fast at the same time."""

ROUTINE_INTERVAL_MS: Final = 10_000
ROUTINE_IDLE_INTERVAL_MS: Final = 600_000
ROUTINE_FACTOR: Final = 100
"""The least time between two checks of a low-level machine: with writes, without any, and as a multiple of the time
that the last one has taken."""


def is_verify(request: Request) -> bool:
    """Whether a request of kind ADMIN is a RAFT.VERIFY."""
    return any(argv and argv[0].lower() == b"raft.verify" for argv in request.commands)


class StateHasher:
    """Makes the hash of this member's state. `report` is called with exceptions of the machine. They must not stop a
    member, because all members may get them at the same mark."""

    def __init__(
        self, system_machine: SystemMachine, machine: StateMachine, report: Callable[[str, Exception], None]
    ) -> None:
        self._system_machine = system_machine
        self.machine = machine
        self._report = report
        self.mark: tuple[int, int] | None = None
        """The mark (term, index) whose state is being hashed."""

        self._parts: Generator[int]
        self._sum = 0
        self._version = ""
        self._parts_left = 0

    @property
    def has_more(self) -> bool:
        """Whether to call `step` now."""
        return self.mark is not None and self._parts_left > 0

    def on_tick(self, is_awaited: bool) -> None:
        """Time has passed. `is_awaited`: a snapshot waits for the end of this hash, so the hash must not take its
        time."""
        self._parts_left = sys.maxsize if is_awaited else PARTS_PER_TICK

    def begin(self, term: int, index: int) -> StateDigest | None:
        """Begin the hash of the present state, as of the mark. Later changes do not count. Returns the message for the
        others if this is not possible."""
        self.abandon()
        self.mark, self._parts, self._sum = (term, index), self._both(), 0
        self._parts_left = PARTS_PER_TICK
        self._version = digest_version(self._system_machine)
        return self.step()

    def _both(self) -> Generator[int]:
        states = (self._system_machine.digests(), self.machine.digests())
        try:
            yield sum(next(parts, 0) for parts in states)  # both begin now
            for parts in states:
                yield from parts
        finally:
            for parts in states:
                close = getattr(parts, "close", None)
                if close is not None:
                    close()

    def step(self) -> StateDigest | None:
        """Make one more part. Returns the message for the others after the last part."""
        assert self.mark is not None
        self._parts_left -= 1
        try:
            part = next(self._parts, None)
        except Fatal, MemoryError:
            raise
        except Exception as error:
            self._report("digests", error)
            return self.abandon()
        if part is not None:
            self._sum += part
            return None
        (term, index), self.mark = self.mark, None
        return StateDigest(term, index, sum_bytes(self._sum), self._version)

    def abandon(self) -> StateDigest | None:
        """Give up the hash, because the state is about to be replaced. Returns the message for the others if a hash was
        in progress."""
        if self.mark is None:
            return None
        (term, index), self.mark = self.mark, None
        self._parts.close()
        return StateDigest(term, index, b"")


class ConsistencyCheck:
    """Compares the hashes of all members, on the leader.

    tell: called with each verdict.
    interval_ms: how often a consistency check begins by itself. 0: never.
    patience_ms: a connected member that has sent nothing for this time has given no answer.
    """

    def __init__(
        self, own_id: int, interval_ms: int, patience_ms: int, tell: Callable[[ConsistencyVerdict], None]
    ) -> None:
        self.last: ConsistencyVerdict | None = None
        self.alarms: dict[int, int] = {}
        """Member -> the last index at which its state differed. A member stays here until its state is found equal, or
        until it is no member any more. A member that gives no answer stays here, too."""

        self._tell = tell
        self._own_id = own_id
        self._interval_ms = interval_ms
        self._patience_ms = patience_ms
        self.requests: list[Request] = []
        """Clients that wait for a result."""

        self._due_ms: int | None = None
        self.mark: tuple[int, int] | None = None
        """Term and index of the entry at which the states are being compared."""

        self.took_ms = 0
        """How long the last check has taken."""

        self._begun_ms = 0
        self._digests: dict[int, bytes | None] = {}
        self._awaited: set[int] = set()

    def wants_to_begin(self, now_ms: int) -> bool:
        """Whether to put a mark into the log."""
        if self._interval_ms and self._due_ms is None:
            self._due_ms = now_ms + self._interval_ms
        is_due = self._due_ms is not None and now_ms >= self._due_ms
        return self.mark is None and (bool(self.requests) or is_due)

    def begin(self, term: int, index: int, members: set[int], connected: set[int], now_ms: int) -> None:
        """Begin a consistency check at the mark, entry `index`. `members` are all members. Members that are not
        `connected` will not answer."""
        self.mark, self._begun_ms = (term, index), now_ms
        self._due_ms = now_ms + self._interval_ms if self._interval_ms else None
        self._digests = dict.fromkeys(members)
        self._awaited = members & (connected | {self._own_id})

    def on_digest(self, member: int, message: StateDigest) -> None:
        if self.mark == (message.term, message.index) and member in self._awaited:
            self._digests[member] = message.digest
            self._awaited.discard(member)

    def on_gone(self, member: int) -> None:
        """The link to a member is down, and its hash is lost."""
        self._awaited.discard(member)

    def settle(self, term: int, now_ms: int, date_ms: int, is_quorum: IsQuorum) -> None:
        """Compare the hashes once all expected ones have arrived. `term`: the term that this member leads."""
        if self.mark is None or (self._awaited and now_ms - self._begun_ms < self._patience_ms):
            return
        (begun_term, index), self.mark = self.mark, None
        self.took_ms = now_ms - self._begun_ms
        if begun_term != term:
            return  # of an earlier leadership: the mark may be lost
        self.last = verdict = ConsistencyVerdict(
            index, date_ms, self._digests, self._own_id, majority_digest(self._digests, is_quorum)
        )
        silent = {member: at for member, at in self.alarms.items() if verdict.digests.get(member, b"?") in (b"", None)}
        self.alarms = silent | dict.fromkeys(verdict.differing, index)
        requests, self.requests = self.requests, []
        for request in requests:
            request.responder.on_replies([verdict.reply()], 0, 1)
        self._tell(verdict)

    def on_not_leading(self) -> None:
        """Another member leads now. Waiting clients may ask that one."""
        self.mark = self._due_ms = None
        requests, self.requests = self.requests, []
        for request in requests:
            request.responder.on_not_done(LEADERSHIP_LOST)


class ConsistencyChecker(Part):
    def __init__(self, replica_context: ReplicaContext, proposer: Proposer, snapshots: Snapshots) -> None:
        super().__init__(replica_context)
        node, state, settings = replica_context.node, replica_context.state, replica_context.settings
        self.hasher = StateHasher(state.system_machine, state.machine, replica_context.report)
        self.check = ConsistencyCheck(
            node.id, settings.verify_interval_ms, settings.verify_patience_ms, replica_context.events.append
        )
        self.majority = MajorityCheck(node.id, self._is_quorum, replica_context.events.append)
        self._proposer = proposer
        self._snapshots = snapshots
        self._chain = 0
        """The chain of change digests at the newest mark."""

        self._marked = (0, node.now_ms)
        """The index of the newest mark, and when this member has applied it."""

    def messages(self) -> Handlers:
        return {StateDigest: self._on_digest}

    def take(self, request: Request) -> None:
        """Take in a RAFT.VERIFY. If a consistency check is in progress, its result is the answer."""
        self.check.requests.append(request)
        self.wake()

    def on_tick(self, tick: Tick) -> None:
        self.hasher.on_tick(is_awaited=self._snapshots.is_due)
        self.wake()

    def poll(self) -> bool:
        """On the leader: begin a consistency check when it is time, and end one when all have answered."""
        replica_context, node, check = self.replica_context, self.replica_context.node, self.check
        if replica_context.may_propose:
            if (check.wants_to_begin(node.now_ms) or self._is_routine_due()) and not self._snapshots.is_taking:
                index = self._proposer.propose_system([[MARK]])
                check.begin(node.term, index, {*node.members}, replica_context.links.connected, node.now_ms)
            check.settle(node.term, node.now_ms, replica_context.state.time.date_ms, self._is_quorum)
        return bool(self.hasher.mark or check.mark or check.requests)

    def _is_routine_due(self) -> bool:
        replica_context, node, (index, since_ms) = self.replica_context, self.replica_context.node, self._marked
        if not replica_context.state.system_machine.is_low_level or replica_context.settings.verify_interval_ms:
            return False
        least_ms = ROUTINE_INTERVAL_MS if replica_context.state.applied > index else ROUTINE_IDLE_INTERVAL_MS
        is_due = node.now_ms - since_ms >= max(least_ms, ROUTINE_FACTOR * self.check.took_ms)
        return is_due and self.check.mark is None and len(node.members) > 1

    def work(self) -> bool:
        if self.hasher.has_more:
            self._tell(self.hasher.step())
        return self.hasher.has_more

    def on_link(self, peer: int, *, is_up: bool) -> None:
        if not is_up:
            self.check.on_gone(peer)

    def on_role(self, entered: Sequence[Role]) -> None:
        if self.replica_context.node.role is not Role.LEADER:
            self.check.on_not_leading()

    def on_applied(self, applied: Applied) -> None:
        """Compare the states at a mark. Nobody waits for a mark of an earlier term, or for one that this member had at
        its start already."""
        replica_context, term, index = self.replica_context, applied.context.term, applied.context.index
        is_marked, replica_context.state.system_machine.is_marked = (
            replica_context.state.system_machine.is_marked,
            False,
        )
        if is_marked and term == replica_context.node.term and index > replica_context.stored_index:
            self._chain, self._marked = replica_context.state.changes.value, (index, replica_context.node.now_ms)
            self.wake()
            self._tell(self.hasher.begin(term, index) if self._snapshots.make_way() else StateDigest(term, index, b""))

    def _tell(self, digest: StateDigest | None) -> None:
        """Send this member's hash to all members, if it is complete."""
        self._snapshots.end_other_walk = self._abandon if self.hasher.mark else None
        if digest is not None:
            digest = msgspec.structs.replace(digest, chain=self._chain)
            for member in (self.replica_context.node.id, *self.replica_context.links.connected):
                self.replica_context.send(member, digest)

    def _abandon(self) -> None:
        self._tell(self.hasher.abandon())

    def _on_digest(self, member: int, digest: StateDigest) -> None:
        is_comparable = digest.version == digest_version(self.replica_context.state.system_machine)
        self.check.on_digest(member, digest if is_comparable else msgspec.structs.replace(digest, digest=b""))
        self.majority.on_digest(member, digest)

    def _is_quorum(self, members: set[int]) -> bool:
        node = self.replica_context.node
        return are_enough(node.voter_sets, members, with_self=node.id in members)


IsQuorum = Callable[[set[int]], bool]
"""Whether these members are enough to elect a leader and to commit."""

DIGEST_VERSION: Final = 3
"""Raise this number when the hash of an equal state changes. Otherwise, in a rolling upgrade, members of two versions
would take each other's state for wrong. `test_majority.py` has the hash of a known state."""


def digest_version(system: SystemMachine) -> str:
    """Two hashes can be compared only if these texts are equal. raftkv's own code counts with its active version, so
    a held canary is compared. User code counts with the loaded one, because it may have migrated the state. Any
    edit of a low-level machine may change its `state_hash`, and a routine check must not stop a member for that."""
    version = f"{DIGEST_VERSION}.{system.lineage.version_on(system.version)}"
    code = user_code_of(system.machine) if system.is_low_level else None
    return version if code is None else f"{version}.{code.full_hash}"


def majority_digest(digests: Mapping[int, bytes | None], is_quorum: IsQuorum) -> bytes | None:
    """The hash that a quorum has, if there is one. `digests`: member -> its hash."""
    for digest in {*digests.values()} - {None, b""}:
        if is_quorum({member for member, each in digests.items() if each == digest}):
            return digest
    return None


class MajorityCheck:
    """Compares the members' hashes, and calls `tell` when a majority has another one than this member."""

    def __init__(self, own_id: int, is_quorum: IsQuorum, tell: Callable[[StateDifference], None]) -> None:
        self._tell = tell
        self._own_id = own_id
        self._is_quorum = is_quorum
        self.is_disputed = False
        """Whether another member had another hash at the last check, and no majority has confirmed this member's."""

        self._newest: dict[int, StateDigest] = {}
        """Member -> its last message. Each member has its own place, so that a wrong message spoils no other."""

    def on_digest(self, member: int, message: StateDigest) -> None:
        self._newest[member] = message
        own = self._newest.get(self._own_id)
        if own is None or not own.digest:
            return
        comparable: dict[int, bytes | None] = {
            sender: each.digest
            for sender, each in self._newest.items()
            if (each.term, each.index, each.version, each.chain) == (own.term, own.index, own.version, own.chain)
        }
        majority = majority_digest(comparable, self._is_quorum)
        self.is_disputed = majority != own.digest and bool({*comparable.values()} - {b"", own.digest})
        if majority is not None and majority != own.digest:
            self._tell(StateDifference(own.index, own.digest, majority))
