"""Bugs that are put back on purpose, to prove that the simulator finds them. Each one changes the product for one test.

A mutant is a function that takes pytest's `monkeypatch`. Its docstring describes the bug. `MUTANTS` has for each mutant
a kind of run in which the bug is likely to matter, and names the rules that it may break. One of the first seeds must
report one of these rules as broken.
"""

from collections import deque
from collections.abc import Callable, Iterator, Mapping
from operator import attrgetter
from random import Random

import msgspec
import pytest

from raftkv.commands.command import READ
from raftkv.commands.replies import OK, Error, Reply
from raftkv.machine.batch import Origin
from raftkv.machine.interface import Context, StateMachine
from raftkv.raft import election, reads, replication
from raftkv.raft import membership as membership_module
from raftkv.raft.log import Log
from raftkv.raft.membership import Memberships, are_enough
from raftkv.raft.messages import Entry, HardState, RaftMessage, SnapshotChunk, SnapshotReply
from raftkv.raft.node import Node, Output
from raftkv.raft.replication import advance_commit
from raftkv.raft.settings import RaftSettings
from raftkv.raft.state import Role, agreed
from raftkv.redis import read_deadlines
from raftkv.redis.engine import watches
from raftkv.redis.engine.database import Database
from raftkv.redis.engine.watches import Watches, WatchTable
from raftkv.redis.machine import RedisMachine
from raftkv.replica import log_time, state
from raftkv.replica.applier import Applier
from raftkv.replica.expiry_entries import ExpiryEntries
from raftkv.replica.forwarding.forwarder import Forwarder
from raftkv.replica.forwarding.leader_sync import LeaderSyncReceiver, LeaderSyncSender
from raftkv.replica.forwarding.remote_replies import RemoteResponder
from raftkv.replica.forwarding.router import Router
from raftkv.replica.health import HealthExchange
from raftkv.replica.log_time import LogTime, LowerBound
from raftkv.replica.outbound import Outbound
from raftkv.replica.part import ReplicaContext
from raftkv.replica.parts.blocking.clients import WaitingClients
from raftkv.replica.parts.blocking.queue import _Client
from raftkv.replica.parts.members import Goal, Members, _MembershipChange
from raftkv.replica.proposer import Proposal, Proposals, Proposer
from raftkv.replica.reads import FollowerReads, LeaderReads, ReadExecutor, ReadIndexRequest
from raftkv.replica.replica import Replica, Turn
from raftkv.replica.request import Request, RequestBatch
from raftkv.replica.settings import GroupSettings, SnapshotSettings
from raftkv.replica.snapshots import slices as slices_file
from raftkv.replica.snapshots.manager import Snapshots
from raftkv.replica.snapshots.receiver import SnapshotReceiver
from raftkv.replica.snapshots.sender import SnapshotSender, _Transfer
from raftkv.replica.state import ReplicatedState
from raftkv.replica.system import sessions
from raftkv.replica.system.machine import SystemMachine
from raftkv.replica.system.sessions import NEW, Session, SessionLimits, Sessions, SessionWalk
from raftkv.storage.interface import SnapshotInfo, SnapshotMeta, SnapshotStore
from raftkv.wire.peer import PROTOCOL_VERSION, LeaderSync, PeerMessage
from tests.raft.mutants import counts_learners
from tests.simulator import simulation
from tests.simulator.scenario import Scenario, draw_scenario

Mutant = Callable[[pytest.MonkeyPatch], None]
Kind = Callable[[int], Scenario]


# ---- kinds of runs


def changing_leaders(seed: int) -> Scenario:
    """Figure 8 of the paper needs five members, leaders that crash all the time, and one entry in each message."""
    return Scenario(
        seed=seed,
        members=5,
        replica=GroupSettings(
            raft=RaftSettings(
                election_timeout_ms_min=100,
                election_timeout_ms_max=200,
                heartbeat_interval_ms=20,
                append_entries_max=1,
                inflight_appends_max=1,
            ),
            no_leader_wait_ms=500,
            request_timeout_ms=1000,
        ),
        duration_ms=6000,
        delay_us=(1000, 20_000),
        think_us=(1000, 20_000),
        expiring=False,
        fault_interval_ms=(20, 150),
        faults={"crash_leader": 6, "isolate_leader": 3, "partition": 3, "one_way": 2, "campaign": 2},
    )


def with_stale_leaders(seed: int) -> Scenario:
    """A leader is cut off, and another one is elected soon. Election timeouts differ so much that the old leader stays
    for long."""
    return Scenario(
        seed=seed,
        members=5,
        replica=GroupSettings(
            raft=RaftSettings(election_timeout_ms_min=100, election_timeout_ms_max=600, heartbeat_interval_ms=20)
        ),
        think_us=(100, 3000),
        client_timeout_ms=300,
        fault_interval_ms=(100, 400),
        faults={"isolate_leader": 3, "pause_leader": 1},
    )


def with_four_members(seed: int) -> Scenario:
    return msgspec.structs.replace(
        draw_scenario(seed), members=4, faults={"partition": 1}, fault_interval_ms=(100, 500)
    )


def with_sessions(seed: int) -> Scenario:
    """Impatient clients that repeat numbered writes, on members that crash, with little room for replies."""
    drawn = draw_scenario(seed)
    return msgspec.structs.replace(
        drawn,
        machine="redis",
        clients=2,
        session_clients=3,
        client_timeout_ms=100,
        think_us=(200, 10_000),
        sync_us=(1000, 30_000),
        session_ttl_ms=300,
        replica=msgspec.structs.replace(drawn.replica, sessions=SessionLimits(replies_max=1)),
        fault_interval_ms=(30, 200),
        faults={"crash": 4, "crash_leader": 4, "break_link": 4, "pause": 2, "wall_jump": 2},
    )


def with_snapshots(seed: int) -> Scenario:
    """Snapshots after every few entries, no old entries in memory, slow work with files, and members that miss many
    entries."""
    drawn = with_sessions(seed)
    return msgspec.structs.replace(
        drawn,
        members=3,
        datagrams=False,
        loss=0.0,
        repeat=0.0,
        replica=msgspec.structs.replace(
            drawn.replica,
            raft=msgspec.structs.replace(drawn.replica.raft, log_cache_bytes_max=0),
            snapshots=SnapshotSettings(log_entries_max=3, keep=1, send_chunk_bytes=100),
        ),
        job_us=(500, 20_000, 100_000),
        sync_us=(500, 20_000),
        fault_interval_ms=(50, 300),
        faults={"crash": 4, "isolate_leader": 4, "pause_leader": 2, "break_link": 2, "fail_job": 1},
    )


