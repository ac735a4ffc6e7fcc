"""TIME in the scripts of one machine (`raftkv/redis/scripting/clock.py`)."""

import pytest

from raftkv.redis.engine.versions import SCRIPT_TIME_SINCE
from raftkv.redis.machine import RedisMachine
from raftkv.redis.snapshot import ScriptTime, records_in
from tests.redis_machine.casework import START_MS, MachineClient, context
from tests.support.timed_scripts import NOTE, READ

START_US = START_MS * 1000
WRITE = [b"EVAL", NOTE, b"1", b"times"]


def test_times_rise_beyond_a_full_millisecond_and_return_to_the_clock():
    machine = RedisMachine()
    times = [time for at in range(9) for time in machine.handle_write(context(at, START_MS + at // 8), [WRITE] * 200)]
    assert times == sorted(set(times))
    assert START_US == times[0] < times[-1] < START_US + 2000
    assert machine.handle_write(context(9, START_MS + 2), [WRITE]) == [START_US + 2000]


def test_a_read_follows_the_last_write_and_changes_nothing():
    client = MachineClient()
    written, state = client.call(*WRITE), client.machine.state_hash()
    read = client.call(b"EVAL_RO", READ, b"0")
    assert client.machine.state_hash() == state
    assert written < read <= client.call(*WRITE)


def test_the_counter_is_part_of_snapshots_and_digests():
    original, restored = MachineClient(), MachineClient()
    original.call(b"EVAL", READ, b"0")
    restored.machine.restore(original.machine.snapshot())
    time_us = original.call(b"EVAL", READ, b"0")
    assert sum(original.machine.digests()) != sum(restored.machine.digests())
    assert restored.call(b"EVAL", READ, b"0") == time_us
    assert sum(original.machine.digests()) == sum(restored.machine.digests())


def test_older_entries_share_their_time_and_store_no_counter():
    machine, entry = RedisMachine(), context(1)
    entry.version = SCRIPT_TIME_SINCE - 1
    assert machine.handle_write(entry, [WRITE] * 2) == [START_US] * 2
    assert ScriptTime not in {type(record) for each in machine.snapshot() for record in records_in(each)}


@pytest.mark.parametrize("back_ms", [101, 1000, 3_600_000])
def test_time_follows_a_date_that_is_set_back(back_ms):
    machine = RedisMachine()
    times = machine.handle_write(context(1), [WRITE] * 10)
    times += machine.handle_write(context(2, START_MS + back_ms, date_ahead_ms=-back_ms), [WRITE] * 10)
    assert len(set(times)) == 20
    assert {time // 1000 for time in times} == {START_MS}


def test_other_sources_of_ids_differ_within_an_entry():
    scripts = (
        b"return math.random(1e9)",
        b"math.randomseed(redis.call('TIME')[2]) return math.random(1e9)",
        b"return redis.call('XADD', 'stream', '*', 'a', 1)",
    )
    for script in scripts:
        assert len(set(RedisMachine().handle_write(context(1), [[b"EVAL", script, b"0"]] * 100))) == 100
