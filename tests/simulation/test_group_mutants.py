"""A bug for each rule between groups, as in mutants.py. Either a random run must find it, or a directed one.
test_move_mutants.py has most of those for moves."""

import pytest
from msgspec.structs import replace

from raftkv.commands.command import Kind
from raftkv.raft.state import Role
from raftkv.replica.deferral import give_replies
from raftkv.replica.forwarding.forwarder import Forwarder
from raftkv.replica.forwarding.leader_sync import LeaderSyncSender
from raftkv.replica.parts.blocking.queue import WaitingQueue
from raftkv.replica.parts.users import UserChanges
from raftkv.replica.proposer import Proposer
from raftkv.replica.settings import GroupSettings
from raftkv.replica.system.sessions import Sessions
from raftkv.sharding import apply as group_changes
from raftkv.sharding import broadcast, pipelines, routing
from raftkv.sharding.outcomes import Outcomes
from raftkv.sharding.ownership import Ownership
from raftkv.sharding.remote_group import RemoteGroup
from raftkv.sharding.routing import Routing
from raftkv.sharding.scatter import Step, step_of
from raftkv.sharding.sharing import Sharing
from tests.simulation import test_directed_groups as directed
from tests.simulation.directing import IMPATIENT
from tests.simulation.text_mutants import put_back
from tests.simulator.failure import SimulationFailed
from tests.simulator.scenario import TINY_MOVES, Scenario
from tests.simulator.simulation import Simulation

pytestmark = pytest.mark.long


def wrap(patch, owner, name: str, wrapper) -> None:
    """Replace a function by `wrapper`, which gets the original as its first argument."""
    original = getattr(owner, name)
    patch.setattr(owner, name, lambda *given, **named: wrapper(original, *given, **named))


# ---- kinds of runs


def with_moves(seed: int) -> Scenario:
    return Scenario(
        seed=seed,
        groups=2,
        replica=GroupSettings(raft=IMPATIENT, moves=TINY_MOVES),
        frames=False,
        sync_us=(1000, 10_000),
        waiting_clients=6,
        pipeline_clients=4,
    )


def with_failovers(seed: int) -> Scenario:
    faults = {"crash_leader": 3, "trigger_election": 1, "break_link": 3}
    return replace(with_moves(seed), faults=faults, fault_interval_ms=(200, 600))


def with_aimed_faults(seed: int) -> Scenario:
    return replace(with_moves(seed), aimed_faults=0.2, session_clients=2, transaction_clients=2, wall_spread_ms=5000)


# ---- outcomes


def followers_keep_no_outcomes(patch) -> None:
    wrap(
        patch,
        Outcomes,
        "on_entry",
        lambda f, self, *given: self.replica_context.node.role is Role.LEADER and f(self, *given),
    )


def syncs_before_its_newest_entry_is_applied(patch) -> None:
    patch.setattr(LeaderSyncSender, "_sync_with", lambda self, member: (self._forget(member), self._send_sync(member)))


def sends_no_kept_outcomes(patch) -> None:
    patch.setattr(Outcomes, "send_kept", lambda self, member: self._kept_after)


def empty_range_includes_kept_outcomes(patch) -> None:
    put_back(patch, Outcomes.send_empty_ranges, "kept.after, newest)", "kept.after)")


def ignores_end_of_empty_range(patch) -> None:
    put_back(patch, RemoteGroup._may_lack_outcomes, "last < kept_after", "not last")


def ignores_kept_after(patch) -> None:
    wrap(patch, RemoteGroup, "_on_leader_sync", lambda f, self, at, sync: f(self, at, replace(sync, kept_after=0)))


def drops_outcomes_before_they_are_received(patch) -> None:
    wrap(
        patch, Outcomes, "_on_received", lambda f, self, member, _: f(self, member, self.replica_context.state.applied)
    )


def accepts_a_leader_sync_of_a_lower_term(patch) -> None:
    wrap(patch, RemoteGroup, "_on_leader_sync", lambda f, self, *given: (setattr(self, "term", 0), f(self, *given)))


def numbers_requests_from_0_again(patch) -> None:
    wrap(patch, Forwarder, "__init__", lambda f, *given, **_: f(*given))


