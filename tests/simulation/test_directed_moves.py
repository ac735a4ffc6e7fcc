"""Moves with data, in the cluster of `tests/support/simulated_groups.py`. test_move_mutants.py adds bugs.

The invariants compare the keys before and after each portion. So many tests only have to reach their situation.
"""

from unittest.mock import patch

import msgspec
import pytest

from raftkv.commands.command import Kind
from raftkv.machine.internal_commands import GROUPS, exec_command, watch_command
from raftkv.redis.engine import database
from raftkv.replica.events import ClientServed
from raftkv.replica.settings import MoveLimits
from raftkv.replica.state import commands_of
from raftkv.sharding.apply import shared_of
from raftkv.sharding.entries import BeginMove, Change, CopyShared, InFirstGroup, RemoveGroup, StopMove, groups_command
from raftkv.sharding.moves import mover as moves
from raftkv.sharding.moves.entries import Arrive
from raftkv.sharding.state import keyspace_of, shard_state
from tests.simulator.scenario import TINY_MOVES
from tests.simulator.simulation import Simulation
from tests.support.simulated_groups import (
    ask,
    begin_move,
    end_of_move,
    events_at,
    grouped,
    move,
    replies,
    says,
    send,
    step_until,
)

pytestmark = pytest.mark.slow

LOW, HIGH = ((0, 8191),), ((8192, 16383),)
"""The key "b" is in the first half of the slots, and "a" in the second."""

HOUR_MS = 3_600_000


def fill(simulation: Simulation, number: int, keys: int = 12, options: str = "") -> None:
    replies(simulation, send(simulation, 1, number, *(f"SET k{n} <{n}> {options}" for n in range(keys))))


def hidden_at(simulation: Simulation, member: int):
    return keyspace_of(simulation.members[member].replica.system_machine).hidden.values


def keep_writing(simulation: Simulation, at: int, number: int, lines_of) -> None:
    """Send `lines_of(0)`, `lines_of(1)` and so on, one each millisecond while a move is under way."""

    def write(n: int) -> None:
        if simulation.between.tables[1].move:
            send(simulation, at, number, *lines_of(n))
            simulation.schedule.after(1000, write, n + 1)

    write(0)


def fail_over(simulation: Simulation) -> None:
    simulation.members[4].crash()
    simulation.members[5].trigger_election()
    simulation.schedule.after(100_000, simulation.members[4].start)


def finish(simulation: Simulation) -> str:
    reason = end_of_move(simulation)
    simulation.wait_for_groups()
    return reason


# ---- what arrives


@pytest.mark.long
def test_keys_of_all_types_keep_their_values_and_times() -> None:
    simulation = grouped(moves=TINY_MOVES, ahead_ms=HOUR_MS)
    words = " ".join(map(str, range(20)))
    lines = (
        f"SET s <s>{'x' * 500} PX 60000",
        "SET short <short> PX 60000",
        *(f"{name} {words}" for name in ("HSET h", "SADD m", "ZADD z", "RPUSH l")),
        "PEXPIRE l 60000",
        *(f"HSETEX f PX 60000 FIELDS 1 <{n}> value" for n in range(6)),
        *(f"XADD x * n {n}" for n in range(6)),
        "XGROUP CREATE x group 0",
        "XREADGROUP GROUP group <c> STREAMS x >",
    )
    assert not any(isinstance(reply, tuple) for reply in replies(simulation, send(simulation, 1, 2, *lines)))
    for target, slots in ((2, ((0, 16383),)), (1, LOW), (1, HIGH)):
        move(simulation, 2, target, slots)
        reads = ("PTTL s", "PTTL short", "PTTL l", "HPTTL f FIELDS 1 <5>", "XPENDING x group - + 1")
        *of_keys, [field], [[_, _, idle_ms, _]] = replies(simulation, send(simulation, 1, 2, *reads))
        assert all(58_000 < left_ms <= 60_000 for left_ms in (*of_keys, field, 60_000 - idle_ms))
    simulation.wait_for_groups()
    assert simulation.between.portions > 3


@pytest.mark.long
def test_keys_change_at_each_step() -> None:
    simulation = grouped(moves=MoveLimits(chunk_pieces=50, portion_keys=20))
    fill(simulation, 1, 60)
    for slots in (((0, 12000),), ((0, 16383),)):
        begin_move(simulation, 1, 1, slots, is_forced=True)
        keep_writing(simulation, 4, 1, lambda n: [f"DEL k{n // 2}" if n % 2 else f"APPEND new{n} x", "INCR a"])
        assert not finish(simulation)


