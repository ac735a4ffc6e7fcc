"""Rounds, in the cluster of `tests/support/simulated_transactions.py`. test_round_mutants.py adds bugs.

Member 1 is the sequencer. It waits 240 ms for a vote. A lock is old after 300 ms, and a group is down after 600 ms.
"""

import pytest

from raftkv.commands.command import Kind
from raftkv.machine.internal_commands import users_command
from raftkv.redis.admission import check
from raftkv.redis.engine import database
from raftkv.replica.events import ClientServed, KeysChanged
from raftkv.sharding.entries import groups_command
from raftkv.sharding.state import shard_state
from raftkv.sharding.transactions.entries import Resolve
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
from tests.support.simulated_transactions import BOTH, multi, read, slot_of, spread, watch

pytestmark = [pytest.mark.slow, pytest.mark.long]

COUNT = multi("INCR one", "INCR two")


def table_at(simulation, member):
    return shard_state(simulation.members[member].replica.system_machine).transactions


def prepared(simulation, *commands, for_ms=100, at=2, kind=Kind.WRITE):
    """Groups 1 and 2 have locked their keys, and the vote of group 2 is late."""
    simulation.network.delay(4, 1, for_ms * 1000)
    operation = send(simulation, at, 0, *commands, kind=kind)
    step_until(simulation, lambda: table_at(simulation, 1).prepared and table_at(simulation, 4).prepared)
    return operation


def delay_commit(simulation, for_ms=100):
    """Group 1 executes the next round, and its `Commit` for group 2 is late."""
    count = len(simulation.across.decided)
    step_until(simulation, lambda: table_at(simulation, 4).prepared)
    simulation.network.delay(1, 4, for_ms * 1000)
    step_until(simulation, lambda: len(simulation.across.decided) > count)


def decided(simulation, command=COUNT, for_ms=100, at=2):
    operation = send(simulation, at, 0, command)
    delay_commit(simulation, for_ms)
    return operation


def in_one_round(simulation, *commands):
    """They wait at the sequencer for another round, which has just ended."""
    prepared(simulation, "MSET {one}other 1 {two}other 1", for_ms=60, at=6)
    operations = []
    for at, command in zip((2, 3, 5), commands, strict=False):
        operations.append(send(simulation, at, 0, command))
        simulation.run_for(10)
    step_until(simulation, lambda: not table_at(simulation, 4).prepared)
    return operations


def in_one_batch(simulation, at, *commands, kind=Kind.WRITE):
    return [send(simulation, at, 0, each, kind=kind, resp3=False) for each in commands]


def answers(simulation, operations, within_ms=5000):
    return [replies(simulation, each, within_ms)[0] for each in operations]


def crash(simulation, *members):
    for member in members:
        simulation.members[member].crash()


def assert_all_over(simulation):
    simulation.run_until(lambda: simulation.across.are_over(simulation.members.values()), 4000, "forgetting")


# ---- batches


def test_transactions_on_a_hot_key_share_rounds():
    simulation = spread()
    operations = [send(simulation, 1 + number % 6, 0, COUNT) for number in range(48)]
    assert sorted(answers(simulation, operations)) == [[number] * 2 for number in range(1, 49)]
    assert len(simulation.across.decided) <= 4
    assert_all_over(simulation)


def test_each_transaction_of_a_round_fails_alone():
    simulation = spread()
    watched = watch(simulation, b"one", b"two")
    assert ask(simulation, 1, 0, "SET one 10") == b"OK"
    operations = in_one_round(simulation, multi("DEL one two", watched=watched), COUNT)
    assert answers(simulation, operations) == [None, [11, 1]]
    simulation.members[4].set_memory(True)
    full, freeing = answers(simulation, [send(simulation, 2, 0, each) for each in (COUNT, "DEL two {one}other")])
    assert says(full, "OOM")
    assert [freeing, read(simulation, "MGET one two")] == [2, [b"11", None]]


def test_a_watch_notices_an_earlier_transaction_of_its_round():
    simulation = spread()
    both = [multi("INCR one", "INCR two", watched=watch(simulation, b"one", b"two")) for _ in range(2)]
    assert answers(simulation, in_one_round(simulation, *both)) == [[1, 1], None]


