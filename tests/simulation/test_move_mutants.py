"""A bug for each rule of moves and of sharded databases: (the function, its text, the wrong text, the run that must
find it)."""

import pytest

from raftkv.redis import snapshot
from raftkv.redis.engine.database import Database
from raftkv.redis.types.expiring import Expiring
from raftkv.redis.types.stream import codec as stream_codec
from raftkv.sharding import apply as group_changes
from raftkv.sharding import merging
from raftkv.sharding.moves import chunks, hidden_keys
from raftkv.sharding.moves.apply import arrive, at_source, at_target
from raftkv.sharding.moves.mover import Mover
from raftkv.sharding.moves.portions import Portions
from raftkv.sharding.moves.sent_scripts import SentScripts
from raftkv.sharding.moves.sent_sessions import SentSessions
from raftkv.sharding.ownership import Ownership
from raftkv.sharding.placement import Placement
from raftkv.sharding.state_hook import ShardingHook
from tests.simulation import test_directed_groups as groups
from tests.simulation import test_directed_moves as moves
from tests.simulation.test_group_mutants import with_moves
from tests.simulation.text_mutants import put_back, wrong_code
from tests.simulator.failure import SimulationFailed
from tests.simulator.simulation import Simulation

ALL_TYPES = moves.test_keys_of_all_types_keep_their_values_and_times
CHANGES = moves.test_keys_change_at_each_step
FLUSH = moves.test_a_flush_or_a_swap_begins_the_copy_anew
NUMBERS = moves.test_numbers_that_are_applied_at_each_step_go_along
LATE = moves.test_a_step_that_comes_late_is_refused
LAST_ROUND = moves.test_a_new_leader_has_the_last_round_from_its_snapshot
TAKEN = moves.test_a_new_leader_finds_the_portion_taken
FULL = moves.test_a_full_target_stops_the_move_and_drops_its_copy
GONE = moves.test_a_target_that_is_gone_stops_the_move_only_before_give
STOP = moves.test_an_operator_stops_a_move_between_two_portions
LARGE_KEY = moves.test_a_large_key_that_changes_all_the_time_needs_force
ALL_KEYS = moves.test_commands_about_all_keys_see_each_key_once
UNAWARE = moves.test_a_member_that_has_not_heard_of_a_portion

