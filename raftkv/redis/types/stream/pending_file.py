"""Pending entries in a temporary file, for the export of a large stream.

A snapshot lists them by consumer, but an RDB file first has those of the whole group, in the order of their IDs. So
they are stored as sorted runs, and merged. Memory is needed for each run, of which a consumer usually has one.
"""

import heapq
import struct
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from typing import IO, Final

from raftkv.redis.types.stream.groups import Consumer, ConsumerGroup, Pending, PendingItems

_ID_BYTES: Final = 16
_RECORD: Final = struct.Struct(f"={_ID_BYTES}sqQ")
"""The ID, the time of the delivery, and the number of deliveries."""

_READ_BYTES: Final = 16 * _RECORD.size


@dataclass(slots=True)
class _Run:
    """Entries of one consumer with ascending IDs, between two offsets of the file."""

    consumer: bytes | None
    start: int
    end: int
    last_id: int = -1


class PendingFile:
    """The pending entries of a stream's groups and consumers. All are added before any is read."""

    def __init__(self, file: IO[bytes]) -> None:
        self._file = file
        self._runs: defaultdict[ConsumerGroup | Consumer, list[_Run]] = defaultdict(list)

    def add(self, group: ConsumerGroup, consumer: Consumer, items: PendingItems) -> None:
        items = sorted(items)
        first_id, first = items[0]
        runs, start = self._runs[consumer], self._file.tell()
        if not runs or runs[-1].end != start or runs[-1].last_id > first_id:
            runs.append(_Run(first.consumer, start, start))
            self._runs[group].append(runs[-1])
        records = (_RECORD.pack(at.to_bytes(_ID_BYTES), each.delivered_ms, each.deliveries) for at, each in items)
        runs[-1].end += self._file.write(b"".join(records))
        runs[-1].last_id = items[-1][0]

    def pending_of(self, holder: ConsumerGroup | Consumer) -> tuple[int, Iterator[tuple[int, Pending]]]:
        """Return the number of its pending entries, and these in the order of their IDs."""
        runs = self._runs[holder]
        return sum(run.end - run.start for run in runs) // _RECORD.size, heapq.merge(*map(self._read, runs))

    def _read(self, run: _Run) -> Iterator[tuple[int, Pending]]:
        for offset in range(run.start, run.end, _READ_BYTES):
            self._file.seek(offset)
            data = self._file.read(min(_READ_BYTES, run.end - offset))
            for entry_id, delivered_ms, deliveries in _RECORD.iter_unpack(data):
                yield int.from_bytes(entry_id), Pending(run.consumer, delivered_ms, deliveries)
