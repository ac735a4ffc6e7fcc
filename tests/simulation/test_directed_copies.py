"""Commands on copies, in the cluster of test_directed_rounds.py. test_copy_mutants.py runs these tests with bugs."""

import pytest

from raftkv.replica.events import ClientServed, WaitLost
from raftkv.sharding.transactions import limits
from tests.simulation.directing import IMPATIENT
from tests.simulation.test_directed_rounds import (
    answers,
    assert_all_over,
    crash,
    in_one_round,
    load,
    prepared,
    table_at,
)
from tests.support.simulated_groups import ask, events_at, move, replies, says, send, step_until
from tests.support.simulated_transactions import multi, read, slot_of, spread, watch

pytestmark = [pytest.mark.slow, pytest.mark.long]

MOVE = "LMOVE one two LEFT RIGHT"
BLOCKING_MOVE = f"B{MOVE} 0".encode().split()


def with_jobs(groups=2):
    simulation = spread(groups)
    assert ask(simulation, 1, 0, "RPUSH one a b c d e") == 5
    return simulation


def lists(simulation):
    return [b"".join(each) for each in read(simulation, multi("LRANGE one 0 -1", "LRANGE two 0 -1"))]


def until_written(simulation, step, leaders=(1, 4)):
    step_until(simulation, lambda: any(step.encode() in simulation.members[each].log[-1].data for each in leaders))


def delay_effects(simulation, for_ms=100):
    """The sequencer executes the next round, and its effects for group 2 are late."""
    step_until(simulation, lambda: table_at(simulation, 4).prepared)
    simulation.network.delay(1, 4, for_ms * 1000)
    until_written(simulation, "effects")


# ---- the order within a round


def test_the_commands_of_a_round_share_their_copies():
    simulation = with_jobs()
    assert answers(simulation, in_one_round(simulation, MOVE, MOVE, MOVE)) == [b"a", b"b", b"c"]
    assert [lists(simulation), len(simulation.across.decided)] == [[b"de", b"abc"], 2]


POPS = ("LPOP one", "EVAL return(redis.call('LPOP','one')) 1 {one}other")


@pytest.mark.parametrize("pop", POPS)
def test_a_plain_write_of_an_earlier_transaction_is_seen(pop):
    simulation = with_jobs()
    assert answers(simulation, in_one_round(simulation, multi(MOVE, pop), MOVE)) == [[b"a", b"b"], b"c"]
    assert lists(simulation) == [b"de", b"ac"]


def test_a_plain_write_of_the_same_transaction_is_seen():
    simulation = with_jobs()
    assert ask(simulation, 2, 0, multi("LPUSH one x", "LLEN one", MOVE, "LLEN two")) == [6, 6, b"x", 1]


def test_a_round_with_copies_takes_no_other_batch():
    simulation = with_jobs()
    assert answers(simulation, in_one_round(simulation, "DEL one two", MOVE)) == [1, None]


def test_copied_keys_are_locked_and_watches_notice_the_effects():
    simulation = with_jobs()
    copying = prepared(simulation, "COPY one two")
    assert [ask(simulation, 5, 0, "RPUSH two f"), replies(simulation, copying)] == [6, [1]]
    watched = watch(simulation, b"one", b"two")
    assert ask(simulation, 2, 0, "COPY one two REPLACE") == 1
    assert [ask(simulation, 2, 0, multi("LLEN one", watched=[each])) for each in watched] == [[5], None]


def test_a_transaction_that_exceeds_the_size_limit_leaves_no_trace():
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(limits, "COPY_BYTES_MAX", 2000)
        simulation = with_jobs()
        growing = multi(MOVE, "EVAL redis.call('SETRANGE',KEYS[1],5000,1) 2 {one}large {two}large")
        refused, moved = answers(simulation, in_one_round(simulation, growing, "LMPOP 2 two {one}none LEFT"))
        assert [says(refused, "ERR"), moved] == [True, None]
        ask(simulation, 1, 0, "RPUSH one" + " x" * 100)
        refused, moved = answers(simulation, in_one_round(simulation, "COPY one two", MOVE))
        assert [says(refused, "ERR"), moved] == [True, b"a"]


