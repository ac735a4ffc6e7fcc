"""The contract for machines that can delete some of their data to make room (`maxmemory-policy` of Redis).

The leader decides how many bytes have to go (`group/parts/eviction.py`), and the machine chooses what goes. Its choice
is a command, which travels through the log. So all members delete the same, although each of them knows something else
about the use of the data.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterable
from typing import ClassVar

import msgspec

from raftkv.settings import DEFAULTS


class EvictionSettings(msgspec.Struct, frozen=True):
    """The fields are explained in `raftkv/settings.py`, section `redis`."""

    eviction_policy: str = DEFAULTS.redis.eviction_policy
    eviction_samples: int = DEFAULTS.redis.eviction_samples
    lfu_log_factor: int = DEFAULTS.redis.lfu_log_factor
    lfu_decay_minutes: int = DEFAULTS.redis.lfu_decay_minutes


class Deletion(msgspec.Struct, frozen=True):
    """A command that makes room.

    argv: the internal command. Every member executes it.
    freed_bytes: about how much memory it will free.
    """

    argv: list[bytes]
    freed_bytes: int


class Evictor(ABC):
    """Chooses what to delete. Nothing that it knows is a part of the replicated state."""

    version: ClassVar[int]
    """The machine version that all members need, because the deletions are commands of this version."""

    is_on: bool
    """Whether the settings allow deletions."""

    @abstractmethod
    def follow_settings(self, settings: EvictionSettings) -> None:
        """Use these settings from now on."""

    @abstractmethod
    def choose(self, wanted_bytes: int) -> Deletion | None:
        """Choose what to delete, to free about `wanted_bytes`, or less if that would be too much for one entry. Return
        None if nothing may be deleted."""

    @abstractmethod
    def data_bytes(self) -> int:
        """Estimate how much memory all data take."""

    def forget_sizes(self) -> None:  # noqa: B027
        """Much was written, so `data_bytes` must not rely on an earlier sample."""

    @abstractmethod
    def held_bytes(self) -> int:
        """Return about how much memory is no longer used by the state, but will only be free in a while. Deleting more
        would not make it free any sooner."""

    @abstractmethod
    def idle_blocks(self) -> int:
        """Return how many small objects are no data: they are left over from deleted data, or note its use. The gauge
        must not take them for data (`runtime/memory.py`)."""

    @abstractmethod
    def take_reads(self) -> list[int]:
        """Return what was read here since the last call, for `on_reads_elsewhere` of the other members."""

    def on_time(self, now_ms: int) -> None:  # noqa: B027
        """The running time, before `on_reads_elsewhere`. This member may have executed nothing for long."""

    @abstractmethod
    def on_reads_elsewhere(self, reads: Iterable[int]) -> None:
        """Another member tells what was read there in the last second."""
