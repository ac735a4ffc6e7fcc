"""The snapshots that are not pruned, because somebody is about to copy them.

A backup reads its snapshot by the index, perhaps after those of other shards. Meanwhile, a busy member with little data
takes a new one every few seconds. Nobody reports the end of a copy, so a pin expires.
"""

from typing import Final, Literal

PIN_MS: Final = 3_600_000

Reader = Literal["client", "archive"]


class Pins:
    """The pinned snapshots.

    Only the latest `count_max` pins of each reader hold, so that frequent backups cannot fill the disk.
    """

    def __init__(self, count_max: int) -> None:
        self._count_max = count_max
        self._until_ms: dict[tuple[Reader, int], int] = {}

    @property
    def indexes(self) -> frozenset[int]:
        return frozenset(index for _, index in self._until_ms)

    def add(self, reader: Reader, index: int, now_ms: int) -> None:
        self._until_ms[reader, index] = now_ms + PIN_MS
        own = [pinned for holder, pinned in self._until_ms if holder == reader]
        if len(own) > self._count_max:
            del self._until_ms[reader, min(own)]

    def expire(self, now_ms: int) -> bool:
        """Returns whether any pin has ended."""
        ended = [pin for pin, until_ms in self._until_ms.items() if until_ms <= now_ms]
        for pin in ended:
            del self._until_ms[pin]
        return bool(ended)

    def clear(self) -> None:
        self._until_ms.clear()
