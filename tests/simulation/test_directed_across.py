"""Locks and unbatched transactions, in the cluster of `tests/support/simulated_transactions.py`.

A lock is old after 300 ms, and an idle leader notices that a little later. The invariants watch all locks and
decisions, so some tests only have to reach their situation. test_across_mutants.py adds bugs.
"""

import pytest
from msgspec.structs import replace

from raftkv.commands.command import Kind
from raftkv.machine.internal_commands import evict_command, last_change_command
from raftkv.replica.events import ClientServed
from raftkv.replica.settings import GroupSettings
from raftkv.sharding.entries import RemoveGroup, groups_command
from tests.simulation.directing import PATIENT
from tests.support.simulated_groups import (
    ask,
    begin_move,
    end_of_move,
    events_at,
    move,
    replies,
    says,
    send,
    step_until,
)
from tests.support.simulated_transactions import BOTH, decided, multi, prepared, read, slot_of, spread, watch
from tests.support.unbatched import without_rounds

pytestmark = pytest.mark.long


@pytest.fixture(autouse=True)
def _unbatched(monkeypatch):
    without_rounds(monkeypatch)


# ---- locks


WRITES = [("APPEND one x", b"1x"), ("FLUSHDB", None), ("EVAL return(redis.call('APPEND','one','x')) 1 {one}y", b"1x")]


@pytest.mark.parametrize(("line", "left"), WRITES)
def test_a_write_waits_for_a_lock(line: str, left) -> None:
    simulation = spread()
    assert ask(simulation, 1, 0, "SET one 0") == b"OK"
    prepared(simulation)
    ask(simulation, 5, 0, line)
    assert read(simulation, "GET one") == left


def test_a_write_waits_for_a_lock_that_is_in_flight() -> None:
    """The leader makes room for a session, in an entry before that of `Prepare`. Each entry is committed alone."""
    simulation = spread(raft=replace(PATIENT, append_entries_max=1, inflight_appends_max=1))
    for _ in range(2):
        ask(simulation, 1, 0, "RAFT.SESSION OPEN")
    simulation.run_for(20)
    send(simulation, 1, 0, "RAFT.SESSION OPEN")
    send(simulation, 1, 0, BOTH)
    leader, log = simulation.members[1].replica, simulation.members[1].log
    step_until(simulation, lambda: b"prepare" in log[-1].data and leader.applied == len(log) - 1)
    assert b"CLOSE" in log[-2].data
    assert ask(simulation, 1, 0, "APPEND one x") == 2


def test_a_read_waits_for_a_lock() -> None:
    simulation = spread()
    decided(simulation)
    assert read(simulation, "GET two") == b"1"
    reads = [send(simulation, at, 0, "GET one", kind=Kind.READ) for at in (1, 3, 5)]
    assert [replies(simulation, each) for each in reads] == [[b"1"]] * 3


def test_a_script_locks_its_slot() -> None:
    simulation = spread()
    prepared(simulation, multi("EVAL return(redis.call('SET','one','1')) 1 {one}other", "SET two 1"))
    assert ask(simulation, 5, 0, "APPEND one x") == 2


def test_waiting_clients_and_eviction_spare_a_locked_key() -> None:
    simulation = spread()
    events = events_at(simulation, 3)
    assert ask(simulation, 1, 0, "RPUSH one first second") == 2
    transaction = prepared(simulation, multi("LPOP one", "SET two 1"))
    simulation.members[3].wait(1, [b"BLPOP", b"one", b"0"])
    assert ask(simulation, 1, 0, evict_command({0: [b"one"]}, only_expiring=False)) == 0
    assert replies(simulation, transaction) == [[b"first", b"OK"]]
    simulation.run_until(lambda: events, 50, "the job")
    assert events == [ClientServed(1, [b"one", b"second"])]


