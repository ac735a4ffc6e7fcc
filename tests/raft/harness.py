"""A small deterministic network of Raft nodes. Every delivery, loss, tick and disk sync is one call of the test.

Nothing happens by itself. A `Cluster` has a queue of messages for each ordered pair of members, and a `Disk` for each
member. The disk knows which writes are durable and which are still pending. After every input, the cluster takes the
node's output at once. It puts messages into the queues and hands writes to the disk. Promises wait until their write is
durable. A disk finishes each write at once, unless `disk_is_slow` is set. Then the test calls `sync`.

Snapshots are as simple as Raft allows. A disk stores only the index, term and membership of its newest snapshot. The
leader sends it in one chunk to each follower that needs it, and again after each heartbeat interval. The receiver has
it on disk at once.

A crash loses the node and everything that was not durable. A test may let the oldest pending writes survive, as a real
disk does. A restart builds `Log` and `Node` from the disk alone.

Each member has its own clock. `tick` moves only one of them.
"""

from collections import defaultdict, deque
from collections.abc import Callable, Iterable
from itertools import permutations
from random import Random
from typing import NamedTuple

from raftkv.raft.log import Log
from raftkv.raft.membership import MEMBERSHIP, Membership, decode_membership
from raftkv.raft.messages import Entry, EntryKind, HardState, RaftMessage, SnapshotChunk, SnapshotReply
from raftkv.raft.node import Node, Output
from raftkv.raft.settings import RaftSettings
from raftkv.raft.state import Addressed, Role

STABILIZE_DELIVERIES_MAX = 20_000
"""If so many deliveries do not come to an end, the members send messages for ever."""


class Write(NamedTuple):
    sequence: int
    hard_state: HardState | None
    entries: list[Entry]
    snapshot_position: tuple[int, int] | None = None


class Snapshot(NamedTuple):
    last_index: int
    term: int
    membership: Membership


class Disk:
    """A member's disk. `hard_state`, `snapshot` and `entries` (those after `snapshot_position`) are durable. `pending`
    writes are not. The snapshot of a new disk has only the first membership."""

    def __init__(self, membership: Membership) -> None:
        self.hard_state = HardState()
        self.snapshot_position = (0, 0)
        self.entries: list[Entry] = []
        self.snapshot = Snapshot(0, 0, membership)
        self.pending: deque[Write] = deque()

    def open(self) -> None:
        """Make the log fit the snapshot. If the log lacks the snapshot's last entry, the whole log is replaced."""
        self._begin_behind(self.snapshot.last_index, self.snapshot.term)

    def _begin_behind(self, index: int, term: int) -> None:
        kept = self.entries[index - self.snapshot_position[0] :] if self.has(index, term) else []
        self.snapshot_position, self.entries = (index, term), kept

    def has(self, index: int, term: int) -> bool:
        """Return whether the entry with this term is durable, in the log or in the snapshot."""
        place = index - self.snapshot_position[0] - 1
        if place < 0:
            return place < -1 or term == self.snapshot_position[1]
        return place < len(self.entries) and self.entries[place].term == term

    def sync(self, count: int | None = None) -> int:
        """Make the oldest `count` pending writes durable (None: all). Returns the number of the last one, or 0."""
        sequence = 0
        for _ in range(len(self.pending) if count is None else min(count, len(self.pending))):
            write = self.pending.popleft()
            self._store(write)
            sequence = write.sequence
        return sequence

    def _store(self, write: Write) -> None:
        if write.hard_state is not None:
            assert write.hard_state.term >= self.hard_state.term, "the term on disk went back"
            self.hard_state = write.hard_state
        if write.snapshot_position is not None:
            assert write.snapshot_position[0] <= self.snapshot.last_index, (
                "the log is cut before the snapshot is durable"
            )
            self._begin_behind(*write.snapshot_position)
        if write.entries:
            place = write.entries[0].index - self.snapshot_position[0] - 1
            assert 0 <= place <= len(self.entries), f"entry {write.entries[0].index} would leave a gap on disk"
            self.entries[place:] = write.entries

    def read(self, first: int, last: int, bytes_max: int) -> list[Entry]:
        found = self.entries[first - self.snapshot_position[0] - 1 : last - self.snapshot_position[0]]
        total = 0
        for count, entry in enumerate(found):
            total += len(entry.data)
            if total > bytes_max and count:
                return found[:count]
        return found

    def terms(self) -> list[tuple[int, int]]:
        runs: list[tuple[int, int]] = []
        for entry in self.entries:
            if not runs or runs[-1][1] != entry.term:
                runs.append((entry.index, entry.term))
        return runs

    def memberships(self) -> list[tuple[int, Membership]]:
        return [(e.index, decode_membership(e.data)) for e in self.entries if e.kind == MEMBERSHIP]


