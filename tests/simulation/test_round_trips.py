"""How many round trips a lone client needs at a follower, with members that are 40 ms apart."""

import msgspec
import pytest

from raftkv.commands.command import READ, WRITE
from raftkv.machine.envelope import Envelope
from raftkv.machine.internal_commands import watch_command
from raftkv.replica.events import ClientServed
from raftkv.replica.settings import GroupSettings
from raftkv.replica.speculation import SpeculativeReads
from raftkv.wire.peer import Forward
from tests.simulation import mutants
from tests.simulation.directing import PATIENT, Directed
from tests.simulation.text_mutants import put_back
from tests.simulator.clients import transaction
from tests.simulator.scenario import Scenario

pytestmark = pytest.mark.slow

TRIP_MS, SYNC_MS = 40, 1.5
LEADER, FOLLOWER, OTHER = 1, 2, 3
READING = [b"EVAL", b"return redis.call('GET', KEYS[1])", b"1", b"k"]
WATCH = Envelope(watch_command([b"k"]), is_provisional=True).encode()


def far_apart(members: int = 3) -> Directed:
    scenario = Scenario(
        members=members,
        replica=GroupSettings(raft=PATIENT),
        tick_ms=10,
        delay_us=(500 * TRIP_MS, 500 * TRIP_MS),
        sync_us=(round(1000 * SYNC_MS),) * 2,
        speculates=True,
        client_timeout_ms=60_000,
    )
    cluster = Directed(scenario)
    cluster.done(cluster.ask(LEADER, WRITE, READING))  # only an entry can cache a script
    cluster.run_for(10 * TRIP_MS)
    return cluster


def assert_takes(cluster: Directed, began_us: int, trips: int, syncs: int = 0) -> None:
    """Each trip and sync may lose a millisecond to waking the members."""
    least_ms = trips * TRIP_MS + syncs * SYNC_MS
    assert least_ms <= (cluster.schedule.now_us - began_us) / 1000 <= least_ms + trips + syncs, "trips"


def assert_call_takes(cluster: Directed, at: int, argv: list[bytes], trips: int, syncs: int = 0) -> object:
    operation = cluster.done(cluster.ask(at, WRITE, argv))
    assert_takes(cluster, operation.invoked_us, trips, syncs)
    return operation.replies[0]


@pytest.mark.parametrize("at", [LEADER, FOLLOWER])
def test_a_write_that_changes_nothing_takes_one_trip_and_no_entry(at: int) -> None:
    cluster = far_apart()
    last_index = cluster.node(LEADER).log.last_index
    assert assert_call_takes(cluster, at, READING, 1) == b"old"
    assert assert_call_takes(cluster, at, WATCH, 1) < 0
    assert cluster.node(LEADER).log.last_index == last_index


@pytest.mark.parametrize("at", [LEADER, FOLLOWER])
@pytest.mark.parametrize(
    ("argv", "reply"),
    [
        ([b"SET", b"k", b"new"], b"OK"),
        (transaction(0, [[b"INCR", b"n"], [b"INCR", b"n"]], []), [1, 2]),
        ([b"EVAL", b"return redis.call('INCR', KEYS[1])", b"1", b"n"], 1),
        ([b"BLMOVE", b"jobs", b"taken", b"LEFT", b"RIGHT", b"0"], b"job"),
    ],
)
def test_a_write_takes_one_trip_and_a_sync(at: int, argv: list[bytes], reply: object) -> None:
    cluster = far_apart()
    cluster.done(cluster.ask(LEADER, WRITE, "RPUSH jobs job"))
    cluster.run_for(2 * TRIP_MS)
    assert assert_call_takes(cluster, at, argv, 1, syncs=1) == reply


@pytest.mark.parametrize("at", [LEADER, FOLLOWER])
def test_each_optimistic_transaction_takes_three_trips_and_a_sync(at: int) -> None:
    cluster = far_apart()
    for number in range(3):
        began_us = cluster.schedule.now_us
        [stamp] = cluster.done(cluster.ask(at, WRITE, WATCH)).replies
        cluster.done(cluster.ask(at, READ, "GET k"))
        write = transaction(0, [[b"SET", b"k", b"%d" % number]], [(0, b"k", abs(stamp))])
        assert cluster.done(cluster.ask(at, WRITE, write)).replies == [[b"OK"]]
        assert_takes(cluster, began_us, 3, syncs=1)


def test_a_push_wakes_a_worker_at_the_other_follower_after_one_trip_and_a_sync() -> None:
    cluster, served = far_apart(), []
    cluster.members[OTHER].on_event = lambda _, event: isinstance(event, ClientServed) and served.append(event.reply)
    cluster.members[OTHER].wait(1, [b"BLPOP", b"jobs", b"0"])
    cluster.run_for(10 * TRIP_MS)
    push = cluster.ask(FOLLOWER, WRITE, "RPUSH jobs job")
    cluster.run_until(lambda: served, 1000, "the job")
    assert_takes(cluster, push.invoked_us, 1, syncs=1)
    assert served == [[b"jobs", b"job"]]


def test_a_client_of_the_leader_does_not_delay_that_of_a_follower() -> None:
    cluster = far_apart()
    forwarded = cluster.ask(FOLLOWER, WRITE, READING)
    cluster.run_for(TRIP_MS // 2 - 1)
    cluster.members[LEADER].compute(2000)  # both arrive in one turn
    own = cluster.ask(LEADER, WRITE, WATCH)
    assert cluster.done(forwarded).replies == [b"old"]
    assert own.outcome is None, "trips"
    assert cluster.done(own).replies[0] < 0


def test_with_five_voters_it_takes_a_round() -> None:
    assert_call_takes(far_apart(5), FOLLOWER, READING, 2)


def test_it_takes_a_round_at_a_member_that_has_lost_its_data() -> None:
    cluster = far_apart()
    cluster.node(FOLLOWER).is_blank = True
    assert_call_takes(cluster, FOLLOWER, READING, 2)


def test_it_takes_a_round_at_an_older_member() -> None:
    cluster = far_apart()
    cluster.change(Forward, lambda forward: msgspec.structs.replace(forward, may_skip_round=False))
    assert_call_takes(cluster, FOLLOWER, READING, 2)


@pytest.mark.parametrize(
    ("mutant", "test"),
    [
        (mutants.takes_any_two_for_a_quorum, test_with_five_voters_it_takes_a_round),
        (mutants.believes_a_member_without_its_data, test_it_takes_a_round_at_a_member_that_has_lost_its_data),
        (
            lambda patch: put_back(
                patch,
                SpeculativeReads._confirms_leader,
                "return isinstance",
                "return not isinstance(sender, RemoteResponder) or isinstance",
            ),
            test_a_client_of_the_leader_does_not_delay_that_of_a_follower,
        ),
    ],
)
def test_a_skipped_round_is_found(mutant, test, monkeypatch: pytest.MonkeyPatch) -> None:
    mutant(monkeypatch)
    with pytest.raises(AssertionError, match="trips"):
        test()
