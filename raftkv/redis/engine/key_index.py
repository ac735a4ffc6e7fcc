"""An index of keys for SCAN (continue at a position) and RANDOMKEY (draw a key). A Python dict can do neither.

The keys are ordered by a 32-bit hash: CRC-32, which is the same on every member and in every process, unlike `hash`. A
cursor is the hash at which the next call continues. So the server stores nothing for a cursor. It stays valid for ever,
on every member and after a failover, and also while keys come and go, because a key never changes its place. One call
returns all keys with the same hash, so it may return slightly more than COUNT.

The keys lie in buckets, in the order of (hash, key). A bucket is split when it grows beyond BUCKET_KEYS_MAX. It is
sorted when the order of its keys matters for the first time, and then stays sorted. (To sort a bucket takes ten times
as long as to draw from it.)

Clients choose the keys, and no choice may make the index slow. It is easy to find a million keys with the same hash, so
a bucket may begin between two of them. And the hash of a key of 60 MB takes 20 ms, so hashes of long keys are kept.

The index is built by the first SCAN or RANDOMKEY of a database, which takes about a quarter of a microsecond for each
key. From then on, each new or deleted key costs about half a microsecond more. A key takes about 11 bytes here. FLUSHDB
drops the index. A large database or collection needs none (tables.py).

Two simpler ways are worse: a sorted copy of all keys costs a second for each million keys whenever a scan begins, and
positions in the order of insertion shift with each deleted key.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable
from random import Random
from typing import Any, Final
from zlib import crc32

from raftkv.redis.engine.lazy_free import free_later

BUCKET_KEYS_MAX: Final = 64
"""A bucket is split when it grows beyond this."""
_SPLIT_KEYS: Final = BUCKET_KEYS_MAX // 2 + 1
"""A bucket is split into parts of this size."""
_LONG_BYTES: Final = 1024
"""The hashes of keys from this length on are kept."""
INDEX_BYTES: Final = 11
"""The memory that one key takes in the index, with its share of the bucket."""

_HASH_BITS: Final = 32
_SLOT_BITS: Final = 10
_GROUP_BITS: Final = 5
"""Keys are counted by the first 10 and by the first 5 bits of their hash. So a key is found by its rank in about 40
steps."""


class _LongKeys(dict[bytes, int]):
    """The hashes of long keys. Those of other keys are computed each time."""

    __slots__ = ()

    def __missing__(self, key: bytes) -> int:
        return crc32(key)


class KeyIndex:
    """Keys ordered by (hash, key). `buckets[i]` has the keys from (`starts[i]`, `start_keys[i]`) up to the start of the
    next bucket. The first one begins at (0, b"")."""

    __slots__ = ("_groups", "_hash_of", "_long_keys", "_ordered", "_slots", "buckets", "start_keys", "starts")

    def __init__(self, keys: Iterable[bytes]) -> None:
        every = list(keys)
        self._long_keys = _LongKeys()
        self._hash_of: Callable[[bytes], int] = crc32
        for key in every:
            if len(key) >= _LONG_BYTES:
                self._hash_of_new(key)
        bits = max(0, (len(every) // (BUCKET_KEYS_MAX // 2)).bit_length())
        self.starts = [number << (_HASH_BITS - bits) for number in range(1 << bits)]
        self.start_keys = [b""] * len(self.starts)
        self.buckets: list[list[bytes]] = [[] for _ in self.starts]
        self._ordered = bytearray(len(self.buckets))
        """For each bucket: whether its keys are sorted by (hash, key)."""

        shift, buckets, hash_of = _HASH_BITS - bits, self.buckets, self._hash_of
        for key in every:
            buckets[hash_of(key) >> shift].append(key)
        for number in range(len(buckets) - 1, -1, -1):
            if len(buckets[number]) > BUCKET_KEYS_MAX:
                self._split(number)
        self._slots: list[int] = []
        self._groups: list[int] = []
        """How many keys are in each slot, and in each group of slots. Both lists are empty until the first `draw`."""

    def __del__(self, free_later: Callable[[list[Any]], None] = free_later) -> None:
        # To free the buckets of ten million keys at once takes half a second. The function is bound as a default,
        # because the module's names may be gone when the process ends.
        free_later(self.buckets)

    def add(self, key: bytes) -> None:
        """Add a key that is not in the index yet."""
        value = self._hash_of_new(key)
        number = self._bucket_of(value, key)
        bucket = self.buckets[number]
        if self._ordered[number]:
            bucket.insert(self._place_in(bucket, value, key), key)
        else:
            bucket.append(key)
        if self._slots:
            self._count(value, 1)
        if len(bucket) > BUCKET_KEYS_MAX:
            self._split(number)

    def discard(self, key: bytes) -> None:
        """Remove a key that is in the index."""
        value = self._hash_of(key)
        number = self._bucket_of(value, key)
        bucket = self.buckets[number]
        if self._ordered[number]:
            del bucket[self._place_in(bucket, value, key)]
        else:
            bucket.remove(key)
        if self._slots:
            self._count(value, -1)
        if len(key) >= _LONG_BYTES:
            del self._long_keys[key]
        if not bucket and number > 0:
            del self.buckets[number], self.starts[number], self.start_keys[number], self._ordered[number]

    def page(self, cursor: int, count: int) -> tuple[int, list[bytes]]:
        """Return about `count` keys, starting at the hash `cursor`, and the next cursor. `count` is at least 1.

        There are fewer than `count` keys only at the end. The cursor 0 means that nothing is left.
        """
        found: list[bytes] = []
        hash_of = self._hash_of
        first = self._bucket_of(cursor, b"")
        for number in range(first, len(self.buckets)):
            # Keys with the same hash are in the order of their names. A script may store what SCAN has told it, and the
            # order in which the keys came into the bucket differs between members.
            keys = self._sorted(number)
            if number == first:
                keys = keys[bisect_left(keys, cursor, key=hash_of) :]
            end = max(0, count - len(found))
            if end < len(keys):  # the next page cannot begin between two keys with the same hash
                end = bisect_right(keys, hash_of(keys[end - 1] if end else found[-1]), end, key=hash_of)
            found += keys[:end]
            if end < len(keys):
                return hash_of(keys[end]), found
        return 0, found

    def choose(self, generator: Random) -> bytes:
        """Return a random key. All keys are equally likely. There must be at least one.

        This draws a bucket, and accepts it with a probability that is proportional to its size. Otherwise it draws
        again. Buckets are about half full, so two or three draws are enough.
        """
        buckets, draw = self.buckets, generator.random
        while True:
            bucket = buckets[int(draw() * len(buckets))]
            place = int(draw() * BUCKET_KEYS_MAX)
            if place < len(bucket):
                return bucket[place]

    def draw(self, generator: Random, length: int) -> bytes:
        """Return a random key of the `length` keys in the index. All keys are equally likely.

        The result depends only on the keys and on `generator`, so it is the same on all members. (`choose` also depends
        on the history of the buckets.) It draws a rank in the order of (hash, key).
        """
        if not self._slots:
            self._count_all()
        rank = generator.randrange(length)
        group = 0
        while rank >= self._groups[group]:
            rank -= self._groups[group]
            group += 1
        slot = group << _SLOT_BITS - _GROUP_BITS
        while rank >= self._slots[slot]:
            rank -= self._slots[slot]
            slot += 1
        start = slot << _HASH_BITS - _SLOT_BITS
        number = self._bucket_of(start, b"")
        if self.starts[number] < start:  # some keys of this bucket belong to the slot before
            rank += bisect_left(self._sorted(number), start, key=self._hash_of)
        while rank >= len(self.buckets[number]):
            rank -= len(self.buckets[number])
            number += 1
        return self._sorted(number)[rank]

    def _count_all(self) -> None:
        """Count the keys of each slot and group for the first time."""
        self._slots = [0] * (1 << _SLOT_BITS)
        self._groups = [0] * (1 << _GROUP_BITS)
        hash_of, shift = self._hash_of, _HASH_BITS - _SLOT_BITS
        lasts = [start - (not key) for start, key in zip(self.starts[1:], self.start_keys[1:], strict=True)]
        for bucket, start, last in zip(self.buckets, self.starts, [*lasts, (1 << _HASH_BITS) - 1], strict=True):
            if start >> shift == last >> shift:
                self._count(start, len(bucket))
            else:
                for key in bucket:
                    self._count(hash_of(key), 1)

    def _count(self, value: int, more: int) -> None:
        self._slots[value >> _HASH_BITS - _SLOT_BITS] += more
        self._groups[value >> _HASH_BITS - _GROUP_BITS] += more

    def _hash_of_new(self, key: bytes) -> int:
        """Return the hash of a key that is new in the index. Keep it if the key is long."""
        value = crc32(key)
        if len(key) >= _LONG_BYTES:
            self._long_keys[key] = value
            self._hash_of = self._long_keys.__getitem__  # this takes longer, so most indexes do without
        return value

    def _bucket_of(self, value: int, key: bytes) -> int:
        """Return the number of the bucket for a key. `value` is its hash."""
        number = bisect_right(self.starts, value) - 1
        if self.starts[number] == value:  # several buckets may begin with this hash
            first = bisect_left(self.starts, value)
            number = bisect_right(self.start_keys, key, first, number + 1) - 1
        return number

    def _place_in(self, bucket: list[bytes], value: int, key: bytes) -> int:
        """Return the place of a key in a sorted bucket, or the place where it belongs. `value` is its hash."""
        hash_of = self._hash_of
        place = bisect_left(bucket, value, key=hash_of)
        while place < len(bucket) and bucket[place] < key and hash_of(bucket[place]) == value:
            place += 1
        return place

    def _sorted(self, number: int) -> list[bytes]:
        """Return a bucket with its keys in order."""
        bucket = self.buckets[number]
        if not self._ordered[number]:
            hash_of = self._hash_of
            bucket.sort(key=lambda key: (hash_of(key), key))
            self._ordered[number] = True
        return bucket

    def _split(self, number: int) -> None:
        """Split a bucket that is too long into shorter ones."""
        keys = self._sorted(number)
        parts = [keys[at : at + _SPLIT_KEYS] for at in range(0, len(keys), _SPLIT_KEYS)]
        self.buckets[number : number + 1] = parts
        self.starts[number + 1 : number + 1] = [self._hash_of(part[0]) for part in parts[1:]]
        self.start_keys[number + 1 : number + 1] = [part[0] for part in parts[1:]]
        self._ordered[number + 1 : number + 1] = b"\1" * (len(parts) - 1)
