"""Batches wait for clients in a closed loop, but not for clients that arrive at random, nor between distant members."""

from itertools import count
from random import Random

import pytest

from raftkv.commands.command import WRITE
from raftkv.replica.expected_clients import ExpectedClients
from raftkv.replica.pace import BATCHES_BETWEEN_PROBES, BATCHES_PER_TRIP, IN_FLIGHT_MAX, WEIGHT_PER_MS, Pace, ReadPace
from raftkv.replica.request import INTERNAL, ErrorResponder, Request, RequestBatch

CLOCK = count(step=1000)
REQUEST = Request(WRITE, [[b"SET", b"k", b"v"]], {}, 5, ErrorResponder(print), INTERNAL, has_client=True)


def run(pace: Pace, batches: int, *, late: int, trip_ms: int = 1, sync_ms: int = 0) -> list[int]:
    """Answer batches of ten clients, during which `late` others arrive. Returns with how many the next is ready."""
    expected = []
    for _ in range(batches):
        began_ms = next(CLOCK)
        pace.on_confirmed(began_ms, began_ms + trip_ms, sync_ms)
        batch = RequestBatch()
        batch.pace, batch.expected = pace, ExpectedClients(pace)
        for _ in range(late):
            batch.on_arrived(REQUEST)
        batch.on_answered([REQUEST] * 10)
        while not batch.is_ready:
            batch.on_arrived(REQUEST)
        expected.append(batch.clients)
    return expected


def test_a_closed_loop_keeps_one_batch_in_flight_despite_some_late_clients() -> None:
    pace = Pace()
    for _ in range(100):
        assert run(pace, 1, late=2) + run(pace, 3, late=0) == [12, 10, 10, 10]
    assert not pace.allows(1, 5000)


def test_random_arrivals_stop_the_waiting_and_a_closed_loop_brings_it_back() -> None:
    pace = Pace()
    assert run(pace, 100, late=3, trip_ms=2)[20:] == [3] * 80
    assert not pace.allows(1, 5000), "near members have one batch in flight"
    assert run(pace, BATCHES_BETWEEN_PROBES, late=0)[-1] == 10


def waits_for_forwarded(unexpected: list[int], *, trip_ms: int, has_spare: bool = True) -> bool:
    """Whether batches wait all the time, while their numbers of unexpected clients repeat this pattern."""
    pace, waits = Pace(), []
    pace.has_spare_cpu = has_spare
    for number, waiting in enumerate(unexpected * 100):
        pace.on_confirmed(10 * number, 10 * number + trip_ms)
        pace.on_answered(10, waiting, is_forwarded=True)
        waits.append(pace.waits)
    return all(waits)


@pytest.mark.parametrize("trip_ms", [0, 1, 3])
def test_random_arrivals_at_followers_are_recognized_at_any_distance(trip_ms: int) -> None:
    assert not waits_for_forwarded([1, 2, 1, 3, 0], trip_ms=trip_ms)
    assert waits_for_forwarded([1, 2, 1, 3, 0], trip_ms=trip_ms, has_spare=False)


@pytest.mark.parametrize("trip_ms", [0, 1, 3])
def test_a_closed_loop_at_followers_may_have_some_unexpected_clients(trip_ms: int) -> None:
    assert waits_for_forwarded([1, 2, 0], trip_ms=trip_ms)
    assert waits_for_forwarded([1] * 8 + [0] * 16, trip_ms=trip_ms)


def test_waits_for_clients_that_do_not_come_stop_too() -> None:
    pace = Pace()
    for _ in range(20):
        pace.was_in_vain = True
        run(pace, 1, late=0)
    assert not pace.waits


def test_a_round_trip_is_distance_but_neither_a_slow_disk_nor_a_busy_moment() -> None:
    assert run(Pace(), 10, late=0, trip_ms=20)[-1] == 1
    assert run(Pace(), 10, late=0, trip_ms=20, sync_ms=19)[-1] == 10
    pace = Pace()
    run(pace, 1, late=0, trip_ms=500)
    assert run(pace, 1, late=0) == [10]


