"""A bug for each rule of locks and unbatched transactions: (the function, its text, the wrong text, the run that must
find it)."""

from functools import partial

import pytest
from msgspec.structs import replace

from raftkv.redis import eviction, last_change, serving, used_keys
from raftkv.redis.engine.database import Database
from raftkv.redis.engine.locks import Locks
from raftkv.replica.moments import MomentClock
from raftkv.sharding import apply as group_changes
from raftkv.sharding.moves import apply as move_changes
from raftkv.sharding.moves import hidden_keys
from raftkv.sharding.moves.mover import Mover
from raftkv.sharding.placement import Placement
from raftkv.sharding.state_hook import ShardingHook
from raftkv.sharding.transactions import apply as changes
from raftkv.sharding.transactions.branches import Branches
from raftkv.sharding.transactions.locking import Locking
from raftkv.sharding.transactions.resolver import Resolver
from raftkv.sharding.transactions.unbatched import apply as unbatched
from raftkv.sharding.transactions.unbatched.coordinator import Coordinator
from tests.simulation import test_directed_across as directed
from tests.simulation.test_group_mutants import with_moves
from tests.simulation.text_mutants import put_back, wrong_code
from tests.simulator.failure import SimulationFailed
from tests.simulator.scenario import Scenario
from tests.simulator.simulation import Simulation
from tests.support.unbatched import without_rounds

WRITE, FLUSH, SCRIPT = (partial(directed.test_a_write_waits_for_a_lock, *case) for case in directed.WRITES)
GIVE, TAKE = (partial(directed.test_a_move_waits_for_a_lock, *case) for case in directed.MOVES)
IN_FLIGHT = directed.test_a_write_waits_for_a_lock_that_is_in_flight
READ = directed.test_a_read_waits_for_a_lock
SPARED = directed.test_waiting_clients_and_eviction_spare_a_locked_key
MEETING = directed.test_transactions_that_meet_do_not_wait_for_each_other
EXPIRY = directed.test_a_watched_key_expires_only_after_its_lock
ROUNDS = directed.test_a_read_notices_a_write_between_its_answers
DEAD = directed.test_the_leaders_finish_what_a_dead_member_has_left
NOTE = directed.test_a_note_stays_until_all_have_committed
FENCE = directed.test_a_decision_that_comes_after_resolve_is_refused