@pytest.mark.long
def test_a_flush_or_a_swap_begins_the_copy_anew() -> None:
    for line in ("FLUSHDB", "SWAPDB 0 2"):
        simulation = grouped(moves=TINY_MOVES)
        fill(simulation, 2, 30)
        begin_move(simulation, 2, 2)
        step_until(simulation, lambda: hidden_at(simulation, 4))  # noqa: B023
        assert [ask(simulation, 1, 2, line), ask(simulation, 1, 2, "SET new 1")] == [b"OK", b"OK"]
        assert not finish(simulation)
        assert ask(simulation, 1, 2, "KEYS *") == [b"new"]


@pytest.mark.long
def test_keys_that_have_expired_but_are_not_removed_yet_stay_gone() -> None:
    """Their copies live longer, because the chunk is late."""
    with patch.object(database, "SWEEP_KEYS_MAX", 1):
        simulation = grouped()
        fill(simulation, 1, 60, "PX 300")
        begin_move(simulation, 1, 1)
        step_until(simulation, lambda: simulation.between.tables[1].arrival)
        simulation.network.delay(4, 1, 300_000)
        assert not finish(simulation)


def test_scripts_go_along() -> None:
    simulation = grouped(added=1)
    sha = ask(simulation, 1, 0, "SCRIPT LOAD return(7)")
    simulation.set_up_groups(2)
    assert keyspace_of(simulation.members[4].replica.system_machine).scripts.find(sha)
    assert ask(simulation, 1, 1, [b"EVALSHA", sha, b"0"]) == 7


@pytest.mark.long
def test_numbers_that_are_applied_at_each_step_go_along() -> None:
    simulation = grouped()
    session, lines = ask(simulation, 1, 0, "RAFT.SESSION OPEN"), []

    def next_line(n: int) -> list[str]:
        lines.append(f"RAFT.ONCE {session} {n + 1} INCR a")
        return lines[-1:]

    begin_move(simulation, 1, 1)
    keep_writing(simulation, 4, 1, next_line)
    assert not finish(simulation)
    replies(simulation, send(simulation, 1, 1, *lines))
    assert int(ask(simulation, 1, 1, "GET a")) == len(lines)


# ---- failures


def test_a_new_leader_copies_again() -> None:
    simulation = grouped(moves=TINY_MOVES)
    fill(simulation, 1, 30)
    begin_move(simulation, 1, 1)
    step_until(simulation, lambda: hidden_at(simulation, 1))
    simulation.network.delay(1, 4, 100_000)
    assert ask(simulation, 4, 1, [b"DEL", *hidden_at(simulation, 1)])
    fail_over(simulation)
    assert not finish(simulation)


def with_a_key_that_changes_before_give() -> Simulation:
    simulation = grouped()
    fill(simulation, 1)
    begin_move(simulation, 1, 1)
    step_until(simulation, lambda: hidden_at(simulation, 1))
    send(simulation, 4, 1, "SET k0 last")
    step_until(simulation, lambda: b"give" in simulation.members[4].log[-1].data)
    simulation.network.cut(4, 1)
    step_until(simulation, lambda: simulation.members[5].replica.groups.table.given)
    assert simulation.between.tables[2].given.changed == [b"k0"]
    simulation.schedule.after(100_000, simulation.network.heal, 4, 1)
    return simulation


@pytest.mark.long
def test_a_new_leader_has_the_last_round_from_its_snapshot() -> None:
    simulation = with_a_key_that_changes_before_give()
    simulation.members[5].request_snapshot()
    simulation.run_for(90)
    simulation.members[5].crash()
    simulation.members[5].start()
    simulation.members[4].pause()
    simulation.run_for(200)
    fail_over(simulation)
    assert not finish(simulation)
    assert ask(simulation, 1, 1, "GET k0") == b"last"


def test_a_new_leader_finds_the_portion_taken() -> None:
    simulation = grouped()
    fill(simulation, 1)
    begin_move(simulation, 1, 1)
    step_until(simulation, lambda: 1 in simulation.between.owners_of(1))
    fail_over(simulation)
    assert ask(simulation, 1, 1, "SET k0 new") == b"OK"
    assert not finish(simulation)
    assert ask(simulation, 1, 1, "GET k0") == b"new"