def test_a_watch_goes_first_in_its_round():
    simulation = spread()
    watching = multi("INCR one", "INCR two", watched=watch(simulation, b"one", b"two"))
    assert answers(simulation, in_one_round(simulation, COUNT, watching)) == [[2, 2], [1, 1]]


def test_a_round_that_is_too_much_work_takes_several_entries():
    simulation = spread()
    script = "EVAL return(redis.call('INCR',KEYS[1])) 1 "
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(database, "ENTRY_COST_MAX", 0)
        operations = [send(simulation, at, 0, multi(script + "one", script + "two")) for at in (2, 2, 2, 5, 5, 3)]
        assert sorted(answers(simulation, operations), key=str) == [[number] * 2 for number in range(1, 7)]
        simulation.run_for(50)  # until the followers have applied it
    commits = [entry for entry in simulation.members[4].log if b"commit" in entry.data]
    assert len(commits) == 6 > len(simulation.across.decided)


def test_a_transaction_that_is_too_much_work_is_refused_in_all_groups():
    simulation = spread()
    assert ask(simulation, 2, 0, [b"SADD", b"two", *(b"m%d" % each for each in range(500))]) == 500
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(check, "ADMITTED_COST_MAX", 10)
        reply = ask(simulation, 2, 0, multi("INCR one", *["SUNIONSTORE {two}copy two"] * 20))
        simulation.run_for(50)  # until the followers have applied it
    assert says(reply, "ERR the transaction is too much work")
    assert read(simulation, "EXISTS one {two}copy") == 0


def test_permissions_are_checked_again_if_users_change_before_the_decision():
    simulation = spread()
    transaction = prepared(simulation, COUNT)
    ask(simulation, 1, 0, users_command(0, {b"default": b"on nopass ~* &* +@all"}))
    assert replies(simulation, transaction) == [[1, 1]]
    assert simulation.across.aborted == 2


# ---- locks


def test_nobody_sees_half_of_a_round():
    simulation = spread()
    transaction = decided(simulation)
    assert read(simulation, "GET one") == b"1"
    assert transaction.outcome is None
    reads = [send(simulation, at, 0, line, kind=Kind.READ) for at, line in ((3, "GET two"), (5, "MGET one two"))]
    assert answers(simulation, reads) == [b"1", [b"1", b"1"]]


def test_readers_do_not_wait_for_readers_but_writers_do():
    simulation = spread()
    transaction = prepared(simulation, multi("GET one", "INCR {one}mine", "INCR two"), for_ms=200)
    assert read(simulation, "GET one", at=3) is None
    assert replies(simulation, send(simulation, 3, 0, "INCR {one}other", "GET one")) == [1, None]
    assert not simulation.across.decided
    assert [ask(simulation, 3, 0, "INCR one"), replies(simulation, transaction)] == [1, [[None, 1, 1]]]


def test_a_batch_of_reads_notices_a_write_between_its_answers():
    simulation = spread()
    simulation.network.delay(2, 4, 100_000)
    both = send(simulation, 2, 0, "MGET one two", kind=Kind.READ)
    simulation.run_for(20)
    assert [ask(simulation, 1, 0, BOTH), replies(simulation, both)] == [b"OK", [[b"1", b"1"]]]


def test_reads_add_no_entry():
    simulation = spread()
    before = [len(member.log) for member in simulation.members.values()]
    assert [read(simulation, "MGET one two", at) for at in simulation.members] == [[None, None]] * 6
    assert [len(member.log) for member in simulation.members.values()] == before


def test_a_round_serves_waiting_clients():
    simulation = spread()
    events = events_at(simulation, 3)
    for ticket, key in enumerate((b"one", b"two"), 1):
        simulation.members[3].wait(ticket, [b"BLPOP", key, b"0"])
    simulation.run_for(20)
    assert ask(simulation, 2, 0, multi("RPUSH one job", "RPUSH two job")) == [1, 1]
    simulation.run_for(30)
    assert events == [ClientServed(1, [b"one", b"job"]), ClientServed(2, [b"two", b"job"])]


# ---- TTLs

