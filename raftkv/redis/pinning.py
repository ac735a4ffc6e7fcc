"""Executes a transaction with the time, the random numbers and the limits of its dry run
(`sharding/transactions/dry_run.py`).

Its keys are locked in between, so no client can tell that the time has gone back for them.
"""

from collections.abc import Iterator
from contextlib import contextmanager

from raftkv.machine.internal_commands import Pin, PinnedLimits
from raftkv.redis.engine.database import Keyspace
from raftkv.redis.engine.deadlines import Dates
from raftkv.redis.engine.versions import PINNED_LIMITS_SINCE


def next_pin(keyspace: Keyspace, seed: int) -> Pin:
    times = keyspace.log_time_ms, keyspace.date_ahead_ms, keyspace.date_lag_ms, keyspace.script_time_us
    if keyspace.is_before(PINNED_LIMITS_SINCE):
        return Pin(*times, seed)
    limits = PinnedLimits(keyspace.scripts.steps_max, keyspace.extension_settings, keyspace.stream_setting.text)
    return Pin(*times, seed, limits)


@contextmanager
def pinned(keyspace: Keyspace, pin: Pin) -> Iterator[None]:
    present = next_pin(keyspace, keyspace.script_seed)
    _use(keyspace, pin)
    keyspace.pin_random(pin.seed)
    try:
        yield
    finally:
        script_time_us = max(present.script_time_us, keyspace.script_time_us)
        _use(keyspace, present)
        keyspace.script_time_us = script_time_us
        keyspace.pin_random(None)


def _use(keyspace: Keyspace, pin: Pin) -> None:
    keyspace.log_time_ms = keyspace.clock_ms = pin.time_ms
    keyspace.date_ahead_ms, keyspace.date_lag_ms = pin.date_ahead_ms, pin.date_lag_ms
    keyspace.dates = Dates(pin.date_ahead_ms + pin.date_lag_ms, keyspace.dates.stopped)
    keyspace.script_time_us, keyspace.script_seed = pin.script_time_us, pin.seed
    if pin.limits is not None:
        keyspace.scripts.steps_max, keyspace.extension_settings = pin.limits.steps_max, pin.limits.extension_settings
        keyspace.is_stream_new = keyspace.stream_setting.text != pin.limits.stream
