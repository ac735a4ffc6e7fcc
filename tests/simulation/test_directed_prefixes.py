"""Locks while a prefix becomes whole or spread, in the cluster of test_directed_rounds.py with three groups.

test_copy_mutants.py runs these tests with bugs.
"""

import pytest

from raftkv.commands.slots import ALL_SLOTS
from raftkv.sharding.entries import BeginMove, groups_command
from tests.simulation.test_directed_copies import until_written
from tests.simulation.test_directed_rounds import answers, decided, in_one_round
from tests.support.simulated_groups import ask, end_of_move, replies, send, step_until
from tests.support.simulated_transactions import multi, read, slot_of, spread

pytestmark = [pytest.mark.slow, pytest.mark.long]

DECLARED = ("1 app:a", "2 app:a app:b")


def script(declared=DECLARED[0], undeclared="app:count"):
    """It replies 0 if the undeclared key is out of its reach."""
    return f"EVAL return(tonumber(redis.pcall('INCR','{undeclared}'))or(0)) {declared}"


def begin_placing(simulation, target, slots=ALL_SLOTS, prefix=b"app:"):
    """Return the move, or None if none is needed."""
    operation = send(simulation, 1, 0, groups_command(BeginMove(0, target, slots, prefix=prefix)))
    step_until(simulation, lambda: operation.replies or simulation.between.tables[1].move)
    return simulation.between.tables[1].move


def place(simulation, *where):
    while begin_placing(simulation, *where):
        assert not end_of_move(simulation)
    simulation.wait_for_groups()


def whole():
    """Group 2 has the prefix."""
    simulation = spread(3)
    place(simulation, 2)
    return simulation


def nearly_whole():
    """Group 3 has one slot of it."""
    simulation = whole()
    place(simulation, 3, slot_of("three"))
    return simulation


def before_give(simulation, *where):
    """Group 3 has proposed to give keys to group 2."""
    begin_placing(simulation, 2, *where)
    until_written(simulation, "give", [7])


def before_take(simulation, *where):
    """Group 3 has given up keys, and the other groups hear of it 60 ms late."""
    before_give(simulation, *where)
    for member in range(1, 7):
        simulation.network.delay(7, member, 60_000)


def test_a_script_locks_its_whole_prefix_and_waits_for_any_lock_in_it():
    simulation = whole()
    transaction = decided(simulation, multi("INCR one", script()))
    assert [read(simulation, "GET app:count"), replies(simulation, transaction)] == [b"1", [[1, 1]]]
    decided(simulation, "MSET one 10 app:count 10")
    assert ask(simulation, 5, 0, script()) == 11


def test_a_prefix_stays_whole_while_a_script_is_prepared():
    simulation = whole()
    begin_placing(simulation, 3, slot_of("three"))
    until_written(simulation, "arrive", [7])
    simulation.network.delay(7, 4, 40_000)
    transaction = decided(simulation, multi("INCR one", script()), for_ms=280)
    assert [replies(simulation, transaction), end_of_move(simulation)] == [[[1, 1]], ""]


@pytest.mark.parametrize("declared", DECLARED)
def test_a_prefix_stays_spread_while_a_script_is_prepared(declared):
    simulation = nearly_whole()
    before_take(simulation)
    transaction = decided(simulation, multi("INCR one", script(declared)), for_ms=200)
    assert [read(simulation, "GET one"), read(simulation, "GET app:count")] == [b"1", None]
    assert [replies(simulation, transaction), end_of_move(simulation)] == [[[1, 0]], ""]


ARRIVALS = {"prefix": ("1 app:a", ALL_SLOTS), "slot": ("1 two", slot_of("two"))}


@pytest.mark.parametrize("name", ARRIVALS)
def test_no_key_arrives_within_the_reach_of_a_prepared_script(name):
    simulation, (declared, slots) = whole(), ARRIVALS[name]
    place(simulation, 3, ALL_SLOTS, b"other:")
    before_take(simulation, slots, b"other:")
    transaction = decided(simulation, multi("INCR one", script(declared, "other:{two}")), for_ms=200)
    assert [replies(simulation, transaction), end_of_move(simulation)] == [[[1, 0]], ""]


@pytest.mark.parametrize("declared", DECLARED)
def test_a_script_waits_for_a_lock_that_it_will_reach_after_an_entry_in_flight(declared):
    simulation = nearly_whole()
    begin_placing(simulation, 2)
    until_written(simulation, "take", [4])
    for follower in (5, 6):
        simulation.network.delay(follower, 4, 50_000)
    send(simulation, 2, 0, "MSET one 10 app:count 10")
    until_written(simulation, "prepare round", [4])
    assert ask(simulation, 4, 0, script(declared)) == 11


def with_outdated_member():
    """Member 2 does not know that the prefix has become whole."""
    simulation = nearly_whole()
    before_give(simulation)
    for leader in (1, 4, 7):
        simulation.network.delay(leader, 2, 250_000)
    assert not end_of_move(simulation)
    return simulation


def test_a_member_names_the_slot_of_a_prefix_that_has_become_whole():
    simulation = with_outdated_member()
    transaction = decided(simulation, multi("INCR one", script()))
    assert [read(simulation, "GET app:count"), replies(simulation, transaction)] == [b"1", [[1, 1]]]


def test_a_member_does_not_know_that_a_script_reaches_a_copied_key():
    """The script of member 3 locks the prefix for their round. A script on copies has only its declared keys, so
    the outdated transaction is refused whole."""
    simulation = with_outdated_member()
    outdated = multi(script(), "COPY app:count {one}copy")
    operations = in_one_round(simulation, outdated, multi("COPY one two", script(undeclared="app:other")))
    refused, executed = answers(simulation, operations)
    assert "CROSSSLOT The script uses the undeclared key 'app:count'" in str(refused)
    assert executed == [0, 1]
    assert read(simulation, "EXISTS app:count") == 0
