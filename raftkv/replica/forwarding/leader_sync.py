"""The leader sync: a message that lets a member retry its requests after a failover, without losing or repeating any.

Every member asks the leader for two things: to put its clients' writes into the log (`forwarder.py`), and to keep its
waiting clients in the queue (`parts/blocking/`). When the leader dies, the member must know what became of each
request. It finds out by itself, because it applies every committed entry, and because of these rules::

    leader                                                member
      │ ─ LeaderSync 3 of term 8: my newest entry is 71 ──> │
      │                                                     │ applies entry 71
      │ <───── requests that name this leader sync ──────── │

1. A leader syncs with each member, itself too, when it has committed an entry of its own, and whenever a link is new.
   It then forgets everything that this member has asked for before and that is not in the log. The leader sync names
   the leader's newest entry.
2. Once the member has applied this entry, the fate of all earlier requests is certain. Either an applied entry names
   them, or no entry ever will. The member then asks for the latter again.
3. Each request names the leader sync that it follows. The leader ignores requests that follow another one.

**Why this is certain.** The leader has committed an entry of its own term, so no entry of an earlier leader can be
committed behind it. What this leader itself still held, or what was on its way in a socket, follows an older leader
sync. If any rule is left out, the simulator finds a write or an element that is lost or given twice.

A member of another group applies no entry. So the leader applies it first, and tells it the outcomes
(`sharding/outcomes.py`).
"""

from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, Protocol

from raftkv.raft.state import Role
from raftkv.replica.part import Applied, Handlers, Part, ReplicaContext, Tick
from raftkv.wire.peer import LeaderSync

NOBODY: Final = LeaderSync(0, 0, 0)


class KnownLeader(Protocol):
    """Who leads a group, as far as this member knows. For the member's own group, this is its `Node`."""

    @property
    def leader_id(self) -> int | None: ...

    @property
    def term(self) -> int: ...


class AppliedIndex(Protocol):
    """The last entry of a group whose outcome this member knows. For its own group, this is `ReplicatedState`."""

    @property
    def applied(self) -> int: ...


class LeaderSyncSender(Part):
    """The leader's side: sends leader syncs, and tells whether a request follows the newest one."""

    def __init__(self, replica_context: ReplicaContext) -> None:
        super().__init__(replica_context)
        self.forgetting: list[Callable[[int], None]] = []
        """Callbacks that forget what a member asks for again after a leader sync, such as its writes that are not in
        the log yet, and its blocked clients."""

        self._delayed: deque[tuple[int, int, Callable[[], None]]] = deque()
        """(entry, foreign member, what to do when the entry is applied)"""

        self._node = replica_context.node
        self._term = 0
        """The term in which this member has synced with the others."""

        self._numbers: dict[int, int] = {}
        """Member -> the number of its newest leader sync in this term."""

        self._last = 0

    def on_lead(self) -> None:
        self._term = self._node.term
        self._numbers.clear()
        for member in (
            self._node.id,
            *sorted(self.replica_context.links.connected),
            *sorted(self.replica_context.links.foreign),
        ):
            self._sync_with(member)

    def _still_leads(self) -> bool:
        return self._node.role is Role.LEADER and self._node.term == self._term

    def on_link(self, peer: int, *, is_up: bool) -> None:
        if is_up and self._still_leads():
            self._sync_with(peer)
        else:
            self._forget(peer)

    def _forget(self, member: int) -> None:
        self._numbers.pop(member, None)
        if self._delayed:
            self._delayed = deque(each for each in self._delayed if each[1] != member)
        for forget in self.forgetting:
            forget(member)

    def _sync_with(self, member: int) -> None:
        self._forget(member)
        self.when_known(member, partial(self._send_sync, member))

    def _send_sync(self, member: int) -> None:
        kept_after = 0
        if self.replica_context.other_groups is not None and member in self.replica_context.links.foreign:
            kept_after = self.replica_context.other_groups.before_leader_sync(member)
        self._last += 1
        self._numbers[member] = self._last
        self.replica_context.send(
            member, LeaderSync(self._term, self._last, self._node.log.last_index, kept_after=kept_after)
        )

    def when_known(self, member: int, then: Callable[[], None]) -> None:
        """Call `then` when `member` can find out what all entries so far do. A member of this group waits for that
        itself. A foreign one has their outcomes only when they are applied here."""
        if member in self.replica_context.links.foreign:
            self._delayed.append((self._node.log.last_index, member, then))
            self.wake()
        else:
            then()

    def poll(self) -> bool:
        if not self._still_leads():
            self._delayed.clear()
        while self._delayed and self._delayed[0][0] <= self.replica_context.state.applied:
            self._delayed.popleft()[2]()
        return bool(self._delayed)

    def work(self) -> bool:
        self.poll()
        return False

    def serves(self, member: int) -> bool:
        """Whether this member leads, and has synced with `member`."""
        return member in self._numbers and self._still_leads()

    def has_synced(self, member: int, term: int, number: int) -> bool:
        """Whether a request of `member` follows the newest leader sync, so that it counts."""
        return self._still_leads() and term == self._term and self._numbers.get(member) == number


