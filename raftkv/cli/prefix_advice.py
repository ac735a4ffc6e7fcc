"""Which prefixes ``raftkv spread`` suggests: those of the most keys in a sample."""

import re
from collections import Counter
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Final

from raftkv.client.admin import AdminClient
from raftkv.commands.slots import prefix_fault
from raftkv.errors import RaftkvError

SAMPLE_KEYS: Final = 1000
SUGGESTED_MAX: Final = 5
SHARE_MIN: Final = 0.05

NEED_UNDECLARED_KEYS: Final = (b"bull:", b"dramatiq:", b"asgi:")
"""The default prefixes of BullMQ, dramatiq and channels_redis. They may be idle while the clients are watched."""

_first_segment: Final = re.compile(rb":?[^:{]+:").match
"""Django's cache keys begin with a colon."""


def prefix_in(key: bytes) -> bytes:
    """Return a key up to its first colon. Empty: it has no such prefix."""
    found = _first_segment(key)
    return b"" if found is None or prefix_fault(found[0]) else found[0]


def sample_keys(admin: AdminClient, database: int) -> list[bytes]:
    """SCAN goes by the hashes of keys, so its first page is a fair sample. Empty: the user may not scan."""
    with suppress(RaftkvError), admin.connect(as_text=False) as connection:
        connection.call("SELECT", str(database))
        return list(connection.call("SCAN", "0", "COUNT", str(SAMPLE_KEYS))[1])
    return []


def largest_prefixes(sample: Sequence[bytes], without: Iterable[bytes]) -> dict[bytes, int]:
    """Return prefix -> how many keys of the sample have it, the largest first."""
    excluded = {b"", *NEED_UNDECLARED_KEYS, *without}
    counts = Counter(prefix for prefix in map(prefix_in, sample) if prefix not in excluded)
    return {prefix: keys for prefix, keys in counts.most_common(SUGGESTED_MAX) if keys >= SHARE_MIN * len(sample)}
