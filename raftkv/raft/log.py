"""The replicated log of one member: positions, terms, and the newest entries in memory.

::

    0 <= snapshot <= applied <= commit <= last          synced <= last

``snapshot``  Everything up to here is in a snapshot, and no longer in the log (compaction; paper, section 7).
``applied``   The state machine has executed everything up to here. `replica/state.py` keeps this position.
``commit``    A quorum has everything up to here on disk. It can never change again.
``synced``    This member's own disk has everything up to here. A follower's commit index may be ahead of it for a
  moment.
``last``      The newest entry that this member knows. It may be only in memory.

The terms of all entries from the snapshot on are known without reading the disk. They are kept as runs, `(first index,
term)`, one run for each leadership: a few dozen numbers for millions of entries. The first run begins with the last
entry of the snapshot, whose term is still needed.

Only the newest entries are in memory (the *tail*). `read_stored` reads older ones from the disk. It must return what
was synced, and nothing else, so that the core stays deterministic.
"""

from bisect import bisect_right
from collections.abc import Callable, Sequence

from raftkv.errors import BrokenInvariant
from raftkv.raft.messages import Entry

ENTRY_OVERHEAD_BYTES = 160
"""What one entry costs in memory beside its data, so that a million empty ones are not counted as nothing."""

ReadStored = Callable[[int, int, int], list[Entry]]


def _nothing_stored(first: int, last: int, _bytes_max: int) -> list[Entry]:
    raise BrokenInvariant(f"entries {first}..{last} are neither in memory nor stored")


