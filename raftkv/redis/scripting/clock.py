"""TIME in scripts and functions. It stands still while a script runs.

Rate limiters name each request by its microsecond, but a log entry has only one millisecond for all its scripts. So a
script that may write takes the next unused microsecond when it first asks (`Keyspace.script_time_us`). A script runs
for longer than that, so the counter cannot outrun the clock. Other scripts only look at the counter, because not all
members run them. If a new leader's clock is a little behind, TIME follows the counter until the clock has caught up.

A script across shards runs on copies (`redis/copies/`), where the counter of its keys' shard is unknown. So every tenth
microsecond is reserved for those scripts, which the sequencer counts.
"""

from typing import Final

from raftkv.commands.replies import Reply
from raftkv.commands.slots import SHARDED
from raftkv.redis.engine.database import Database, Keyspace
from raftkv.redis.engine.versions import SCRIPT_DATES_SINCE, SCRIPT_TIME_SINCE

_RESERVED_EVERY_US: Final = 10
"""It divides a millisecond, so that the same microseconds are reserved whatever a shard's date is."""

_AHEAD_US_MAX: Final = 200_000
"""If the counter is further ahead of the present, the clock was set back, and the counter begins anew."""

_OFFSETS: Final = 499
"""A prime, so that a correction by whole seconds changes the offset, too."""


def script_time(db: Database, _argv: list[bytes]) -> Reply:
    keyspace = db.keyspace
    caller, entry = keyspace.host.runner.caller, keyspace.entry
    if caller.time_us is None:
        counts_dates = not keyspace.is_before(SCRIPT_DATES_SINCE)
        now_us = (keyspace.date_ms if counts_dates else keyspace.clock_ms) * 1000
        is_set_back = counts_dates and keyspace.script_time_us > now_us + _AHEAD_US_MAX
        time_us = now_us if is_set_back else max(now_us, keyspace.script_time_us)
        if not (caller.is_read_only or entry is None or entry.version < SCRIPT_TIME_SINCE):
            time_us = _take_microsecond(keyspace, entry.term, time_us, is_first=time_us == now_us)
        caller.time_us = keyspace.date_ms * 1000 + time_us - now_us
    seconds, microseconds = divmod(caller.time_us, 1_000_000)
    return [b"%d" % seconds, b"%d" % microseconds]


def _take_microsecond(keyspace: Keyspace, term: int, time_us: int, *, is_first: bool) -> int:
    """Take the first usable microsecond from `time_us` on. `is_first`: its millisecond is unused."""
    is_on_copies = keyspace.group == SHARDED
    if is_first:
        time_us += _offset_us(term if is_on_copies else keyspace.group, keyspace.date_ahead_ms)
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