def test_statistics_count_effects_as_their_command():
    simulation = with_jobs()
    ask(simulation, 2, 0, "RENAME one two")
    assert simulation.members[4].replica.state.meter.commands.keys() & {"rename", "effects"} == {"rename"}


# ---- TTLs and functions


def test_ttls_arrive_in_a_group_with_another_time():
    simulation = spread(ahead_ms=60_000)
    ask(simulation, 4, 0, multi("HSETEX two PX 1000 FIELDS 1 f v", "PEXPIRE two 2000"))
    for source, target in (("two", "one"), ("one", "two")):
        assert ask(simulation, 2, 0, f"RENAME {source} {target}") == b"OK"
        assert 900 < read(simulation, f"HPTTL {target} FIELDS 1 f")[0] <= 1000
        assert 1900 < read(simulation, f"PTTL {target}") <= 2000


def test_a_change_in_place_extends_no_ttl():
    simulation = spread()
    ask(simulation, 4, 0, multi("HSETEX two PX 1000 FIELDS 1 f v", "PEXPIRE two 2000"))
    deadlines = multi("PEXPIRETIME two", "HPEXPIRETIME two FIELDS 1 f")
    before = read(simulation, deadlines)
    assert ask(simulation, 2, 0, "EVAL return(redis.call('HSET','two','g',1)) 2 one two") == 1
    assert read(simulation, deadlines) == before


def test_a_renamed_key_does_not_get_the_deadline_of_its_target():
    """Both have the same TTL when they are copied, but group 2 copies later."""
    simulation = spread()
    simulation.network.delay(1, 4, 100_000)
    pairs = [(f"{{two}}{ttl_ms}", f"{{one}}{ttl_ms}", ttl_ms) for ttl_ms in range(1070, 1110)]
    send(simulation, 4, 0, multi(*(f"PSETEX {source} {ttl_ms} v" for source, _, ttl_ms in pairs)))
    ask(simulation, 1, 0, multi(*(f"PSETEX {target} 1000 v" for _, target, _ in pairs)))
    ask(simulation, 2, 0, multi(*(f"RENAME {source} {target}" for source, target, _ in pairs)))
    left_ms = read(simulation, multi(*(f"PTTL {target}" for _, target, _ in pairs)))
    assert left_ms == sorted(left_ms)


@pytest.mark.parametrize("name", ["FCALL", "FCALL_RO"])
def test_a_function_on_copies_has_the_library_of_its_transaction(name):
    simulation = spread()
    replies(simulation, load(simulation, 1))
    transaction = prepared(simulation, multi(f"{name} f 2 one two", f"{name} f 1 two"))
    load(simulation, 2)
    assert replies(simulation, transaction)[0] in ([1, 1], [2, 2])


# ---- failovers, and slow groups

STEPS = ("prepare round", "effects", "decide round", "commit")


@pytest.mark.parametrize("later_ms", [0, 3, *(pytest.param(each, marks=pytest.mark.deep) for each in (1, 2, 4))])
@pytest.mark.parametrize("step", STEPS)
@pytest.mark.parametrize("leader", [1, pytest.param(4, marks=pytest.mark.deep)])
def test_nobody_notices_a_leader_that_dies(leader, step, later_ms):
    simulation = with_jobs()
    transaction = multi(MOVE, "INCR {one}count", "COPY {one}count {two}count REPLACE", "INCR {two}plain")
    operations = [send(simulation, at, 0, transaction) for at in (3, 6)]
    until_written(simulation, step)
    simulation.run_for(later_ms)
    crash(simulation, leader)
    simulation.run_for(20)
    successors = [simulation.members[leader + each] for each in (1, 2)]
    max(successors, key=lambda member: len(member.log)).trigger_election()
    assert sorted(answers(simulation, operations)) == [[b"a", 1, 1, 1], [b"b", 2, 1, 2]]
    assert_all_over(simulation)
    assert [lists(simulation), read(simulation, "GET {two}count")] == [[b"cde", b"ab"], b"2"]


