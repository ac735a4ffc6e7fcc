"""The optional interface for eviction (`maxmemory-policy`).

The leader decides how many bytes to free (`replica/parts/eviction.py`), and its machine chooses the data. The choice is
replicated as a command, so all members evict the same data although their access statistics differ.
"""

from abc import ABC, abstractmethod
from collections.abc import Iterable
from typing import ClassVar, Final

import msgspec

from raftkv.settings import DEFAULTS

__all__ = ["Deletion", "EvictionSettings", "Evictor"]

KEPT_FREE: Final = 32
"""One part in this many of the memory for data is kept free, because memory is measured only ten times a second."""


class EvictionSettings(msgspec.Struct, frozen=True):
    """The fields are explained in `raftkv/settings.py`, section `redis`."""

    eviction_policy: str = DEFAULTS.redis.eviction_policy
    eviction_samples: int = DEFAULTS.redis.eviction_samples
    lfu_log_factor: int = DEFAULTS.redis.lfu_log_factor
    lfu_decay_minutes: int = DEFAULTS.redis.lfu_decay_minutes


class Deletion(msgspec.Struct, frozen=True):
    """A command that evicts data.

    argv: the internal command. Every member executes it.
    freed_bytes: about how much memory it will free.
    """

    argv: list[bytes]
    freed_bytes: int


class Evictor(ABC):
    """Chooses what to evict. Its own state is not replicated."""

    version: ClassVar[int]
    """The machine version that all members need, because the deletions are commands of this version."""

    is_on: bool
    """Whether eviction is enabled."""

    @abstractmethod
    def follow_settings(self, settings: EvictionSettings) -> None:
        """Use these settings from now on."""

    @abstractmethod
    def choose(self, wanted_bytes: int) -> Deletion | None:
        """Choose data that frees about `wanted_bytes`, or as much as fits into one entry. Return None if nothing is
        eligible."""

    @abstractmethod
    def data_bytes(self) -> int:
        """Estimate how much memory all data take."""

    def forget_sizes(self) -> None:  # noqa: B027
        """Discard the sample behind `data_bytes`, because heavy writes have outdated it."""

    @abstractmethod
    def held_bytes(self) -> int:
        """Estimate the memory that is waiting to be freed. Further eviction would not release it sooner."""

    @abstractmethod
    def idle_blocks(self) -> int:
        """Count the small objects that await freeing or hold access statistics, so that `runtime/memory.py` does not
        count them as data."""

    @abstractmethod
    def take_reads(self) -> list[int]:
        """Return what was read here since the last call, for `on_reads_elsewhere` of the other members."""

    def on_time(self, now_ms: int) -> None:  # noqa: B027
        """Update the running time before `on_reads_elsewhere`, because this member may have been idle."""

    @abstractmethod
    def on_reads_elsewhere(self, reads: Iterable[int]) -> None:
        """Record the reads that another member served in the last second."""