@pytest.mark.long
def test_a_step_that_comes_late_is_refused() -> None:
    """All steps of earlier moves and attempts are sent again and again."""
    simulation = grouped(moves=MoveLimits(portion_keys=2))
    fill(simulation, 2, 4)
    seen = {number: len(group.observed.committed) for number, group in simulation.groups.items()}
    steps, old, answers = [], [], []

    def accepted() -> list:
        return [change for error, change in answers if error is None]

    def repeat_old_steps() -> None:
        assert not accepted()  # at once, because the move may then begin again for ever
        for number, group in simulation.groups.items():
            batches = filter(None, map(commands_of, group.observed.committed[seen[number] :]))
            seen[number] = len(group.observed.committed)
            for argv in (argv for batch in batches for argv in batch.commands if argv[0] == GROUPS):
                change = msgspec.msgpack.decode(argv[1], type=Change)
                if isinstance(change, Arrive | BeginMove) and (number, change) not in steps:
                    old[:] = steps
                if not isinstance(change, InFirstGroup | CopyShared) and (number, change) not in steps:
                    steps.append((number, change))
        for number, change in old:
            routing = simulation.members[3 * number - 2].replica.groups.routing
            routing.submit_change(number, change, lambda error, change=change: answers.append((error, change)))
        simulation.schedule.after(3000, repeat_old_steps)

    repeat_old_steps()
    for target in (2, 1):  # the next moves have the same source and term as the first
        begin_move(simulation, 2, target)
        assert not finish(simulation)
    simulation.members[4].set_memory(True)
    begin_move(simulation, 2, 2)
    assert "is full" in finish(simulation)
    simulation.members[4].set_memory(False)
    begin_move(simulation, 2, 2, ((1, 16383),))
    step_until(simulation, lambda: hidden_at(simulation, 4))
    simulation.network.cut(4, 1)  # otherwise the portion may move before the flush
    replies(simulation, send(simulation, 1, 2, "FLUSHDB", *(f"SET {key} 1" for key in "abcdef")))
    simulation.network.heal(4, 1)
    assert not finish(simulation)
    assert answers
    assert not accepted()


@pytest.mark.long
def test_a_copy_of_what_all_share_brings_no_portion() -> None:
    simulation = grouped(moves=TINY_MOVES)
    begin_move(simulation, 2, 2)
    step_until(simulation, lambda: simulation.between.tables[1].given)
    first = simulation.members[1].replica
    shared = shared_of(shard_state(first.system_machine), first.groups.table)
    simulation.members[4].replica.groups.routing.submit_change(2, CopyShared(2, shared), lambda _: None)
    assert not finish(simulation)


def test_a_copy_of_what_all_share_does_not_go_on_with_a_move_that_has_ended() -> None:
    simulation = grouped()
    fill(simulation, 1)
    simulation.members[1].set_memory(True)
    begin_move(simulation, 1, 1)
    first = simulation.members[1].replica
    shared = shared_of(shard_state(first.system_machine), first.groups.table)
    step_until(simulation, lambda: b"is full" in simulation.members[4].log[-1].data)
    simulation.network.delay(4, 1, 300_000)
    simulation.members[4].replica.groups.routing.submit_change(2, CopyShared(2, shared), lambda _: None)
    simulation.run_for(100)
    assert simulation.between.tables[2].has_ended


# ---- moves that stop


def test_a_full_target_stops_the_move_and_drops_its_copy() -> None:
    simulation = grouped(moves=TINY_MOVES)
    fill(simulation, 2, 30)
    begin_move(simulation, 2, 2)
    step_until(simulation, lambda: hidden_at(simulation, 4))
    simulation.members[4].set_memory(True)
    assert "group 2 is full" in finish(simulation)
    assert ask(simulation, 1, 2, "DBSIZE") == 30


def test_a_full_target_takes_a_portion_that_was_given_up() -> None:
    simulation = with_a_key_that_changes_before_give()
    simulation.members[1].set_memory(True)
    assert not finish(simulation)


@pytest.mark.long
def test_a_target_that_is_gone_stops_the_move_only_before_give() -> None:
    for is_given in (False, True):
        with patch.object(moves, "PATIENCE_MS", 100):
            simulation = grouped()
            fill(simulation, 2)
            begin_move(simulation, 2, 2)
            step_until(simulation, lambda: simulation.between.tables[1].given or not is_given)  # noqa: B023
            simulation.members[4].pause()
            simulation.run_for(2000)
            assert bool(simulation.between.tables[1].move) == is_given
            simulation.members[4].resume()
            assert ("does not take the keys" in finish(simulation)) != is_given
            assert ask(simulation, 1, 2, "DBSIZE") == 12


def test_an_operator_stops_a_move_between_two_portions() -> None:
    simulation = grouped(moves=TINY_MOVES)
    fill(simulation, 2, 30)
    begin_move(simulation, 2, 2, ((0, 16000),))
    step_until(simulation, lambda: simulation.between.tables[1].given)
    send(simulation, 1, 0, groups_command(StopMove()))
    assert "an operator" in finish(simulation)
    assert simulation.between.owners_of(2) == [1, 2]


