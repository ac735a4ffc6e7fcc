"""Random runs of small clusters, and the proof that the checkers find bugs.

`(seed, count)` decides everything. ``Schedule(seed, count).run(STEPS)`` repeats one.
"""

from collections.abc import Callable

import pytest

from tests.raft import mutants
from tests.raft import test_membership_changes as outside
from tests.raft import test_paper_sections as lone
from tests.raft import test_snapshots as snapshots
from tests.raft.checkers import Violation, is_from_the_core
from tests.raft.harness import Cluster
from tests.raft.schedule import TIMING, Schedule

pytestmark = pytest.mark.long

STEPS = 400
SEEDS = range(120)
SEEDS_FOR_MUTANTS = range(2000)
"""The first dozen seeds find most bugs. The search ends when one finds the bug."""


@pytest.mark.parametrize("count", [3, 4, 5])
def test_no_schedule_breaks_a_rule(count: int) -> None:
    terms = committed = confirmed = 0
    for seed in SEEDS:
        schedule = Schedule(seed, count)
        try:
            schedule.run(STEPS)
        except Violation as violation:
            pytest.fail(f"Schedule({seed}, {count}).run({STEPS}): {violation}")
        terms += len(schedule.checkers.leader_of)
        committed += len(schedule.checkers.committed)
        confirmed += schedule.checkers.reads_confirmed
    # If nothing happened in these schedules, they would prove nothing.
    assert min(terms / 2, committed / 10, confirmed / 5) > len(SEEDS), (terms, committed, confirmed)


@pytest.mark.parametrize("count", [1, 3, 4])
def test_no_schedule_with_changes_breaks_a_rule(count: int) -> None:
    """During all other events, the membership changes, followers need snapshots, and leadership is transferred."""
    changes = committed = transfers = snapshots = 0
    for seed in SEEDS:
        schedule = Schedule(seed, count, changing=True)
        try:
            schedule.run(STEPS)
        except Violation as violation:
            pytest.fail(f"Schedule({seed}, {count}, changing=True).run({STEPS}): {violation}")
        committed += len(schedule.checkers.committed)
        changes += schedule.changes
        transfers += schedule.transfers
        snapshots += schedule.checkers.snapshots_installed
    assert min(changes, committed / 10, transfers * 2, snapshots * 2) > len(SEEDS), (changes, transfers, snapshots)


def test_a_schedule_can_be_repeated() -> None:
    first, second = Schedule(7, 3), Schedule(7, 3)
    first.run(STEPS)
    second.run(STEPS)
    assert first.checkers.made == second.checkers.made
    assert first.checkers.vote_of == second.checkers.vote_of