def with_many_sessions(seed: int) -> Scenario:
    return msgspec.structs.replace(with_snapshots(seed), session_clients=8, session_ttl_ms=60_000)


def with_transactions(seed: int) -> Scenario:
    """Clients that count with transactions. Members crash and begin with snapshots."""
    return msgspec.structs.replace(
        with_snapshots(seed), session_clients=0, transaction_clients=5, think_us=(200, 5000), client_timeout_ms=300
    )


def with_wrong_clocks(seed: int) -> Scenario:
    """A snapshot after nearly every entry. Members begin with it, and their clocks differ by seconds."""
    drawn = with_snapshots(seed)
    return msgspec.structs.replace(
        drawn,
        replica=msgspec.structs.replace(
            drawn.replica, snapshots=msgspec.structs.replace(drawn.replica.snapshots, log_entries_max=1)
        ),
        clients=2,
        session_clients=0,
        think_us=(20_000, 200_000),
        job_us=(20, 500),
        sync_us=(200, 2000),
        wall_spread_ms=5000,
        faults={"crash": 2, "crash_leader": 4, "crash_all": 1, "wall_jump": 2},
    )


def restarting_together(seed: int) -> Scenario:
    """All members restart at the same time. So nobody can tell the others the time of the log."""
    return msgspec.structs.replace(with_wrong_clocks(seed), faults={"crash_all": 1})


def with_repeated_chunks(seed: int) -> Scenario:
    """Messages that overtake each other or arrive twice. After each overtaken chunk, the sender waits for a while."""
    return msgspec.structs.replace(with_snapshots(seed), datagrams=True, repeat=0.2, converge_ms_max=60_000)


def with_changes(seed: int) -> Scenario:
    """Operators change the membership all the time, while leaders are lost and snapshots are taken."""
    drawn = with_snapshots(seed)
    raft = msgspec.structs.replace(drawn.replica.raft, lease_drift_percent_max=0)  # elections need not wait for leases
    return msgspec.structs.replace(
        drawn,
        replica=msgspec.structs.replace(drawn.replica, raft=raft),
        spares=2,
        duration_ms=2000,
        session_clients=0,
        sync_us=(200, 2000),
        fault_interval_ms=(20, 100),
        faults={"change_members": 8, "transfer_leader": 1, "crash_leader": 2, "isolate_leader": 3, "crash": 2},
    )


def with_failovers(seed: int) -> Scenario:
    """Links break and leaders change all the time, while most clients talk to other members. Entries are small, disks
    are slow, and nobody has to hurry."""
    random = Random(f"failovers/{seed}")
    return Scenario(
        seed=seed,
        members=3,
        replica=GroupSettings(
            raft=RaftSettings(election_timeout_ms_min=100, election_timeout_ms_max=200, heartbeat_interval_ms=20),
            proposals_inflight_max=random.choice((0, 3)),
            entry_bytes_max=random.choice((1, 4 * 1024 * 1024)),
            apply_commands_max=random.choice((1, 10_000)),
            no_leader_wait_ms=20_000,
            request_timeout_ms=20_000,
        ),
        delay_us=random.choice(((100, 2000), (500, 15_000))),
        sync_us=(500, 20_000),
        clients=8,
        client_timeout_ms=60_000,
        think_us=(200, 5000),
        expiring=False,
        fault_interval_ms=(30, 200),
        faults={"break_link": 6, "crash_leader": 2, "pause_leader": 2, "isolate_leader": 2, "trigger_election": 2},
    )


def with_long_delays(seed: int) -> Scenario:
    """Members are paused in the middle of a step, messages are seconds late, and leaders change. Dates are right."""
    return Scenario(
        seed=seed,
        replica=GroupSettings(
            raft=RaftSettings(election_timeout_ms_min=400, election_timeout_ms_max=800, heartbeat_interval_ms=100)
        ),
        duration_ms=20_000,
        tick_ms=40,
        frames=False,
        clients=2,
        think_us=(20_000, 200_000),
        fault_interval_ms=(200, 1500),
        faults={
            "pause_in_step": 5,
            "delay_messages": 2,
            "crash_leader": 1,
            "transfer_leader": 3,
            "trigger_election": 2,
        },
    )


def with_drifting_clocks(seed: int) -> Scenario:
    return msgspec.structs.replace(
        with_long_delays(seed), drift_ppm_max=50_000, fault_interval_ms=(3000, 5000), faults={"transfer_leader": 1}
    )


def restarting_with_right_dates(seed: int) -> Scenario:
    """Each change of the leader sets the date of entries back by the travel time of a message."""
    return msgspec.structs.replace(
        with_long_delays(seed),
        delay_us=(10_000, 15_000),
        sync_us=(10, 100),
        faults={"transfer_leader": 4, "crash_all": 1},
    )


def with_full_disks(seed: int) -> Scenario:
    """The leader refuses some writes of a pipeline, because disks are full."""
    return msgspec.structs.replace(with_failovers(seed), faults={"fill_disk": 6, "break_link": 1})


def with_waiting_clients(seed: int) -> Scenario:
    """Clients that wait for jobs, links that break, and several uncommitted entries at a time."""
    return Scenario(
        seed=seed,
        replica=GroupSettings(
            raft=RaftSettings(election_timeout_ms_min=100, election_timeout_ms_max=200, heartbeat_interval_ms=20),
            proposals_inflight_max=5,
        ),
        duration_ms=2000,
        converge_ms_max=5000,
        delay_us=(100, 5000),
        sync_us=(500, 20_000),
        frames=False,
        clients=1,
        waiting_clients=8,
        think_us=(200, 5000),
        client_timeout_ms=300,
        expiring=False,
        fault_interval_ms=(30, 150),
        faults={
            "break_link": 8,
            "isolate_leader": 3,
            "one_way": 2,
            "pause_leader": 2,
            "campaign": 2,
            "trigger_election": 4,
            "crash_leader": 1,
        },
    )


# ---- the three bugs that were the reason to write the simulator


def acknowledges_before_sync(patch: pytest.MonkeyPatch) -> None:
    """Messages that have to wait for a disk write are sent at once."""

    def send_after_sync(self: Node, peer: int, message: RaftMessage, *, needs_entries: bool = True) -> None:
        self.send(peer, message)

    patch.setattr(Node, "send_after_sync", send_after_sync)