class Log:
    def __init__(
        self,
        *,
        snapshot_position: tuple[int, int] = (0, 0),
        last_index: int = 0,
        terms: Sequence[tuple[int, int]] = (),
        commit: int = 0,
        read_stored: ReadStored = _nothing_stored,
        cache_bytes_max: int = 16 * 1024 * 1024,
    ) -> None:
        """Start with what the log store has recovered. Everything is synced, and nothing is in memory.

        snapshot_position: index and term of the last entry that is only in the snapshot.
        last_index, terms: the last entry, and the runs of terms, of the entries after that position.
        """
        self.snapshot_index, self.snapshot_term = snapshot_position
        if terms and terms[0][1] == self.snapshot_term:
            terms = terms[1:]  # this run began before the snapshot ended
        self.last_index = max(last_index, self.snapshot_index)
        self.last_term = terms[-1][1] if terms else self.snapshot_term
        self.commit = max(min(commit, last_index), self.snapshot_index)
        self.synced = self.last_index
        self._run_starts = [self.snapshot_index, *(first for first, _ in terms)]
        self._run_terms = [self.snapshot_term, *(term for _, term in terms)]
        self._tail: list[Entry] = []
        self._tail_first = self.last_index + 1
        self._tail_bytes = 0
        self.cache_bytes_max = cache_bytes_max
        self._read_stored = read_stored

    def check(self) -> None:
        """Raise BrokenInvariant if the positions are out of order. Called when `commit` or `synced` advances."""
        if not (self.snapshot_index <= self.commit <= self.last_index and self.synced <= self.last_index):
            places = (
                f"snapshot {self.snapshot_index}, commit {self.commit}, synced {self.synced}, last {self.last_index}"
            )
            raise BrokenInvariant(f"positions in the log are out of order: {places}")

    @property
    def memory_first(self) -> int:
        """The oldest entry that is in memory."""
        return self._tail_first

    @property
    def first_index(self) -> int:
        """The oldest entry that the log can still have."""
        return self.snapshot_index + 1

    def term(self, index: int) -> int:
        """The term of the entry at `index`, which lies between the snapshot and `last_index`. 0 for index 0."""
        if index == self.last_index:
            return self.last_term
        if index < self.snapshot_index:
            raise BrokenInvariant(f"the term of {index} is forgotten, the log begins after {self.snapshot_index}")
        return self._run_terms[bisect_right(self._run_starts, index) - 1]

    def first_of_term_at(self, index: int) -> int:
        """The first entry with the same term as the entry at `index`. Not before the snapshot."""
        return self._run_starts[bisect_right(self._run_starts, index) - 1]

    def has(self, index: int, term: int) -> bool:
        """Whether the entry at `index` has this `term`. Then all entries before it are equal too (paper, 5.3). Entries
        before the snapshot are committed, and so equal in all logs."""
        return index < self.snapshot_index or (index <= self.last_index and self.term(index) == term)

    def is_up_to_date(self, last_index: int, last_term: int) -> bool:
        """Whether a log ending in (`last_index`, `last_term`) is at least as new as this one (paper, 5.4.1)."""
        return (last_term, last_index) >= (self.last_term, self.last_index)

    def append(self, entry: Entry) -> None:
        """Add the next entry. Its index must be `last_index` + 1 and its term not lower than the last one."""
        if entry.index != self.last_index + 1 or entry.term < self.last_term:
            raise BrokenInvariant(
                f"entry {entry.index} of term {entry.term} cannot follow {self.last_index} of term {self.last_term}"
            )
        if entry.term != self.last_term:
            self._run_starts.append(entry.index)
            self._run_terms.append(entry.term)
            self.last_term = entry.term
        self._tail.append(entry)
        self._tail_bytes += len(entry.data) + ENTRY_OVERHEAD_BYTES
        self.last_index = entry.index

    def cut_from(self, index: int) -> None:
        """Forget the entries from `index` on. They were never committed, and differ from the leader's."""
        if index <= self.commit:
            # Something is badly wrong, and going on would lose a write that a client was promised.
            raise BrokenInvariant(f"asked to cut the log from {index}, but {self.commit} is committed")
        if index < self._tail_first:
            self._tail, self._tail_first, self._tail_bytes = [], index, 0
        else:
            gone = self._tail[index - self._tail_first :]
            self._tail_bytes -= sum(len(e.data) + ENTRY_OVERHEAD_BYTES for e in gone)
            del self._tail[index - self._tail_first :]
        while self._run_starts[-1] >= index:
            self._run_starts.pop()
            self._run_terms.pop()
        self.last_index = index - 1
        self.last_term = self._run_terms[-1]
        self.synced = min(self.synced, self.last_index)

    def compact(self, index: int) -> None:
        """Forget the entries up to `index`. A snapshot has them."""
        if not self.snapshot_index <= index <= self.commit:
            raise BrokenInvariant(
                f"asked to forget up to {index}; snapshot {self.snapshot_index}, commit {self.commit}"
            )
        self.snapshot_index, self.snapshot_term = index, self.term(index)
        run = bisect_right(self._run_starts, index) - 1
        self._run_starts[: run + 1] = [index]
        del self._run_terms[:run]
        if index >= self._tail_first:
            self._drop_oldest(index + 1 - self._tail_first)

    def reset_to_snapshot(self, index: int, term: int) -> None:
        """Forget everything, and go on after a snapshot that ends with the entry (`index`, `term`). This log has
        another entry there, or none. All its committed entries are in the snapshot."""
        if index < self.commit:
            raise BrokenInvariant(f"asked to begin after {index}, but {self.commit} is committed")
        self.snapshot_index = self.last_index = self.commit = index
        self.snapshot_term = self.last_term = term
        self.synced = min(self.synced, index)
        self._run_starts, self._run_terms = [index], [term]
        self._tail, self._tail_first, self._tail_bytes = [], index + 1, 0

    def slice(self, first: int, last: int, entries_max: int, bytes_max: int) -> list[Entry]:
        """Entries from `first` to at most `last`: at least one, and otherwise within both limits. Old entries are read
        from the disk."""
        if first <= self.snapshot_index:
            raise BrokenInvariant(f"entry {first} is forgotten, the log begins after {self.snapshot_index}")
        last = min(last, first + entries_max - 1)
        if first < self._tail_first:
            return self._read_stored(first, min(last, self._tail_first - 1), bytes_max)
        start = first - self._tail_first
        entries = self._tail[start : last - self._tail_first + 1]
        total = 0
        for count, entry in enumerate(entries):
            total += len(entry.data)
            if total > bytes_max and count:
                return entries[:count]
        return entries

    @property
    def memory_bytes(self) -> int:
        """How much memory the entries take that are kept for followers."""
        return self._tail_bytes

    def trim(self, last: int) -> None:
        """Forget old entries in memory when they take more than `cache_bytes_max`, until they take half of that. Only
        entries up to `last` that are committed and synced may go."""
        if self._tail_bytes <= self.cache_bytes_max:
            return
        keep_from = min(last, self.commit, self.synced) + 1
        count, too_many_bytes = 0, self._tail_bytes - self.cache_bytes_max // 2
        for entry in self._tail:
            if entry.index >= keep_from or too_many_bytes <= 0:
                break
            too_many_bytes -= len(entry.data) + ENTRY_OVERHEAD_BYTES
            count += 1
        self._drop_oldest(count)

    def _drop_oldest(self, count: int) -> None:
        self._tail_bytes -= sum(len(e.data) + ENTRY_OVERHEAD_BYTES for e in self._tail[:count])
        del self._tail[:count]
        self._tail_first += count
