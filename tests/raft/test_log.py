"""The log is compared with a simple model: a list of all entries, and the positions as numbers.

Hypothesis changes both in the same way: it appends, cuts, syncs, commits, removes old entries and restarts. The stored
part of the log is the part that was synced.
"""

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule

from raftkv.errors import BrokenInvariant
from raftkv.raft.log import ENTRY_OVERHEAD_BYTES, Log
from raftkv.raft.messages import Entry, EntryKind

CACHE_BYTES_MAX = 5 * ENTRY_OVERHEAD_BYTES
"""Room for only a few entries, so that old ones are removed from memory all the time."""


def entry(index: int, term: int, data: bytes = b"") -> Entry:
    return Entry(index, term, int(EntryKind.COMMANDS), data)


def bounded(entries: list[Entry], bytes_max: int) -> list[Entry]:
    """Return as many entries as fit, but at least one."""
    taken: list[Entry] = []
    for candidate in entries:
        if taken and sum(len(e.data) for e in [*taken, candidate]) > bytes_max:
            break
        taken.append(candidate)
    return taken


class LogBesideModel(RuleBasedStateMachine):
    def __init__(self) -> None:
        super().__init__()
        self.entries: list[Entry] = []
        self.stored: list[Entry] = []
        self.commit = self.synced = self.applied = self.snapshot_position = 0
        self.log = self.opened()

    def opened(self) -> Log:
        runs: list[tuple[int, int]] = []
        for e in self.entries[self.snapshot_position :]:
            if not runs or runs[-1][1] != e.term:
                runs.append((e.index, e.term))
        return Log(
            snapshot_position=(
                self.snapshot_position,
                self.entries[self.snapshot_position - 1].term if self.snapshot_position else 0,
            ),
            last_index=len(self.entries),
            terms=runs,
            commit=self.commit,
            read_stored=self.read_stored,
            cache_bytes_max=CACHE_BYTES_MAX,
        )

    def read_stored(self, first: int, last: int, bytes_max: int) -> list[Entry]:
        assert self.snapshot_position < first <= last <= self.synced, (
            "the log asked for entries that may not be on disk"
        )
        return bounded(self.stored[first - 1 : last], bytes_max)

    @property
    def last_term(self) -> int:
        return self.entries[-1].term if self.entries else 0

    # ---- changes

    @rule(terms_later=st.integers(0, 2), data=st.binary(max_size=40), count=st.integers(1, 4))
    def append(self, terms_later: int, data: bytes, count: int) -> None:
        term = max(1, self.last_term + terms_later)
        for _ in range(count):
            new = entry(len(self.entries) + 1, term, data)
            self.entries.append(new)
            self.log.append(new)

    @precondition(lambda self: len(self.entries) > self.commit)
    @rule(draw=st.data())
    def cut_from(self, draw: st.DataObject) -> None:
        index = draw.draw(st.integers(self.commit + 1, len(self.entries)))
        del self.entries[index - 1 :]
        self.synced = min(self.synced, len(self.entries))
        self.log.cut_from(index)

    @rule(draw=st.data())
    def sync(self, draw: st.DataObject) -> None:
        self.synced = draw.draw(st.integers(self.synced, len(self.entries)))
        self.stored = self.entries[: self.synced]
        self.log.synced = self.synced

    @rule(draw=st.data())
    def advance_commit(self, draw: st.DataObject) -> None:
        self.commit = self.log.commit = draw.draw(st.integers(self.commit, len(self.entries)))

    @rule(draw=st.data())
    def apply_and_trim(self, draw: st.DataObject) -> None:
        self.applied = draw.draw(st.integers(self.applied, self.commit))
        self.log.trim(self.applied)

    @precondition(lambda self: self.snapshot_position <= self.synced)
    @rule(draw=st.data())
    def compact(self, draw: st.DataObject) -> None:
        self.snapshot_position = draw.draw(st.integers(self.snapshot_position, min(self.commit, self.synced)))
        self.log.compact(self.snapshot_position)

    @rule(draw=st.data(), terms_later=st.integers(0, 2))
    def reset_to_snapshot(self, draw: st.DataObject, terms_later: int) -> None:
        """A snapshot replaces the log. Only the term of its last entry matters, not the other entries."""
        self.snapshot_position = draw.draw(st.integers(self.commit, self.commit + 4).filter(lambda index: index > 0))
        term = max(1, self.last_term) + terms_later
        self.entries = [entry(index, term) for index in range(1, self.snapshot_position + 1)]
        self.synced, self.commit = min(self.synced, self.snapshot_position), self.snapshot_position
        self.stored = self.entries[: self.synced]
        self.log.reset_to_snapshot(self.snapshot_position, term)

    @rule()
    def restart(self) -> None:
        """Only synced entries survive. The commit index is between the snapshot and the last entry."""
        self.synced = max(self.synced, self.snapshot_position)
        del self.entries[self.synced :]
        self.stored = list(self.entries)
        self.commit = max(min(self.commit, self.synced), self.snapshot_position)
        self.applied = 0
        self.log = self.opened()

    # ---- calls that must be refused

    @precondition(lambda self: self.commit > 0)
    @rule(draw=st.data())
    def cutting_committed_entries_is_refused(self, draw: st.DataObject) -> None:
        with pytest.raises(BrokenInvariant):
            self.log.cut_from(draw.draw(st.integers(1, self.commit)))

    @precondition(lambda self: self.snapshot_position > 0)
    @rule(draw=st.data())
    def reading_removed_entries_is_refused(self, draw: st.DataObject) -> None:
        index = draw.draw(st.integers(0, self.snapshot_position - 1))
        with pytest.raises(BrokenInvariant):
            self.log.slice(index + 1, len(self.entries), 10, 100)
        with pytest.raises(BrokenInvariant):
            self.log.term(index)

    @rule(offset=st.sampled_from([-1, 1, 5]))
    def a_gap_or_a_repetition_is_refused(self, offset: int) -> None:
        with pytest.raises(BrokenInvariant):
            self.log.append(entry(len(self.entries) + 1 + offset, max(1, self.last_term)))

    @precondition(lambda self: self.last_term > 1)
    @rule()
    def a_falling_term_is_refused(self) -> None:
        with pytest.raises(BrokenInvariant):
            self.log.append(entry(len(self.entries) + 1, self.last_term - 1))

    # ---- comparisons with the model

    @invariant()
    def positions_are_equal_and_in_order(self) -> None:
        log = self.log
        assert (log.last_index, log.last_term) == (len(self.entries), self.last_term)
        assert (log.commit, log.synced) == (self.commit, self.synced)
        log.check()

    @invariant()
    def every_term_is_known(self) -> None:
        if not self.snapshot_position:
            assert self.log.term(0) == 0
        from_base_on = self.entries[max(self.snapshot_position - 1, 0) :]
        for e in from_base_on:
            assert self.log.term(e.index) == e.term
            assert self.log.first_of_term_at(e.index) == min(x.index for x in from_base_on if x.term == e.term)

    @rule(index=st.integers(0, 30), term=st.integers(0, 6))
    def has(self, index: int, term: int) -> None:
        """`has` is true for all entries before the snapshot, because they are committed and so equal in all logs."""
        terms = [0, *(e.term for e in self.entries)]
        expected = index < self.snapshot_position or (index < len(terms) and terms[index] == term)
        assert self.log.has(index, term) == expected

    @rule(last_index=st.integers(0, 30), last_term=st.integers(0, 6))
    def is_up_to_date(self, last_index: int, last_term: int) -> None:
        if last_term == self.last_term:
            expected = last_index >= len(self.entries)
        else:
            expected = last_term > self.last_term
        assert self.log.is_up_to_date(last_index, last_term) == expected

    @precondition(lambda self: len(self.entries) > self.snapshot_position)
    @rule(draw=st.data(), entries_max=st.integers(1, 6), bytes_max=st.integers(0, 100))
    def slice(self, draw: st.DataObject, entries_max: int, bytes_max: int) -> None:
        """The slice begins with `first`, has no gap, and keeps the limits. It may be shorter where memory and disk
        meet."""
        first = draw.draw(st.integers(self.snapshot_position + 1, len(self.entries)))
        last = draw.draw(st.integers(first, len(self.entries)))
        got = self.log.slice(first, last, entries_max, bytes_max)
        most = bounded(self.entries[first - 1 : last][:entries_max], bytes_max)
        assert got
        assert got == most[: len(got)]
        assert len(got) == len(most) or got[-1].index + 1 == self.log._tail_first

    @invariant()
    def memory_is_accounted_for(self) -> None:
        assert self.log._tail_bytes == sum(len(e.data) + ENTRY_OVERHEAD_BYTES for e in self.log._tail)

    @rule()
    def trimming_everything_leaves_little(self) -> None:
        if self.applied == self.commit == self.synced == len(self.entries):
            self.log.trim(self.applied)
            assert self.log._tail_bytes <= CACHE_BYTES_MAX


TestLogBesideModel = pytest.mark.slow(LogBesideModel.TestCase)
TestLogBesideModel.settings = settings(max_examples=60, stateful_step_count=40)


def test_after_a_restart_the_commit_index_is_within_the_log() -> None:
    assert Log(last_index=3, terms=[(1, 1)], commit=9).commit == 3


def test_a_log_without_storage_cannot_read_old_entries() -> None:
    log = Log(last_index=3, terms=[(1, 1)])
    with pytest.raises(BrokenInvariant):
        log.slice(1, 3, 10, 100)


@pytest.mark.parametrize("position", ["commit", "synced"])
def test_check_reports_a_position_above_the_last_entry(position: str) -> None:
    log = Log()
    setattr(log, position, 1)
    with pytest.raises(BrokenInvariant, match=position):
        log.check()