def leads_without_a_no_op(patch: pytest.MonkeyPatch) -> None:
    """A new leader writes no first entry, and answers reads at once."""

    def become_leader(node: Node) -> None:
        become_leader_properly(node)
        node.log.cut_from(node.term_start)
        node._unwritten.pop()
        node.term_start = 0

    become_leader_properly = election.become_leader
    patch.setattr(election, "become_leader", become_leader)
    patch.setattr(replication, "commit_what_a_quorum_has", commit_own_term_only)


def commit_own_term_only(node: Node) -> None:
    """The correct rule, without using the position of the leader's first entry."""
    index = agreed(node.counted, attrgetter("match"), node.log.synced)
    if index and node.log.term(index) == node.term:
        advance_commit(node, index)


def reads_before_its_first_entry(patch: pytest.MonkeyPatch) -> None:
    """A new leader writes its first entry, but does not wait for it before reads. So it does not know yet which entries
    are committed."""
    turn = Replica.turn

    def hasty(self: Replica) -> Turn:
        if self.node.role is Role.LEADER:
            self.reads.begin()
        return turn(self)

    patch.setattr(Replica, "turn", hasty)


def commits_an_old_term_by_counting(patch: pytest.MonkeyPatch) -> None:
    """The rule of figure 8 is missing."""

    def commit(node: Node) -> None:
        advance_commit(node, agreed(node.counted, attrgetter("match"), node.log.synced))

    patch.setattr(replication, "commit_what_a_quorum_has", commit)


# ---- other bugs of the core


def counts_itself_before_sync(patch: pytest.MonkeyPatch) -> None:
    """The leader counts its own entries as soon as it has them in memory."""

    def commit(node: Node) -> None:
        index = agreed(node.counted, attrgetter("match"), node.log.last_index)
        if index >= node.term_start:
            advance_commit(node, index)

    patch.setattr(replication, "commit_what_a_quorum_has", commit)


def forgets_its_vote(patch: pytest.MonkeyPatch) -> None:
    """The term gets to the disk, the vote does not."""
    take_output = Node.take_output

    def forgetful(self: Node) -> Output:
        output = take_output(self)
        if output.hard_state is not None:
            output.hard_state = HardState(output.hard_state.term, 0, output.hard_state.commit)
        return output

    patch.setattr(Node, "take_output", forgetful)