def test_the_measured_time_spaces_the_batches_in_flight() -> None:
    for trip_ms, interval_ms in ((12, 3), (41, 5), (401, 50)):
        pace = Pace()
        run(pace, 100, late=3, trip_ms=trip_ms)
        pace.on_begun(0, 5000)
        assert not pace.allows(1, 5000 + interval_ms - 1)
        assert not pace.allows(IN_FLIGHT_MAX, 5000 + interval_ms)
        assert pace.allows(IN_FLIGHT_MAX - 1, 5000 + interval_ms)


def test_a_queue_allows_no_more_batches() -> None:
    pace = Pace()
    run(pace, 100, late=3, trip_ms=3)
    began_ms = next(CLOCK) - 1000
    for later_ms in range(100):
        pace.on_confirmed(began_ms + later_ms, began_ms + later_ms + 50)
    assert not pace.allows(1, 5000)


def test_no_batch_follows_a_long_one_before_that_is_worked_off() -> None:
    pace = Pace()
    run(pace, 10, late=0, trip_ms=20)
    pace.on_begun(50 * WEIGHT_PER_MS, 5000)
    assert not pace.allows(1, 5049)
    assert pace.allows(1, 5050)


def test_near_members_pipeline_with_spare_cpu_time_until_batches_queue() -> None:
    pace = Pace()
    pace.has_spare_cpu = True
    run(pace, 10, late=0, trip_ms=3)
    assert not pace.allows(1, 5000), "a closed loop"
    run(pace, 100, late=3, trip_ms=1)
    assert not pace.allows(1, 5000), "nothing to gain"
    run(pace, 10, late=3, trip_ms=3)
    pace.on_begun(0, 5000)
    assert pace.allows(BATCHES_PER_TRIP - 1, 5000)
    assert not pace.allows(BATCHES_PER_TRIP, 5000)
    run(pace, 1, late=3, trip_ms=10)
    assert not pace.allows(1, 5001)


def reading_at_random(trip_us: int, *, has_spare: bool = True) -> ReadPace:
    """Return the pace after rounds that begin at any microsecond, while the clock has whole milliseconds."""
    pace, random = ReadPace(), Random(1)
    pace.has_spare_cpu = has_spare
    for _ in range(200):
        began_us = 1000 * next(CLOCK) + random.randrange(1000)
        pace.on_confirmed(began_us // 1000, (began_us + trip_us) // 1000)
        pace.on_answered(1, 1)
    return pace


@pytest.mark.parametrize(("trip_us", "joins"), [(100, False), (300, False), (700, True), (1000, True), (7500, True)])
def test_reads_are_pipelined_from_half_a_millisecond_on(trip_us: int, joins: bool) -> None:
    assert reading_at_random(trip_us).allows(1, 5000) is joins


def test_reads_are_pipelined_only_within_the_limits() -> None:
    assert not reading_at_random(1000, has_spare=False).allows(1, 5000)
    pace = reading_at_random(1000)
    assert not pace.allows(BATCHES_PER_TRIP, 5000)
    pace.on_begun(50 * WEIGHT_PER_MS, 5000)
    assert not pace.allows(1, 5049)


def test_a_pause_does_not_make_loopback_look_like_zones() -> None:
    pace = reading_at_random(100)
    run(pace, 1, late=3, trip_ms=500)
    assert not pace.allows(1, 5000)


@pytest.mark.parametrize(("has_spare", "batches"), [(False, 1), (True, BATCHES_PER_TRIP)])
def test_pipelined_batches_count_less_towards_the_next_probe(has_spare: bool, batches: int) -> None:
    pace = Pace()
    pace.has_spare_cpu = has_spare
    while pace.waits:
        run(pace, 1, late=3, trip_ms=3)
    run(pace, batches * BATCHES_BETWEEN_PROBES, late=0, trip_ms=3)
    assert not pace.waits
    run(pace, batches, late=0, trip_ms=3)
    assert pace.waits


@pytest.mark.parametrize(("clients", "goes"), [(3, True), (50, False)])
def test_only_a_small_forwarded_batch_stops_waiting_early(clients: int, goes: bool) -> None:
    expected = ExpectedClients(Pace())
    expected.on_arrived(1, [])
    expected.on_answered(clients, [], is_forwarded=True)
    for now_ms in (100, 102):
        expected.on_clock(now_ms, 1)
    assert expected.is_complete is goes
