"""Whether the keys of a move fit into the memory of its target.

The source estimates their size, and the target refuses the first `Arrive` if that is too much. The estimate may be low,
and clients go on writing, so the target also refuses the `Fill` that would bring it close to `maxmemory`. A move thus
stops before the target evicts keys or refuses its own clients. A forced move skips both checks.
"""

from collections.abc import Generator
from contextlib import suppress
from itertools import islice
from typing import Final, cast

import msgspec

from raftkv.commands.shares import Share
from raftkv.redis.engine.database import Database
from raftkv.sharding.entries import decode_change, is_change
from raftkv.sharding.moves.entries import Arrive, Fill
from raftkv.sharding.recovery.entries import Refill
from raftkv.sharding.table import GroupTable

MB: Final = 1 << 20
SAMPLES: Final = 4096

SAMPLE_COST: Final = 100
STEP_COST: Final = 30_000
"""The work for a sample, and between two yields. To skip a key costs 1."""

FILL_FACTOR: Final = 3
"""A chunk is in memory as a message, as an entry and as keys."""


def estimate_mb(database: Database, wanted: Share) -> Generator[bool, None, int]:
    """Return about how much memory these keys take. Yields True after a few milliseconds of work."""
    sizes = [0]
    stride = 1 + len(database.values) // SAMPLES
    samples_per_step = 1 + STEP_COST // (stride + SAMPLE_COST)
    for count, name in enumerate(islice(database.key_names(), 0, None, stride), 1):
        if name in wanted:
            sizes.append(database.size_bytes(name, samples=5))
        if count % samples_per_step == 0:
            yield True
    largest = max(sizes)  # it may be the only one of its kind
    return (largest + stride * (sum(sizes) - largest)) // MB


def needed_bytes(table: GroupTable | None, argv: list[bytes]) -> int:
    """Return how much spare memory the target must have for this command."""
    if table is None or table.move is None or table.move.is_forced:
        return 0
    if is_change(argv, Fill) or is_change(argv, Refill):
        return FILL_FACTOR * len(argv[1])
    # After a failover, the copy of the last attempt still takes the memory that the next one will use.
    if table.arrival is None and is_change(argv, Arrive):
        with suppress(msgspec.DecodeError, UnicodeDecodeError):
            return cast(Arrive, decode_change(argv[1])).size_mb * MB
    return 0
