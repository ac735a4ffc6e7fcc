"""A bug for each rule of commands on copies and of locks in prefixes, in the form of test_round_mutants.py."""

from functools import partial

import pytest

from raftkv.redis.copies import effects
from raftkv.redis.copies.copying import Copier, KeyCopy
from raftkv.redis.copies.scratch import Scratch
from raftkv.redis.used_keys import CommandKeys
from raftkv.sharding.cross_shard_waits import CrossShardWaits
from raftkv.sharding.moves import apply as move_changes
from raftkv.sharding.moves.mover import Mover
from raftkv.sharding.transactions import apply, executor, sequencer, voting
from raftkv.sharding.transactions.branches import Branches
from raftkv.sharding.transactions.executor import Executor
from raftkv.sharding.transactions.locking import Locking
from raftkv.sharding.transactions.sequencer import Sequencer
from tests.simulation import test_directed_copies as copies
from tests.simulation import test_directed_prefixes as prefixes
from tests.simulation.text_mutants import put_back, wrong_code

SHARED = copies.test_the_commands_of_a_round_share_their_copies
PLAIN, SCRIPT = (partial(copies.test_a_plain_write_of_an_earlier_transaction_is_seen, each) for each in copies.POPS)
LOCKED = copies.test_copied_keys_are_locked_and_watches_notice_the_effects
LIMIT = copies.test_a_transaction_that_exceeds_the_size_limit_leaves_no_trace
TIMES = copies.test_ttls_arrive_in_a_group_with_another_time
IN_PLACE = copies.test_a_change_in_place_extends_no_ttl
LIBRARY = copies.test_a_function_on_copies_has_the_library_of_its_transaction
UNSTORED = copies.test_a_round_is_aborted_if_a_group_does_not_store_its_effects
ARRIVAL = prefixes.test_no_key_arrives_within_the_reach_of_a_prepared_script