def needs_force(limits: MoveLimits, slots, lines_of, text: str) -> None:
    simulation = grouped(moves=limits)
    replies(simulation, send(simulation, 1, 2, *lines_of(0)))
    for member in (4, 5, 6):
        simulation.members[member].disk.slow_factor = 20  # so that keys change during every round
    for is_forced in (False, True):
        begin_move(simulation, 2, 2, slots, is_forced=is_forced)
        keep_writing(simulation, 1, 2, lines_of)
        reason = finish(simulation)
        assert not reason if is_forced else text in reason and "FORCE" in reason


@pytest.mark.long
def test_a_large_key_that_changes_all_the_time_needs_force() -> None:
    limits = MoveLimits(chunk_bytes=400, last_round_bytes_max=400)
    needs_force(limits, LOW, lambda n: [f"SET b {n:0500}"], "the key 'b'")


@pytest.mark.long
def test_keys_that_change_too_fast_need_force() -> None:
    needs_force(MoveLimits(last_round_keys_max=1), LOW, lambda _: ["INCR {b}1", "INCR {b}2"], "faster than")


@pytest.mark.long
def test_a_slot_with_many_keys_needs_force() -> None:
    needs_force(MoveLimits(slot_keys_max=1), LOW, lambda _: ["INCR {b}1", "INCR {b}2"], "has 2 keys")


def test_a_group_with_a_slot_is_not_removed() -> None:
    simulation = grouped()
    move(simulation, 1, 1, ((1, 16383),))
    assert says(ask(simulation, 1, 0, groups_command(RemoveGroup(2))), "ERR group 2 has keys")


# ---- sharded databases


@pytest.mark.long
def test_a_member_that_has_not_heard_of_a_portion() -> None:
    simulation = grouped()
    move(simulation, 1, 1, ((0, 0),))
    events = events_at(simulation, 2)
    simulation.members[2].wait(1, [b"BLPOP", b"{b}early", b"0"], 1)
    simulation.run_for(20)
    for other in (1, 4):
        simulation.network.delay(other, 2, 400_000)
    move(simulation, 1, 1, LOW)
    replies(simulation, send(simulation, 1, 1, "SET b 1", "RPUSH {b}early job", "RPUSH {b}late job"))
    simulation.members[2].wait(2, [b"BLPOP", b"{b}late", b"0"], 1)
    read, write = send(simulation, 2, 1, "GET b", kind=Kind.READ), send(simulation, 2, 1, "STRLEN b", "INCR a")
    assert [replies(simulation, read), replies(simulation, write)] == [[b"1"], [1, 1]]
    simulation.run_until(lambda: len(events) == 2, 1000, "the jobs")
    assert all(isinstance(event, ClientServed) for event in events)


def test_a_transaction_goes_to_the_group_of_its_slot() -> None:
    simulation = grouped()
    move(simulation, 2, 2, HIGH)
    stamp = ask(simulation, 1, 2, watch_command([b"a"]))
    for watched, number in (([(2, b"a", stamp)], 1), ([], 2)):
        assert ask(simulation, 1, 2, exec_command([[b"INCR", b"a"]], {0: 2}, watched)) == [number]
    assert ask(simulation, 1, 2, exec_command([[b"LCS", b"a", b"a"]], {0: 2}, [])) == [b"2"]  # no simple command


@pytest.mark.long
def test_commands_about_all_keys_see_each_key_once() -> None:
    simulation = grouped(moves=MoveLimits(portion_keys=2))
    fill(simulation, 2, 30)
    keys = sorted(b"k%d" % n for n in range(30))
    move(simulation, 2, 2, ((0, 0),))
    begin_move(simulation, 2, 2)
    while simulation.between.tables[1].move:
        assert ask(simulation, 2, 2, "DBSIZE", Kind.READ) == 30
        assert sorted(ask(simulation, 5, 2, "KEYS *", Kind.READ)) == keys
        cursor, seen = ask(simulation, 3, 2, "SCAN 0 COUNT 8", Kind.READ)
        while cursor != b"0":
            cursor, page = ask(simulation, 3, 2, [b"SCAN", cursor, b"COUNT", b"8"], Kind.READ)
            seen += page
        assert sorted(set(seen)) == keys


def test_flushall_misses_no_key() -> None:
    """Group 1 flushes before the keys arrive, and group 2 after they have left."""
    simulation = grouped()
    fill(simulation, 1)
    simulation.network.delay(2, 4, 300_000)
    flush = send(simulation, 2, 0, "FLUSHALL")
    simulation.run_for(20)
    move(simulation, 1, 1, LOW)
    assert replies(simulation, flush) == [b"OK"]
    assert ask(simulation, 1, 1, "DBSIZE") == 0
