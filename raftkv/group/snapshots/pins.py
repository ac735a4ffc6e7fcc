"""The snapshots that are not pruned, because somebody is about to copy them.

A backup reads its snapshot by the index, perhaps after those of other shards. Meanwhile, a busy member with little data
takes a new one every few seconds. Nobody reports the end of a copy, so a pin expires.
"""

from __future__ import annotations

from typing import Final

PIN_MS: Final = 3_600_000


class Pins:
    """Only the latest `count_max` pins hold, so that frequent backups cannot fill the disk."""

    def __init__(self, count_max: int) -> None:
        self._count_max = count_max
        self._until_ms: dict[int, int] = {}

    @property
    def indexes(self) -> frozenset[int]:
        return frozenset(self._until_ms)

    def add(self, index: int, now_ms: int) -> None:
        self._until_ms[index] = now_ms + PIN_MS
        if len(self._until_ms) > self._count_max:
            del self._until_ms[min(self._until_ms)]

    def expire(self, now_ms: int) -> bool:
        """Returns whether any pin has ended."""
        ended = [index for index, until_ms in self._until_ms.items() if until_ms <= now_ms]
        for index in ended:
            del self._until_ms[index]
        return bool(ended)

    def clear(self) -> None:
        self._until_ms.clear()
