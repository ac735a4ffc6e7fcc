"""The clock, and all random numbers. No other module reads a clock or makes random numbers, so that everything else can
be repeated exactly."""

import secrets
import time
from datetime import UTC, datetime
from functools import partial
from random import Random
from time import clock_gettime_ns

import trio

from raftkv.portable.resources import CONTINUOUS_CLOCK

now_ns = partial(clock_gettime_ns, CONTINUOUS_CLOCK)
"""The monotonic clock in nanoseconds. It goes on while the machine sleeps, so keys and leases end then, too."""


def now_ms() -> int:
    """The monotonic clock in milliseconds."""
    return now_ns() // 1_000_000


def computed_ms() -> int:
    """The processor time that this thread has used."""
    return time.thread_time_ns() // 1_000_000


def wall_ms() -> int:
    """Unix time in milliseconds."""
    return time.time_ns() // 1_000_000


def wall_us() -> int:
    """Unix time in microseconds."""
    return time.time_ns() // 1000


now_s = time.monotonic
"""For waits of about a millisecond, which `now_ms` is too coarse to measure."""

task_s = trio.current_time
"""The clock of trio's deadlines."""


def iso_date(unix_s: float) -> str:
    """Unix time in seconds as a date such as 2026-01-31T23:59:59.123456Z."""
    return datetime.fromtimestamp(unix_s, UTC).isoformat(timespec="microseconds").replace("+00:00", "Z")


def sleep(seconds: float) -> None:
    """Stop this thread. In the event loop, that stops the whole member, which is only right for DEBUG SLEEP."""
    time.sleep(seconds)


class _Random(Random):
    """Makes numbers quickly. Who sees many of them can compute the next ones, but not `randbytes`."""

    def randbytes(self, n: int) -> bytes:
        return secrets.token_bytes(n)


def new_random() -> Random:
    return _Random(secrets.randbits(128))


def new_instance() -> int:
    """A number that tells this process from any other that claims to be the same member."""
    return secrets.randbits(62)


def new_secret() -> str:
    """64 hex digits that nobody can guess."""
    return secrets.token_hex(32)


def new_salt(count: int = 16) -> bytes:
    """Bytes that nobody can guess."""
    return secrets.token_bytes(count)


def new_cluster_id() -> str:
    """The id of a cluster that is not made from a list of members. It looks like one from `cluster.identity`."""
    return secrets.token_hex(8)
