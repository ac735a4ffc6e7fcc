"""The rules of `outcome_run.py` hold, and find each bug that is put back."""

from collections import Counter

import pytest

from raftkv.machine.outcomes.changes import ChangeCodec
from raftkv.machine.outcomes.draft import EntryDraft
from raftkv.replica.outcomes.executing import OutcomeExecutor
from raftkv.replica.proposer import Proposer
from raftkv.replica.state import ReplicatedState
from raftkv.testing.failure import RuleBroken
from tests.simulation.outcome_run import OutcomeRun
from tests.simulation.text_mutants import put_back
from tests.simulator.failure import SimulationFailed

pytestmark = [pytest.mark.slow, pytest.mark.long]

FIRST_SEEDS = range(6)


def test_some_seeds_reach_all_situations():
    cases = sum((OutcomeRun(seed).run() for seed in FIRST_SEEDS), Counter())
    assert cases.keys() == {"acknowledged", "served", "between parts", "several in flight", "unrecorded"}


@pytest.mark.deep
@pytest.mark.parametrize("seed", range(FIRST_SEEDS.stop, 300))
def test_many_seeds(seed):
    OutcomeRun(seed).run()


WAKE_EARLY = (
    "self._executor.wake_ups and self._executor.wake_ups.on_changed(undo_log.touched); self._kept.append(group)"
)
MUTANTS = {
    "changes in flight are ignored": (
        "no lost update|once|every effect",
        (OutcomeExecutor._execute, "draft.assume(each.outcome, each.time_ms)", "pass"),
    ),
    "numbers in flight are ignored": (
        "once|replies equal rows",
        (OutcomeExecutor._is_taken, "key in each.taken", "False"),
    ),
    "a draft is not rolled back": (
        "proposing changes nothing|state machine safety",
        (EntryDraft.__exit__, "self._undo_until(0)", "pass"),
    ),
    "queues wake before the changes are applied": (
        "nobody sleeps",
        (EntryDraft.keep, "self._kept.append(group)", WAKE_EARLY),
        (ChangeCodec.store, "and wake_ups.sleeping", "and False"),
    ),
    "the schema is not checked": ("SchemaChanged", (EntryDraft._require_recorded, "if unrecorded:", "if False:")),
    "an entry follows a record": (
        "no lost update",
        (Proposer.propose_record, "index = self.replica_context.barrier_index =", "index ="),
        (Proposer._needs_outcome, "assert not (waiting and", "assert not (False and"),
    ),
    "a snapshot ends between parts": (
        "parts",
        (ReplicatedState.snapshot_obstacle.fget, "and self.outcomes.parts", "and False"),
    ),
}


def run_seeds():
    for seed in range(100):
        OutcomeRun(seed).run()


@pytest.mark.deep
@pytest.mark.parametrize("name", MUTANTS)
def test_a_broken_rule_is_found(name, monkeypatch):
    rule, *bugs = MUTANTS[name]
    for bug in bugs:
        put_back(monkeypatch, *bug)
    with pytest.raises((RuleBroken, SimulationFailed), match=rule):
        run_seeds()
