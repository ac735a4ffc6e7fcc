"""The faults of a run. Each method that a scenario names is one fault: it starts something and schedules its end.

Several faults can be active at once. `end_all` ends all of them and repairs everything.
"""

import errno
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from random import Random

from raftkv.commands.command import Kind
from raftkv.commands.failures import Failure
from raftkv.commands.replies import OK, Reply
from raftkv.errors import StorageCorrupt
from raftkv.raft.membership import Membership
from raftkv.raft.state import FORGOTTEN
from raftkv.replica.system.machine_record import SET_VERSION
from raftkv.testing.failure import RuleBroken
from tests.simulator.auto_members import AutoMembers
from tests.simulator.event_recorder import EventRecorder
from tests.simulator.invariants.base import ObservedCluster
from tests.simulator.member import SimulatedMember
from tests.simulator.network import Network
from tests.simulator.replacements import Replacements
from tests.simulator.scenario import FAILOVERS, Scenario
from tests.simulator.schedule import Schedule


@dataclass
class _Operator:
    """Receives the answer to an operator's command (`raftkv.replica.request.Responder`). Only one answer matters: OK to
    a change of the members. Then the change must be committed."""

    _argv: list[bytes]
    _schedule: Schedule
    _observed: ObservedCluster
    resp3 = remote = readonly = False

    def on_replies(self, replies: list[Reply], start: int, stop: int) -> None:
        if replies[start:stop] == [OK]:
            self._on_done()

    def on_encoded(self, replies: Sequence[bytes]) -> None:
        if replies == [b"+OK\r\n"]:
            self._on_done()

    def on_redirect(self, leader_id: int) -> None:
        pass

    def on_not_done(self, error: Failure) -> None:
        pass

    def on_unknown(self, error: Failure) -> None:
        pass

    def _on_done(self) -> None:
        if self._argv[0] == b"RAFT.NODE":
            self._schedule.after(0, self._check)  # what this step commits is known at its end

    def _check(self) -> None:
        if not any(map(self._is_done_in, self._observed.committed_memberships)):
            raise RuleBroken(
                "a change that is answered is committed",
                f"{self._argv} was answered OK, but no committed membership fits",
            )

    def _is_done_in(self, membership: Membership) -> bool:
        _, action, member_id, *args = self._argv
        match action:
            case b"REMOVE":
                return int(member_id) in membership.removed
            case b"DEMOTE":
                return int(member_id) in membership.learners
        return int(member_id) in (membership.members if b"LEARNER" in args else membership.voters)