MUTANTS = {
    # ---- locks
    "locks stop no write": (Locking._is_blocked, "keyspace.locks, self._pending_locks", "[self._pending_locks]", WRITE),
    "locks stop no flush": (used_keys.CommandKeys._add_all, "each.slots = [*range(WHOLE_SLOT + 1)]", "pass", FLUSH),
    "locks stop no script": (Locks.overlap, "if not used.slots:", "if True:", SCRIPT),
    "locks in flight do not count": (
        Locking._is_blocked,
        "keyspace.locks, self._pending_locks",
        "[keyspace.locks]",
        IN_FLIGHT,
    ),
    "a lock is in flight only until the entry before": (
        Locking._drop_applied,
        "(last_index, self._admitted",
        "(last_index - 1, self._admitted",
        IN_FLIGHT,
    ),
    "locks stop no read": (Locking.hold_back_reads, "not keyspace_of(self._state).write_locks", "True", READ),
    "a script locks nothing": (
        Branches._add,
        "slots += used.slots",
        "slots += []",
        directed.test_a_script_locks_its_slot,
    ),
    "a waiting client gets a locked key": (serving.is_locked, "not keyspace.locks", "True", SPARED),
    "Commit wakes no waiting client": (
        ShardingHook.may_serve_waiters,
        "(Commit, *get_args(AnyDecision), Abort)",
        "()",
        SPARED,
    ),
    "eviction takes a locked key": (eviction.evict, "number in keyspace.locks", "False", SPARED),
    "a snapshot forgets the locks": (
        group_changes.on_restored,
        "state.transactions.prepared.values()",
        "()",
        directed.test_a_new_leader_has_the_locks_from_its_snapshot,
    ),
    # ---- the queue for locks
    "the first attempt waits": (Coordinator._commit, "fence, may_wait))", "fence, True))", MEETING),
    "the second attempt has no order": (Coordinator._commit, "if may_wait else", "if False else", MEETING),
    "a new transaction overtakes": (
        Locking._is_blocked,
        "self._wanted, ",
        "",
        directed.test_a_transaction_does_not_take_a_key_that_an_older_one_waits_for,
    ),
    "a leader sync drops no request": (
        Locking._forget,
        "is_sent_again(request, member)",
        "False",
        directed.test_a_write_that_waits_is_sent_again_on_a_new_link,
    ),
    "a former leader keeps its requests": (
        Locking.on_role,
        "list(self._waiting)",
        "[]",
        directed.test_a_write_that_waits_goes_on_at_the_next_leader,
    ),
    # ---- watched keys
    "watched keys are not checked": (
        unbatched._refusal,
        "transactions.failure_of(keyspace, branch.watched) is not None",
        "False",
        directed.test_watched_keys_are_checked_in_each_group,
    ),
    "a watched key expires under its lock": (unbatched.prepare, "for key in deadlines:", "for key in ():", EXPIRY),
    "a watched key loses its deadline": (unbatched.finish, "deadlines.items()", "()", EXPIRY),
    # ---- reads
    "the second round does not count": (Coordinator._read, "> value_of(pairs[n][0])", "< 0", ROUNDS),
    "a changed key counts as unchanged": (Database._preserve, "if self.unchanged_since:", "if False:", ROUNDS),
    "a key that was away counts as unchanged": (
        hidden_keys.give_up,
        "database.forget_unchanged()",
        "pass",
        directed.test_a_key_that_was_away_counts_as_changed,
    ),
    "LASTCHANGE sees no lock": (
        last_change.last_change,
        "keyspace.write_locks.overlap(KeySet(db.number, keys), keyspace.sharded)",
        "False",
        directed.test_a_read_notices_a_lock,
    ),
    # ---- decisions
    "Resolve raises no fence": (changes._use_commit_records, "change.fence + 1", "0", FENCE),
    "Decide checks no fence": (unbatched.decide, "change.fence < table.fence", "False", FENCE),
    "Decide names the newest fence": (
        Coordinator._commit,
        "{decider: decision}",
        "{decider: groups_command(Decide(id_, self._branch(decider), others, self._routing.fences.get(decider, 0)))}",
        directed.test_a_member_hears_of_a_higher_fence_before_its_decision,
    ),
    "a leader commits without a note": (Resolver._on_resolved, "value_of(reply)", "1", DEAD),
    "a leader aborts in spite of a note": (Resolver._on_resolved, "value_of(reply)", "0", DEAD),
    "a leader resolves nothing": (Resolver.on_tick, "self._resolve_old(tick)", "pass", DEAD),
    "Forget does not wait for Inquire": (Resolver._forget, "finished[id_].issuperset(committed[id_])", "True", NOTE),
    "Inquire finds nothing": (changes._use_commit_records, "if each in table.prepared", "if False", NOTE),
    "notes stay": (changes._use_commit_records, "table.committed.pop(each, None)", "pass", NOTE),
    "Abort follows an unknown decision": (
        Coordinator._check_decision,
        "may_have_run(error)",
        "False",
        directed.test_a_member_that_does_not_hear_the_decision_aborts_nothing,
    ),
    "moments are not told": (
        MomentClock.on_told,
        "self._known_us = moment_us",
        "pass",
        directed.test_the_decider_has_another_date,
    ),
    # ---- moves
    "Give does not wait for locks": (Mover._wait_for_locks, "while locking.is_locked(slots):", "while False:", GIVE),
    "Take does not wait for locks": (move_changes.check_may_take, "move.database in keyspace.locks", "False", TAKE),
    "new locks hold up a move": (
        Mover._wait_for_locks,
        "locking.reserve(slots)",
        "pass",
        directed.test_new_locks_wait_for_a_move,
    ),
    "any group takes a branch": (
        Placement.route_of,
        "self._route_of_keys(used) if",
        "Fanout.BROADCAST if",
        directed.test_a_member_that_has_not_heard_of_a_move_sends_a_branch,
    ),
    "a group with notes is removed": (
        Mover._drive,
        "while self._state.transactions.committed",
        "while False",
        directed.test_a_group_without_keys_is_not_removed_before_its_notes,
    ),
}

RANDOM = {
    "locks stop no read": "linearizability",
    "watched keys are not checked": "all or nothing",
    "the second round does not count": "all or nothing",
    "a leader aborts in spite of a note": "all groups or none",
}
"""Bug -> the rule by which a random run must find it, too."""


def with_a_bank(seed: int) -> Scenario:
    return replace(
        with_moves(seed), sync_us=(200, 2000), clients=0, waiting_clients=0, bank_clients=6, aimed_faults=0.05
    )


def test_each_bug_fits_the_text_of_its_function() -> None:
    for *change, _ in MUTANTS.values():
        wrong_code(*change)


@pytest.mark.long
@pytest.mark.parametrize("name", MUTANTS)
def test_a_directed_run_finds_the_bug(name: str, monkeypatch) -> None:
    *change, test = MUTANTS[name]
    without_rounds(monkeypatch)
    put_back(monkeypatch, *change)
    with pytest.raises(AssertionError) as raised:
        test()
    print(name, "-", str(raised.value)[:200])
    assert "spread" not in [frame.name for frame in raised.traceback]


@pytest.mark.long
@pytest.mark.deep
@pytest.mark.parametrize("name", RANDOM)
def test_a_random_run_finds_the_bug(name: str, monkeypatch) -> None:
    without_rounds(monkeypatch)
    put_back(monkeypatch, *MUTANTS[name][:3])
    others = set()
    for seed in range(1, 21):
        try:
            Simulation(with_a_bank(seed)).run()
        except SimulationFailed as failed:
            print(name, "-", str(failed)[:200])
            if failed.rule == RANDOM[name]:
                return
            others.add(failed.rule)
    pytest.fail(f"no seed found it by this rule; broken instead: {others}")


@pytest.mark.long
@pytest.mark.deep
@pytest.mark.parametrize("seed", range(1, 5))
def test_a_random_run_finds_nothing_without_a_bug(seed: int) -> None:
    assert Simulation(with_a_bank(seed)).run().moved["transactions across groups"] > 0