def says_forgotten_before_the_entry(patch) -> None:
    def when_known(original, self, member, then):
        return original(self, member, then) if then.func == self._send_sync else then()

    wrap(patch, LeaderSyncSender, "when_known", when_known)


def serves_a_silent_foreign_member(patch) -> None:
    wrap(patch, WaitingQueue, "_is_heard", lambda f, self, at: at in self.replica_context.links.foreign or f(self, at))


# ---- the owner's check, and moves


def _checks_no(kind: Kind, patch) -> None:
    wrap(patch, Ownership, "send_back", lambda f, self, all_: all_ and all_[0].kind is not kind and f(self, all_))


def checks_no_writes(patch) -> None:
    _checks_no(Kind.WRITE, patch)


def checks_no_reads(patch) -> None:
    _checks_no(Kind.READ, patch)


def checks_no_waiting_clients(patch) -> None:
    def on_report(original, self, *given):
        check, self.replica_context.owner_check = self.replica_context.owner_check, None
        original(self, *given)
        self.replica_context.owner_check = check

    wrap(patch, WaitingQueue, "_on_report", on_report)


def keeps_waiting_clients_at_give(patch) -> None:
    patch.setattr(WaitingQueue, "send_back", lambda self, check: None)


def sends_refused_requests_together_again(patch) -> None:
    wrap(
        patch,
        Forwarder,
        "forward",
        lambda f, self, all_, *given, **named: f(
            self, [replace(each, goes_alone=False) for each in all_], *given, **named
        ),
    )


def has_no_barrier_after_give(patch) -> None:
    """Writes do not wait for the barrier. It still keeps the leader from proposing `Give` again and again."""

    def poll(original, self):
        barrier_index, self.replica_context.barrier_index = self.replica_context.barrier_index, 0
        if self.replica_context.may_propose and self.replica_context.pending.writes.clients:
            self.propose()
        self.replica_context.barrier_index = barrier_index
        return original(self) or True

    wrap(patch, Proposer, "poll", poll)


def removes_a_group_in_a_move(patch) -> None:
    wrap(patch, group_changes, "_remove", lambda f, table, *given: f(replace(table, move=None, owners={}), *given))


# ---- sessions


def takes_without_the_sessions(patch) -> None:
    patch.setattr(Sessions, "merge", lambda *_, **__: None)


def adopts_unknown_sessions(patch) -> None:
    wrap(patch, Sessions, "merge", lambda f, *given, adopts: f(*given, adopts=True))


def closes_no_sessions_that_the_source_lacks(patch) -> None:
    wrap(
        patch, Sessions, "merge", lambda f, self, part, now, adopts: f(self, replace(part, last=-1), now, adopts=adopts)
    )


def tells_a_session_that_may_be_opened_later(patch) -> None:
    patch.setattr(broadcast, "is_unknown", lambda reply: False)


# ---- pipelines, and what groups share


def sends_all_parts_at_once(patch) -> None:
    def at_once(request, stops, keys):
        replies = yield {
            stop: step_of(request, Step(), start, stop) for start, stop in zip([0, *stops], stops, strict=False)
        }
        give_replies(request.responder, [reply for stop in stops for reply in replies[stop]])

    patch.setattr(routing, "in_order", at_once)


def goes_on_after_a_part_has_failed(patch) -> None:
    patch.setattr(pipelines, "unavailability_in", lambda reply: None)


def checks_no_rights_for_later_parts(patch) -> None:
    put_back(patch, Routing.start, "self.retries.is_allowed(step)", "True")


def lets_old_users_through(patch) -> None:
    def on_known(original, self, sender, message):
        original(
            self, sender, replace(message, index=1 << 60) if sender in self.replica_context.links.foreign else message
        )

    wrap(patch, UserChanges, "_on_known", on_known)


def shares_without_a_quorum(patch) -> None:
    patch.setattr(Sharing, "_on_wanted", Sharing._answer)


def answers_a_change_by_the_last_leader_sync(patch) -> None:
    patch.setattr(RemoteGroup, "newest_shared_index", property(lambda self: self.state.shared_index))


