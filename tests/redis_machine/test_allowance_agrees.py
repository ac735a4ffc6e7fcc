"""Random long scripts earn and spend the same on all members, however these hold their data."""

from contextlib import closing

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from raftkv.machine.internal_commands import exec_command
from raftkv.redis.admission import keyspace_copy
from raftkv.redis.engine.packed import unpacked
from raftkv.redis.engine.values import Packed
from raftkv.redis.machine import RedisMachine, run_in_copy
from raftkv.redis.pinning import next_pin
from raftkv.redis.scripting import allowance
from tests.redis_machine.backlogs import use_small_base
from tests.redis_machine.casework import START_MS, context, write_without_undo
from tests.redis_machine.differential import sequences
from tests.redis_machine.test_members_agree import SHORT, STORING, listening
from tests.redis_machine.test_scripts_agree import restored

pytestmark = [pytest.mark.long, pytest.mark.deep]

REPEATING = b"for _ = 1, 200 do end for _ = 1, 4 do redis.pcall(unpack(ARGV)) end"
"""Its first loop makes it a long script."""
COUNTING = b"for i = 1, 1e6 do if i % 100 == 0 then redis.call('SET', 'reached', i) end end"


def members_after(lines):
    """One as the commands leave it, one from a snapshot, one without packed values, and one with listeners."""
    members = [RedisMachine(), RedisMachine(), listening(RedisMachine())]
    for machine in members:
        for index, (database, argv) in enumerate(lines, 1):
            machine.handle_write(context(index, START_MS, {0: database}), [argv])
    for db in members[1].keyspace.databases:
        db.values.update({key: unpacked(value) for key, value in db.values.items() if isinstance(value, Packed)})
    return [restored(members[0]), *members]


def balances_of(machine, lines, *, wants_replies):
    """Run each command alone and in a script, all in one transaction. Return the allowance after each script."""
    commands = [each for _, argv in lines for each in ([b"EVAL", REPEATING, b"0", *argv], argv)]
    databases = {at: lines[at // 2][0] for at in range(len(commands))}
    entry = context(10_000, START_MS + 100)
    entry.wants_replies = wants_replies
    balances, end_script = [], allowance.ScriptAllowance.end_script

    def noting(self, *, is_aborted):
        balances.append((self.runtime.steps_used(), self.runtime.steps_max, self.runtime.bytes_left))
        end_script(self, is_aborted=is_aborted)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(allowance.ScriptAllowance, "end_script", noting)
        write_without_undo(machine, entry, [exec_command([*commands, [b"EVAL", COUNTING, b"0"]], databases, [])])
    assert not entry.exceptions
    return balances


@settings(max_examples=150, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(lines=sequences, expiring=st.lists(SHORT, max_size=2), counts_stored=st.booleans())
def test_members_count_the_same(lines, expiring, counts_stored):
    with pytest.MonkeyPatch.context() as patch:
        use_small_base(patch)
        patch.setattr(allowance, "UNREPORTED_STEPS", 0)  # otherwise the base would cover all that so little data earns
        if counts_stored:
            count_after = allowance.Runtime.count_stored_after
            patch.setattr(allowance.Runtime, "count_stored_after", lambda runtime, _steps: count_after(runtime, 0))
        first, *others = members_after([*lines, *((0, argv) for argv in expiring)])
        snapshot = iter(others[-1].snapshot())
        next(snapshot, None)
        expected = balances_of(first, lines, wants_replies=True)
        assert expected
        for machine in others:
            assert balances_of(machine, lines, wants_replies=False) == expected
        list(snapshot)
        assert {machine.state_hash() for machine in others} == {first.state_hash()}


def dry_run_and_commit(machine, commands):
    """Return the work of a transaction and the replies that it has stored: on a copy, and then in a later entry."""
    keyspace, listing = machine.keyspace, [b"EVAL", b"return redis.call('LRANGE', 'replies', 0, -1)", b"0"]
    machine.handle_write(context(10_000, START_MS), [])
    argv = exec_command([*commands, listing], {}, [], next_pin(keyspace, seed=1))
    before = machine.state_hash()
    with closing(keyspace_copy.CommitCopy(keyspace, None)) as dry:
        stored = run_in_copy(dry, argv, 0)[-1]
        foreseen = dry.entry_budget.units, stored
        assert not dry.entry.exceptions
    assert machine.state_hash() == before
    keyspace.is_committing = True
    [replies] = machine.handle_write(context(10_001, START_MS), [argv])
    return foreseen, (keyspace.entry_budget.units, replies[-1])


@settings(max_examples=150, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(lines=sequences, copied_max=st.sampled_from([1, keyspace_copy.COPIED_MEMBERS_MAX]))
def test_a_dry_run_changes_nothing_and_foresees_its_commit(lines, copied_max):
    earlier, later = lines[: len(lines) // 2], [argv for _, argv in lines[len(lines) // 2 :]]
    commands = [each for argv in later for each in ([b"EVAL", STORING, b"0", *argv], argv)]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(keyspace_copy, "COPIED_MEMBERS_MAX", copied_max)
        first, *others = [run for machine in members_after(earlier) for run in dry_run_and_commit(machine, commands)]
    assert all(each == first for each in others)
