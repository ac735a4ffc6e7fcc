"""Notes the use of keys on one member: when each key was used or written last (LRU, LRM), or how often (LFU).

Names are not stored. There is a table of numbers, and the CRC-32 of a key tells its place::

    key --crc32--> 32 bits --lowest bits--> place in the table --> time of the last use, or count of uses

So a key takes 8 to 16 bytes here with LRU, and 2 to 4 with LFU. (A dict would take more than 50.) Keys that are deleted
need no clean-up. When the table has become too small, it is doubled by appending a copy of itself: each key then finds
its number at its new place. (A large table is copied piece by piece. A key whose new place is not there yet keeps its
old one.) The price is that two keys may share a place. Then the less used one looks as much used as
the other, and stays a little longer than it should. That costs less than half a point of the hit rate.

CRC-32 is the same on all members. So they can tell each other which keys were read, as numbers
(`replica/parts/eviction.py`).

The table is not a part of the state. After a restart, it only knows what has happened since.
"""

from abc import ABC, abstractmethod
from array import array
from collections.abc import Iterable
from random import Random
from typing import Final
from zlib import crc32

PLACES_MIN: Final = 1 << 16
PLACES_PER_KEY_MIN: Final = 2
PIECE_PLACES: Final = 1 << 21
"""One tick adds or changes at most this many places, which takes a few milliseconds."""

TIME_UNIT_MS: Final = 100


def table_bytes(policy: str, keys: int) -> int:
    """Return the size to which the table of an eviction policy grows for so many keys."""
    place_bytes = 4 if policy.endswith(("lru", "lrm")) else 1 if policy.endswith("lfu") else 0
    return place_bytes * max(PLACES_MIN, 1 << (keys * PLACES_PER_KEY_MIN - 1).bit_length())


class KeyUse(ABC):
    """The table of one policy."""

    def __init__(self, table: array[int] | bytearray) -> None:
        self._table = table
        self._mask = len(table) - 1

    @abstractmethod
    def on_used(self, hashes: Iterable[int], now_ms: int, *, is_write: bool = False) -> None:
        """Keys with these CRC-32 were used at the running time `now_ms`."""

    def rank(self, key: bytes) -> int:
        """Return a number that is lower for a key that should be deleted earlier."""
        place = crc32(key) & self._mask
        return self._table[place if place < len(self._table) else place & self._mask >> 1]

    def _places(self, hashes: Iterable[int]) -> list[int]:
        mask, length = self._mask, len(self._table)
        return [place if (place := each & mask) < length else place & mask >> 1 for each in hashes]

    def on_tick(self, keys: int) -> None:
        """Let the table grow towards the size for this number of keys."""
        table = self._table
        length_max = len(table) + PIECE_PLACES
        while len(table) < length_max and (len(table) <= self._mask or len(table) < keys * PLACES_PER_KEY_MIN):
            if len(table) > self._mask:
                self._mask = 2 * self._mask + 1
            half = self._mask // 2 + 1
            table.extend(table[len(table) - half : min(half, length_max - half)])


class LastUses(KeyUse):
    """For each key, the time of its last use. 0: not used since this table was made."""

    def __init__(self, now_ms: int) -> None:
        super().__init__(array("I", bytes(4 * PLACES_MIN)))
        self._began_ms = now_ms - TIME_UNIT_MS

    def on_used(self, hashes: Iterable[int], now_ms: int, *, is_write: bool = False) -> None:  # noqa: ARG002
        times = self._table
        now = max(0, now_ms - self._began_ms) // TIME_UNIT_MS & 0xFFFFFFFF
        for place in self._places(hashes):
            times[place] = now

    def idle_ms(self, key: bytes, now_ms: int) -> int:
        """Return how long ago the key was used. A key without a note counts as used when this table was made."""
        return max(0, now_ms - self._began_ms - self.rank(key) * TIME_UNIT_MS)


COUNT_OF_NEW: Final = 5
"""The count of a new key. With 0, it would be deleted before it has a chance to be used."""

COUNT_MAX: Final = 255
_MINUTE_MS: Final = 60_000


class UseCounts(KeyUse):
    """For each key, how often it is used, on a logarithmic scale from 0 to 255, as in Redis: the higher the count, the
    less likely does a use increase it. The time decreases all counts."""

    def __init__(self, now_ms: int, random: Random, log_factor: int, decay_minutes: int) -> None:
        """`decay_minutes`: how often each count is decreased by one. 0: never."""
        self._counts = bytearray(PLACES_MIN)
        super().__init__(self._counts)
        self._random = random.random
        self._chances = [1 / (max(0, count - COUNT_OF_NEW) * log_factor + 1) for count in range(COUNT_MAX)] + [0.0]
        """Count -> the probability that a use increases it."""

        self._decay_ms = decay_minutes * _MINUTE_MS
        self._decayed_ms = now_ms
        self._decreased = b""
        """Count -> what it becomes, while the counts are being decreased."""

        self._decreased_places = 0

    def on_used(self, hashes: Iterable[int], now_ms: int, *, is_write: bool = False) -> None:
        if self._decay_ms and now_ms - self._decayed_ms >= self._decay_ms and not self._decreased:
            self._decay(now_ms)
        counts, random, chances = self._counts, self._random, self._chances
        for place in self._places(hashes):
            count = counts[place]
            if is_write and count < COUNT_OF_NEW:
                counts[place] = COUNT_OF_NEW
            elif random() < chances[count]:
                counts[place] = count + 1

    def _decay(self, now_ms: int) -> None:
        periods = (now_ms - self._decayed_ms) // self._decay_ms
        self._decayed_ms += periods * self._decay_ms
        self._decreased = bytes([max(0, count - periods) for count in range(COUNT_MAX + 1)])
        self._decrease_piece()

    def _decrease_piece(self) -> None:
        piece = slice(self._decreased_places, self._decreased_places + PIECE_PLACES)
        self._counts[piece] = self._counts[piece].translate(self._decreased)
        self._decreased_places = piece.stop
        if piece.stop >= len(self._counts):
            self._decreased, self._decreased_places = b"", 0

    def on_tick(self, keys: int) -> None:
        if self._decreased:
            self._decrease_piece()
        else:
            super().on_tick(keys)