class Member:
    """The parts of a member that survive a crash, and its `node` while it runs. `waiting`: promises that wait for a
    sync."""

    def __init__(self, member_id: int, membership: Membership) -> None:
        self.id = member_id
        self.disk = Disk(membership)
        self.sent_snapshot: dict[int, tuple[int, int, int]] = {}
        """Peer -> (term, index, time) of the last snapshot that was sent to it."""

        self.disk_is_slow = False
        self.synced_sequence = 0
        self.waiting: list[tuple[int, list[Addressed]]] = []
        self.running: Node | None = None
        self.incarnations = 0
        self.now_ms = 0

    @property
    def node(self) -> Node:
        assert self.running is not None, f"member {self.id} is down"
        return self.running


class Observer:
    """Is told about everything that happens. The checkers and the trace of the scripts are subclasses."""

    def on_output(self, member: Member, output: Output) -> None: ...

    def on_sent(self, sender: int, receiver: int, message: RaftMessage) -> None: ...

    def on_delivered(self, sender: int, receiver: int, message: RaftMessage) -> None: ...

    def after_step(self, member: Member) -> None: ...

    def on_restart(self, member: Member) -> None: ...


class Cluster:
    def __init__(
        self, count: int, *, spares: int = 0, seed: int = 0, observer: Observer | None = None, **settings: int
    ) -> None:
        """`count` voters, and `spares` that do not belong to the cluster yet."""
        self.settings = RaftSettings(**{"heartbeat_interval_ms": 50, **settings})
        self.seed = seed
        self.observer = observer or Observer()
        voters = Membership(tuple(range(1, count + 1)))
        self.members = {
            number: Member(number, voters if number in voters.voters else Membership(()))
            for number in range(1, count + spares + 1)
        }
        self.queues: defaultdict[tuple[int, int], deque[RaftMessage]] = defaultdict(deque)
        for pair in permutations(self.members, 2):
            self.queues[pair] = deque()
        self.severed: set[tuple[int, int]] = set()
        for number in self.members:
            self.restart(number)

    def __getitem__(self, member_id: int) -> Node:
        return self.members[member_id].node

    # ---- starts and crashes

    def crash(self, member_id: int, *, surviving_writes: int = 0) -> None:
        """Lose everything that is not durable. The oldest `surviving_writes` pending writes had reached the disk."""
        member = self.members[member_id]
        member.disk.sync(surviving_writes)
        member.disk.pending.clear()
        member.waiting.clear()
        member.running = None

    def restart(self, member_id: int) -> None:
        member = self.members[member_id]
        if member.running is not None:
            self.crash(member_id)
        disk = member.disk
        disk.open()
        member.sent_snapshot.clear()
        member.incarnations += 1
        member.synced_sequence = 0
        member.running = Node(
            member_id,
            disk.snapshot.membership,
            later_memberships=disk.memberships(),
            hard_state=disk.hard_state,
            log=Log(
                snapshot_position=disk.snapshot_position,
                last_index=disk.snapshot_position[0] + len(disk.entries),
                terms=disk.terms(),
                commit=disk.hard_state.commit,
                read_stored=disk.read,
            ),
            settings=self.settings,
            random=Random(f"{self.seed}/{member_id}/{member.incarnations}"),
            now_ms=member.now_ms,
        )
        self.observer.on_restart(member)

    def write_log(self, member_id: int, terms: Iterable[int], *, term: int | None = None) -> None:
        """Give a member a durable log with entries of these terms, and restart it. The same index always has the same
        data."""
        disk = self.members[member_id].disk
        self.crash(member_id)
        disk.snapshot_position = (0, 0)
        disk.entries = [
            Entry(index, of_term, int(EntryKind.COMMANDS), b"%d/%d" % (index, of_term))
            for index, of_term in enumerate(terms, 1)
        ]
        last_term = disk.entries[-1].term if disk.entries else 0
        disk.hard_state = HardState(last_term if term is None else term, 0, 0)
        self.restart(member_id)

    # ---- inputs to one node; each is one turn

    def turn(self, member_id: int, act: Callable[[Node], object]) -> object:
        """Give the node some inputs and execute its output."""
        member = self.members[member_id]
        result = act(member.node)
        self._execute(member)
        self.observer.after_step(member)
        return result

    def tick(self, member_id: int, by_ms: int) -> None:
        member = self.members[member_id]
        member.now_ms += by_ms
        if member.running is not None:
            self.turn(member_id, lambda node: node.on_tick(member.now_ms))

    def campaign(self, member_id: int) -> None:
        self.turn(member_id, lambda node: node.campaign())

    def trigger_election(self, member_id: int) -> None:
        self.turn(member_id, lambda node: node.trigger_election())

    def propose(self, member_id: int, data: bytes) -> int:
        index = self.turn(member_id, lambda node: node.propose(data))
        assert isinstance(index, int)
        return index

    def change(self, member_id: int, target: Membership) -> int:
        index = self.turn(member_id, lambda node: node.propose_membership(target))
        assert isinstance(index, int)
        return index

    def transfer(self, member_id: int, target: int | None = None) -> None:
        self.turn(member_id, lambda node: node.transfer_leadership(target))

    def compact(self, member_id: int, index: int | None = None) -> None:
        """Take a snapshot of everything up to `index` (None: the commit index), and remove these entries from the
        log."""
        member, node = self.members[member_id], self[member_id]
        index = node.log.commit if index is None else index
        member.disk.snapshot = Snapshot(index, node.log.term(index), node.memberships.at(index))
        self.turn(member_id, lambda node: node.compact(index))

    def begin_read_round(self, member_id: int) -> int:
        number = self.turn(member_id, lambda node: node.begin_read_round())
        assert isinstance(number, int)
        return number

    def reset_link(self, member_id: int, peer: int) -> None:
        """Replace the connection between two members. Messages on their way are lost, and both members are told."""
        for sender, receiver in ((member_id, peer), (peer, member_id)):
            self.drop(sender, receiver)
            if self.members[receiver].running is not None:
                self.turn(receiver, lambda node, sender=sender: node.on_link_reset(sender))  # type: ignore[misc]

    def inject(self, sender: int, receiver: int, message: RaftMessage) -> None:
        """Deliver a message that no member has sent."""
        self.observer.on_delivered(sender, receiver, message)
        self.turn(receiver, lambda node: node.on_message(sender, message))

    # ---- the disk

    def slow_disk(self, member_id: int, slow: bool = True) -> None:
        self.members[member_id].disk_is_slow = slow
        if not slow and self.members[member_id].running is not None:
            self.sync(member_id)

    def sync(self, member_id: int, count: int | None = None) -> None:
        """Make the oldest `count` pending writes of a member durable (None: all), and tell the member."""
        member = self.members[member_id]
        sequence = member.disk.sync(count)
        if sequence:
            member.synced_sequence = sequence
            self.turn(member_id, lambda node: node.on_synced(sequence))

    def _execute(self, member: Member) -> None:
        while True:
            self._receive_snapshots(member)
            output = member.node.take_output()
            self.observer.on_output(member, output)
            if output.entries or output.hard_state is not None or output.snapshot_position is not None:
                write = Write(output.sequence, output.hard_state, output.entries, output.snapshot_position)
                member.disk.pending.append(write)
            if output.after_sync:
                member.waiting.append((output.sequence, output.after_sync))
            self._send(member.id, output.now)
            if member.disk_is_slow or not member.disk.pending:
                break
            member.synced_sequence = member.disk.sync()
            member.node.on_synced(member.synced_sequence)
        while member.waiting and member.waiting[0][0] <= member.synced_sequence:
            self._send(member.id, member.waiting.pop(0)[1])
        for peer in member.node.wanting_snapshot:
            self._send_snapshot(member, peer)

    def _send_snapshot(self, member: Member, peer: int) -> None:
        term, (index, index_term, membership) = member.node.term, member.disk.snapshot
        sent = member.sent_snapshot.get(peer, (0, 0, 0))
        if sent[:2] != (term, index) or member.now_ms - sent[2] >= self.settings.heartbeat_interval_ms:
            member.sent_snapshot[peer] = (term, index, member.now_ms)
            data = membership.encode()
            self._send(member.id, [(peer, SnapshotChunk(term, index, index_term, len(data), 0, data))])

    @staticmethod
    def _receive_snapshots(member: Member) -> None:
        node, inputs = member.node, member.node.snapshot_inputs
        for sender, message in inputs:
            if isinstance(message, SnapshotChunk) and message.index > node.log.commit:
                membership = decode_membership(message.data)
                member.disk.snapshot = Snapshot(message.index, message.last_term, membership)
                node.install_snapshot(message.index, message.last_term, membership)
                if message.term == node.term:
                    node.send_after_sync(sender, SnapshotReply(node.term, message.index, message.size_bytes, True))
        inputs.clear()

    # ---- the network

    def _send(self, sender: int, messages: Iterable[Addressed]) -> None:
        for receiver, message in messages:
            self.observer.on_sent(sender, receiver, message)
            if (sender, receiver) not in self.severed:
                self.queues[sender, receiver].append(message)

    def deliver(self, sender: int, receiver: int, count: int | None = None, *, place: int = 0) -> int:
        """Deliver the oldest `count` messages (None: all that are on their way now), or only the one at `place`.
        Returns their number."""
        queue = self.queues[sender, receiver]
        count = len(queue) if count is None else min(count, len(queue))
        for _ in range(count):
            message = queue[place]
            del queue[place]
            if self.members[receiver].running is not None:
                self.inject(sender, receiver, message)
        return count

    def deliver_together(self, sender: int, receiver: int) -> None:
        """Deliver all messages that are on their way now in one turn, as if they were read from one socket."""
        queue = self.queues[sender, receiver]
        messages = list(queue)
        queue.clear()
        if self.members[receiver].running is None:
            return
        for message in messages:
            self.observer.on_delivered(sender, receiver, message)

        def turn(node: Node) -> None:
            for message in messages:
                node.on_message(sender, message)

        self.turn(receiver, turn)

    def drop(self, sender: int, receiver: int, count: int | None = None) -> None:
        """Lose the oldest `count` messages (None: all)."""
        queue = self.queues[sender, receiver]
        for _ in range(len(queue) if count is None else min(count, len(queue))):
            queue.popleft()

    def sever(self, sender: int, receiver: int, *, lose_in_flight: bool = True) -> None:
        """Deliver nothing more from sender to receiver. Messages that are already on their way are lost, unless
        `lose_in_flight` is False."""
        self.severed.add((sender, receiver))
        if lose_in_flight:
            self.queues[sender, receiver].clear()

    def partition(self, *groups: Iterable[int], lose_in_flight: bool = True) -> None:
        """Only members of the same group can reach each other. A member in no group is alone."""
        self.severed.clear()
        together = {(a, b) for group in map(list, groups) for a in group for b in group}
        for pair in self.queues:
            if pair not in together:
                self.sever(*pair, lose_in_flight=lose_in_flight)

    def isolate(self, *member_ids: int) -> None:
        """Each of these members is alone, the others stay together."""
        self.partition([number for number in self.members if number not in member_ids])

    def heal(self) -> None:
        self.severed.clear()

    def stabilize(self) -> None:
        """Deliver messages until none is left, one message of each link in turn. Time does not pass."""
        deliveries = 0
        while any(self.queues.values()) or self._be_quiet():
            for (sender, receiver), queue in self.queues.items():
                if queue:
                    deliveries += self.deliver(sender, receiver, 1)
            assert deliveries < STABILIZE_DELIVERIES_MAX, "the members do not come to rest"

    def _be_quiet(self) -> bool:
        """Tell all members that nothing has arrived for a moment. Returns whether they have sent something."""
        for member in self.members.values():
            if member.running is not None and member.running.role is Role.LEADER:
                self.turn(member.id, lambda node: node.on_quiet())
        return any(self.queues.values())

    def run(self, for_ms: int, *, step_ms: int = 10) -> None:
        """Let time pass for all members. Deliver all messages after each step."""
        for _ in range(0, for_ms, step_ms):
            for number in self.members:
                self.tick(number, step_ms)
            self.stabilize()

    # ---- short cuts that most tests begin with

    def up(self) -> list[Node]:
        return [member.running for member in self.members.values() if member.running is not None]

    def leaders(self) -> list[int]:
        return [node.id for node in self.up() if node.role is Role.LEADER]

    def forget_leaders(self) -> None:
        """Let time pass for each member until it would vote again, because it has not heard from a leader for long
        enough."""
        for number in self.members:
            self.tick(number, self.settings.election_timeout_ms_min)

    def elect(self, member_id: int) -> Node:
        """Let this member be elected by the members that it can reach, and commit its first entry.

        If its term is old, the first attempt only tells it the newer term. So there are several attempts.
        """
        for _ in range(3):
            self.campaign(member_id)
            self.stabilize()
        assert self[member_id].role is Role.LEADER, f"member {member_id} was not elected"
        return self[member_id]

    def terms_of(self, member_id: int) -> list[int]:
        """The terms of all entries in a member's log, in order."""
        log = self[member_id].log
        return [log.term(index) for index in range(log.first_index, log.last_index + 1)]

    def data_of(self, member_id: int) -> list[bytes]:
        """Return the committed commands that this member's log still has."""
        log = self[member_id].log
        data: list[bytes] = []
        first = log.first_index
        while first <= log.commit:
            entries = log.slice(first, log.commit, 1_000_000, 1 << 30)
            data += [entry.data for entry in entries if entry.kind == EntryKind.COMMANDS]
            first += len(entries)
        return data
