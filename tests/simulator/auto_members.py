"""Members with `node.id = "auto"`, whose disks are emptied, damaged or swapped.

Each address has one process at a time. When its data is gone, a new process takes a number and asks for its place, in
the steps of `runtime/joining/auto_joining.py`, and by the real rules of `datadir/auto_id.py`. The invariants of Raft
then show that no write is lost, and that no second cluster begins. At the end, each address must have one voter again.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from random import Random

from raftkv.commands.command import Kind
from raftkv.commands.failures import Failure
from raftkv.commands.replies import OK, Reply
from raftkv.datadir import auto_id, origin
from raftkv.datadir.auto_id import ClusterView, Stored
from raftkv.errors import NotDone, Removed
from raftkv.raft.membership import Membership, decode_membership
from raftkv.raft.messages import EntryKind
from raftkv.storage.interface import Write
from raftkv.testing.failure import RuleBroken
from tests.simulator.invariants.base import ObservedCluster
from tests.simulator.member import Observer, SimulatedMember

CLUSTER, HISTORY = "simulated", "ours"
RETRY_US = 150_000


@dataclass
class _Answer:
    """Notes whether a command has got its OK (`raftkv.replica.request.Responder`)."""

    is_ok: bool = False
    resp3 = remote = readonly = False

    def on_replies(self, replies: list[Reply], start: int, stop: int) -> None:
        self.is_ok = self.is_ok or replies[start:stop] == [OK]

    def on_encoded(self, replies: Sequence[bytes]) -> None:
        self.is_ok = self.is_ok or replies == [b"+OK\r\n"]

    def on_redirect(self, leader_id: int) -> None:
        pass

    def on_not_done(self, error: Failure) -> None:
        pass

    def on_unknown(self, error: Failure) -> None:
        pass


@dataclass
class _Process:
    """`member` is None until a leader has accepted `number`."""

    address: str
    number: int
    stored: Stored | None = None
    member: SimulatedMember | None = None
    answer: _Answer = field(default_factory=_Answer)


class AutoMembers(Observer):
    def __init__(
        self, observed: ObservedCluster, random: Random, new_member: Callable[[int, Membership], SimulatedMember]
    ) -> None:
        self._observed, self._schedule, self._random, self._new_member = observed, observed.schedule, random, new_member
        self._processes: dict[str, _Process] = {}
        self._lingering: list[SimulatedMember] = []
        """Old processes that still run, although another one has their address."""

        self._removed: dict[str, int] = {}
        """Address -> the member there that an operator removes."""

        self._with_data: set[int] = set()
        """The members that have caught up once, on disk. A first member that has not is like one that has lost its
        data."""

    def start(self) -> None:
        for number, address in self._observed.founders.addresses.items():
            self._processes[address] = _Process(address, number, member=self._observed.members[number])

    def after_step(self, member: SimulatedMember) -> None:
        node = None if member.replica is None else member.replica.node
        if node is not None and not node.is_blank and node.log.synced:
            self._with_data.add(member.id)

    # ---- faults

    def empty_disk(self) -> None:
        """Let a process end for ever, if a majority keeps its data. Its disk is then empty, damaged or foreign."""
        old = self._choose()
        if old is None:
            return
        stored = self._random.choice(
            (None, Stored(old.number, CLUSTER, HISTORY, problem="damaged"), Stored(1, CLUSTER, "other", problem="old"))
        )
        if old.member is not None and self._random.random() < 0.3:  # its machine was only cut off, and comes back
            self._lingering.append(old.member)
            old.member.pause()
            away_us = self._random.randint(1000, 4000) * self._observed.settings.raft.election_timeout_ms_max
            self._schedule.after(away_us, old.member.resume)
            self._schedule.after(away_us + self._random.randint(100_000, 1_500_000), old.member.end_for_ever)
        elif old.member is not None:
            old.member.end_for_ever()
        self._restart(old.address, stored if old.member is not None else None)

    def remove_member(self) -> None:
        """Let an operator remove a member. Its process starts again and again."""
        old = self._choose()
        if old is not None and old.member is not None and len(self._processes) > 3 and self.are_settled():
            self._removed[old.address] = old.number
            self._lingering.append(old.member)
            self._remove(self._processes.pop(old.address))

    def _choose(self) -> _Process | None:
        old = self._processes[self._random.choice(sorted(self._processes))]
        keeping = {each.number for each in self._processes.values() if each is not old} & self._with_data
        first = self._observed.memberships.index(self._committed())
        is_enough = all(self._observed.is_quorum_of(each, keeping) for each in self._observed.memberships[first:])
        return old if is_enough and self._observed.committed else None

    def _remove(self, old: _Process) -> None:
        if old.number not in self._committed().removed:
            self._ask(old, b"REMOVE")
            self._schedule.after(RETRY_US, self._remove, old)
        elif old.member is not None:
            old.member.end_for_ever()
            self._restart(old.address, Stored(old.number, CLUSTER, HISTORY, problem="removed", is_removed=True))

    # ---- a new process

    def _restart(self, address: str, stored: Stored | None) -> None:
        process = _Process(address, auto_id.choose_number(stored, self._random), stored)
        if process.number in self._observed.members:
            raise RuleBroken("a number belongs to its data", f"member {process.number} begins again without its data")
        if address not in self._removed:
            self._processes[address] = process
        self._schedule.after(self._random.randint(1000, 400_000), self._join, process)

    def _join(self, process: _Process) -> None:
        """Take the next step, and come back until the process votes, or has ended."""
        if self._processes.get(process.address, process) is not process:
            return
        if process.member is None and process.answer.is_ok:
            first = origin.first_membership(self._observed.founders.addresses, began_empty=process.number)
            process.member, process.answer = self._new_member(process.number, first), _Answer()
        elif process.answer.is_ok:
            return
        elif process.member is not None:
            self._ask(process, b"ADD", process.address.encode())
        else:
            try:
                self._ask_for_place(process)
            except Removed:
                return
        self._schedule.after(RETRY_US, self._join, process)

    def _ask_for_place(self, process: _Process) -> None:
        leader = self._leader()
        if leader is None or leader.replica is None:
            return
        view = ClusterView(CLUSTER, HISTORY, leader.replica.node.membership.addresses)
        is_foreign = process.stored is not None and process.stored.history != HISTORY
        try:
            auto_id.check_may_join(process.stored, process.address, view)
        except NotDone:
            if is_foreign and self._random.random() < 0.3:
                process.stored = None  # an operator has emptied it
            return
        if is_foreign:
            raise RuleBroken("only the same history", f"member {process.number} gives up the data of another cluster")
        if process.address in self._removed:
            raise RuleBroken("removed stays out", f"member {self._removed[process.address]} comes back")
        self._ask(process, b"ADD", process.address.encode(), b"LEARNER")

    def _ask(self, process: _Process, action: bytes, *args: bytes) -> None:
        if (leader := self._leader()) is not None:
            leader.submit(Kind.ADMIN, [[b"RAFT.NODE", action, b"%d" % process.number, *args]], 0, process.answer)

    def _leader(self) -> SimulatedMember | None:
        """The newest leader, if it answers."""
        leaders = self._observed.leaders
        leader = self._observed.members[leaders[max(leaders)]] if leaders else None
        return leader if leader is not None and leader.leads and leader.is_responsive else None

    def _committed(self) -> Membership:
        return self._observed.committed_memberships[-1]

    # ---- checks

    def on_write(self, member: SimulatedMember, write: Write) -> None:
        """A leader replaces no member that it hears."""
        if not self._lingering or member.replica is None or not member.leads:
            return
        node = member.replica.node
        for entry in (entry for entry in write.entries if entry.kind == EntryKind.MEMBERSHIP):
            membership = decode_membership(entry.data)
            for old in {*membership.outgoing} - {*membership.voters, *self._removed.values()}:
                if old == node.id or node.now_ms - node.progress[old].heard_ms < node.settings.election_timeout_ms_min:
                    raise RuleBroken("a connected member stays", f"leader {node.id} replaces member {old}")

    def are_settled(self) -> bool:
        """Whether the processes at the addresses are the only members, and all vote."""
        membership = self._committed()
        numbers = {process.number for process in self._processes.values()}
        is_quiet = not membership.is_joint and all(member.is_gone for member in self._lingering)
        return is_quiet and membership.members == set(membership.voters) == numbers