RENEWALS = {
    "key": ("SET two v PX 80", ["PERSIST two"], 1),
    "field": ("HSETEX two PX 80 FIELDS 1 f v", ["HPERSIST two FIELDS 1 f"], [1]),
    "script": ("SET two v PX 80", ["EVAL return(redis.call('PERSIST','two')) 1 {two}other"], 1),
    "renamed": ("SET {two}old v PX 80", ["RENAME {two}old two", "PERSIST two"], 1),
}


@pytest.mark.parametrize("name", RENEWALS)
def test_nothing_expires_between_prepare_and_commit(name):
    """Member 5 goes on from a snapshot that has the key past its deadline."""
    simulation, (creation, renewal, reply) = spread(), RENEWALS[name]
    ask(simulation, 2, 0, creation)
    transaction = decided(simulation, multi("INCR one", *renewal), for_ms=250)
    simulation.run_for(90)
    simulation.members[5].request_snapshot()
    simulation.run_for(100)
    simulation.members[5].crash()
    simulation.members[5].start()
    assert replies(simulation, transaction)[0][-1] == reply
    simulation.run_for(300)
    assert read(simulation, "EXISTS two") == 1


def test_other_keys_expire_on_time_and_locked_ones_at_the_commit():
    simulation = spread()
    for name, ttl_ms in (("locked", 80), ("free", 90)):
        ask(simulation, 4, 0, f"SET {{two}}{name} 1 PX {ttl_ms}")
        ask(simulation, 4, 0, f"HSETEX {{two}}{name}hash PX {ttl_ms} FIELDS 1 f v")
    lines = ["INCR one", "SET two v PX 100", "EXISTS {two}locked {two}lockedhash"]
    transaction = decided(simulation, multi(*lines), for_ms=250)
    simulation.run_for(130)
    keyspace = simulation.members[4].replica.machine.keyspace
    assert sorted(keyspace.databases[0].values) == [b"{two}locked", b"{two}lockedhash"]
    assert keyspace.next_deadline_ms() is None, "or the leader would tell the time again and again"
    assert replies(simulation, transaction) == [[1, b"OK", 2]]
    assert read(simulation, "KEYS *two*") == [b"two"]


# ---- functions and flushes


def load(simulation, version):
    options = b"function_name='f', callback=function() return %d end, flags={'no-writes'}" % version
    text = b"#!lua name=lib\nredis.register_function{%b}" % options
    return send(simulation, 1, 0, [b"FUNCTION", b"LOAD", b"REPLACE", text])


CALLS = multi("FCALL f 1 one", "FCALL f 1 two")


def test_a_round_keeps_the_library_that_it_has_found():
    simulation = spread()
    replies(simulation, load(simulation, 1))
    transaction = prepared(simulation, CALLS)
    load(simulation, 2)
    assert replies(simulation, transaction) == [[1, 1]]
    assert ask(simulation, 2, 0, CALLS) == [2, 2]


def test_a_transaction_waits_until_its_groups_have_the_same_library():
    simulation = spread()
    replies(simulation, load(simulation, 1))
    simulation.network.delay(4, 1, 100_000)
    load(simulation, 2)
    simulation.run_for(20)
    assert ask(simulation, 2, 0, CALLS) == [2, 2]


@pytest.mark.parametrize("flush", ["FLUSHDB", "FLUSHALL"])
def test_a_flush_keeps_no_half_of_a_write(flush):
    simulation = spread()
    simulation.network.delay(3, 4, 100_000)
    flushing = send(simulation, 3, 0, flush)
    simulation.run_for(30)
    assert [ask(simulation, 2, 0, BOTH), replies(simulation, flushing)] == [b"OK", [b"OK"]]
    assert read(simulation, "EXISTS one two") == 2
    decided(simulation, flush)
    assert [read(simulation, "GET one"), read(simulation, "GET two")] == [None, None]


def test_a_flush_does_not_take_newer_keys_that_move_in():
    simulation = spread(3)
    simulation.network.delay(7, 4, 60_000)
    simulation.network.delay(1, 7, 20_000)
    begin_move(simulation, 0, 2, slot_of("three"))
    simulation.run_for(25)
    flushing = decided(simulation, "FLUSHDB", for_ms=250)
    assert ask(simulation, 8, 0, "SET three new") == b"OK"
    assert [end_of_move(simulation), replies(simulation, flushing), read(simulation, "GET three")] == [
        "",
        [b"OK"],
        b"new",
    ]


