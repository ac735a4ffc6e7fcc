"""The arithmetic of the memory limit. `memory.py` measures the process against it.

A member's limit is one of these (docs/decisions/members.md#the-automatic-memory-limit):

- `redis.memory_bytes_max`. It limits the whole process, so ``raftkv-server`` adds `RedisConf.process_bytes` to a
  `maxmemory` that was chosen for Redis. Provisioning tools compare CONFIG GET with the value that they want, so it
  shows the value from which the limit was made. The log and INFO have the sum. For other members, both names mean the
  same.
- Without that setting, the automatic limit: the share `redis.memory_percent_max` of the memory of the machine or
  container. The first leader of a cluster logs the share, so an existing cluster has none until an operator sets it.
  This limit refuses commands that need memory, and never evicts.
"""

import math
from typing import Final

from raftkv.machine.eviction import KEPT_FREE
from raftkv.portable.resources import available_bytes
from raftkv.runtime.memory import PROGRAM
from raftkv.settings import MIB, NEW_CLUSTER_MEMORY_PERCENT, Settings

_RAISED_BYTES_MIN: Final = MIB
"""Even an empty Redis exceeds a lower `maxmemory`. Tests set one to provoke -OOM."""

_HEADROOM_BYTES: Final = 64 * MIB
"""The addition stops this far below the member's memory, because the given value may already allow for the process."""

_SMALL_LIMIT_BYTES: Final = 104 * MIB
_SMALL_LIMIT_SHARE: Final = 13 / 16
"""The addition may always reach this limit, or this share of the memory if that is less. With the whole headroom, an
empty member in a small container would refuse all writes."""

_SMALL_MEMORY_BYTES: Final = _SMALL_LIMIT_BYTES + _HEADROOM_BYTES
"""With less memory, a limit may leave less than the whole headroom."""

_SMALL_LOG_CACHE_BYTES: Final = 2 * MIB

DATA_BYTES_MIN: Final = 16 * MIB
"""Even in a tiny container, the automatic limit leaves this much for data. Otherwise an empty member would refuse all
writes."""

GRACE_SHARE: Final = 3

_IMPORTER_BYTES: Final = 48 * MIB
"""The memory that the importer needs beside the member."""

_MARGIN_BYTES: Final = 4 * MIB
"""An allowance for the member's first clients, and for the error of the importer's estimate, which is about 1 MiB."""

_ADVICE_RATIO: Final = 1.1
"""The size that an error names is so many times the measured need."""


# ---- maxmemory


def shown_maxmemory(settings: Settings, given_bytes: int = 0) -> int:
    """Return the `maxmemory` that gives the present limit. `given_bytes`: that of its last CONFIG SET or reload.

    The cluster stores only the limit. Many values give `safe_limit_bytes`, so there a subtraction would be wrong.
    """
    limit_bytes, conf = settings.redis.memory_bytes_max, settings.redis_conf
    for maxmemory in (given_bytes, conf.maxmemory):
        if maxmemory and raised_limit(maxmemory, conf.process_bytes) == limit_bytes:
            return maxmemory
    return limit_bytes - conf.process_bytes if conf.process_bytes < limit_bytes < safe_limit_bytes() else limit_bytes


def limit_for(maxmemory: int, settings: Settings) -> int:
    """Return the limit that CONFIG SET commits for this value."""
    if maxmemory == shown_maxmemory(settings):
        return settings.redis.memory_bytes_max
    if maxmemory < _RAISED_BYTES_MIN:
        return maxmemory
    return raised_limit(maxmemory, settings.redis_conf.process_bytes)


def raised_limit(maxmemory: int, process_bytes: int) -> int:
    """Return the limit for a directive or CONFIG SET: the value, plus as much of `process_bytes` as fits."""
    return max(maxmemory, min(maxmemory + process_bytes, safe_limit_bytes()))


def safe_limit_bytes() -> int:
    """Return the highest limit that fits into the member's memory. The addition stops there."""
    small_limit_bytes = min(_SMALL_LIMIT_BYTES, int(available_bytes() * _SMALL_LIMIT_SHARE))
    return max(available_bytes() - _HEADROOM_BYTES, small_limit_bytes)


def log_cache_bytes(configured_bytes: int, maxmemory: int) -> int:
    """Return the size of the log cache. It is smaller with `maxmemory` in a small container: eviction does not count
    the cache, so the kernel would kill the member. Without eviction, it would take most of the room for data."""
    is_small = maxmemory and available_bytes() < _SMALL_MEMORY_BYTES
    return min(configured_bytes, _SMALL_LOG_CACHE_BYTES) if is_small else configured_bytes


# ---- the automatic limit


def founding_settings(settings: Settings) -> dict[str, str]:
    """Return the shared settings of a cluster that this member founds."""
    percent = settings.redis.memory_percent_max
    if percent < 0 and PROGRAM.is_member and settings.machine.class_ == "redis":
        percent = NEW_CLUSTER_MEMORY_PERCENT
    return {} if percent < 0 else {"redis.memory_percent_max": str(percent)}


def automatic_limit_bytes(settings: Settings) -> int:
    """Return the memory limit that applies without `maxmemory`. 0: there is none. An embedded member has none, because
    its application's memory would count."""
    percent = settings.redis.memory_percent_max
    if percent <= 0 or settings.redis.memory_bytes_max or not PROGRAM.is_member:
        return 0
    empty_bytes = PROGRAM.size_bytes + settings.storage.log_cache_bytes_max
    return max(available_bytes() * percent // 100, empty_bytes + DATA_BYTES_MIN)


def grace_bytes(limit_bytes: int) -> int:
    """Return how much a snapshot or fragmentation may take above an automatic limit before writes are refused."""
    return max(0, available_bytes() - limit_bytes) // GRACE_SHARE if limit_bytes else 0


# ---- the first import of raftkv-server


def import_bytes_max(automatic_bytes: int) -> int:
    """Return how much the member may use while the importer runs beside it."""
    return max(available_bytes() - _IMPORTER_BYTES, automatic_bytes or safe_limit_bytes())


def lowest_limit_bytes(data_bytes: int, settings: Settings) -> int:
    """Estimate the lowest limit at which a member keeps so much data, and takes writes."""
    if settings.redis.memory_bytes_max and settings.redis.eviction_policy != "noeviction":
        data_bytes = data_bytes * KEPT_FREE // (KEPT_FREE - 1)
    return PROGRAM.size_bytes + data_bytes + _MARGIN_BYTES


def advised_limit_mib(used_bytes: int) -> int:
    """Return the `maxmemory` to advise for this use."""
    return math.ceil(used_bytes * _ADVICE_RATIO / MIB)


def memory_mib_for_limit(limit_mib: int) -> int:
    """Return the memory that an import with this limit needs."""
    return limit_mib + _IMPORTER_BYTES // MIB


def advised_memory_mib(used_bytes: float, percent: int) -> int:
    """Return the memory to advise for an import, if the member may use `percent` of it."""
    return math.ceil(max(used_bytes * 100 / percent, used_bytes + _IMPORTER_BYTES) * _ADVICE_RATIO / MIB)
