"""The memory limit of a member without `maxmemory`: a share of the memory of its machine or container.

The share is `redis.memory_percent_max`. The first leader of a cluster logs it, so an existing cluster has none until an
operator sets it. This limit refuses commands that need memory, and never evicts. See
docs/decisions/members.md#the-automatic-memory-limit.
"""

from __future__ import annotations

from typing import Final

from raftkv.portable.resources import available_bytes
from raftkv.runtime.memory import PROGRAM
from raftkv.settings import NEW_CLUSTER_MEMORY_PERCENT, Settings

DATA_BYTES_MIN: Final = 16 * 1024 * 1024
"""Even in a tiny container, the limit leaves this much for data. Otherwise an empty member would refuse all writes."""

GRACE_SHARE: Final = 3


def founding_settings(settings: Settings) -> dict[str, str]:
    """Return the shared settings of a cluster that this member founds."""
    percent = settings.redis.memory_percent_max
    if percent < 0 and PROGRAM.is_member and settings.machine.class_ == "redis":
        percent = NEW_CLUSTER_MEMORY_PERCENT
    return {} if percent < 0 else {"redis.memory_percent_max": str(percent)}


def automatic_limit_bytes(settings: Settings) -> int:
    """0: there is none. An embedded member has none, because its application's memory would count."""
    percent = settings.redis.memory_percent_max
    if percent <= 0 or settings.redis.memory_bytes_max or not PROGRAM.is_member:
        return 0
    empty_bytes = PROGRAM.size_bytes + settings.storage.log_cache_bytes_max
    return max(available_bytes() * percent // 100, empty_bytes + DATA_BYTES_MIN)


def grace_bytes(limit_bytes: int) -> int:
    """Return how much a snapshot or fragmentation may take above an automatic limit before writes are refused."""
    return max(0, available_bytes() - limit_bytes) // GRACE_SHARE if limit_bytes else 0