@dataclass
class Faults:
    """Starts random faults at random intervals, with the weights of the scenario."""

    _schedule: Schedule
    _random: Random
    _scenario: Scenario
    _network: Network
    _events: EventRecorder
    _observed: ObservedCluster
    _auto: AutoMembers
    _replacements: Replacements

    def __post_init__(self) -> None:
        self._members = self._observed.members
        self._over = False

    def start(self) -> None:
        if "apply_slowly" in self._scenario.faults:
            self._schedule.after(1_000_000, self.start_one_of, {"apply_slowly": 1})  # a backlog takes time to grow
        if self._scenario.faults:
            self._wait()

    def _wait(self) -> None:
        low_ms, high_ms = self._scenario.fault_interval_ms
        self._schedule.after(self._random.randint(low_ms * 1000, high_ms * 1000), self._start_fault)

    def _start_fault(self) -> None:
        if not self._over:
            self.start_one_of(self._scenario.faults)
            self._wait()

    def start_one_of(self, faults: Mapping[str, int]) -> None:
        """`faults`: as in `Scenario`."""
        if not self._over:
            [name] = self._random.choices(list(faults), list(faults.values()))
            self._events.record("fault", name)
            getattr(self, name)()

    def strike(self, member: SimulatedMember) -> None:
        """Kill, pause or isolate this member."""
        if not self._over:
            self._events.record("fault", "strike", member.id)
            self._random.choice((self._crash, self._crash, self._pause, self._isolate))(member)

    def start_lasting(self, name: str, members: list[SimulatedMember]) -> None:
        """Give some of these members one of `LASTING_FAULTS`, until `end_all`."""
        count = self._random.choice((1, len(members) // 2 + 1))
        for member in self._random.sample(members, count):
            self._events.record("lasting fault", name, member.id)
            match name:
                case "hang_disk":
                    member.disk.hangs = True
                case "fill_disk":
                    member.set_room(is_enough=False)
                case _:
                    member.pause()

    def end_all(self) -> None:
        self._events.record("faults end")
        self._over = True
        self._network.rough = False
        self._network.heal_all()
        self._replacements.end()
        for member in self._members.values():
            member.entry_us = 0
            member.disk.slow_factor = 1
            member.disk.fails_next = False
            member.disk.release()
            member.set_room(is_enough=True)
            member.snapshots.fails_next = None
            member.resume()
            member.start()

    # ---- choosing members and durations

    def _any(self) -> SimulatedMember:
        return self._members[self._random.choice([n for n in sorted(self._members) if not self._members[n].is_gone])]

    def _leader(self) -> SimulatedMember:
        """Return a member that believes it leads (there may be several), or any member when there is none."""
        leaders = [member for member in self._members.values() if member.leads]
        return self._random.choice(leaders) if leaders else self._any()

    def _duration_us(self) -> int:
        return self._random.choice((5_000, 50_000, 300_000, 900_000)) + self._random.randrange(10_000)

    def _seconds_us(self) -> int:
        return self._random.randint(300_000, 6_000_000)

    # ---- the network

    def partition(self) -> None:
        """Split the members into two groups of any size that cannot reach each other."""
        ids = sorted(self._members)
        self._random.shuffle(ids)
        middle = self._random.randint(1, len(ids) - 1)
        self._cut_between(ids[:middle], ids[middle:])

    def isolate_leader(self) -> None:
        self._isolate(self._leader())

    def _isolate(self, member: SimulatedMember) -> None:
        self._cut_between([member.id], [other for other in self._members if other != member.id])

    def _cut_between(self, side: list[int], other_side: list[int]) -> None:
        self._events.record("cut", side, other_side)
        pairs = [(a, b) for a in side for b in other_side]
        for a, b in pairs:
            self._network.cut(a, b)
            self._network.cut(b, a)
        self._schedule.after(self._duration_us(), self._heal, [*pairs, *((b, a) for a, b in pairs)])

    def one_way(self) -> None:
        """Cut some connections of one member in one direction only: it still sends but does not receive, or the
        reverse."""
        member = self._leader() if self._random.random() < 0.5 else self._any()
        others = [other for other in self._members if other != member.id]
        chosen = self._random.sample(others, self._random.randint(1, len(others)))
        pairs = [(member.id, other) for other in chosen]
        if self._random.random() < 0.5:
            pairs = [(b, a) for a, b in pairs]
        self._events.record("cut", pairs)
        for sender, receiver in pairs:
            self._network.cut(sender, receiver)
        self._schedule.after(self._duration_us(), self._heal, pairs)

    def _heal(self, pairs: list[tuple[int, int]]) -> None:
        for sender, receiver in pairs:
            self._network.heal(sender, receiver)

    def delay_messages(self) -> None:
        """Let the messages to or from one member arrive seconds late."""
        member = self._leader() if self._random.random() < 0.3 else self._any()
        duration_us, is_sender = self._seconds_us(), self._random.random() < 0.5
        self._events.record("delay", member.id, is_sender, duration_us)
        for other in sorted(self._members.keys() - {member.id}):
            self._network.delay(*((member.id, other) if is_sender else (other, member.id)), duration_us)

    def break_link(self) -> None:
        a, b = self._random.sample(sorted(self._members), 2)
        self._network.break_link(a, b)

    # ---- processes

    def crash(self) -> None:
        self._crash(self._any())

    def crash_leader(self) -> None:
        self._crash(self._leader())

    def crash_most(self) -> None:
        for member_id in self._random.sample(sorted(self._members), len(self._members) // 2 + 1):
            self._crash(self._members[member_id])

    def crash_all(self) -> None:
        for member in self._members.values():
            self._crash(member)

    def _crash(self, member: SimulatedMember) -> None:
        member.crash()
        self._schedule.after(self._duration_us(), member.start)

    def pause(self) -> None:
        self._pause(self._any())

    def pause_leader(self) -> None:
        self._pause(self._leader())

    def _pause(self, member: SimulatedMember) -> None:
        member.pause()
        self._schedule.after(self._duration_us(), member.resume)

    def pause_in_step(self) -> None:
        """Pause a member between any two of its actions, often right after it has read its clock."""
        member = self._leader() if self._random.random() < 0.3 else self._any()
        duration_us = self._seconds_us() if self._random.random() < 0.5 else self._duration_us()
        member.pause_in_step(self._random.choice((0, self._random.randrange(40))), duration_us)

    def compute(self) -> None:
        """Keep one member busy, as a long read or the parsing of a large command does."""
        self._any().compute(self._computing_us())

    def compute_leader(self) -> None:
        self._leader().compute(self._computing_us())

    def compute_all(self) -> None:
        """Keep all members busy, as a long write does. Some finish earlier than others."""
        duration_us = self._computing_us()
        for member in self._members.values():
            member.compute(self._random.randint(duration_us // 2, duration_us))

    def _computing_us(self) -> int:
        return self._random.choice((50_000, 300_000, 1_000_000, 3_000_000))

    def apply_slowly(self) -> None:
        """Let a member fall seconds behind, and then depose its leader. A slow leader would only delay clients."""
        followers = [member for member in self._members.values() if not member.leads]
        member = self._random.choice(followers) if followers else self._any()
        member.entry_us = self._random.choice((100_000, 250_000, 500_000))
        self._schedule.after(4_000_000 + self._seconds_us(), setattr, member, "entry_us", 0)
        self._depose_when_behind(member)

    def _depose_when_behind(self, member: SimulatedMember) -> None:
        if member.replica is not None and member.replica.node.is_behind:
            self.start_one_of(FAILOVERS)
        elif member.entry_us:
            self._schedule.after(500_000, self._depose_when_behind, member)

    def campaign(self) -> None:
        self._any().campaign()

    def trigger_election(self) -> None:
        self._any().trigger_election()

    # ---- operators

    def change_members(self) -> None:
        """Ask for a random change of the members, sensible or not, and do not wait for the answer."""
        member_id = self._random.choice(sorted(self._members))
        action = self._random.choice((b"ADD", b"ADD", b"REMOVE", b"PROMOTE", b"DEMOTE"))
        argv = [b"RAFT.NODE", action, b"%d" % member_id]
        if action == b"ADD":
            argv.append(b"member%d:1" % member_id)
            if self._random.random() < 0.3:
                argv.append(b"LEARNER")
        if action != b"REMOVE" or len(self._voters()) > 2:
            self._ask(argv)

    def change_further_members(self) -> None:
        """Ask for a change that leaves three founders as voters. With fewer, a lost directory would need a recovery."""
        member_id = self._random.choice(sorted(self._members.keys() - self._observed.founders.voters[:3]))
        if member_id in self._voters():
            self._ask([b"RAFT.NODE", self._random.choice((*[b"DEMOTE"] * 7, b"REMOVE")), b"%d" % member_id])
        else:
            self._ask([b"RAFT.NODE", b"ADD", b"%d" % member_id, b"member%d:1" % member_id])

    def _voters(self) -> tuple[int, ...]:
        leader = self._leader().replica
        return () if leader is None else leader.node.membership.voters

    def transfer_leader(self) -> None:
        target = self._random.choice([None, *sorted(self._members)])
        self._ask([b"RAFT.TRANSFER_LEADER"] + ([] if target is None else [b"%d" % target]))

    def _ask(self, argv: list[bytes]) -> None:
        self._events.record("operator", argv)
        member = self._leader() if self._random.random() < 0.5 else self._any()
        member.submit(Kind.ADMIN, [argv], 0, _Operator(argv, self._schedule, self._observed))

    def take_snapshot(self) -> None:
        self._any().request_snapshot()

    # ---- disks and clocks

    def slow_disk(self) -> None:
        disk = self._any().disk
        disk.slow_factor = self._random.choice((5, 50, 500))
        self._schedule.after(self._duration_us(), setattr, disk, "slow_factor", 1)

    def hang_disk(self) -> None:
        disk = self._any().disk
        disk.hangs = True
        self._schedule.after(self._random.choice((self._duration_us(), self._seconds_us())), disk.release)

    def fail_disk(self) -> None:
        """Let the next sync fail. The process ends, and is started again after a while."""
        member = self._any()
        member.disk.fails_next = True
        self._schedule.after(self._duration_us() + 300_000, member.start)

    def lose_data(self) -> None:
        self.empty_if_safe(self._any())

    def empty_if_safe(self, member: SimulatedMember) -> bool:
        """Let this member start again without its data."""
        if not self._may_lose_data(member, self._members):
            return False
        self._events.record("lose data", member.id)
        member.lose_data()
        self._schedule.after(self._duration_us(), member.start)
        return True

    def replace_process(self) -> None:
        member = self._leader() if self._random.random() < 0.3 else self._any()
        if self._replacements.may_replace(member) and self._may_lose_data(member, self._replacements.voters):
            self._events.record("replace", member.id)
            if "change_further_members" in self._scenario.faults:
                self.start_one_of({"change_further_members": 2, "hang_disk": 1})
            self._replacements.replace(member, self.strike)

    def _may_lose_data(self, member: SimulatedMember, voters: Collection[int]) -> bool:
        """Whether all other `voters` have their data. A new cluster is spared: nobody can tell yet who was there before
        (`RaftState.nobody_is_new`)."""
        known = next((entry.index for entry in self._observed.committed if SET_VERSION in entry.data), None)
        others = [other for other in self._members.values() if other is not member and other.id in voters]
        return known is not None and all(self._has_data(other, known) for other in others)

    def _has_data(self, member: SimulatedMember, index: int) -> bool:
        is_blank = member.replica is not None and member.replica.node.is_blank
        return member.disk.hard_state.commit >= index and member.disk.hard_state.vote != FORGOTTEN and not is_blank

    def empty_disk(self) -> None:
        self._auto.empty_disk()

    def remove_member(self) -> None:
        self._auto.remove_member()

    def fill_disk(self) -> None:
        """Leave no room for entries on one member's disk, for a while."""
        member = self._any()
        member.set_room(is_enough=False)
        self._schedule.after(5 * self._duration_us(), lambda: member.set_room(is_enough=True))

    def fill_memory(self) -> None:
        """Leave no memory for more data on any member, for a while."""
        duration_us = self._duration_us()
        for member in self._members.values():
            member.set_memory(True)
            self._schedule.after(duration_us, member.set_memory, False)

    def fail_job(self) -> None:
        """Let the next job with a snapshot file fail: the disk is full, or the file is damaged."""
        damage = StorageCorrupt("the snapshot is damaged")
        self._any().snapshots.fails_next = self._random.choice((OSError(errno.ENOSPC, "the disk is full"), damage))

    def wall_jump(self) -> None:
        self._any().clock.jump(self._random)
