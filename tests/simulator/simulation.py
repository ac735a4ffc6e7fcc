"""One simulated run of a whole cluster, in one thread, from one seed.

1. For a while clients work and faults happen. The invariants are checked after every step.
2. All faults end. The cluster must recover: one leader, all entries applied on all members, and a write and a read
   through every member succeed. The health rules must find no problem.
3. The clients' history must be linearizable.

Each group has its own invariants and faults. Several groups also have invariants and faults in common.
"""

from collections import Counter
from collections.abc import Callable
from functools import partial
from random import Random

import msgspec

from raftkv.addresses import FIRST_GROUP
from raftkv.commands.command import Kind
from raftkv.errors import RaftkvError
from raftkv.machine.interface import StateMachine
from raftkv.machine.register import RegisterMachine
from raftkv.raft.membership import Membership
from raftkv.redis.machine import RedisMachine
from raftkv.sharding.state import keyspace_of
from raftkv.testing.failure import RuleBroken
from tests.simulator.auto_members import AutoMembers
from tests.simulator.bank_clients import BankClients
from tests.simulator.clients import KEYS, Clients
from tests.simulator.clock import EPOCH_MS, Clock
from tests.simulator.data_client import DataClient
from tests.simulator.event_recorder import EventRecorder
from tests.simulator.failure import SimulationFailed
from tests.simulator.faults import Faults
from tests.simulator.follower_commits import FollowerCommits
from tests.simulator.group_operator import GroupOperator
from tests.simulator.history import Operation, Outcome, outcomes_of
from tests.simulator.invariants import ALL_INVARIANTS
from tests.simulator.invariants.across_groups import AcrossGroups
from tests.simulator.invariants.base import ObservedCluster
from tests.simulator.invariants.between_groups import BetweenGroups
from tests.simulator.invariants.moved_keys import MovedKeys
from tests.simulator.invariants.time_to_live import TimeToLive
from tests.simulator.linearizability import check_history
from tests.simulator.member import Observer, SimulatedMember
from tests.simulator.network import Network
from tests.simulator.pipeline_clients import PipelineClients
from tests.simulator.recovery import RecoveryProgress
from tests.simulator.replacements import Replacements
from tests.simulator.scenario import AUTO_FAULTS, Scenario, draw_scenario
from tests.simulator.schedule import Schedule
from tests.simulator.session_clients import SessionClients
from tests.simulator.speculating_clients import SpeculatingClients
from tests.simulator.subscribers import Subscribers
from tests.simulator.transaction_clients import TransactionClients
from tests.simulator.verdict import LASTING_MS, VerdictCheck
from tests.simulator.waiting_clients import JobClients
from tests.simulator.workloads import WORKLOADS
from tests.simulator.workloads.base import Testbed
from tests.simulator.workloads.outage import Outage

TTL_MS = 300
TTL_LATE_MS_MAX = 2000
"""How late a key may expire. Its removal is an entry of the log, which may have to wait for a slow disk or a lost
message."""

MACHINES: dict[str, Callable[[], StateMachine]] = {"redis": RedisMachine, "register": RegisterMachine}


class SimulationReport(msgspec.Struct, frozen=True):
    """The result of a run that broke no rule. Two runs have the same `digest` exactly when they did the same."""

    seed: int
    digest: str
    events: int
    simulated_ms: int
    operations: dict[str, int]
    committed: int
    terms: int
    moved: dict[str, int]
    checks: dict[str, int] = {}
    """A rule of the workloads -> how often it was checked."""

    follower_commits: dict[str, int] = {}
    """A situation of follower_commits.py -> how often the run has reached it."""

    replacements: dict[str, int] = {}
    """The same for replacements.py."""


class SimulatedGroup(msgspec.Struct):
    observed: ObservedCluster
    auto: AutoMembers
    replacements: Replacements
    faults: Faults
    observers: list[Observer]
    verdict: VerdictCheck


