"""The ticks of a member under load neither cut batches short nor visit sleeping parts each time."""

import pytest

from raftkv.commands.command import WRITE
from raftkv.redis.machine import RedisMachine
from raftkv.replica.expected_clients import WAIT_MS_MAX
from raftkv.replica.part import Part
from raftkv.replica.part_ticks import BUSY_INTERVAL_MS
from raftkv.replica.request import INTERNAL, Request
from tests.replica.alone import Alone, Catch


def submit(lone):
    responder = Catch()
    lone.replica.submit(Request(WRITE, [[b"INCR", b"a"]], {}, 1, responder, INTERNAL))
    return responder


def tick(lone, ms):
    lone.now_ms += ms
    lone.run()


def test_a_batch_waits_for_a_missing_client_until_its_time_limit():
    lone = Alone(RedisMachine())
    submit(lone)
    submit(lone)
    lone.run()
    responder = submit(lone)
    for _ in range(WAIT_MS_MAX + 1):
        assert responder.replies is None
        tick(lone, 1)
    assert responder.replies == [3]


class CountingPart(Part):
    ticks = 0

    def on_tick(self, tick):
        self.ticks += 1

    def poll(self):
        return True


@pytest.mark.parametrize(("is_awake", "interval_ms"), [(False, BUSY_INTERVAL_MS), (True, 10)])
def test_only_a_part_with_work_needs_each_tick(is_awake, interval_ms):
    lone = Alone(RedisMachine())
    part = CountingPart(lone.replica.replica_context)
    lone.replica.replica_context.parts += (part,)
    if is_awake:
        part.wake()
    for _ in range(40):
        submit(lone)
        tick(lone, 10)
    assert part.ticks == 400 // interval_ms


def test_a_part_with_work_causes_no_ticks_of_sleeping_parts():
    lone = Alone(RedisMachine())
    awake, asleep = CountingPart(lone.replica.replica_context), CountingPart(lone.replica.replica_context)
    lone.replica.replica_context.parts += (awake, asleep)
    awake.wake()
    for _ in range(40):
        tick(lone, 10)
    assert (awake.ticks, asleep.ticks) == (40, 400 // BUSY_INTERVAL_MS)
