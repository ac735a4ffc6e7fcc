"""How long this member's syncs take. The leader compares that with its followers' (`announcer.py`)."""

from __future__ import annotations

from typing import Final

from raftkv.machine.meter import DISK_SYNC, Meter
from raftkv.raft.node import Node

SYNCS_PER_MEAN: Final = 4


class DiskSpeed:
    """The moving average of the times that the disk thread measures."""

    def __init__(self, node: Node, meter: Meter) -> None:
        self._node = node
        self._meter = meter
        self._mean_us = 0

    def on_measured(self, duration_ns: int) -> None:
        """One append to the log, with its sync, has taken this long."""
        self._mean_us += (duration_ns // 1000 - self._mean_us) // SYNCS_PER_MEAN
        self._meter.note_duration(DISK_SYNC, duration_ns)

    @property
    def sync_us(self) -> int:
        """The time of a sync, also while one does not end. A disk write waits for up to two of them."""
        return max(self._mean_us, 1000 * self._node.awaited_write_age_ms // 2)