def test_a_new_leader_has_the_locks_from_its_snapshot() -> None:
    simulation = spread()
    decided(simulation, for_ms=700)
    simulation.run_for(30)
    simulation.members[3].request_snapshot()
    simulation.run_for(90)
    simulation.members[3].crash()
    simulation.members[3].start()
    simulation.run_for(300)
    simulation.members[3].trigger_election()
    simulation.run_for(50)
    assert simulation.members[3].leads
    assert read(simulation, "GET one") == b"1"


# ---- the queue for locks


def test_transactions_that_meet_do_not_wait_for_each_other() -> None:
    """Each of them gets the lock in its member's group first."""
    simulation = spread(3)
    both = [send(simulation, at, 0, "MSET one 1 two 1 three 1") for at in (1, 4)]
    assert [replies(simulation, each, within_ms=200) for each in both] == [[b"OK"]] * 2


def test_a_transaction_does_not_take_a_key_that_an_older_one_waits_for() -> None:
    simulation = spread()
    prepared(simulation)
    send(simulation, 3, 0, "MSET one older free older two older")
    simulation.run_for(20)
    assert ask(simulation, 5, 0, multi("GET free", "SET two newer")) == [b"older", b"OK"]


def test_a_write_that_waits_is_sent_again_on_a_new_link() -> None:
    simulation = spread()
    decided(simulation, for_ms=400)
    write = send(simulation, 5, 0, "INCR one")
    simulation.run_for(20)
    simulation.network.break_link(1, 5)
    assert [replies(simulation, write), read(simulation, "GET one")] == [[2], b"2"]


def test_a_write_that_waits_goes_on_at_the_next_leader() -> None:
    simulation = spread()
    decided(simulation)
    write = send(simulation, 1, 0, "INCR one")
    simulation.run_for(20)
    simulation.members[3].trigger_election()
    assert replies(simulation, write) == [2]


# ---- watched keys


def test_watched_keys_are_checked_in_each_group() -> None:
    simulation = spread()
    for key in ("one", "two"):
        watched = watch(simulation, b"one", b"two")
        assert ask(simulation, 1, 0, f"SET {key} 0") == b"OK"
        assert ask(simulation, 2, 0, multi(BOTH, watched=watched)) is None


def test_a_watched_key_expires_only_after_its_lock() -> None:
    simulation = spread()
    assert ask(simulation, 1, 0, "SET one 0 PX 100") == b"OK"
    transaction = multi("INCR one", "SET two 1", watched=watch(simulation, b"one", b"two"))
    prepared(simulation, transaction, for_ms=200)
    simulation.run_for(250)
    assert read(simulation, "MGET one two") == [None, b"1"]


# ---- reads


def test_a_read_notices_a_write_between_its_answers() -> None:
    simulation = spread()
    simulation.network.delay(2, 4, 100_000)
    both = send(simulation, 2, 0, "MGET one two", kind=Kind.READ)
    simulation.run_for(20)
    assert ask(simulation, 1, 0, BOTH) == b"OK"
    assert replies(simulation, both) == [[b"1", b"1"]]


def test_a_read_notices_a_lock() -> None:
    simulation = spread()
    decided(simulation)
    assert read(simulation, "MGET one two") == [b"1", b"1"]


def test_a_key_that_was_away_counts_as_changed() -> None:
    simulation = spread()
    assert ask(simulation, 1, 0, "SET other 1") == b"OK"
    before = read(simulation, last_change_command([b"one"]))
    for group in (2, 1):
        move(simulation, 0, group, slot_of("one"))
    assert read(simulation, last_change_command([b"one"])) > before


# ---- decisions


def test_the_leaders_finish_what_a_dead_member_has_left() -> None:
    for is_decided in (False, True):
        simulation = spread()
        if is_decided:
            decided(simulation)
        else:
            simulation.network.cut(2, 4)
            prepared(simulation)
        simulation.members[2].crash()
        assert read(simulation, "EXISTS one two") == 2 * is_decided


def test_a_note_stays_until_all_have_committed() -> None:
    simulation = spread()
    assert replies(simulation, decided(simulation, for_ms=650)) == [b"OK"]
    simulation.run_until(lambda: simulation.across.are_over(simulation.members.values()), 2000, "forgetting")


