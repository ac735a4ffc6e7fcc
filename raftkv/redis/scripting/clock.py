"""TIME in scripts and functions. It stands still while a script runs.

Rate limiters name each request by its microsecond, but a log entry has only one millisecond for all its scripts. So a
script that may write takes the next unused microsecond when it first asks (`Keyspace.script_time_us`). A script runs
for longer than that, so the counter cannot outrun the clock. Other scripts only look at the counter, because not all
members run them.

A script across shards runs on copies (`redis/copies/`), where the counter of its keys' shard is unknown. So every tenth
microsecond is reserved for those scripts, which the sequencer counts.
"""

from __future__ import annotations

from typing import Final

from raftkv.commands.replies import Reply
from raftkv.commands.slots import SPREAD
from raftkv.redis.engine.database import Database, Keyspace
from raftkv.redis.engine.versions import SCRIPT_TIME_SINCE

_RESERVED_EVERY_US: Final = 10
"""It divides a millisecond, so that the same microseconds are reserved whatever a shard's date is."""

_OFFSETS: Final = 499
"""A prime, so that a correction by whole seconds changes the offset, too."""


def script_time(db: Database, _argv: list[bytes]) -> Reply:
    keyspace = db.keyspace
    caller, entry = keyspace.host.runner.caller, keyspace.entry
    if caller.time_us is None:
        if caller.is_read_only or entry is None or entry.version < SCRIPT_TIME_SINCE:
            caller.time_us = max(keyspace.clock_ms * 1000, keyspace.script_time_us)
        else:
            caller.time_us = _take_microsecond(keyspace, entry.term)
    seconds, microseconds = divmod(caller.time_us + keyspace.date_ahead_ms * 1000, 1_000_000)
    return [b"%d" % seconds, b"%d" % microseconds]


def _take_microsecond(keyspace: Keyspace, term: int) -> int:
    is_on_copies = keyspace.group == SPREAD
    time_us = keyspace.script_time_us
    if time_us <= keyspace.clock_ms * 1000:
        counter = term if is_on_copies else keyspace.group
        time_us = keyspace.clock_ms * 1000 + _offset_us(counter, keyspace.date_ahead_ms)
    until_reserved_us = -(time_us + 1) % _RESERVED_EVERY_US
    if is_on_copies:
        time_us += until_reserved_us
    elif not until_reserved_us:
        time_us += 1
    keyspace.script_time_us = time_us + 1
    return time_us


def _offset_us(counter: int, date_ahead_ms: int) -> int:
    """Return where a counter begins in each millisecond. `counter`: the number of a shard, or a sequencer's term.

    A key can meet a millisecond twice: if the date is set back, or if a shard or sequencer whose clock is behind takes
    over. Different offsets make an equal microsecond about as unlikely as it then is in Redis. The factors are
    arbitrary, but keep neighbors far apart.
    """
    return ((counter - 1) * 309 + date_ahead_ms * 207) % _OFFSETS
