"""What a running snapshot still needs of the keys that have changed since it began (`redis/snapshot.py`).

A snapshot is written in slices while clients go on writing, but must show the state of its beginning. So the first
change of an existing key saves its old value and deadline here.
"""

from collections.abc import MutableMapping
from typing import Final

from raftkv.redis.engine.sizes import block_bytes
from raftkv.redis.engine.tables import new_table
from raftkv.redis.engine.values import Packed, Stored

_SLOT_BYTES: Final = 40


class OldContents:
    """The old values of one database's keys that have changed during a snapshot.

    values: key -> its old value. None means that the snapshot has already written the key.
    deadlines: key -> its old deadline, if it had one.
    held_bytes: about how much memory is kept for the snapshot alone.

    These are two mappings, because the garbage collector would walk through pairs again and again.
    """

    __slots__ = ("deadlines", "held_bytes", "values")

    def __init__(self) -> None:
        self.values: MutableMapping[bytes, Stored | None] = new_table()
        self.deadlines: MutableMapping[bytes, int] = new_table()
        self.held_bytes = 0

    def keep(self, key: bytes, value: Stored, deadline_ms: int | None) -> None:
        """The key and its slot count, too. Otherwise evicting a small value would seem to take memory instead of
        freeing it, and would cause the next eviction."""
        self.values[key] = value
        self.held_bytes += block_bytes(key) + _SLOT_BYTES + _own_bytes(value)
        if deadline_ms is not None:
            self.deadlines[key] = deadline_ms
            self.held_bytes += _SLOT_BYTES

    def take(self, key: bytes) -> tuple[Stored | None, int | None]:
        """Give up the old value of a key that is being written. Return it with its deadline."""
        value, self.values[key] = self.values[key], None
        self.held_bytes -= _own_bytes(value)
        return value, self.deadlines.get(key)


def _own_bytes(value: Stored | None) -> int:
    """Ropes and unpacked collections count nothing, because they may share their memory with the present value."""
    if type(value) is bytes:
        return block_bytes(value)
    return value.size_bytes(0) if isinstance(value, Packed) else 0
