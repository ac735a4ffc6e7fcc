"""A bug for each rule of rounds: (the function, its text, the wrong text, the run that must find it). The rules for
locks, notes and the fence are shared with unbatched transactions (test_across_mutants.py)."""

from functools import partial

import pytest

from raftkv.redis.engine.database import Database
from raftkv.redis.engine.locks import Locks
from raftkv.redis.handlers import keys
from raftkv.sharding import gathering
from raftkv.sharding.moves import apply as move_changes
from raftkv.sharding.routing import Routing
from raftkv.sharding.state_hook import ShardingHook
from raftkv.sharding.transactions import apply, voting
from raftkv.sharding.transactions.batches import Batches
from raftkv.sharding.transactions.locking import Locking
from raftkv.sharding.transactions.reading import ReadBatch
from raftkv.sharding.transactions.resolver import Resolver
from raftkv.sharding.transactions.sequencer import Sequencer
from raftkv.sharding.transactions.writing import WriteBatch
from tests.simulation import test_directed_rounds as directed
from tests.simulation.text_mutants import put_back, wrong_code

KEY, FIELD, _, RENAMED = (
    partial(directed.test_nothing_expires_between_prepare_and_commit, each) for each in directed.RENEWALS
)
ALONE = directed.test_each_transaction_of_a_round_fails_alone
LONG = directed.test_a_round_that_is_too_much_work_takes_several_entries
READERS = directed.test_readers_do_not_wait_for_readers_but_writers_do
OTHER_KEYS = directed.test_other_keys_expire_on_time_and_locked_ones_at_the_commit
FLUSH = partial(directed.test_a_flush_keeps_no_half_of_a_write, "FLUSHDB")
FENCE = directed.test_a_decision_that_comes_after_resolve_is_refused
SILENT = directed.test_a_silent_group_delays_others_only_once
DEAD = directed.test_a_group_that_dies_before_its_commit_holds_up_only_its_own_transactions
RESOLVED = directed.test_a_leader_that_finishes_a_round_leaves_out_the_same_transactions
CACHED = partial(directed.test_a_key_that_a_round_has_read_is_invalidated, 100)
UNBATCHED = directed.test_a_read_without_the_sequencer_sees_no_key_expire_and_calls_no_function
HOT = directed.test_transactions_on_a_hot_key_share_rounds

