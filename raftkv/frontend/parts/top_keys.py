"""Finds this member's hot and big keys, for RAFT.TOPKEYS. Nothing is measured between two such commands.

Hot keys are sampled where the machine executes commands, so clients keep their fast path, and the load appears on the
shard that owns the key. Big keys are found by a scan that takes a short slice of each tick.
"""

import heapq
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import islice
from typing import Final, NamedTuple

from raftkv.commands.command import Command
from raftkv.commands.keys import hash_slot, keys_of
from raftkv.frontend.part import FrontendPart, PartClient
from raftkv.frontend.parts.usage import COUNTED_KEYS_MAX, KEY_BYTES_MAX
from raftkv.machine.inspection import KeySize
from raftkv.machine.meter import Meter
from raftkv.runtime.member import Member

SAMPLES_MAX: Final = 16
"""How many commands of a batch or transaction, and how many keys of a command, are sampled."""

SLICE_NS: Final = 3_000_000
SLICE_PAGES_MAX: Final = 64

_GOLDEN_RATIO: Final = 0.6180339887498949

MayRead = Callable[[int, bytes], bool]
"""(database, key) -> whether the user who asks may read this key."""


class KeyName(NamedTuple):
    """A key as RAFT.TOPKEYS reports it. name: at most KEY_BYTES_MAX bytes. slot: that of the whole name."""

    db: int
    name: bytes
    slot: int

    @classmethod
    def of(cls, db: int, key: bytes) -> KeyName:
        return cls(db, key[:KEY_BYTES_MAX], hash_slot(key))


class KeySampler:
    """Samples executed commands to find hot keys.

    accesses: the estimated number of reads and writes of each key. logged: the part of them in log entries, which
    every member of the shard executes.
    """

    def __init__(self, find: Callable[[list[bytes]], Command | None], may_read: MayRead) -> None:
        self.accesses: Counter[KeyName] = Counter()
        self.logged: Counter[KeyName] = Counter()
        self._find = find
        self._may_read = may_read
        self._phase = 0.0

    def on_batch(self, commands: Sequence[list[bytes]], databases: Mapping[int, int], is_entry: bool) -> None:
        for position, weight in self._sample(len(commands), 1):
            self._count(commands[position], databases.get(position, 0), weight, is_entry)
        if len(self.accesses) >= COUNTED_KEYS_MAX:
            self.accesses = Counter(dict(self.accesses.most_common(COUNTED_KEYS_MAX // 2)))
            self.logged &= self.accesses

    def _count(self, argv: list[bytes], db: int, weight: int, is_entry: bool) -> None:
        spec = self._find(argv)
        if spec is None or spec.group == "scripting" or not spec.takes(len(argv)):  # a script reports its calls
            return
        keys = keys_of(spec, argv) or []
        for position, key_weight in self._sample(len(keys), weight):
            key, flags = keys[position]
            if "not_key" in flags or not self._may_read(db, key):
                continue
            name = KeyName.of(db, key)
            self.accesses[name] += key_weight
            if is_entry:
                self.logged[name] += key_weight

    def _sample(self, length: int, weight: int) -> Iterator[tuple[int, int]]:
        """Divide `length` items into strata, and yield a position and the weight of each. The offset varies, because a
        fixed stride would always hit the same command of a repeated pipeline."""
        stride = max(1, -(-length // SAMPLES_MAX))
        for start in range(0, length, stride):
            size = min(stride, length - start)
            if size > 1:
                self._phase = (self._phase + _GOLDEN_RATIO) % 1
            yield start + int(self._phase * size), weight * size


class BigKeyScan:
    """Scans the keys in slices to find the largest. largest: a heap of (bytes, key, type)."""

    def __init__(self, pages: Iterator[list[KeySize]], count: int, may_read: MayRead) -> None:
        self.largest: list[tuple[int, KeyName, str]] = []
        self.scanned = 0
        self.is_complete = False
        self._pages = pages
        self._count = count
        self._may_read = may_read

    def scan_slice(self, meter: Meter) -> None:
        began_ns = meter.begin_long()
        pages = 0
        for page in islice(self._pages, SLICE_PAGES_MAX):
            pages += 1
            self._rank(page)
            if meter.taken_ns(began_ns) >= SLICE_NS:
                return
        self.is_complete = pages < SLICE_PAGES_MAX

    def _rank(self, page: list[KeySize]) -> None:
        self.scanned += len(page)
        largest = self.largest
        for db, key, type_name, size_bytes in page:
            is_full = len(largest) == self._count
            if is_full and size_bytes <= largest[0][0]:
                continue
            if self._may_read(db, key):
                add = heapq.heapreplace if is_full else heapq.heappush
                add(largest, (size_bytes, KeyName.of(db, key), type_name))


class TopKeys(FrontendPart[PartClient]):
    """A member samples for one `client` at a time, which bounds the cost."""

    def __init__(self, member: Member) -> None:
        super().__init__(member)
        self.client: PartClient | None = None

    def start(self, client: PartClient, sampler: KeySampler) -> None:
        self.client = client
        self.member.meter.key_sampler = sampler.on_batch

    def stop(self) -> None:
        self.client = self.member.meter.key_sampler = None

    def on_closed(self, client: PartClient) -> None:
        if client is self.client:
            self.stop()