MUTANTS = {
    # ---- the entries
    "Done keeps the hidden keys": (at_source, "keyspace.hidden.clear()", "pass", ALL_TYPES),
    "a late Done counts": (at_source, "is not None and change.version == owner.version", "is not None", LATE),
    "a late Give counts": (at_source, "is None and change.version == owner.version", "is None", LATE),
    "a late End counts": (at_source, "(change.move_id, table.number)", "(move.id, table.number)", LATE),
    "an Arrive of an earlier move counts": (arrive, "(change.move_id, table.number)", "(move.id, table.number)", LATE),
    "an Arrive of an earlier attempt counts": (arrive, "before.attempt >= arrival.attempt", "False", LATE),
    "Arrive does not see that the portion is taken": (arrive, ".version >= arrival.version", ".version < 0", TAKEN),
    "a new copy begins with the old keys": (
        arrive,
        "arrival.copy == arrival.attempt:\n        keyspace.hidden.clear()",
        "arrival.copy == arrival.attempt:\n        pass",
        moves.test_a_new_leader_copies_again,
    ),
    "a repeated Arrive drops the copy": (arrive, "arrival.copy == arrival.attempt", "True", LAST_ROUND),
    "the target obeys any attempt": (at_target, " or table.arrival.attempt != change.attempt", "", LATE),
    "an attempt does not name its move": (Mover._copy, "(self.move.id, self.term,", "(0, self.term,", LATE),
    "a group that has had keys adopts sessions": (
        at_target,
        ", has_had_keys=True",
        "",
        groups.test_a_session_that_has_ended_at_the_target_stays_closed,
    ),
    "a copy outlives its move": (group_changes._use, "table.arrival is not None", "False", FULL),
    "CopyShared brings a portion": (
        group_changes._copy,
        "if first.move is None else",
        "if True else",
        moves.test_a_copy_of_what_all_share_brings_no_portion,
    ),
    "CopyShared forgets End": (
        group_changes._copy,
        "ended=ended",
        "ended=first.ended",
        moves.test_a_copy_of_what_all_share_does_not_go_on_with_a_move_that_has_ended,
    ),
    "a group with a slot is removed": (
        group_changes._remove,
        "number in table.owner_of(each).groups",
        "number == table.owner_of(each).group",
        moves.test_a_group_with_a_slot_is_not_removed,
    ),
    "a full target takes Fill": (ShardingHook.adds_data, "is_change(argv, Fill)", "False", FULL),
    "a full target refuses Keep": (
        ShardingHook.adds_data,
        "is_change(argv, Fill)",
        "b'keep' in argv[-1]",
        moves.test_a_full_target_takes_a_portion_that_was_given_up,
    ),
    "a snapshot forgets the hidden keys": (
        snapshot._Reader.finish,
        "self._space.with_hidden",
        "self._space.databases",
        LAST_ROUND,
    ),
    # ---- the leader of the source
    "changes are not noted": (Database._preserve, "self.changed is not None and is_change", "False", CHANGES),
    "a new key is not in its portion": (Portions.sort_changes, " = self.names[name] = None", " = None", CHANGES),
    "a new key of a later portion is forgotten": (Portions.sort_changes, "slot in self._wanted", "False", CHANGES),
    "Give follows entries in flight": (
        Mover._settle,
        "replica_context.state.applied < replica_context.node.log.last_index",
        "False",
        CHANGES,
    ),
    "Give does not wait for overdue keys": (
        Mover._settle,
        "self._database.overdue\n",
        "False\n",
        moves.test_keys_that_have_expired_but_are_not_removed_yet_stay_gone,
    ),
    "the last round is not sent": (Mover._hand_over, "given.changed", "[]", LAST_ROUND),
    "a flush goes unnoticed": (
        Database._reset,
        '| None = None\n    """See `note_changes`',
        '| None = getattr(self, \'changed\', None)\n    """',
        FLUSH,
    ),
    "a swap goes unnoticed": (Database.exchange, "self.changed = other.changed = None", "pass", FLUSH),
    "a taken portion is sent for ever": (Mover._hand_over, "refused.reply != TAKEN", "True", TAKEN),
    "scripts stay": (SentScripts.parts, "while missing:", "while False:", moves.test_scripts_go_along),
    "the last numbers stay": (Mover._hand_over, "yield from self._send_sessions()", "pass", NUMBERS),
    "a session is sent only once": (
        SentSessions.parts,
        "== (session.settled, session.applied)",
        "is not None",
        NUMBERS,
    ),
    "a full target stops nothing": (Mover._reason_to_stop, "error.reason is Reason.FULL", "False", FULL),
    "a target that is gone stops nothing": (Mover._reason_to_stop, "> PATIENCE_MS", "< 0", GONE),
    "a target that is gone stops a move after Give": (Mover._drive, "if self._table.given is None:", "if True:", GONE),
    "an operator stops nothing": (Mover._check_wanted, "self._table.move.is_stopping", "False", STOP),
    "a large key needs no FORCE": (Mover._may_be_last, "size_bytes > limits.last_round_bytes_max", "False", LARGE_KEY),
    "FORCE does not help": (Mover._may_be_last, "self._is_forced", "False", LARGE_KEY),
    "many changes need no FORCE": (
        Mover._may_be_last,
        "len(unsent) > limits.last_round_keys_max",
        "False",
        moves.test_keys_that_change_too_fast_need_force,
    ),
    "a large slot needs no FORCE": (
        Mover._check_portion,
        "not self._is_forced",
        "False",
        moves.test_a_slot_with_many_keys_needs_force,
    ),
    # ---- keys, times and watches
    "Give leaves keys behind": (hidden_keys.give_up, "_carry(names, database, keyspace.hidden)", "pass", ALL_TYPES),
    "Take replaces the other keys": (hidden_keys.take_over, "if database.values:", "if False:", ALL_TYPES),
    "watches outlive Give": (
        hidden_keys.give_up,
        "key in leaving",
        "False",
        groups.test_a_watch_ends_when_its_database_leaves,
    ),
    "Take raises no watch version": (
        hidden_keys.take_over,
        ", watch_version)\n",
        ", 0)\n",
        groups.test_a_stamp_fits_no_watch_of_the_next_owner,
    ),
    "deleted keys stay in the copy": (chunks.unpack, "chunk.gone", "()", CHANGES),
    "a part replaces those before": (chunks.unpack, "if part.at:", "if False:", ALL_TYPES),
    "keys keep the source's time": (chunks.unpack, "later(part.deadline_ms, shift_ms)", "part.deadline_ms", ALL_TYPES),
    "fields keep the source's time": (Expiring.shift_times, "(each, shift_ms)", "(each, 0)", ALL_TYPES),
    "streams keep the source's time": (stream_codec._add_records, "names, shift_ms)", "names, 0)", ALL_TYPES),
    "strings keep the source's time": (chunks.unpack, "later(each, shift_ms)", "each", ALL_TYPES),
    "keys end a little early": (chunks.unpack, "time_ms - chunk.time_ms", "time_ms - chunk.time_ms - 50", ALL_TYPES),
    "fields of later parts never end": (Expiring.add_chunk, "chunk.deadlines.items()", "()", ALL_TYPES),
    # ---- routing by slots
    "the owner takes any slot of its databases": (
        Placement.is_for,
        "self.group_of_plain(commands, databases) == group",
        "group in self.holders[databases.get(0, 0)]",
        UNAWARE,
    ),
    "clients wait for any slot of its databases": (
        Ownership.is_here,
        "own.route_of(argv, database) == self.number == hinted.route_of(argv, database)",
        "True",
        UNAWARE,
    ),
    "WATCH has no slot": (
        Placement._routes_of_simple,
        "routes = groups_of_commands(commands,",
        "routes = groups_of_commands([[b'WATCH', b''] if b'WATCH' in argv else argv for argv in commands],",
        moves.test_a_transaction_goes_to_the_group_of_its_slot,
    ),
    "a transaction has no slot": (
        Placement._group_of_transactions,
        "commands, databases = queued",
        "commands, databases = [[b'GET', b''] for _ in queued[0]], queued[1]",
        moves.test_a_transaction_goes_to_the_group_of_its_slot,
    ),
    "the owner takes any share": (
        Placement.is_for,
        "slots_digest == self.slots_digest_for(group, request)",
        "True",
        ALL_KEYS,
    ),
    "a reply counts for any share": (
        Placement.slots_digest,
        "slots_digest_of(owners, group)",
        "slots_digest_of([], group)",
        moves.test_flushall_misses_no_key,
    ),
    "SCAN goes on with the highest cursor": (merging._joined_pages, "cursor = min(", "cursor = max(", ALL_KEYS),
}

RANDOM = {
    "the last round is not sent": "moved keys",
    "keys end a little early": "moved times",
    "the owner takes any share": "all keys",
}
"""Bug -> the rule by which a random run must find it, too."""


def test_each_bug_fits_the_text_of_its_function() -> None:
    for *change, _ in MUTANTS.values():
        wrong_code(*change)


@pytest.mark.long
@pytest.mark.parametrize("name", MUTANTS)
def test_a_directed_run_finds_the_bug(name: str, monkeypatch) -> None:
    *change, test = MUTANTS[name]
    put_back(monkeypatch, *change)
    with pytest.raises(AssertionError) as raised:
        test()
    print(name, "-", str(raised.value)[:200])
    assert "grouped" not in [frame.name for frame in raised.traceback]


@pytest.mark.long
@pytest.mark.deep
@pytest.mark.parametrize("name", RANDOM)
def test_a_random_run_finds_the_bug(name: str, monkeypatch) -> None:
    put_back(monkeypatch, *MUTANTS[name][:3])
    with pytest.raises(SimulationFailed) as raised:
        [Simulation(with_moves(seed)).run() for seed in range(1, 21)]
    print(name, "-", str(raised.value)[:200])
    assert raised.value.rule == RANDOM[name]