def test_stored_effects_are_in_a_snapshot():
    simulation = with_jobs()
    moving, member = send(simulation, 2, 0, MOVE), simulation.members[5]
    until_written(simulation, "decide round")
    simulation.network.delay(1, 4, 250_000)
    simulation.run_for(50)
    member.request_snapshot()
    simulation.run_for(100)
    member.crash()
    member.start()
    assert replies(simulation, moving) == [b"a"]
    simulation.run_until(lambda: b"two" in member.replica.machine.keyspace.databases[0].values, 1000, "the commit")


def test_a_round_is_aborted_if_a_group_does_not_store_its_effects():
    simulation = with_jobs()
    moving = send(simulation, 2, 0, MOVE)
    delay_effects(simulation, for_ms=280)
    assert [replies(simulation, moving), lists(simulation)] == [[b"a"], [b"bcde", b"a"]]
    assert simulation.across.aborted == 2


def test_no_transaction_builds_on_one_that_is_withdrawn():
    simulation = with_jobs()
    operations = in_one_round(simulation, MOVE, MOVE)
    delay_effects(simulation)
    simulation.members[1].replica.groups._sync_sender.on_link(2, is_up=True)
    assert [sorted(answers(simulation, operations)), lists(simulation)] == [[b"a", b"b"], [b"cde", b"ab"]]


def test_nothing_is_executed_without_the_copies_of_a_late_group():
    simulation = with_jobs()
    ask(simulation, 4, 0, "SET two taken")
    assert replies(simulation, prepared(simulation, "RENAMENX one two", for_ms=280)) == [0]


def test_a_group_that_is_always_slow_gets_time_for_its_effects():
    """Each of its entries takes longer than an election timeout."""
    simulation = spread(raft=IMPATIENT, request_timeout_ms=5000)
    ask(simulation, 1, 0, "RPUSH one a")
    moving = send(simulation, 2, 0, MOVE)
    while moving.outcome is None:
        simulation.network.delay(4, 1, 300_000)
        simulation.run_for(301)
    assert moving.replies == [b"a"]


# ---- blocked clients


def blocked(simulation, at=2):
    events = events_at(simulation, at)
    simulation.members[at].wait(at, BLOCKING_MOVE)
    simulation.run_for(30)
    return events


def served(events):
    """Without the probes of other members."""
    return [event for event in events if event.ticket < 10]


def test_a_client_that_loses_a_job_gets_the_next():
    simulation = spread()
    first, second = blocked(simulation, 2), blocked(simulation, 5)
    for job in "ab":
        ask(simulation, 1, 0, f"RPUSH one {job}")
        simulation.run_for(100)
    assert served(first + second) in ([ClientServed(2, a), ClientServed(5, b)] for a, b in ((b"a", b"b"), (b"b", b"a")))


def test_a_client_that_times_out_during_its_attempt_gets_the_job():
    simulation = spread()
    events = blocked(simulation)
    send(simulation, 1, 0, "RPUSH one a")
    delay_effects(simulation)
    simulation.members[2].stop_waiting(2)
    simulation.run_for(50)
    assert not events
    simulation.run_for(100)
    assert events == [ClientServed(2, b"a")]


def test_a_client_learns_that_the_outcome_of_its_attempt_is_unknown():
    simulation, events = with_jobs(), []
    simulation.members[2].on_event = lambda _, event: events.append(type(event))
    simulation.members[2].wait(2, BLOCKING_MOVE)
    until_written(simulation, "decide round")
    crash(simulation, 4, 5, 6)
    simulation.run_until(lambda: WaitLost in events, 2000, "the answer")


def test_a_probe_follows_its_key_and_effects_wake_it():
    simulation = spread()
    events = blocked(simulation)
    move(simulation, 0, 2, slot_of("one"))
    simulation.run_for(100)
    assert ask(simulation, 3, 0, multi("RPUSH other a", "RENAME other one")) == [1, b"OK"]
    simulation.run_for(100)
    assert events == [ClientServed(2, b"a")]


def test_a_client_keeps_waiting_when_its_target_moves_away():
    simulation = spread()
    events = events_at(simulation, 2)
    simulation.members[2].wait(2, b"BLMOVE one other LEFT LEFT 0".split())
    move(simulation, 0, 2, slot_of("other"))
    ask(simulation, 1, 0, "RPUSH one a")
    simulation.run_for(100)
    assert [events, read(simulation, "LLEN other")] == [[ClientServed(2, b"a")], 1]
