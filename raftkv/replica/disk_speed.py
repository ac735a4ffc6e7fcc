"""How long this member's syncs take. Followers report it, so that the leader finds slow disks (`announcer.py`)."""

from typing import Final

from raftkv.machine.meter import DISK_SYNC
from raftkv.replica.part import ReplicaContext

SYNCS_PER_MEAN: Final = 4


class DiskSpeed:
    """A moving average of the durations that the disk thread measures."""

    def __init__(self, replica_context: ReplicaContext) -> None:
        self._replica_context = replica_context
        self._mean_sync_us = 0

    def on_sync_measured(self, duration_ns: int) -> None:
        self._mean_sync_us += (duration_ns // 1000 - self._mean_sync_us) // SYNCS_PER_MEAN
        self._replica_context.state.meter.note_duration(DISK_SYNC, duration_ns)

    @property
    def sync_us(self) -> int:
        """How long this member's syncs take, also while one does not end. A disk write waits for up to two of them."""
        return max(self._mean_sync_us, 1000 * self._replica_context.node.awaited_write_age_ms // 2)