MUTANTS = {
    # ---- the order within a round
    "the sequencer has another order": (
        sequencer._accepted_in,
        "round_.batches.values()",
        "reversed(round_.batches.values())",
        SHARED,
    ),
    "only one pop gets its elements": (voting._copies, "KeyNeed.total(own)", "own[0]", SHARED),
    "copies lack an earlier transaction": (
        executor._Outdated.admit,
        "not self._keys.isdisjoint(copied)",
        "False",
        PLAIN,
    ),
    "copies lack an earlier script": (executor._Outdated.admit, "if self._has_script or", "if", SCRIPT),
    "copies lack an earlier command": (
        Branches._writes_on_copies,
        "if crosses or",
        "if crosses or False and",
        copies.test_a_plain_write_of_the_same_transaction_is_seen,
    ),
    "batches with and without copies share a round": (
        sequencer._kind_of,
        ", batch.has_copies",
        "",
        copies.test_a_round_with_copies_takes_no_other_batch,
    ),
    "copied keys are not locked": (Branches._add_on_copies, "encode(), needs)", "encode(), ())", LOCKED),
    "a watch ignores effects": (effects._write, "if write.is_noticed:", "if False:", LOCKED),
    "unchanged keys are written": (Scratch.write, "{key for key, _ in context.changed}", "{*groups}", LOCKED),
    "copies have no limit": (Copier._check, "> self._bytes_max", "< 0", LIMIT),
    "a transaction runs without its copies": (Sequencer._on_vote, "round_.refuse(copied.refusals)", "pass", LIMIT),
    "a refused transaction stays in the copies": (Executor.write, "break", "continue", LIMIT),
    # ---- TTLs and functions
    "fields keep the time of their old group": (KeyCopy.value, "time_ms - self.time_ms", "0", TIMES),
    "keys keep the time of the sequencer": (effects._write, "ttl_ms, now_ms)", "ttl_ms, copy.time_ms)", TIMES),
    "each copy extends the TTL of a key": (effects._write, "if write.keeps_ttl", "if False", IN_PLACE),
    "each copy extends the TTL of a field": (effects._write, "write.copied_ms is None", "True", IN_PLACE),
    "a target keeps a TTL of the same length": (
        Scratch.write,
        " and key not in targets",
        "",
        copies.test_a_renamed_key_does_not_get_the_deadline_of_its_target,
    ),
    "the sequencer uses a newer library": (
        Sequencer._execute,
        "if branch.libraries",
        "if False and branch.libraries",
        partial(LIBRARY, "FCALL"),
    ),
    "a member uses a newer library": (
        Scratch.begin,
        "= libraries",
        "= model.scripts.libraries, model.scripts.functions",
        partial(LIBRARY, "FCALL_RO"),
    ),
    # ---- failovers, and slow groups
    "effects are not stored": (
        apply._store_effects,
        "_with_commands(prepare, change.commands)",
        "prepare",
        copies.test_stored_effects_are_in_a_snapshot,
    ),
    "a decision needs no effects": (Sequencer._decide, "round_.unstored or ", "", UNSTORED),
    "a transaction builds on a withdrawn one": (
        Sequencer._decide,
        "not round_.executed.isdisjoint(round_.refusals)",
        "False",
        copies.test_no_transaction_builds_on_one_that_is_withdrawn,
    ),
    "a slow group gets no more time": (
        Sequencer._execute,
        "self.replica_context, slowest_ms",
        "self.replica_context",
        copies.test_a_group_that_is_always_slow_gets_time_for_its_effects,
    ),
    # ---- blocked clients
    "a client that loses stops waiting": (
        CrossShardWaits._attempt,
        " and client.is_leaving",
        "",
        copies.test_a_client_that_loses_a_job_gets_the_next,
    ),
    "a timeout ends an attempt": (
        CrossShardWaits.stop,
        "not client.is_trying",
        "True",
        copies.test_a_client_that_times_out_during_its_attempt_gets_the_job,
    ),
    "an unknown outcome counts as none": (
        CrossShardWaits._attempt,
        "may_have_run(failure)",
        "False",
        copies.test_a_client_learns_that_the_outcome_of_its_attempt_is_unknown,
    ),
    "a probe is not sent again": (
        CrossShardWaits._on_probe,
        "self._schedule(queue, PROBE_AGAIN_MS)",
        "pass",
        copies.test_a_probe_follows_its_key_and_effects_wake_it,
    ),
    # ---- prefixes
    "a script locks only its declared keys": (
        CommandKeys.add_keys_of,
        "used.slots.append(slot)",
        "pass",
        prefixes.test_a_script_locks_its_whole_prefix_and_waits_for_any_lock_in_it,
    ),
    "Give does not wait for a whole prefix": (
        Mover._settle,
        "[WHOLE_SLOT]",
        "[]",
        prefixes.test_a_prefix_stays_whole_while_a_script_is_prepared,
    ),
    "Take makes locked keys whole": (
        move_changes._may_extend_reach,
        "in locked.keys",
        "in ()",
        partial(prefixes.test_a_prefix_stays_spread_while_a_script_is_prepared, prefixes.DECLARED[1]),
    ),
    "Take adds a prefix to locked ones": (
        move_changes._may_extend_reach,
        "WHOLE_SLOT in locked.slots",
        "False",
        partial(ARRIVAL, "prefix"),
    ),
    "Take adds keys to a locked slot": (move_changes._may_extend_reach, "in slots", "in ()", partial(ARRIVAL, "slot")),
    "a script ignores a Take in flight": (
        Locking._keys_of,
        "return [EVERYTHING]",
        "pass",
        partial(
            prefixes.test_a_script_waits_for_a_lock_that_it_will_reach_after_an_entry_in_flight, prefixes.DECLARED[1]
        ),
    ),
    "a group takes an outdated lock": (
        voting._Voter.has_keys_of,
        "return False  # a prefix",
        "pass  #",
        prefixes.test_a_member_names_the_slot_of_a_prefix_that_has_become_whole,
    ),
    "a group takes an outdated choice of copies": (
        voting._Voter.has_keys_of,
        "self._prepare.copy_bytes_max",
        "False",
        prefixes.test_a_member_does_not_know_that_a_script_reaches_a_copied_key,
    ),
}


def test_each_bug_fits_the_text_of_its_function():
    for *change, _ in MUTANTS.values():
        wrong_code(*change)


@pytest.mark.long
@pytest.mark.deep
@pytest.mark.parametrize("name", MUTANTS)
def test_a_directed_run_finds_the_bug(name, monkeypatch):
    *change, test = MUTANTS[name]
    put_back(monkeypatch, *change)
    with pytest.raises(AssertionError) as raised:
        test()
    assert "spread" not in [frame.name for frame in raised.traceback]
