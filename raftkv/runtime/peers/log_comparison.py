"""Compares this member's log with the summary of another member's.

Raft compares entries by index and term alone. But members that have forgotten their votes can use a term twice, so the
summary has checksums. Each rule here is an invariant of Raft, which holds however old the summary is. An entry that is
compacted or unreadable proves nothing.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final
from zlib import crc32

from raftkv.errors import StorageCorrupt
from raftkv.raft.node import Node
from raftkv.raft.state import Role
from raftkv.wire.peer import EntryChecksum, LogSummary

CHECKSUM_BYTES: Final = 4096
"""Only the beginning of an entry counts. It has the leader's time and a random number."""

CHECKSUMS_MAX: Final = 64


class LogComparison:
    def __init__(self, node: Node, applied_before: int = 0) -> None:
        """`applied_before`: the last entry that an earlier incarnation has applied. The stored commit index lags."""
        self._node = node
        self._applied_before = applied_before if applied_before <= node.log.last_index else 0
        self._checksums: dict[tuple[int, int], int] = {}
        """By index and term, so that repeated handshakes do not read the disk."""

        self.summary()  # the first tick compacts all entries that the snapshot has

    @property
    def commit(self) -> int:
        return max(self._node.log.commit, self._applied_before)

    def summary(self) -> LogSummary:
        log = self._node.log
        committed = self._checksum_of(min(self.commit, log.last_index))
        return LogSummary(log.snapshot_index, committed, self._checksum_of(log.last_index))

    def contradicts(self, theirs: LogSummary) -> bool:
        node, last = self._node, theirs.last
        if node.role is Role.LEADER and last.term == node.term and last.index > node.log.last_index:
            return True  # a leader has all entries of its term
        return self._differs(theirs.committed, is_committed=True) or self._differs(last, is_committed=False)

    def _differs(self, theirs: EntryChecksum, *, is_committed: bool) -> bool:
        log = self._node.log
        if not log.snapshot_index <= theirs.index <= log.last_index:
            return False
        if log.term(theirs.index) != theirs.term:
            return is_committed and theirs.index <= self.commit
        return theirs.checksum is not None and self._checksum_of(theirs.index).checksum not in (None, theirs.checksum)

    def _checksum_of(self, index: int) -> EntryChecksum:
        log = self._node.log
        position = index, log.term(index)
        if position not in self._checksums and index > log.snapshot_index:
            if len(self._checksums) == CHECKSUMS_MAX:
                self._checksums.clear()
            with suppress(StorageCorrupt):
                [entry] = log.slice(index, index, 1, 1)
                self._checksums[position] = crc32(entry.data[:CHECKSUM_BYTES], entry.kind)
        return EntryChecksum(*position, self._checksums.get(position))