# ---- failovers

STEPS = ("prepare round", "decide round", "commit")


@pytest.mark.parametrize("later_ms", [0, pytest.param(2, marks=pytest.mark.deep), 3])
@pytest.mark.parametrize("step", STEPS)
@pytest.mark.parametrize("leader", [1, 4])
def test_nobody_notices_a_leader_that_dies(leader, step, later_ms):
    simulation = spread()
    operations = [send(simulation, at, 0, COUNT) for at in (3, 6)]
    step_until(simulation, lambda: any(step.encode() in simulation.members[each].log[-1].data for each in (1, 4)))
    simulation.run_for(later_ms)
    crash(simulation, leader)
    simulation.run_for(20)
    successors = [simulation.members[leader + each] for each in (1, 2)]
    max(successors, key=lambda member: len(member.log)).trigger_election()
    assert sorted(answers(simulation, operations)) == [[1, 1], [2, 2]]
    assert_all_over(simulation)
    assert read(simulation, "MGET one two") == [b"2", b"2"]


def test_a_deposed_sequencer_decides_nothing():
    """Its decision is overwritten, so it forwards it to the next leader. The resolvers are slower."""
    simulation = spread(3)
    transaction = send(simulation, 5, 0, multi("INCR two", "INCR three"))
    step_until(simulation, lambda: table_at(simulation, 4).prepared)
    for follower in (2, 3):
        simulation.network.delay(1, follower, 50_000)
    for leader in (4, 7):
        simulation.network.delay(leader, 2, 150_000)
    step_until(simulation, lambda: b"decide round" in simulation.members[1].log[-1].data)
    simulation.members[2].trigger_election()
    assert replies(simulation, transaction) == [[1, 1]]
    simulation.run_for(300)
    assert read(simulation, "MGET two three") == [b"1", b"1"]


def test_a_batch_that_is_sent_again_on_a_new_link_runs_once():
    simulation = spread()
    transaction = prepared(simulation, COUNT, for_ms=220, at=5)
    simulation.members[1].replica.groups._sync_sender.on_link(5, is_up=True)
    assert replies(simulation, transaction) == [[1, 1]]
    simulation.run_for(100)
    assert read(simulation, "MGET one two") == [b"1", b"1"]


def test_a_decision_that_comes_after_resolve_is_refused():
    simulation = spread()
    transaction = prepared(simulation, COUNT)
    [each] = table_at(simulation, 4).prepared.values()
    assert ask(simulation, 1, 0, groups_command(Resolve(each.prepare.id, each.prepare.fence))) == 0
    assert replies(simulation, transaction) == [[1, 1]]
    assert each.prepare.id not in simulation.across.decided


def test_a_leader_that_finishes_a_round_leaves_out_the_same_transactions():
    simulation = spread()
    watched = watch(simulation, b"one", b"two")
    assert ask(simulation, 1, 0, "SET one 0") == b"OK"
    operations = in_one_round(simulation, multi("INCR two", watched=watched), COUNT)
    delay_commit(simulation, for_ms=5000)
    simulation.run_for(10)
    leader, successor = (simulation.members[member].replica.node.log for member in (1, 2))
    step_until(simulation, lambda: successor.last_index == leader.last_index)  # or it would lose the election
    simulation.members[2].trigger_election()
    assert answers(simulation, operations) == [None, [1, 1]]


# ---- groups that are down


def test_a_silent_group_delays_others_only_once():
    simulation = spread(3)
    for member in (7, 8, 9):
        simulation.members[member].pause()
    needing = send(simulation, 2, 0, multi("INCR one", "INCR three"))
    assert replies(simulation, send(simulation, 2, 0, COUNT), within_ms=300) == [[1, 1]]
    for number in range(2, 21):  # long enough for `needing` to be sent again
        assert replies(simulation, send(simulation, 2, 0, COUNT), within_ms=60) == [[number] * 2]
    # A retry of `needing` may lock `one`.
    healthy, _ = in_one_batch(simulation, 3, "MGET {one}free two", "MGET {one}free three", kind=Kind.READ)
    assert replies(simulation, healthy, within_ms=300) == [[None, b"20"]]
    for member in (7, 8, 9):
        simulation.members[member].resume()
    assert replies(simulation, needing) == [[21, 1]]
    assert_all_over(simulation)