RANDOM = [
    (
        sends_no_kept_outcomes,
        with_failovers,
        {"exactly once", "linearizability", "nothing given twice", "certain answers"},
    ),
    (says_forgotten_before_the_entry, with_moves, {"certain answers"}),
    (keeps_waiting_clients_at_give, with_moves, {"liveness"}),
    (sends_all_parts_at_once, with_moves, {"pipeline order"}),
    (lets_old_users_through, with_moves, {"newest rights"}),
]

DIRECTED = [
    (followers_keep_no_outcomes, directed.test_an_outcome_is_kept_until_it_has_arrived),
    (syncs_before_its_newest_entry_is_applied, directed.test_a_new_link_while_a_write_is_not_committed_yet),
    (has_no_barrier_after_give, directed.test_a_write_that_arrives_behind_give),
    (empty_range_includes_kept_outcomes, directed.test_a_leader_that_began_with_a_snapshot_lacks_outcomes),
    (ignores_end_of_empty_range, directed.test_the_range_of_an_older_snapshot_does_not_cover_a_newer_one),
    (ignores_kept_after, directed.test_a_leader_that_began_with_a_snapshot_lacks_outcomes),
    (drops_outcomes_before_they_are_received, directed.test_an_outcome_is_kept_until_it_has_arrived),
    (accepts_a_leader_sync_of_a_lower_term, directed.test_a_former_leader_is_heard_late),
    (numbers_requests_from_0_again, directed.test_a_former_leader_is_heard_late),
    (serves_a_silent_foreign_member, directed.test_a_silent_member_gets_no_job),
    (checks_no_writes, directed.test_a_member_that_has_not_heard_of_a_move),
    (checks_no_reads, directed.test_a_member_that_has_not_heard_of_a_move),
    (checks_no_waiting_clients, directed.test_a_member_that_has_not_heard_of_a_move),
    (sends_refused_requests_together_again, directed.test_a_database_on_its_way_holds_up_no_other),
    (removes_a_group_in_a_move, directed.test_a_group_in_a_move_is_not_removed),
    (takes_without_the_sessions, directed.test_numbers_move_with_their_database),
    (adopts_unknown_sessions, directed.test_a_session_that_has_ended_at_the_target_stays_closed),
    (closes_no_sessions_that_the_source_lacks, directed.test_a_session_that_has_ended_at_the_source_ends_at_the_target),
    (tells_a_session_that_may_be_opened_later, directed.test_a_session_that_a_group_opens_late),
    (goes_on_after_a_part_has_failed, directed.test_a_pipeline_ends_at_a_part_whose_outcome_is_unknown),
    (checks_no_rights_for_later_parts, directed.test_a_later_part_of_a_pipeline_needs_the_newest_rights),
    (shares_without_a_quorum, directed.test_a_deposed_leader_brings_back_no_setting),
    (answers_a_change_by_the_last_leader_sync, directed.test_a_change_is_answered_when_all_have_it_also_on_a_new_link),
]


@pytest.mark.deep
@pytest.mark.parametrize(("mutant", "kind", "rules"), RANDOM, ids=[each[0].__name__ for each in RANDOM])
def test_a_random_run_finds_the_bug(mutant, kind, rules, monkeypatch) -> None:
    mutant(monkeypatch)
    others = set()
    for seed in range(1, 21):
        try:
            Simulation(kind(seed)).run()
        except SimulationFailed as failed:
            if failed.rule in rules:
                print(f"seed {seed} has found it")
                return
            others.add(failed.rule)
    pytest.fail(f"no seed found it by {rules}; broken instead: {others}")


@pytest.mark.parametrize(("mutant", "test"), DIRECTED, ids=[mutant.__name__ for mutant, _ in DIRECTED])
def test_a_directed_run_finds_the_bug(mutant, test, monkeypatch) -> None:
    mutant(monkeypatch)
    with pytest.raises(AssertionError) as raised:
        test()
    print(str(raised.value)[:200])
    assert "grouped" not in [frame.name for frame in raised.traceback]


@pytest.mark.deep
@pytest.mark.parametrize("kind", [with_moves, with_failovers, with_aimed_faults])
@pytest.mark.parametrize("seed", range(1, 5))
def test_a_random_run_finds_nothing_without_a_bug(kind, seed: int) -> None:
    Simulation(kind(seed)).run()