@pytest.mark.parametrize(("mutant", "properties"), mutants.MUTANTS, ids=[m.__name__ for m, _ in mutants.MUTANTS])
def test_the_checkers_find_each_bug(
    mutant: mutants.Mutant, properties: frozenset[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    mutant(monkeypatch)
    for seed in SEEDS_FOR_MUTANTS:
        try:
            Schedule(seed, 3 + seed % 3).run(STEPS)
        except Violation as violation:
            if violation.what in properties:
                return
    pytest.fail(f"no schedule noticed: {mutant.__doc__}")


CHANGING_MUTANTS = mutants.CHANGING_MUTANTS


@pytest.mark.deep
@pytest.mark.parametrize(("mutant", "properties"), CHANGING_MUTANTS, ids=[m.__name__ for m, _ in CHANGING_MUTANTS])
def test_the_checkers_find_each_bug_of_changes(
    mutant: mutants.Mutant, properties: frozenset[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    mutant(monkeypatch)
    first = 1209 if mutant is mutants.skips_the_joint_step else 0  # if it does not find it, the test only takes longer
    for seed in sorted(SEEDS_FOR_MUTANTS, key=lambda seed: seed != first):
        try:
            Schedule(seed, 1 + seed % 4, changing=True).run(STEPS)
        except Violation as violation:
            if violation.what in properties:
                return
    pytest.fail(f"no schedule noticed: {mutant.__doc__}")


ASSERTED_MUTANTS = mutants.ASSERTED_MUTANTS


@pytest.mark.parametrize(("mutant", "assertion"), ASSERTED_MUTANTS, ids=[m.__name__ for m, _ in ASSERTED_MUTANTS])
def test_an_assertion_stops_each_bug(mutant: mutants.Mutant, assertion: str, monkeypatch: pytest.MonkeyPatch) -> None:
    mutant(monkeypatch)
    for seed in SEEDS_FOR_MUTANTS:
        try:
            Schedule(seed, 3 + seed % 3).run(STEPS)
        except Violation as violation:
            if str(violation).startswith(f"assertion: {assertion}"):
                return
    pytest.fail(f"no assertion noticed: {mutant.__doc__}")


RARE = [
    (
        mutants.only_voters_of_the_newest_membership_stand,
        outside.test_a_member_outside_of_an_uncommitted_configuration_can_still_be_elected,
    ),
    (mutants.lone_voter_leads_before_its_term_is_durable, lone.test_a_lone_member_leads_commits_and_reads_by_itself),
    (
        mutants.vouches_for_what_a_snapshot_replaced,
        snapshots.test_pending_writes_do_not_count_for_entries_after_the_snapshot,
    ),
    (
        mutants.writes_what_lies_below_the_base,
        snapshots.test_removed_entries_are_not_written_to_disk,
    ),
    (
        mutants.snapshot_needs_no_term,
        snapshots.test_a_restart_uses_the_snapshots_term_if_it_is_newer,
    ),
]
"""Bugs that random schedules hardly ever show, each with the test that fails because of it."""


@pytest.mark.parametrize(("mutant", "story"), RARE, ids=[mutant.__name__ for mutant, _ in RARE])
def test_each_rare_bug_makes_its_test_fail(
    mutant: mutants.Mutant, story: Callable[[], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    mutant(monkeypatch)
    with pytest.raises(AssertionError) as failure:
        story()
    assert not is_from_the_core(failure.value), "the test itself must notice the bug"


def test_counting_an_old_term_loses_a_committed_entry_in_figure_8(monkeypatch: pytest.MonkeyPatch) -> None:
    """Random schedules find that the rule is missing. This test shows why the rule is needed: without it, a committed
    entry is replaced."""
    mutants.commits_an_old_term_by_counting(monkeypatch)
    with pytest.raises(Violation, match="leader completeness"):
        _old_term_entry_on_a_majority_is_replaced()


def test_figure_8_commits_no_entry_that_is_replaced() -> None:
    _old_term_entry_on_a_majority_is_replaced()


def _old_term_entry_on_a_majority_is_replaced() -> None:
    cluster = Cluster(5, append_entries_max=1, observer=None, **TIMING)
    for number, terms in {1: [1, 2], 2: [1, 2], 3: [1], 4: [1], 5: [1, 3]}.items():
        cluster.write_log(number, terms, term=3)
    # (c): member 1 leads term 4. A majority gets its old entry 2 (term 2), only member 2 gets its new entry 3.
    cluster.partition([1, 2, 3])
    cluster.campaign(1)
    for number in (2, 3):  # first the pre-votes; the votes follow below
        cluster.deliver(1, number)
        cluster.deliver(number, 1)
    for number in (2, 3):
        cluster.deliver(1, number)
        cluster.deliver(number, 1)
    while cluster.terms_of(3) != [1, 2]:
        cluster.deliver(1, 3, 1)
        cluster.deliver(3, 1)
    cluster.deliver(1, 2)
    cluster.deliver(2, 1)
    committed = cluster[1].log.commit
    # (d): members 1 and 2 are gone. Member 5 is elected, and its entry 2 (term 3) replaces the other one.
    cluster.partition([3, 4, 5])
    cluster.forget_leaders()
    cluster.elect(5)
    assert cluster.terms_of(3)[1] == 3, "entry 2 was replaced, although a majority had it"
    if committed >= 2:
        raise Violation("leader completeness", "the replaced entry was committed")


def test_a_late_answer_does_not_confirm_a_newer_round(monkeypatch: pytest.MonkeyPatch) -> None:
    assert not _isolated_leader_confirms_a_read()
    mutants.confirms_reads_by_any_answer(monkeypatch)
    assert _isolated_leader_confirms_a_read(), "the scenario must show the bug, otherwise it proves nothing"


def _isolated_leader_confirms_a_read() -> bool:
    """The followers answer heartbeats. Before their answers arrive, the leader is cut off, and another leader commits
    an entry."""
    cluster = Cluster(3, observer=None, **TIMING)
    cluster.elect(1)
    cluster.begin_read_round(1)
    for number in (2, 3):
        cluster.deliver(1, number)
    cluster.partition([2, 3], lose_in_flight=False)
    for number in (2, 3):
        cluster.tick(number, cluster.settings.election_timeout_ms_min)
    cluster.campaign(2)
    for _ in range(3):
        cluster.deliver(2, 3)
        cluster.deliver(3, 2)
    assert cluster[2].leads_and_is_ready
    number = cluster.begin_read_round(1)
    for follower in (2, 3):
        cluster.deliver(follower, 1)
    return cluster[1].confirmed_round >= number