def test_a_decision_that_comes_after_resolve_is_refused() -> None:
    simulation = spread()
    assert replies(simulation, prepared(simulation, multi("INCR one", "INCR two"), for_ms=700)) == [[1, 1]]
    assert simulation.across.aborted == 1


@pytest.mark.deep
def test_a_member_hears_of_a_higher_fence_before_its_decision() -> None:
    simulation = spread(3)
    simulation.network.delay(1, 5, 700_000)
    late = send(simulation, 5, 0, multi("INCR one", "INCR three"))
    step_until(simulation, lambda: simulation.across.aborted)
    assert ask(simulation, 5, 0, "MSET two 1 {three}other 1") == b"OK"
    assert replies(simulation, late) == [[1, 1]]


def test_a_member_that_does_not_hear_the_decision_aborts_nothing() -> None:
    simulation = spread()
    assert says(replies(simulation, decided(simulation, for_ms=1500))[0], "UNKNOWN")
    simulation.run_for(20)
    simulation.members[2].crash()
    assert read(simulation, "MGET one two") == [b"1", b"1"]


def test_the_decider_has_another_date() -> None:
    for ahead_ms in (-5000, 5000):
        assert ask(spread(ahead_ms=ahead_ms), 2, 0, BOTH) == b"OK"  # the invariant "whole at any moment" watches


# ---- moves


MOVES = [("one", 2), ("two", 1)]
"""The locked key would leave, or its database would become whole."""


@pytest.mark.parametrize(("key", "target"), MOVES)
def test_a_move_waits_for_a_lock(key: str, target: int) -> None:
    simulation = spread()
    transaction = decided(simulation, for_ms=200)
    move(simulation, 0, target, slot_of(key))
    assert [replies(simulation, transaction), read(simulation, "MGET one two")] == [[b"OK"], [b"1", b"1"]]


def test_new_locks_wait_for_a_move() -> None:
    simulation = spread()
    decided(simulation, for_ms=200)
    begin_move(simulation, 0, 2, slot_of("one"))
    simulation.run_for(50)
    assert ask(simulation, 5, 0, "MSET {one}other 1 two 2") == b"OK"
    assert len(simulation.across.decided) == 1, "both keys are in group 2 by then"


def test_a_member_that_has_not_heard_of_a_move_sends_a_branch() -> None:
    simulation = spread()
    for other in (1, 4):
        simulation.network.delay(other, 2, 200_000)
    move(simulation, 0, 2, slot_of("one"))
    assert [ask(simulation, 2, 0, BOTH), read(simulation, "MGET one two")] == [b"OK", [b"1", b"1"]]


@pytest.mark.deep
def test_a_group_without_keys_is_not_removed_before_its_notes() -> None:
    simulation = spread(3)
    move(simulation, 1, 1)
    decided(simulation, for_ms=700)
    begin_move(simulation, 0, 3, slot_of("two"))
    simulation.run_for(200)
    assert says(ask(simulation, 1, 0, groups_command(RemoveGroup(2))), "TRYAGAIN")
    simulation.members[2].crash()
    assert not end_of_move(simulation)
    assert ask(simulation, 1, 0, groups_command(RemoveGroup(2))) == b"OK"
    assert read(simulation, "MGET one two", at=1) == [b"1", b"1"]


def test_a_pipeline_of_reads_goes_one_by_one_if_a_group_cannot_send_all_replies_at_once(monkeypatch) -> None:
    simulation, value = spread(), b"x" * 600
    ask(simulation, 2, 0, [b"MSET", b"one", b"1", b"two", value])
    monkeypatch.setattr(GroupSettings, "message_bytes_max", 1000)
    assert "too large for several groups" in ask(simulation, 2, 0, "MGET one two two", Kind.READ)[1]
    reads = send(simulation, 2, 0, "MGET one two", "MGET one two", kind=Kind.READ)
    assert replies(simulation, reads) == [[b"1", value]] * 2