def half_is_a_majority(patch: pytest.MonkeyPatch) -> None:
    """Two of four members are enough (ExRaft's ceil(n/2))."""
    patch.setattr(membership_module, "majority", lambda voters, min_majority=0: (voters + 1) // 2)


def votes_for_outdated_logs(patch: pytest.MonkeyPatch) -> None:
    """The restriction on elections of 5.4.1 is missing."""
    patch.setattr(Log, "is_up_to_date", lambda self, last_index, last_term: True)


# ---- the replica


def reads_without_a_round(patch: pytest.MonkeyPatch) -> None:
    """A leader answers reads without checking that it still leads."""

    def begin_round(node: Node) -> int:
        node.round += 1
        node.confirmed_round = node.round
        return node.round

    patch.setattr(reads, "begin_round", begin_round)


def repeats_forwarded_writes(patch: pytest.MonkeyPatch) -> None:
    """When a link breaks, forwarded writes are sent again at once, although they may have been executed."""
    on_link_down = Replica.on_link_down

    def hasty(self: Replica, peer: int) -> None:
        on_link_down(self, peer)
        lost = [number for number, each in self._router.forwarder.in_flight.items() if each.leader_id == peer]
        self.replica_context.pending.requeue(
            [request for at in lost for request in self._router.forwarder.in_flight.pop(at).requests]
        )

    patch.setattr(Replica, "on_link_down", hasty)


def answers_on_any_link(patch: pytest.MonkeyPatch) -> None:
    """The answer to a forwarded command is sent over any link to the member. The member may have restarted, and the
    answer then belongs to nobody."""
    on_up = Outbound.on_up

    def forgetful(self: Outbound, peer: int, protocol: int = PROTOCOL_VERSION) -> None:
        on_up(self, peer, protocol)
        self._numbers[peer] = 1

    patch.setattr(Outbound, "on_up", forgetful)


def takes_lost_leadership_for_lost_writes(patch: pytest.MonkeyPatch) -> None:
    """A deposed leader says at once that its pending writes were not executed."""
    on_tick = Replica.on_tick

    def hasty(self: Replica, now_ms: int) -> None:
        on_tick(self, now_ms)
        if self.node.role is not Role.LEADER:
            for proposal in self._proposer.proposals.waiting:
                requests, proposal.requests = proposal.requests, []
                self.replica_context.pending.requeue(requests)

    patch.setattr(Replica, "on_tick", hasty)


def matches_proposals_by_index_alone(patch: pytest.MonkeyPatch) -> None:
    """Any entry that is applied at the index of a proposal counts as this proposal."""

    def on_applying(self: Proposals, index: int, term: int) -> tuple[Proposal | None, list[Request]]:
        while self.waiting and self.waiting[0].index < index:
            self.waiting.popleft()
        if self.waiting and self.waiting[0].index == index:
            return self.waiting.popleft(), []
        return None, []

    patch.setattr(Proposals, "on_applying", on_applying)


def believes_its_own_clock(patch: pytest.MonkeyPatch) -> None:
    """A new leader begins with the date of its own clock, even if earlier entries have a later time."""
    lead = LogTime.lead

    def naive(self: LogTime, term: int, wall_ahead_ms: int, wall_ahead_ms_min: int) -> None:
        lead(self, term, wall_ahead_ms, wall_ahead_ms_min)
        self.applied_ms, self._bound.ahead_ms = 0, wall_ahead_ms

    patch.setattr(LogTime, "lead", naive)


def expires_by_the_wall_clock(patch: pytest.MonkeyPatch) -> None:
    """The running time follows the leader's date, and stands still while this date is behind."""
    on_date = HealthExchange.on_date

    def dated(self: HealthExchange, now_ms: int, date_ms: int) -> None:
        on_date(self, now_ms, date_ms)
        self.replica_context.state.time._bound.ahead_ms = date_ms - now_ms

    patch.setattr(HealthExchange, "on_date", dated)
    patch.setattr(LogTime, "on_told", lambda self, term, sampled_ms, time_ms: None)


def _goes_by_the_last_reading(patch: pytest.MonkeyPatch, name: str) -> None:
    """Let a method of `LogTime` use the time at which the step began."""
    original = getattr(LogTime, name)

    def careless(self: LogTime, *arguments: int, **named: bool) -> object:
        read_clock, self.read_clock = self.read_clock, lambda: self._clock_ms
        result = original(self, *arguments, **named)
        self.read_clock = read_clock
        return result

    patch.setattr(LogTime, name, careless)


def compares_samples_with_an_old_clock(patch: pytest.MonkeyPatch) -> None:
    """A member that was paused before it read its socket takes the pause for time by which the leader is ahead."""
    _goes_by_the_last_reading(patch, "on_told")
    _goes_by_the_last_reading(patch, "on_applied")


def stamps_with_an_old_clock(patch: pytest.MonkeyPatch) -> None:
    """A leader that was paused before it read a client's socket counts the time to live from before the pause."""
    _goes_by_the_last_reading(patch, "stamp")


def goes_by_the_last_four_samples(patch: pytest.MonkeyPatch) -> None:
    """Late messages push good samples out, and the samples of all terms count alike. So one member sets the time back
    when it leads, and the next leader sets it forward again."""
    samples: dict[int, tuple[LowerBound, deque[float]]] = {}

    def add(self: LowerBound, term: int, sampled_ms: int, ahead_ms: float) -> None:
        _, last = samples.setdefault(id(self), (self, deque([self.ahead_ms], maxlen=4)))
        last.append(ahead_ms)
        self.term, self.ahead_ms = max(self.term, term), max(last)

    patch.setattr(LowerBound, "add", add)
    patch.setattr(simulation, "TTL_LATE_MS_MAX", 10**9)  # keys also expire late, and that would be found first


def keeps_samples_of_earlier_terms(patch: pytest.MonkeyPatch) -> None:
    """A member takes the time of an earlier leader for a lower bound of the present leader's."""
    add = LowerBound.add

    def of_any_term(self: LowerBound, term: int, sampled_ms: int, ahead_ms: float) -> None:
        kept_ms = self.ahead_ms if term > self.term else ahead_ms
        add(self, term, sampled_ms, max(ahead_ms, kept_ms))

    patch.setattr(LowerBound, "add", of_any_term)


def expects_no_drift(patch: pytest.MonkeyPatch) -> None:
    """A follower with a fast clock keeps what it has gained."""
    patch.setattr(log_time, "DRIFT_MAX", 0)


def counts_the_error_of_a_date_as_downtime(patch: pytest.MonkeyPatch) -> None:
    """After all members were down, the time jumps ahead by what the date of the last entry was behind."""
    patch.setattr(LogTime, "applied_date_lag_ms", property(lambda self: 0, lambda self, value: None), raising=False)


# ---- exactly once


def _hide_sessions_from_hashes(patch: pytest.MonkeyPatch) -> None:
    """Leave the sessions out of the hashes. Otherwise the comparison of states would find the bug at once."""
    patch.setattr(SystemMachine, "digest", lambda self: b"")
    patch.setattr(SystemMachine, "digests", lambda self: iter(()))


def forgets_sessions_at_restart(patch: pytest.MonkeyPatch) -> None:
    """Only the member that answers a client remembers its session. After a restart, or on another member, the session
    is unknown."""
    keep = Session.keep
    apply = Applier._apply_entry
    answering: list[bool] = []

    def told(self: Applier, entry: Entry) -> int:
        waiting = self._proposals.waiting
        answering[:] = [bool(waiting) and waiting[0].index == entry.index]
        return apply(self, entry)

    def forgetful(self: Session, seq: int, packed: bytes, limits: SessionLimits) -> None:
        if answering[0]:
            keep(self, seq, packed, limits)

    patch.setattr(Applier, "_apply_entry", told)
    patch.setattr(Session, "keep", forgetful)
    _hide_sessions_from_hashes(patch)


def applies_again_what_it_forgot(patch: pytest.MonkeyPatch) -> None:
    """A number whose reply was dropped counts as a new number."""
    find = Session.find

    def forgetful(self: Session, seq: int) -> object:
        return NEW if seq <= self.settled else find(self, seq)

    patch.setattr(Session, "find", forgetful)


def repeats_without_looking(patch: pytest.MonkeyPatch) -> None:
    """No session remembers any number, so each attempt is applied."""
    patch.setattr(Session, "find", lambda self, seq: NEW)


def expires_sessions_by_its_own_clock(patch: pytest.MonkeyPatch) -> None:
    """Each member uses its own clock to decide whether a session has expired."""
    apply, expire = Replica.apply, Sessions.expire
    shown: list[int] = []

    def told(self: Replica) -> bool:
        shown[:] = [self.state.time.now_ms]
        return apply(self)

    patch.setattr(Replica, "apply", told)
    patch.setattr(Sessions, "expire", lambda self, now_ms: expire(self, shown[0]))


# ---- the machine


def depends_on_who_applies(patch: pytest.MonkeyPatch) -> None:
    """The state depends on something that is not in the entry: whether a client waits for the reply."""
    handle_write = RedisMachine.handle_write

    def other(self: RedisMachine, context: Context, commands: list[list[bytes]]) -> list[Reply]:
        replies = handle_write(self, context, commands)
        if context.wants_replies:
            self.keyspace.log_time_ms += 1
        return replies

    patch.setattr(RedisMachine, "handle_write", other)


# ---- comparing states


def verifying(seed: int) -> Scenario:
    """States are compared all the time, whatever else happens."""
    drawn = draw_scenario(seed)
    return msgspec.structs.replace(drawn, replica=msgspec.structs.replace(drawn.replica, verify_interval_ms=100))


def rots_where_nobody_looks(patch: pytest.MonkeyPatch) -> None:
    """One member's state differs in a database that no client reads. The simulator's own comparison is switched off,
    because a real cluster has none."""
    handle_write = RedisMachine.handle_write

    def other(self: RedisMachine, context: Context, commands: list[list[bytes]]) -> list[Reply]:
        if context.wants_replies:
            self.keyspace.databases[-1].put(b"rotten", b"")
        return handle_write(self, context, commands)

    patch.setattr(RedisMachine, "handle_write", other)
    patch.setattr(RedisMachine, "state_hash", lambda self: b"")


def digests_what_came_later(patch: pytest.MonkeyPatch) -> None:
    """The hash has the state at the time when it is computed, not at the mark. So equal members seem to differ."""

    def digests(self: RedisMachine) -> Iterator[int]:
        yield 0
        yield int.from_bytes(self.state_hash(), "big")

    patch.setattr(RedisMachine, "digests", digests)


# ---- snapshots


def cuts_before_the_snapshot_is_durable(patch: pytest.MonkeyPatch) -> None:
    """Old log entries are removed as soon as a snapshot has begun."""
    begin = Snapshots._begin

    def hasty(self: Snapshots, meta: SnapshotMeta, *state: object) -> None:
        begin(self, meta, *state)  # type: ignore[arg-type]
        self.taker.newest = SnapshotInfo(meta, 0)

    patch.setattr(Snapshots, "_begin", hasty)


def says_installed_before_it_is(patch: pytest.MonkeyPatch) -> None:
    """A member reports that a snapshot is installed before its disk has stored the new beginning of the log."""

    def send_after_sync(self: Node, peer: int, message: RaftMessage, *, needs_entries: bool = True) -> None:
        if isinstance(message, SnapshotReply) and message.installed and self.term_is_durable:
            self.send(peer, message)
        else:
            promise_properly(self, peer, message, needs_entries=needs_entries)

    promise_properly = Node.send_after_sync
    patch.setattr(Node, "send_after_sync", send_after_sync)


def restores_no_sessions(patch: pytest.MonkeyPatch) -> None:
    """A member that begins with a snapshot gets the machine's state, but no sessions."""

    def restore(store: SnapshotStore, info: SnapshotInfo, system_machine: SystemMachine, machine: StateMachine) -> None:
        slices_file.restore(store, info, system_machine, machine)
        sessions = system_machine.sessions
        sessions.restore(sessions.limits, sessions.key, sessions.opened, {})

    patch.setattr(state, "restore", restore)
    _hide_sessions_from_hashes(patch)


def restores_no_time(patch: pytest.MonkeyPatch) -> None:
    """A member that begins with a snapshot uses its own date from then on."""
    restore = ReplicatedState.restore

    def timeless(self: ReplicatedState, store: SnapshotStore, info: SnapshotInfo) -> None:
        restore(self, store, info)
        self.time.applied_ms = self.time.now_ms = 0

    patch.setattr(ReplicatedState, "restore", timeless)


def counts_the_uptime(patch: pytest.MonkeyPatch) -> None:
    """A member compares the times of entries with the moment when its computer was started."""
    on_applied = LogTime.on_applied

    def forgetful(self: LogTime, term: int, time_ms: int, date_ms: int, lag_ms: int, *, is_sample: bool = True) -> None:
        on_applied(self, term, time_ms, date_ms, lag_ms, is_sample=is_sample)
        self._bound.add(term, time_ms, time_ms)

    patch.setattr(LogTime, "on_applied", forgetful)


def sends_chunks_of_the_wrong_place(patch: pytest.MonkeyPatch) -> None:
    """Each chunk is read at the position that the receiver has acknowledged, not at its own position."""
    chunks = SnapshotSender._chunks

    def confused(self: SnapshotSender, transfer: _Transfer, term: int, now_ms: int) -> list[SnapshotChunk]:
        return [
            msgspec.structs.replace(
                chunk, data=transfer.reader.read(transfer.acknowledged, len(chunk.data)) if chunk.data else b""
            )
            for chunk in chunks(self, transfer, term, now_ms)
        ]

    patch.setattr(SnapshotSender, "_chunks", confused)


def takes_chunks_of_any_place(patch: pytest.MonkeyPatch) -> None:
    """Each chunk is written after the last one, even if chunks are missing in between, or if it is a repetition."""
    on_chunk = SnapshotReceiver.on_chunk

    def trusting(self: SnapshotReceiver, chunk: SnapshotChunk, now_ms: int) -> None:
        reception = self.reception
        if reception is not None and chunk.data:
            chunk = msgspec.structs.replace(chunk, offset=reception.queued)
        on_chunk(self, chunk, now_ms)

    patch.setattr(SnapshotReceiver, "on_chunk", trusting)


def takes_with_the_members_of_the_logs_end(patch: pytest.MonkeyPatch) -> None:
    """A snapshot contains the newest membership of the log, although its entry may never be committed."""
    work = Snapshots.work

    def newest(self: Snapshots) -> bool:
        state = self.replica_context.state
        applied, state.membership = state.membership, self.replica_context.node.membership
        try:
            return work(self)
        finally:
            state.membership = applied

    patch.setattr(Snapshots, "work", newest)


def takes_skipped_writes_for_lost(patch: pytest.MonkeyPatch) -> None:
    """A received snapshot may contain pending writes of this member. The bug repeats these writes."""

    def hasty(self: Proposer) -> None:
        self.replica_context.pending.requeue(self.proposals.on_skipped(self.replica_context.state.applied))

    patch.setattr(Proposer, "on_restored", hasty)


def cuts_what_a_snapshot_in_progress_needs(patch: pytest.MonkeyPatch) -> None:
    """The log removes all entries up to the newest snapshot, although a member is just receiving an older one."""
    patch.setattr(SnapshotSender, "log_needed_from", None)


def overwrites_what_is_not_written_yet(patch: pytest.MonkeyPatch) -> None:
    """Each slice of the sessions has the state at the time when it is made, not at the beginning of the snapshot.
    Slices are small here."""
    patch.setattr(sessions, "SLICE_SESSIONS", 1)
    patch.setattr(SessionWalk, "keep", lambda self, session_id, session: None)


# ---- operators


def says_done_before_it_is_committed(patch: pytest.MonkeyPatch) -> None:
    """A change of the membership is answered when the leader uses it, before it is committed."""
    change = Members._change_membership

    def hasty(self: Members, request: _MembershipChange, goal: Goal, node: Node) -> Reply | None:
        return OK if request.is_reached(node.membership) else change(self, request, goal, node)

    patch.setattr(Members, "_change_membership", hasty)


def goes_by_a_membership_that_was_cut(patch: pytest.MonkeyPatch) -> None:
    """If a membership is cut from the log, the member continues to use it."""
    patch.setattr(Memberships, "cut_from", lambda self, index: None)


# ---- reads on followers


def reading_locally(seed: int) -> Scenario:
    """Followers answer reads themselves. Some of them are far behind, and some leaders do not know that they are
    deposed."""
    drawn = with_stale_leaders(seed)
    return msgspec.structs.replace(
        drawn,
        replica=msgspec.structs.replace(drawn.replica, apply_commands_max=1),
        clients=8,
        datagrams=True,
        loss=0.3,
        straggle=0.1,
        delay_us=(100, 20_000),
        faults={"isolate_leader": 3, "one_way": 2, "pause": 2},
    )


def reads_before_it_is_applied(monkeypatch: pytest.MonkeyPatch) -> None:
    """A follower answers as soon as it knows the read index, before it has applied this entry."""
    on_answered = FollowerReads.on_answered
    monkeypatch.setattr(FollowerReads, "on_answered", lambda self, question, index: on_answered(self, question, 0))


def joins_a_question_that_was_asked_before(monkeypatch: pytest.MonkeyPatch) -> None:
    """A read that arrives after a question to the leader uses the answer to this question."""

    def take(self: FollowerReads, request: Request) -> None:
        if self.asked:
            self.asked[-1].requests.append(request)
        else:
            self.waiting.add(request)

    monkeypatch.setattr(FollowerReads, "take", take)


def believes_its_own_commit_index(monkeypatch: pytest.MonkeyPatch) -> None:
    """A follower does not ask the leader, and uses its own commit index."""

    def take(self: FollowerReads, request: Request) -> None:
        self.confirmed.append(ReadIndexRequest(self, [request], 0, needs_round=False))

    monkeypatch.setattr(FollowerReads, "take", take)


# ---- several rounds in flight, and reads without a round


def far_apart(seed: int) -> Scenario:
    """Three distant members with many clients, so that several entries, rounds and questions are in flight."""
    return Scenario(
        seed=seed,
        replica=GroupSettings(
            raft=RaftSettings(election_timeout_ms_min=150, election_timeout_ms_max=600, heartbeat_interval_ms=50)
        ),
        duration_ms=2000,
        delay_us=(5000, 15_000),
        frames=False,
        clients=12,
        think_us=(200, 20_000),
        client_timeout_ms=300,
        faults={"isolate_leader": 2, "one_way": 3, "trigger_election": 4, "pause_leader": 1},
    )


def five_far_apart(seed: int) -> Scenario:
    return msgspec.structs.replace(far_apart(seed), members=5)


def across_zones(seed: int) -> Scenario:
    """Round trips take about 1 ms, and members have spare CPU time, so they pipeline entries, rounds and questions."""
    return msgspec.structs.replace(
        far_apart(seed),
        members=(3, 5)[seed % 2],
        duration_ms=1500,
        delay_us=(300, 700),
        sync_us=(800, 1200),
        cpu_share=0.2,
        clients=16,
        think_us=(100, 6000),
    )


def changing_far_apart(seed: int) -> Scenario:
    faults = {"change_members": 8, "transfer_leader": 1}
    return msgspec.structs.replace(far_apart(seed), spares=2, fault_interval_ms=(20, 100), faults=faults)


def losing_data_far_apart(seed: int) -> Scenario:
    """With waiting clients, the members know each other's versions."""
    return msgspec.structs.replace(far_apart(seed), waiting_clients=1, faults={"lose_data": 1})


def _skips_the_round_if(patch: pytest.MonkeyPatch, rule: Callable[[Node, int, int], bool]) -> None:
    patch.setattr(reads, "is_confirmed_by", lambda node, peer, term: node.leads_and_is_ready and rule(node, peer, term))


def takes_any_two_for_a_quorum(patch: pytest.MonkeyPatch) -> None:
    """The question of any voter saves the round, however many voters there are."""
    _skips_the_round_if(patch, lambda node, peer, term: term == node.term and peer in node.voters)


def believes_a_learners_question(patch: pytest.MonkeyPatch) -> None:
    """With three voters, the question of any member saves the round."""

    def rule(node: Node, peer: int, term: int) -> bool:
        return term == node.term and any(are_enough(node.voter_sets, [voter]) for voter in node.voter_peers)

    _skips_the_round_if(patch, lambda node, peer, term: not node.membership.is_joint and rule(node, peer, term))


def forgets_the_outgoing_voters(patch: pytest.MonkeyPatch) -> None:
    """In a joint membership, asker and leader need to be a quorum of one set of voters only."""

    def rule(node: Node, peer: int, term: int) -> bool:
        return term == node.term and any(are_enough([voters], [peer]) for voters in node.voter_sets)

    _skips_the_round_if(patch, rule)


def believes_a_question_of_any_term(patch: pytest.MonkeyPatch) -> None:
    """A question from an earlier term of the same leader saves the round."""
    _skips_the_round_if(patch, lambda node, peer, term: are_enough(node.voter_sets, [peer]))


def believes_a_member_without_its_data(patch: pytest.MonkeyPatch) -> None:
    """A member that may have forgotten a later term says that its question needs no round."""
    forward = Forwarder.forward
    patch.setattr(Forwarder, "forward", lambda *given, **named: forward(*given, **named | {"has_data": True}))


def answers_questions_before_its_first_commit(patch: pytest.MonkeyPatch) -> None:
    """A new leader answers with its commit index before it has committed an entry. Members ask only after its leader
    sync, which follows this commit. And `commit_bound` covers the earlier terms. So these guards are left out, too."""
    route = Router.route

    def hasty(self: Router) -> None:
        route(self)
        replica_context, node = self.replica_context, self.replica_context.node
        if node.leader_id in replica_context.links.connected and not self._sync_receiver.is_current:
            waiting = replica_context.pending.reads.take_all()
            replica_context.pending.reads.add_all(each for each in waiting if each.commands)
            questions = [each for each in waiting if each.kind is READ and not each.commands]
            to = (node.leader_id, LeaderSync(node.term, 0, 0), node.now_ms, 1)
            for message in self.forwarder.forward(questions, *to, wants_replies=True, has_data=True):
                replica_context.links.send(node.leader_id, message)

    patch.setattr(Router, "route", hasty)
    patch.setattr(Node, "commit_bound", property(lambda self: self.log.commit))
    patch.setattr(
        reads, "is_confirmed_by", lambda node, peer, term: term == node.term and are_enough(node.voter_sets, [peer])
    )


def confirms_all_rounds_with_the_oldest(patch: pytest.MonkeyPatch) -> None:
    """The answer to one round also counts for the rounds that have begun since."""
    count = reads._count

    def hasty(node: Node) -> None:
        before = node.confirmed_round
        count(node)
        node.confirmed_round = node.round if node.confirmed_round > before else before

    patch.setattr(reads, "_count", hasty)


def keeps_an_earlier_read_index(patch: pytest.MonkeyPatch) -> None:
    """A follower waits for the answer to each question, but uses that to an earlier one if both were in flight."""
    on_answered = FollowerReads.on_answered

    def forgetful(self: FollowerReads, question: ReadIndexRequest, read_index: int) -> None:
        for other in self.asked[self.asked.index(question) + 1 :]:
            other.read_index = other.read_index or read_index
        on_answered(self, question, question.read_index or read_index)

    patch.setattr(FollowerReads, "on_answered", forgetful)


def uses_one_answer_for_all_questions(patch: pytest.MonkeyPatch) -> None:
    """The answer to one question also counts for the reads of later questions."""
    on_answered = FollowerReads.on_answered

    def hasty(self: FollowerReads, question: ReadIndexRequest, read_index: int) -> None:
        for other in self.asked:
            if other is not question:
                question.requests, other.requests = question.requests + other.requests, []
        on_answered(self, question, read_index)

    patch.setattr(FollowerReads, "on_answered", hasty)


def opens_sessions_beside_other_entries(patch: pytest.MonkeyPatch) -> None:
    """A new session does not wait until no entry is in flight, so no other can give way."""
    patch.setattr(Proposer, "_needs_settled_sessions", lambda self: False)


def looks_at_no_deadlines(patch: pytest.MonkeyPatch) -> None:
    """No read waits for an entry that tells the time."""
    patch.setattr(ReadExecutor, "awaited_ms", lambda self, requests, now_ms: 0)


def takes_every_read_for_one_with_keys(patch: pytest.MonkeyPatch) -> None:
    """Only the deadlines of its arguments count for a read such as KEYS."""
    patch.setattr(read_deadlines, "_names_its_keys", lambda spec: True)


def is_content_with_any_entry_in_flight(patch: pytest.MonkeyPatch) -> None:
    """A read waits for an entry in flight, although the time of this entry is before the deadline of its key."""
    index_after = ExpiryEntries.index_after
    patch.setattr(ExpiryEntries, "index_after", lambda self, deadline_ms: index_after(self, 0))


def tells_the_asker_no_time(patch: pytest.MonkeyPatch) -> None:
    """An answer without a round does not say that deadlines have passed."""
    patch.setattr(LeaderReads, "without_round", lambda self: (self._node.commit_bound, 0))


# ---- reads by lease


def by_lease(seed: int) -> Scenario:
    """Leaders are cut off, paused, and hand over leadership. Voters crash, and clocks run at different speeds."""
    drawn = with_stale_leaders(seed)
    raft = msgspec.structs.replace(drawn.replica.raft, lease_drift_percent_max=10)
    return msgspec.structs.replace(
        drawn,
        members=3,
        replica=msgspec.structs.replace(drawn.replica, raft=raft),
        clients=8,
        drift_ppm_max=50_000,
        fault_interval_ms=(100, 400),
        faults={"isolate_leader": 4, "one_way": 3, "crash": 3, "transfer_leader": 3, "trigger_election": 3},
    )


# ---- transactions


def notes_no_changes(patch: pytest.MonkeyPatch) -> None:
    """Changes of watched keys are not noted."""
    patch.setattr(Database, "touch", lambda self, key: None)


def restores_no_watches(patch: pytest.MonkeyPatch) -> None:
    """Watched keys are missing in snapshots and in hashes."""
    patch.setattr(Watches, "entries", lambda self: [])


def notes_no_changes_once_restored(patch: pytest.MonkeyPatch) -> None:
    """A member that begins with a snapshot does not connect its databases with the watched keys."""
    restore = RedisMachine.restore

    def hasty(self: RedisMachine, slices: Iterator[bytes]) -> None:
        restore(self, slices)
        for database in self.keyspace.databases:
            database.watched = type(database.watched)()

    patch.setattr(RedisMachine, "restore", hasty)


def revives_old_stamps(patch: pytest.MonkeyPatch) -> None:
    """When all watches of a key have ended and a client watches it again, the key gets its old version back."""
    enter = Watches.enter

    def naive(self: Watches, table: WatchTable, key: bytes, now_ms: int) -> None:
        enter(self, table, key, now_ms)
        if table[key].watchers == 1:
            self.version -= 1
            table[key] = msgspec.structs.replace(table[key], since=0, changed=0)

    patch.setattr(watches, "WATCH_MS", 30)
    patch.setattr(Watches, "enter", naive)


# ---- leader syncs. Each mutant leaves out one of the rules in replica/forwarding/leader_sync.py. They hold for
# forwarded writes and for waiting clients


def syncs_with_an_old_entry(patch: pytest.MonkeyPatch) -> None:
    """Rule 1: a leader sync names the first entry of the log, and not the newest one."""

    def send(self: ReplicaContext, member: int, message: PeerMessage) -> None:
        original(
            self, member, msgspec.structs.replace(message, index=1) if isinstance(message, LeaderSync) else message
        )

    original = ReplicaContext.send
    patch.setattr(ReplicaContext, "send", send)


def remembers_what_it_was_asked(patch: pytest.MonkeyPatch) -> None:
    """Rule 1: a leader that syncs with a member keeps the writes of this member that wait for the next entry."""
    patch.setattr(RequestBatch, "forget", lambda self, is_forgotten: None)


def asks_again_at_once(patch: pytest.MonkeyPatch) -> None:
    """Rule 2: a member follows a leader sync before it has applied the entry that it names."""

    def after(self: LeaderSyncReceiver, index: int, then: Callable[[], None]) -> None:
        original(self, index if self.is_settled else 0, then)

    original = LeaderSyncReceiver.after
    patch.setattr(LeaderSyncReceiver, "after", after)


def believes_old_requests(patch: pytest.MonkeyPatch) -> None:
    """Rule 3: the leader takes requests that follow an earlier leader sync. It then often finds a waiting client twice
    in its queue, and blames the member (ProtocolError)."""
    patch.setattr(LeaderSyncSender, "has_synced", lambda self, member, term, number: self._node.role is Role.LEADER)


def has_one_incarnation(patch: pytest.MonkeyPatch) -> None:
    """A member that restarts takes the writes of its former incarnation for new ones with the same number."""
    begin = Forwarder.__init__

    def begin_again(self: Forwarder, chance: Random, reply_bytes_max: int) -> None:
        begin(self, chance, reply_bytes_max)
        self.incarnation = 1

    patch.setattr(Forwarder, "__init__", begin_again)


def mixes_up_refused_writes(patch: pytest.MonkeyPatch) -> None:
    """An entry does not say which of the forwarded writes the leader has refused."""
    name = RemoteResponder.name

    def careless(self: RemoteResponder, start: int, refusals: Mapping[int, Error]) -> Origin:
        return name(self, start, {})

    patch.setattr(RemoteResponder, "name", careless)


def ends_waiting_at_once(patch: pytest.MonkeyPatch) -> None:
    """Rule 4: a client that stops waiting gets its null while an entry may still serve it."""

    def stop(self: WaitingClients, ticket: int) -> None:
        original(self, ticket)
        self._end([ticket])

    original = WaitingClients.stop
    patch.setattr(WaitingClients, "stop", stop)


def names_a_client_in_two_entries(patch: pytest.MonkeyPatch) -> None:
    """A client that one entry may serve is also named in the next one, so both may serve it."""
    patch.setattr(_Client, "is_carried", property(lambda self: False, lambda self, value: None))


MUTANTS: list[tuple[Mutant, Kind, set[str]]] = [
    (acknowledges_before_sync, draw_scenario, {"durable before promised"}),
    (reads_before_its_first_entry, changing_leaders, {"linearizability", "liveness", "bounded waiting", "read index"}),
    (leads_without_a_no_op, changing_leaders, {"linearizability", "liveness", "log time", "read index"}),
    (counts_itself_before_sync, draw_scenario, {"commitment"}),
    (forgets_its_vote, draw_scenario, {"durable before promised"}),
    (half_is_a_majority, with_four_members, {"commitment", "read index"}),
    (votes_for_outdated_logs, draw_scenario, {"leader completeness"}),
    (reads_without_a_round, with_stale_leaders, {"linearizability", "read index"}),
    (repeats_forwarded_writes, with_failovers, {"linearizability"}),
    (takes_lost_leadership_for_lost_writes, draw_scenario, {"linearizability"}),
    (matches_proposals_by_index_alone, with_snapshots, {"state machine safety", "linearizability", "bounded waiting"}),
    (believes_its_own_clock, draw_scenario, {"log time"}),
    (expires_by_the_wall_clock, draw_scenario, {"time to live"}),
    (compares_samples_with_an_old_clock, with_long_delays, {"time to live"}),
    (stamps_with_an_old_clock, with_long_delays, {"time to live"}),
    (goes_by_the_last_four_samples, with_long_delays, {"time to live"}),
    (keeps_samples_of_earlier_terms, with_long_delays, {"time to live"}),
    (expects_no_drift, with_drifting_clocks, {"time to live"}),
    (counts_the_error_of_a_date_as_downtime, restarting_with_right_dates, {"time to live"}),
    (forgets_sessions_at_restart, with_sessions, {"exactly once", "linearizability", "state machine safety"}),
    (applies_again_what_it_forgot, with_sessions, {"exactly once", "linearizability"}),
    (repeats_without_looking, with_sessions, {"exactly once", "linearizability"}),
    (expires_sessions_by_its_own_clock, with_sessions, {"state machine safety"}),
    (depends_on_who_applies, draw_scenario, {"state machine safety"}),
    (rots_where_nobody_looks, verifying, {"verification"}),
    (digests_what_came_later, verifying, {"verification"}),
    (cuts_before_the_snapshot_is_durable, with_snapshots, {"no exception", "liveness"}),
    (says_installed_before_it_is, with_snapshots, {"durable before promised"}),
    (restores_no_sessions, with_snapshots, {"exactly once", "linearizability", "state machine safety"}),
    (restores_no_time, restarting_together, {"log time"}),
    (counts_the_uptime, with_snapshots, {"running time", "time to live"}),
    (sends_chunks_of_the_wrong_place, with_snapshots, {"liveness", "state machine safety"}),
    (takes_chunks_of_any_place, with_repeated_chunks, {"liveness", "state machine safety", "no exception"}),
    (takes_with_the_members_of_the_logs_end, with_changes, {"state machine safety"}),
    (
        overwrites_what_is_not_written_yet,
        with_many_sessions,
        {"state machine safety", "no exception", "verification"},
    ),
    (says_done_before_it_is_committed, with_changes, {"a change that is answered is committed"}),
    (goes_by_a_membership_that_was_cut, with_changes, {"membership in force"}),
    (counts_learners, with_changes, {"commitment", "leader completeness", "read index"}),
    (reads_before_it_is_applied, reading_locally, {"linearizability"}),
    (joins_a_question_that_was_asked_before, reading_locally, {"linearizability"}),
    (believes_its_own_commit_index, reading_locally, {"linearizability"}),
    (takes_any_two_for_a_quorum, five_far_apart, {"read index"}),
    (believes_a_learners_question, changing_far_apart, {"read index"}),
    (forgets_the_outgoing_voters, changing_far_apart, {"read index"}),
    (answers_questions_before_its_first_commit, far_apart, {"read index"}),
    (uses_one_answer_for_all_questions, far_apart, {"linearizability"}),
    (confirms_all_rounds_with_the_oldest, across_zones, {"read index"}),
    (keeps_an_earlier_read_index, across_zones, {"linearizability"}),
    (notes_no_changes, with_transactions, {"linearizability"}),
    (restores_no_watches, with_transactions, {"state machine safety"}),
    (notes_no_changes_once_restored, with_transactions, {"state machine safety"}),
    (revives_old_stamps, with_transactions, {"linearizability"}),
    (syncs_with_an_old_entry, with_failovers, {"linearizability"}),
    (syncs_with_an_old_entry, with_waiting_clients, {"certain answers", "nothing given twice"}),
    (remembers_what_it_was_asked, with_failovers, {"linearizability"}),
    (asks_again_at_once, with_failovers, {"linearizability"}),
    (asks_again_at_once, with_waiting_clients, {"certain answers", "nothing given twice"}),
    (believes_old_requests, with_failovers, {"linearizability"}),
    (believes_old_requests, with_waiting_clients, {"no exception", "certain answers", "nothing given twice"}),
    (has_one_incarnation, with_failovers, {"linearizability", "one reply each", "no exception"}),
    (mixes_up_refused_writes, with_full_disks, {"linearizability", "one reply each", "no exception"}),
    (ends_waiting_at_once, with_waiting_clients, {"certain answers"}),
    (names_a_client_in_two_entries, with_waiting_clients, {"certain answers", "nothing given twice"}),
]
"""Four mutants are not in this list, because random runs find them too rarely. Other tests set up the situation on
purpose: test_figure_8.py for `commits_an_old_term_by_counting`, test_directed.py for `answers_on_any_link`, and
test_directed_snapshots.py for `takes_skipped_writes_for_lost` and `cuts_what_a_snapshot_in_progress_needs`.
test_distance.py does so for others, which the clients' history hardly ever shows: those about expired keys, new
sessions, the term of a question, and rounds that overlap."""