class Simulation:
    """`new_machine` makes the state machine under test, for runs with your own machine. By default `scenario.machine`
    names it. `observed`, `auto` and `faults` are those of group 1."""

    def __init__(self, scenario: Scenario, new_machine: Callable[[], StateMachine] | None = None) -> None:
        self.scenario = scenario
        self.schedule = Schedule()
        self.events = EventRecorder(self.schedule)
        self.random = Random(f"simulation/{scenario.seed}")
        self.network = Network(self.schedule, self.random, scenario)
        self._new_machine = new_machine or MACHINES[scenario.machine]
        self.members: dict[int, SimulatedMember] = {}
        self.groups: dict[int, SimulatedGroup] = {}
        for number in range(1, scenario.groups + 1):
            self._add_group(number)
        first = self.groups[FIRST_GROUP]
        self.observed, self.auto, self.faults = first.observed, first.auto, first.faults
        self._all_faults = [group.faults for group in self.groups.values()]
        self.clients = Clients(self.schedule, self.random, scenario, self.members, self.events)
        self.session_clients = SessionClients(self.clients)
        self.transaction_clients = (SpeculatingClients if scenario.speculates else TransactionClients)(self.clients)
        self.waiting_clients = JobClients(self.clients)
        self.pipeline_clients = PipelineClients(self.clients)
        self.data_client = DataClient(self.clients)
        times = [each for group in self.groups.values() for each in group.observers if isinstance(each, TimeToLive)]
        self._moved_keys = MovedKeys(self.schedule, scenario, times)
        self.between = BetweenGroups({n: group.observers[:] for n, group in self.groups.items()}, self._moved_keys)
        founders = {number: group.observed.founders for number, group in self.groups.items()}
        faults = {number: group.faults for number, group in self.groups.items()}
        self.operator = GroupOperator(self.clients, founders, faults, self.between)
        self.across, common_faults = AcrossGroups(scenario), self._common_faults()
        self.bank_clients = BankClients(self.clients, common_faults)
        observed = {number: group.observed for number, group in self.groups.items()}
        self._testbed = Testbed(self.clients, self.network, observed, self.between, times)
        self.workloads = [WORKLOADS[name](self._testbed) for name in scenario.workloads]
        self.follower_commits = FollowerCommits(self.clients, self.network, faults)
        for group in self.groups.values():
            group.observers.append(self.follower_commits)
        self.subscribers = Subscribers(self.clients, self.network) if scenario.has_subscribers else None
        if self.subscribers is not None:
            for group in self.groups.values():
                group.observers.append(self.subscribers)
        if scenario.groups > 1:
            for group in self.groups.values():
                group.observers += (self.between, self.across, self._moved_keys)
                group.observers += (self.pipeline_clients, self.bank_clients, self.operator, *self.workloads)
            self._all_faults.append(common_faults)

    def _add_group(self, number: int) -> None:
        scenario = msgspec.structs.replace(
            self.scenario, replica=msgspec.structs.replace(self.scenario.replica, group=number)
        )
        ids = range(len(self.members) + 1, len(self.members) + scenario.members + scenario.spares + 1)
        founders = Membership.founding({member_id: f"member{member_id}:1" for member_id in ids[: scenario.members]})
        observed = ObservedCluster(founders, scenario, self.schedule)
        auto = AutoMembers(observed, self.random, partial(self._add_member, number))
        replacements = Replacements(observed, self.random, self.network, partial(self._make_member, number))
        faults = Faults(self.schedule, self.random, scenario, self.network, self.events, observed, auto, replacements)
        observers = [observed, *(kind(observed) for kind in ALL_INVARIANTS), auto]
        verdict = VerdictCheck(observed, self.network)
        self.groups[number] = SimulatedGroup(observed, auto, replacements, faults, observers, verdict)
        for member_id in ids:
            self._make_member(number, member_id, founders)

    def _common_faults(self) -> Faults:
        """Return faults that choose among the members of all groups. Only a group changes its members or disks."""
        of_one_group = ("change_members", "change_further_members", "lose_data", "replace_process", *AUTO_FAULTS)
        faults = {name: n for name, n in self.scenario.faults.items() if name not in of_one_group}
        scenario = msgspec.structs.replace(self.scenario, faults=faults)
        everybody = ObservedCluster(self.observed.founders, scenario, self.schedule)
        everybody.members = self.members
        first = self.groups[FIRST_GROUP]
        return Faults(
            self.schedule, self.random, scenario, self.network, self.events, everybody, first.auto, first.replacements
        )

    def _make_member(self, number: int, member_id: int, founders: Membership) -> SimulatedMember:
        group = self.groups[number]
        member = self.members[member_id] = group.observed.members[member_id] = SimulatedMember(
            member_id,
            founders,
            schedule=self.schedule,
            random=self.random,
            scenario=group.observed.scenario,
            network=self.network,
            clock=self._draw_clock(),
            new_machine=self._new_machine,
            observers=group.observers,
            committed=group.observed.committed,
            events=self.events,
        )
        return member

    def _add_member(self, number: int, member_id: int, founders: Membership) -> SimulatedMember:
        member = self._make_member(number, member_id, founders)
        member.on_event = self.members[1].on_event
        member.start()
        self.network.on_added(member_id)
        return member

    def _draw_clock(self) -> Clock:
        drift, spread_ms = self.scenario.drift_ppm_max, self.scenario.wall_spread_ms
        return Clock(
            self.schedule,
            drift_ppm=self.random.randint(-drift, drift),
            start_ms=self.random.randint(0, 1_000_000),
            wall_offset_ms=self.random.randint(-spread_ms, spread_ms),
            cpu_share=self.scenario.cpu_share,
        )

    # ---- the whole run

    def run(self) -> SimulationReport:
        """Raises SimulationFailed when a rule is broken, or when the code under test raises."""
        try:
            self.start()
            if self.scenario.groups > 1:
                adds_one_later = self.random.random() < 0.25 and not self.workloads
                self.set_up_groups(self.scenario.groups - adds_one_later)
                self.operator.start()
            self.clients.start()
            if self.scenario.machine == "redis":
                for special in (
                    self.session_clients,
                    self.transaction_clients,
                    self.waiting_clients,
                    self.pipeline_clients,
                    self.data_client,
                    self.bank_clients,
                    self.follower_commits,
                ):
                    special.start()
            for workload in self.workloads:
                workload.start()
            if self.subscribers is not None:
                self.subscribers.start()
            for faults in self._all_faults:
                faults.start()
            self.run_for(self.scenario.duration_ms)
            if self.scenario.outage_ms:
                self._run_outage()
            self.clients.working = False
            self._end_faults()
            if self.scenario.lasting_fault:
                self._run_lasting_fault()
            self._verify_workloads()
            if self.subscribers is not None:
                self.subscribers.check(self.run_for, lambda: self.between.present)
            self.converge()
            if self.waiting_clients.operations:
                within_ms = self.scenario.converge_ms_max
                self.run_until(self.waiting_clients.are_served, within_ms, "serving clients whose list has jobs")
                self.run_until(self.has_recovered, within_ms, "serving the last jobs everywhere")
                self.waiting_clients.check_account()
            if self.scenario.groups > 1:
                self.wait_for_transactions()
                self.bank_clients.check(self._in_bank)
            logs = {number: group.observed.committed for number, group in self.groups.items()}
            self.pipeline_clients.check_logs(logs, self.across)
            check_history(
                self.clients.operations_to_check()
                + self.session_clients.operations_to_check()
                + self.transaction_clients.operations_to_check()
                + self.bank_clients.operations_to_check()
                + self.follower_commits.operations_to_check()
            )
        except RuleBroken as broken:
            raise self._failed(broken.rule, broken.what) from broken
        except (RaftkvError, AssertionError, ArithmeticError, LookupError, TypeError, ValueError) as error:
            raise self._failed("no exception", f"{type(error).__name__}: {error}") from error
        return self._report()

    def _end_faults(self) -> None:
        for faults in self._all_faults:
            faults.end_all()

    def _run_lasting_fault(self) -> None:
        self._wait_for_recovery()
        members = self.present_in(FIRST_GROUP)
        self.faults.start_lasting(self.scenario.lasting_fault, members)
        for member in members:
            self.clients.ask(member, Kind.WRITE, self._last_write(), lambda _: None)
        self.run_for(LASTING_MS + 2000)
        self._end_faults()

    def _run_outage(self) -> None:
        self._end_faults()
        outage = Outage(self._testbed)
        self.workloads.append(outage)
        outage.start()
        self.run_until(lambda: outage.is_over, self.scenario.outage_ms + self.scenario.client_timeout_ms, "the outage")

    def _verify_workloads(self) -> None:
        def are_finished() -> bool:
            return not any(workload.running for workload in self.workloads)

        if not self.workloads:
            return
        self._run_while_recovering(lambda: are_finished() and self.has_recovered(), "finishing the workloads")
        for workload in self.workloads:
            workload.spawn(workload.verify())
        self.run_until(are_finished, self.scenario.converge_ms_max, "verifying the workloads")

    def _failed(self, rule: str, what: str) -> SimulationFailed:
        scenario = self.scenario
        return SimulationFailed(scenario.seed, rule, what, self.schedule.now_us, self.events.lines(), scenario.groups)

    def _report(self) -> SimulationReport:
        counts = {outcome.value: 0 for outcome in Outcome}
        for operation in self.clients.operations:
            assert operation.outcome is not None
            counts[operation.outcome.value] += 1
        return SimulationReport(
            self.scenario.seed,
            self.events.digest(),
            self.events.count,
            self.schedule.now_us // 1000,
            counts,
            sum(len(group.observed.committed) for group in self.groups.values()),
            sum(len(group.observed.leaders) for group in self.groups.values()),
            {
                "moves": self.between.moves,
                "portions": self.between.portions,
                "keys moved": self._moved_keys.count,
                "transactions across groups": len(self.across.decided),
                "branches aborted": self.across.aborted,
            },
            dict(sum((workload.checks for workload in self.workloads), Counter[str]())),
            dict(self.follower_commits.cases),
            dict(sum((group.replacements.cases for group in self.groups.values()), Counter[str]())),
        )

    # ---- parts of a run, for tests that direct a run themselves

    def start(self) -> None:
        """Start all members."""
        self.network.attach(self.members)
        for group in self.groups.values():
            group.auto.start()
            group.verdict.start()
        for member in self.members.values():
            member.start()

    def run_for(self, duration_ms: int) -> None:
        """Run for so much simulated time. The invariants are checked."""
        self.schedule.at(end_us := self.schedule.now_us + duration_ms * 1000, lambda: None)
        while self.schedule.now_us < end_us:
            self.schedule.run_next()

    def run_until(self, condition: Callable[[], bool], within_ms: int, what: str) -> None:
        """Run until `condition` holds. Raises RuleBroken when this takes more than `within_ms` of simulated time."""
        end_us = self.schedule.now_us + within_ms * 1000
        while not condition():
            if self.schedule.now_us > end_us:
                raise RuleBroken("liveness", f"{what} took more than {within_ms} ms")
            if self.scenario.groups == 1:
                self.schedule.run_next()
            else:
                self.run_for(5)  # there are too many events to look at all members after each

    def _snapshot_transfer_ms(self) -> int:
        """How long it usually takes to write the largest snapshot. Its chunks may be tiny, and files slow."""
        sizes = (info.size_bytes for member in self.members.values() for info in member.snapshots.list())
        chunks = max(sizes, default=0) // self.scenario.replica.snapshots.send_chunk_bytes
        return chunks * sum(self.scenario.job_us) // len(self.scenario.job_us) // 1000

    def _run_while_recovering(self, condition: Callable[[], bool], what: str) -> None:
        """Run until `condition` holds. Raises RuleBroken after too long a time without progress. That time allows a
        restarted snapshot transfer to get back to where it was."""
        progress = RecoveryProgress(self.members.values())
        while not condition():
            slow_sync_ms = max(member.disk.sync_left_us() for member in self.members.values()) // 1000
            within_ms = slow_sync_ms + self.scenario.converge_ms_max + self._snapshot_transfer_ms()
            self.run_until(lambda: condition() or progress.has_advanced(), within_ms, f"progress in {what}")

    def _wait_for_recovery(self) -> None:
        if AUTO_FAULTS.keys() & self.scenario.faults.keys():
            for group in self.groups.values():
                self._run_while_recovering(group.auto.are_settled, "replacing the members without data")
        self._run_while_recovering(self.has_recovered, "the recovery of the cluster")

    def _wait_for_health(self) -> None:
        end_us = self.schedule.now_us + self.scenario.converge_ms_max * 1000
        for number in list(self.between.present):
            while (health := self.groups[number].verdict.health()).verdict != "healthy":
                if self.schedule.now_us > end_us:
                    raise RuleBroken("healthy again", f"group {number} stays {health.summary}: {health.problems}")
                self.run_for(100)

    def converge(self) -> None:
        """After the faults: wait until the cluster has recovered, then write and read through every member."""
        within_ms = self.scenario.converge_ms_max
        self._wait_for_recovery()
        self._wait_for_health()
        if self.scenario.groups > 1:
            self.wait_for_groups()
            for database in self.scenario.databases:
                self.ask_until_done(self.present_members()[-1], Kind.READ, self._last_reads(), within_ms, database)
        written_ms = 0
        for member in self.present_members():
            written_ms = self.schedule.now_us // 1000
            self.ask_until_done(member, Kind.WRITE, self._last_write(), within_ms)
        for member in self.present_members():
            self.ask_until_done(member, Kind.READ, self._last_reads(), within_ms)
        self.run_until(self.has_recovered, within_ms, "applying the last writes everywhere")
        self._compare_dirty_reads()
        if "wall_jump" not in self.scenario.faults:
            self._compare_with_true_time(written_ms)
        if self.scenario.machine == "redis":
            self._check_time_to_live()

    def has_recovered(self) -> bool:
        """Return whether no client waits, and each group has a leader that is ready, and members that have committed
        and applied the same log."""
        return self.clients.outstanding == 0 and all(map(self._has_recovered, self.between.present))

    def _has_recovered(self, group: int) -> bool:
        members = self.present_in(group)
        ends = {member.replica.node.log.last_index if member.replica else -1 for member in members}
        return (
            len(ends) == 1
            and any(member.leads for member in members)
            and all(member.replica is not None and member.replica.applied in ends for member in members)
        )

    def present_members(self) -> list[SimulatedMember]:
        """Return the members of all groups that the cluster has."""
        return [member for group in self.between.present for member in self.present_in(group)]

    def present_in(self, group: int) -> list[SimulatedMember]:
        """Return the members of a group, as its newest ready leader sees them. Return all its processes when there is
        no such leader, or while the membership is being changed."""
        members = self.groups[group].observed.members
        leaders = [member.replica.node for member in members.values() if member.replica and member.leads]
        if not leaders:
            return list(members.values())
        node = max(leaders, key=lambda node: node.term)
        if node.membership.is_joint or node.membership.joining or not node.membership_is_committed:
            return list(members.values())
        return [members[member_id] for member_id in sorted(node.membership.members)]

    def _with_key(self, key: bytes, database: int = 0) -> list[SimulatedMember]:
        """Return the members that have a key."""
        return self.present_in(self.between.tables[FIRST_GROUP].owner_of(database).group_of(key))

    def _in_bank(self, key: bytes) -> object:
        """Return the value of a key of bank_clients.py, at the member that has applied most."""
        database = self.scenario.bank_database
        replicas = [member.replica for member in self._with_key(key, database) if member.replica]
        newest = max(replicas, key=lambda replica: replica.applied)
        return keyspace_of(newest.system_machine).databases[database].values.get(key)

    def wait_for_transactions(self) -> None:
        """Run until no transaction across groups is left."""
        within_ms = self.scenario.converge_ms_max
        self.run_until(lambda: self.across.are_over(self.present_members()), within_ms, "ending the transactions")

    def wait_for_groups(self) -> None:
        """Run until no move is left, and all members have what the groups share."""
        within_ms = self.scenario.converge_ms_max
        self.run_until(lambda: self.between.are_settled(self.present_members()), within_ms, "settling the groups")

    def set_up_groups(self, added: int) -> None:
        """Add groups until there are so many, and give them databases. Database 1 goes to group 2, and so on."""
        self.operator.set_up(added)
        self.run_until(lambda: self.operator.is_set_up, 3 * self.scenario.converge_ms_max, "setting up the groups")
        self.wait_for_groups()

    def ask_until_done(
        self, member: SimulatedMember, kind: Kind, commands: list[list[bytes]], within_ms: int, database: int = 0
    ) -> Operation:
        """Send a request, follow redirects, and repeat it until it succeeds."""
        last: list[Operation] = []

        def ask(at: SimulatedMember) -> None:
            last.append(self.clients.ask(at, kind, commands, then, database))

        def then(operation: Operation) -> None:
            if not _is_done(operation):
                self.schedule.after(10_000, ask, self.members[operation.redirected_to or member.id])

        def is_done() -> bool:
            # An operator may have removed this member meanwhile. Then it serves no clients any more.
            return _is_done(last[-1]) or member not in self.present_members()

        ask(member)
        self.run_until(is_done, within_ms, f"a {kind.name} through {member.id}")
        return last[-1]

    def _last_write(self) -> list[list[bytes]]:
        token = self.clients.token()
        return [[b"SET", token]] if self.scenario.machine == "register" else [[b"APPEND", b"a1", token]]

    def _last_reads(self) -> list[list[bytes]]:
        if self.scenario.machine == "register":
            return [[b"GET"]]
        return [[b"GET", key] for key in KEYS]

    def _compare_with_true_time(self, written_ms: int) -> None:
        """Check the time in the log. When no wall clock was changed, it must still be close to the real time. The last
        entry is not older than `written_ms`."""
        scenario, true_ms = self.scenario, self.schedule.now_us // 1000
        error_ms_max = scenario.wall_spread_ms + true_ms * scenario.drift_ppm_max // 1_000_000 + TTL_LATE_MS_MAX
        for member in self._with_key(b"a1"):
            if member.replica is not None:
                log_ms = member.replica.state.time.applied_ms - EPOCH_MS
                error_ms = log_ms - min(max(log_ms, written_ms), true_ms)
                if abs(error_ms) > error_ms_max:
                    raise RuleBroken("running time", f"the log time of member {member.id} is wrong by {error_ms} ms")

    def _check_time_to_live(self) -> None:
        """Check that a key expires on every member at the right time, although all wall clocks are changed
        meanwhile."""
        argv = [b"SET", b"ttl", self.clients.token(), b"PX", b"%d" % TTL_MS]
        began_us = self.schedule.now_us
        self.ask_until_done(self.present_members()[0], Kind.WRITE, [argv], self.scenario.converge_ms_max)
        for member in self.members.values():
            member.clock.jump(self.random)
        try:
            self.run_until(self._is_key_gone_everywhere, TTL_MS + TTL_LATE_MS_MAX, "the end of a key")
        except RuleBroken as broken:
            raise RuleBroken("time to live", f"a key of {TTL_MS} ms is still there: {broken.what}") from broken
        lived_ms = (self.schedule.now_us - began_us) // 1000
        if lived_ms < TTL_MS * 9 // 10:  # a monotonic clock may run a little too fast
            raise RuleBroken("time to live", f"a key of {TTL_MS} ms was gone after {lived_ms} ms")

    def _is_key_gone_everywhere(self) -> bool:
        return all(
            member.replica is not None
            and member.replica.keys.read_dirty([[b"GET", b"ttl"]], {}, member.clock.now_ms()) == [None]
            for member in self._with_key(b"ttl")
        )

    def _compare_dirty_reads(self) -> None:
        for argv in self._last_reads():
            answers = {
                repr(member.replica.keys.read_dirty([argv], {}, member.clock.now_ms()))
                for member in self._with_key(argv[-1])
                if member.replica is not None
            }
            if len(answers) != 1:
                raise RuleBroken("convergence", f"members answer differently: {sorted(answers)}")


def _is_done(operation: Operation) -> bool:
    return all(outcome is Outcome.OK for outcome in outcomes_of(operation))


def run(seed: int, groups: int = 0) -> SimulationReport:
    """Run the scenario that `seed` stands for (`draw_scenario`). Raises SimulationFailed."""
    return Simulation(draw_scenario(seed, groups)).run()