class LeaderSyncReceiver(Part):
    """The member's side: follows the present leader's sync, and waits until the entry that it names is applied."""

    def __init__(self, replica_context: ReplicaContext, leader: KnownLeader, index: AppliedIndex) -> None:
        super().__init__(replica_context)
        self.settling: list[Callable[[], None]] = []
        """Callbacks for the moment when the fate of all requests that follow older leader syncs is certain."""

        self._leader = leader
        self._index = index
        self._awaited: deque[tuple[int, Callable[[], None]]] = deque()
        self._arrived: dict[int, LeaderSync] = {}
        """Member -> its newest leader sync, which may arrive before this member knows that its sender leads."""

        self.leader_sync = NOBODY
        """The leader sync that new requests name. `leader_id` is its sender."""

        self.leader_id = 0
        self.is_settled = True
        """Whether this member has applied the entry that the leader sync names."""

    @property
    def is_current(self) -> bool:
        """Whether the present leader has synced with this member."""
        return self.leader_id == self._leader.leader_id and self.leader_sync.term == self._leader.term

    def messages(self) -> Handlers:
        return {LeaderSync: self.on_leader_sync}

    def on_leader_sync(self, sender: int, leader_sync: LeaderSync) -> None:
        self._arrived[sender] = leader_sync
        self.on_role(())

    def on_tick(self, tick: Tick) -> None:
        self.on_role(())  # the term may have changed without the leader

    def on_role(self, entered: Sequence[Role]) -> None:
        """Another member may lead now. Follow its leader sync, if it has arrived."""
        leader_id = self._leader.leader_id or 0
        leader_sync = self._arrived.get(leader_id)
        if leader_sync is None or leader_sync is self.leader_sync or leader_sync.term != self._leader.term:
            return
        self.leader_id, self.leader_sync, self.is_settled = leader_id, leader_sync, False
        self._awaited.clear()  # the new leader sync settles those requests, too
        self.after(leader_sync.index, self._on_settled)

    def after(self, index: int, then: Callable[[], None]) -> None:
        """Call `then` when entry `index` is applied, unless another leader sync comes first. The leader has forgotten
        requests, and only entries up to `index` may still name them."""
        self._awaited.append((index, then))
        self.wake()
        self.on_restored()

    def poll(self) -> bool:
        return bool(self._awaited)

    def on_applied(self, applied: Applied) -> None:
        if self._awaited:
            self.on_restored()

    def on_restored(self) -> None:
        """Run the callbacks of `after` whose entry is applied."""
        while self._awaited and self._index.applied >= self._awaited[0][0]:
            self._awaited.popleft()[1]()

    def _on_settled(self) -> None:
        self.is_settled = True
        for settle in self.settling:
            settle()