MUTANTS = {
    # ---- batches and votes
    "a round has one batch": (Sequencer._next_batches, "is_alike and", "False and", HOT),
    "Commit leaves nothing out": (apply._commit, "set(left_out)", "set()", RESOLVED),
    "watches are not checked": (voting._Voter.refusal_of, "if (failure :=", "if False and (failure :=", ALONE),
    "memory is not checked": (voting.admit_rounds, "if refusals:", "if False:", ALONE),
    "work is not checked": (
        voting._Voter._admission_refusal,
        "return TRANSACTION_TOO_LONG.text",
        "return None",
        directed.test_a_transaction_that_is_too_much_work_is_refused_in_all_groups,
    ),
    "a watch ignores its round": (
        voting._Voter.refusal_of,
        "if branch.watched and",
        "if False and",
        directed.test_a_watch_notices_an_earlier_transaction_of_its_round,
    ),
    "watches do not go first": (
        Sequencer._next_batches,
        "not self._waiting[request].has_watches",
        "0",
        directed.test_a_watch_goes_first_in_its_round,
    ),
    "deferred commands are dropped": (apply._finish, "if reply is not DEFERRED:", "if True:", LONG),
    "a deferred round begins again": (
        apply._commit,
        "[done:]",
        "[: sum(map(len, of_batches)) - done + bool(done)]",
        LONG,
    ),
    "old permissions count": (
        Sequencer._decide,
        "batch.users_index < users_index",
        "False",
        directed.test_permissions_are_checked_again_if_users_change_before_the_decision,
    ),
    "any group takes a branch": (
        voting.vote,
        "not voter.has_keys_of(branch)",
        "False",
        directed.test_a_member_that_has_not_heard_of_a_move_sends_a_batch,
    ),
    # ---- locks and reads
    "a round stops no read": (
        apply.lock,
        "keyspace.write_locks.add(prepare.written)",
        "pass",
        directed.test_nobody_sees_half_of_a_round,
    ),
    "a round locks exclusively what it reads": (WriteBatch._keys_in, "read.append", "written.append", READERS),
    "a read among writes waits for readers": (Locking._is_blocked, "only_written=True", "only_written=False", READERS),
    "a write does not wait for readers": (
        Locking._is_blocked,
        "return self._overlap(locks, s",
        "return self._overlap((), s",
        READERS,
    ),
    "the second question does not count": (
        ReadBatch._plan,
        "> value_of(first[group][0])[0]",
        "< 0",
        directed.test_a_batch_of_reads_notices_a_write_between_its_answers,
    ),
    "the decision wakes no waiting client": (
        ShardingHook.may_serve_waiters,
        "*get_args(AnyDecision), ",
        "",
        directed.test_a_round_serves_waiting_clients,
    ),
    # ---- TTLs, functions and flushes
    "a locked key expires": (Database._has_expired, "self.time_of(key)", "self.keyspace.log_time_ms", KEY),
    "a locked field expires": (Database.time_of, "return time_ms", "pass", FIELD),
    "a renamed key expires": (keys.place, "if is_locked", "if False", RENAMED),
    "a lock stops the time of all keys": (
        Database.time_of,
        "locks.overlap(KeySet(self.number, [key]), self.keyspace.sharded)",
        "True",
        OTHER_KEYS,
    ),
    "time stays stopped": (apply._unlock, "keyspace.stopped_clocks.pop(id_, None)", "pass", OTHER_KEYS),
    "a round uses the newest library": (
        apply._run,
        "libraries or current",
        "current",
        directed.test_a_round_keeps_the_library_that_it_has_found,
    ),
    "libraries are not compared": (
        voting._Voter.refusal_of,
        "if branch.libraries and",
        "if False and",
        directed.test_a_transaction_waits_until_its_groups_have_the_same_library,
    ),
    "a round reads before its member has subscribed": (Batches.add, "self._routes.wants_changes", "False", CACHED),
    "an ended subscription stays confirmed": (Routing.want_changes, "if keys is None:", "if False:", CACHED),
    "a flush takes no round": (gathering.needs_round, "return is_flush", "return False", FLUSH),
    "a flush locks nothing": (Locks.add, "locked == EVERYTHING", "False", FLUSH),
    "Take does not wait for a flush": (
        move_changes.check_may_take,
        "keyspace.locks.has_everything",
        "False",
        directed.test_a_flush_does_not_take_newer_keys_that_move_in,
    ),
    # ---- failovers
    "a decision needs no term": (
        apply._decide,
        "change.term != context.term",
        "False",
        directed.test_a_deposed_sequencer_decides_nothing,
    ),
    "a decision needs no fence": (apply._decide, "change.fence < table.fence", "False", FENCE),
    "a verdict needs no decision": (
        apply._use_commit_records,
        "if change.id in table.committed else",
        "if True else",
        FENCE,
    ),
    "a leader sync drops no batch": (
        Sequencer._forget,
        "is_sent_again(request, member)",
        "False",
        directed.test_a_batch_that_is_sent_again_on_a_new_link_runs_once,
    ),
    "a resolver leaves nothing out": (Resolver._on_resolved, "isinstance(record, list)", "False", RESOLVED),
    # ---- groups that are down
    "a silent group agrees": (Sequencer._end_voting, "sorted(round_.awaited)", "()", SILENT),
    "a round waits for ever": (Sequencer._has_waited_enough, "waited_ms <", "0 <", SILENT),
    "each round waits for a silent group": (Sequencer._begin, "self._unanswered & round_.work.keys()", "()", SILENT),
    "reads wait for each other's groups": (ReadBatch.on_tick, "self._separate()", "pass", SILENT),
    "replies wait for the whole batch": (WriteBatch.on_tick, "lost or self._has_news", "lost", DEAD),
    "commands wait for a group that is down": (Batches._wait_for, "self._routes.is_down(group)", "False", DEAD),
    "a group forgets an unfinished round": (apply._note_executed, "id_ not in prepare.unfinished", "True", DEAD),
    "functions need no sequencer": (Batches._with_leaders, "not request.calls_functions", "True", UNBATCHED),
    "a key expires in an unbatched read": (
        apply.lock,
        "prepare.stops_clocks",
        "isinstance(prepare, PrepareRound)",
        UNBATCHED,
    ),
    "reads need the sequencer": (
        Batches._with_leaders,
        "request.request.kind is READ",
        "False",
        directed.test_reads_and_pipelines_work_without_the_sequencer,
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
