"""The simulated disk of a member. A write becomes durable after a delay, or never.

It works like the real disk thread: all writes that are waiting are written as one batch with one sync, and writes that
arrive meanwhile form the next batch. Faults:

  slow          a sync takes `slow_factor` times as long
  hung          no sync ends until `release`
  crash         a random part of the current batch, from its beginning, is durable; everything after that is lost
  failing sync  the same, and the member stops at once

The disk also remembers everything that was ever durable, because the invariant "durable before promised" needs it.
`entries` always begins at index 1, even when the member's log has been compacted.
"""

from collections.abc import Callable
from dataclasses import dataclass
from random import Random

from raftkv.raft.messages import Entry, HardState
from raftkv.storage.interface import LogPosition, Write
from raftkv.storage.memory import MemoryLogStore
from tests.simulator.schedule import Schedule


@dataclass
class Disk:
    """`sync_us`: shortest and longest time of a sync. `committed`: the entries that the cluster has committed; an
    installed snapshot stands for them. `on_synced(sequence)` is called after a sync, `on_failed()` when one fails."""

    _schedule: Schedule
    _random: Random
    _sync_us: tuple[int, int]
    _committed: list[Entry]
    _on_synced: Callable[[int], None]
    _on_failed: Callable[[], None]

    def __post_init__(self) -> None:
        self.slow_factor = 1
        self.fails_next = False
        self.hangs = self._is_held = False
        self._sync_began_us = self._sync_ends_us = 0
        self.last_sync_us = 0
        self.store = MemoryLogStore()
        self.hard_state = HardState()
        self.snapshot_position: LogPosition = (0, 0)
        self.entries: list[Entry] = []
        """The durable entries, from index 1 on."""
        self.ever_durable: set[tuple[int, int]] = set()
        """(index, term) of every entry that was ever durable here."""
        self.lost: set[tuple[int, int]] = set()
        """(index, term) of the entries that were here when `lose_data` was called."""
        self.votes: dict[int, int] = {}
        """Term -> the vote in this term that became durable."""
        self._waiting: list[tuple[int, Write]] = []
        self._in_flight: list[tuple[int, Write]] = []
        self._incarnation = 0

    def submit(self, sequence: int, write: Write) -> None:
        """Write `write` to the disk. `on_synced(sequence)` is called when it is durable."""
        self._waiting.append((sequence, write))
        if not self._in_flight:
            self._start()

    def crash(self) -> None:
        """The process has ended. A random part of the current batch, from its beginning, becomes durable."""
        survivors = self._random.randint(0, len(self._in_flight))
        for _, write in self._in_flight[:survivors]:
            self._make_durable(write)
        self._waiting, self._in_flight = [], []
        self._incarnation += 1
        self.fails_next = self._is_held = False

    def release(self) -> None:
        """The disk stops hanging."""
        self.hangs = False
        if self._is_held:
            self._is_held = False
            self._finish(self._incarnation)

    def lose_data(self) -> None:
        """The process has ended, and somebody has emptied its directory."""
        self.lost |= {(entry.index, entry.term) for entry in self.entries}
        self.hard_state, self.snapshot_position, self.entries = HardState(), (0, 0), []

    def reopen(self) -> MemoryLogStore:
        """Return the log store that a restarted process finds on this disk."""
        snapshot_position = None if self.snapshot_position == (0, 0) else self.snapshot_position
        self.store = MemoryLogStore(
            [Write(self.hard_state, self.entries[self.snapshot_position[0] :], snapshot_position)]
        )
        return self.store

    def has(self, index: int, term: int) -> bool:
        """Return whether the entry is durable here."""
        return index <= len(self.entries) and self.entries[index - 1].term == term

    def sync_left_us(self) -> int:
        """Return how long the current sync will still take. One that began on a slow disk stays slow."""
        return max(0, self._sync_ends_us - self._schedule.now_us) if self._in_flight else 0

    def sync_age_us(self) -> int:
        return self._schedule.now_us - self._sync_began_us if self._in_flight else 0

    def _start(self) -> None:
        self._in_flight, self._waiting = self._waiting, []
        delay_us = self._random.randint(*self._sync_us) * self.slow_factor
        self._sync_began_us = self._schedule.now_us
        self._sync_ends_us = self._schedule.now_us + delay_us
        self._schedule.after(delay_us, self._finish, self._incarnation)

    def _finish(self, incarnation: int) -> None:
        if incarnation != self._incarnation:
            return
        if self.hangs:
            self._is_held = True
            return
        if self.fails_next:
            self._on_failed()
            return
        for _, write in self._in_flight:
            self._make_durable(write)
        sequence = self._in_flight[-1][0]
        self._in_flight, self.last_sync_us = [], self.sync_age_us()
        self._on_synced(sequence)
        if self._waiting:
            self._start()

    def _make_durable(self, write: Write) -> None:
        self.store.append([write])
        if write.hard_state is not None:
            self.hard_state = write.hard_state
            if write.hard_state.vote:
                self.votes[write.hard_state.term] = write.hard_state.vote
        if write.snapshot_position is not None:
            self.snapshot_position = write.snapshot_position
            if not self.has(*write.snapshot_position):
                self.entries = self._committed[: write.snapshot_position[0]]
                self.ever_durable.update((entry.index, entry.term) for entry in self.entries)
        if write.entries:
            self.entries[write.entries[0].index - 1 :] = write.entries
            self.ever_durable.update((entry.index, entry.term) for entry in write.entries)
