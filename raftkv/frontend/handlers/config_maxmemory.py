"""The conversion between Redis's `maxmemory` and the setting `redis.memory_bytes_max`.

The setting limits the whole process, so ``raftkv-server`` adds `RedisConf.process_bytes` to a value that was chosen for
Redis. Provisioning tools compare CONFIG GET with the value that they want, so it subtracts that amount again. The log
and INFO have the sum. For other members, both names mean the same.
"""

from __future__ import annotations

from typing import Final

from raftkv.portable.resources import available_bytes
from raftkv.settings import MIB, Settings

_RAISED_BYTES_MIN: Final = MIB
"""Even an empty Redis exceeds a lower value. Tests set one to provoke -OOM."""

_HEADROOM_BYTES: Final = 64 * MIB
"""The addition stops this far below the member's memory, because the given value may already allow for the process."""

_SMALL_LIMIT_BYTES: Final = 96 * MIB
_SMALL_LIMIT_SHARE: Final = 0.75
"""The addition may always reach this limit, or this share of the memory if that is less. With the whole headroom, an
empty member in a small container would refuse all writes."""


def shown_maxmemory(settings: Settings) -> int:
    limit_bytes, process_bytes = settings.redis.memory_bytes_max, settings.redis_conf.process_bytes
    return limit_bytes - process_bytes if limit_bytes > process_bytes else limit_bytes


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