def test_a_group_that_dies_before_its_commit_holds_up_only_its_own_transactions():
    simulation = spread(3)
    needing, other = in_one_batch(simulation, 2, COUNT, multi("INCR one", "INCR three"))
    delay_commit(simulation)
    crash(simulation, 4, 5, 6)
    assert replies(simulation, other, within_ms=100) == [[2, 1]]
    assert says(replies(simulation, needing)[0], "UNKNOWN The command takes effect")
    simulation.run_for(200)
    assert says(replies(simulation, send(simulation, 2, 0, COUNT), within_ms=20)[0], "CLUSTERDOWN")
    [unfinished] = simulation.across.decided
    for _ in range(4):
        assert ask(simulation, 2, 0, "MSET one 0 three 0") == b"OK"
    assert unfinished in table_at(simulation, 7).decisions
    assert len(table_at(simulation, 7).decisions) <= 3


def test_reads_and_pipelines_work_without_the_sequencer():
    simulation = spread(3)
    crash(simulation, 1, 2, 3)
    simulation.run_for(1500)
    assert replies(simulation, send(simulation, 5, 0, *["INCR two", "INCR three"] * 3)) == [1, 1, 2, 2, 3, 3]
    assert read(simulation, "MGET two three") == [b"3", b"3"]
    assert read(simulation, multi("EVAL_RO return(1) 1 two", "GET three")) == [1, b"3"]
    assert says(replies(simulation, send(simulation, 5, 0, "MSET two 0 three 0"), within_ms=20)[0], "CLUSTERDOWN")


def test_a_read_without_the_sequencer_sees_no_key_expire_and_calls_no_function():
    simulation = spread(3)
    crash(simulation, 1, 2, 3)
    simulation.run_for(1500)
    assert says(read(simulation, multi("FCALL_RO f 1 two", "FCALL_RO f 1 three")), "CLUSTERDOWN")
    assert ask(simulation, 5, 0, "SET two v PX 80") == b"OK"
    simulation.network.delay(7, 5, 200_000)
    assert read(simulation, multi("GET two", "EVAL_RO return(1) 1 three")) == [b"v", 1]


# ---- moves


@pytest.mark.parametrize(("key", "target"), [("one", 2), ("two", 1)])
def test_a_round_outlasts_a_move(key, target):
    simulation = spread()
    transaction = prepared(simulation, COUNT, for_ms=200)
    move(simulation, 0, target, slot_of(key))
    assert [replies(simulation, transaction), read(simulation, "MGET one two")] == [[[1, 1]], [b"1", b"1"]]


def test_a_member_that_has_not_heard_of_a_move_sends_a_batch():
    simulation = spread()
    for other in (1, 4):
        simulation.network.delay(other, 2, 200_000)
    move(simulation, 0, 2, slot_of("one"))
    assert [ask(simulation, 2, 0, BOTH), read(simulation, "MGET one two")] == [b"OK", [b"1", b"1"]]


# ---- client-side caching


@pytest.mark.parametrize("delay_ms", [0, 100])
def test_a_key_that_a_round_has_read_is_invalidated(delay_ms):
    """The round reaches group 2 through the sequencer, and may overtake what member 2 sends there itself."""
    simulation = spread()
    events, member = [], simulation.members[2]
    member.on_event = lambda _, event: events.append(event)
    for _ in range(2):
        member.report_changes({b"two"})
        simulation.network.delay(2, 4, delay_ms * 1000)
        ask(simulation, 2, 0, multi("INCR one", "GET two"))
        events.clear()
        ask(simulation, 4, 0, "INCR two")
        simulation.run_until(lambda: KeysChanged([(b"two", 0)]) in events, 1000, "the invalidation")
        member.report_changes(None)
        simulation.run_for(20)
