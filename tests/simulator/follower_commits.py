"""Clients and faults that aim at follower commit (`raft/follower_commit.py`).

A follower is ahead of its leader for about half a round trip, which random faults and reads would hardly ever hit. So
when the leader proposes an entry that it wants to announce, the acknowledgements are sometimes held back. When a
follower has then committed first, it may crash or lose its data. And the clients read at another member as soon as a
write is answered, with GET or with a script that only reads.
"""

from collections import Counter
from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from typing import Final

from raftkv.commands.command import Kind
from raftkv.raft.messages import Append
from raftkv.storage.interface import Write
from raftkv.wire.peer import PeerMessage
from tests.simulator.clients import Clients, SpecialClients
from tests.simulator.faults import Faults
from tests.simulator.history import Operation, Outcome
from tests.simulator.member import Observer, SimulatedMember
from tests.simulator.network import Network

KEY: Final = b"f1"
CLIENTS: Final = 2
AIMED_SHARE: Final = 0.1
STRUCK_SHARE: Final = 0.4
"""The share of wanted entries that get a fault, and of held follower commits that end in a crash."""

_SCRIPT: Final = b"return redis.call('GET', KEYS[1])"


class FollowerCommits(SpecialClients, Observer):
    """The clients and the faults. `cases` counts the situations that a run has reached."""

    kind = "follower commits"

    def __init__(self, clients: Clients, network: Network, faults: Mapping[int, Faults]) -> None:
        """`faults`: those of each group."""
        super().__init__(clients)
        self.cases = Counter[str]()
        self._network = network
        self._faults = faults
        self._commits: dict[int, int] = {}
        """Follower -> the last index that it has committed before its leader."""

        self._held: set[int] = set()
        """The members whose acknowledgements are held back."""

        self._is_started = False

    def start(self) -> None:
        self._is_started = self.scenario.aims_at_follower_commit
        for _ in range(CLIENTS if self._is_started else 0):
            self._write()

    # ---- the clients

    def _write(self) -> None:
        if self.clients.working:
            member, database = self.any_member(), self.any_database()
            then = partial(self.schedule.after, 1, self._read, member, database)
            self.clients.ask(member, Kind.WRITE, [[b"SET", KEY, self.clients.token()]], then, database)

    def _read(self, writer: SimulatedMember, database: int, write: Operation) -> None:
        others = [each for each in self.clients.members.values() if each is not writer]
        if write.outcome is Outcome.OK and self._leader_behind(writer):
            self.cases["a client reads before the acknowledgement arrives"] += 1
            others = [each for each in others if each.group == writer.group]
        reader = self.random.choice(others)
        if self.random.random() < 0.5:
            self.clients.ask(reader, Kind.READ, [[b"GET", KEY]], lambda _: self.think(self._write), database)
        else:
            self.clients.ask(reader, Kind.WRITE, [[b"EVAL", _SCRIPT, b"1", KEY]], self._on_script_answered, database)

    def _on_script_answered(self, call: Operation) -> None:
        """The checker gets the call as a GET."""
        if call.outcome is Outcome.OK and not isinstance(call.replies[0], tuple):
            self.operations.append(replace(call, kind=Kind.READ, commands=[[b"GET", KEY]], is_part=False))
        self.think(self._write)

    # ---- the faults

    def on_write(self, member: SimulatedMember, write: Write) -> None:
        assert member.replica is not None
        node = member.replica.node
        is_wanted = bool(write.entries) and write.entries[-1].index == node.announcements.wanted
        if is_wanted and self._is_started and self.clients.working and self.random.random() < AIMED_SHARE:
            followers = self._voter_peers_of(member)
            followers.sort(key=lambda each: (each.id not in node.awaiting_commit, self.random.random()))
            if len(followers) == 2:
                aim = self.random.choice((self._hold_back, self._hold_back, self._stop, self._ignore))
                self.schedule.after(0, aim, member, *followers)

    def _duration_us(self) -> int:
        return self.random.choice((2, 5, 20)) * self.scenario.commit_us + self.random.choice((0, 200_000))

    def _hold_back(self, leader: SimulatedMember, follower: SimulatedMember, other: SimulatedMember) -> None:
        """The other follower still answers heartbeats, so reads are confirmed."""
        other.disk.hangs = True
        self._network.cut(follower.id, leader.id)
        self._held.add(follower.id)
        self.schedule.after(self._duration_us(), other.disk.release)
        self.schedule.after(self._duration_us(), self._release, leader, follower)

    def _release(self, leader: SimulatedMember, follower: SimulatedMember) -> None:
        self._held.discard(follower.id)
        self._network.heal(follower.id, leader.id)

    def _stop(self, _leader: SimulatedMember, follower: SimulatedMember, _other: SimulatedMember) -> None:
        self.schedule.after(self.random.randrange(self.scenario.commit_us), self._begin_stopping, follower)

    def _begin_stopping(self, member: SimulatedMember) -> None:
        if member.replica is not None:
            member.replica.node.is_stopping = True
            self.schedule.after(self._duration_us(), self._restart, member)

    def _ignore(self, _leader: SimulatedMember, follower: SimulatedMember, _other: SimulatedMember) -> None:
        self._network.without_announcements.add(follower.id)
        self.schedule.after(self._duration_us(), self._network.without_announcements.discard, follower.id)

    def _restart(self, member: SimulatedMember) -> None:
        member.crash()
        self.schedule.after(self.random.choice((1, 20_000)), member.start)

    def _strike(self, follower: SimulatedMember) -> None:
        leader = self._leader_behind(follower)
        if leader is None or not self.clients.working:
            return
        self._network.break_link(follower.id, leader.id)
        self._release(leader, follower)
        if "lose_data" in self.scenario.faults and self._faults[follower.group].empty_if_safe(follower):
            self.cases["it loses its data before its acknowledgement arrives"] += 1
        else:
            self.cases["it restarts before its acknowledgement arrives"] += 1
            self._restart(follower)

    # ---- what happens

    def on_send(self, member: SimulatedMember, peer: int, message: PeerMessage) -> None:
        if isinstance(message, Append) and message.synced and peer in self._network.without_announcements:
            self.cases["it ignores an announcement"] += 1

    def after_step(self, member: SimulatedMember) -> None:
        leader = self._leader_behind(member)
        if leader is None:
            return
        assert member.replica is not None
        node = member.replica.node
        if self._commits.get(member.id) == node.log.commit:
            return
        self._commits[member.id] = node.log.commit
        self.cases["a follower commits first"] += 1
        self.cases["it is stopping"] += node.is_stopping
        self.cases["a disk hangs"] += any(each.disk.hangs for each in self._voter_peers_of(member))
        if member.id in self._held and self.random.random() < STRUCK_SHARE:
            self.schedule.after(self.random.choice((1, 1000)), self._strike, member)

    def _voter_peers_of(self, member: SimulatedMember) -> list[SimulatedMember]:
        assert member.replica is not None
        members = self.clients.members
        return [members[peer] for peer in member.replica.node.voter_peers if peer in members]

    def _leader_behind(self, member: SimulatedMember) -> SimulatedMember | None:
        """Return this member's leader, if that has not committed an announced entry that the member has."""
        if member.replica is None:
            return None
        node = member.replica.node
        if not node.announcements.received or node.leader_id is None:
            return None
        leader = self.clients.members[node.leader_id]
        if leader.replica is None or not leader.leads or leader.replica.node.term != node.term:
            return None
        return leader if leader.replica.node.log.commit < node.log.commit else None
