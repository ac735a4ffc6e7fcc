"""Entries of the log that members skip because an operator has decided so (`raftkv recover --without-entry`).

This is needed when every member that applies the entry crashes. The entry stays in the log, but members apply it as if
it had no commands; only its time counts. The file SKIPPED of the data directory lists these entries by index and term.
An entry with the same index and another term is another entry, and is applied.

All members must skip the same entries; otherwise their states differ. So members compare their lists in the handshake,
and have no link until the lists agree:

  - A member whose log does not have the entry yet copies it to its own list. This happens when a member joins,
    comes back after a long time, or has lost its data.
  - A member whose log has the entry may already have applied it. It is refused. The error names the command that
    the operator has to run.
"""

from collections.abc import Sequence

import msgspec

from raftkv.errors import StorageCorrupt
from raftkv.raft.log import Log
from raftkv.storage.files import Files
from raftkv.storage.interface import LogPosition

FILE = "SKIPPED"
TAKEN_OVER_MAX = 1000
"""An operator skips one or two entries. This limit keeps a faulty member from filling the disk with its list."""


class SkippedEntry(msgspec.Struct, frozen=True):
    """The record of one skipped entry.

    `commands`: the entry's commands as text (`machine/summary.py`). `reason`: who decided to skip it, when and
    why.
    """

    index: int
    term: int
    commands: list[str] = []
    reason: str = ""


class SkippedEntries:
    """The entries that one member skips. `data_dir` is None for a member that keeps nothing on disk."""

    def __init__(self, files: Files, data_dir: str | None) -> None:
        """Raises StorageCorrupt when the file SKIPPED cannot be read."""
        self._files, self._data_dir = files, data_dir
        self._records = {each.index: each for each in _load(files, data_dir)}
        self.terms: dict[int, int] = {each.index: each.term for each in self._records.values()}
        """Index -> term. The replica reads this mapping, so a new entry takes effect at once."""

    @property
    def positions(self) -> list[LogPosition]:
        return sorted(self.terms.items())

    def add(self, *entries: SkippedEntry) -> None:
        """Skip these entries from now on. Durable on return. Raises OSError."""
        records = self._records | {each.index: each for each in entries}
        if self._data_dir is not None:
            self._files.replace_whole(self._data_dir, FILE, msgspec.json.encode(list(records.values())) + b"\n")
        self._records = records
        self.terms.update((each.index, each.term) for each in entries)

    def take_over(self, positions: Sequence[LogPosition], log: Log) -> bool:
        """Skip the entries that another member skips, except those that `log` may already have. Returns whether there
        was a new one. Raises OSError."""
        new = [(index, term) for index, term in positions if self.terms.get(index, 0) < term]
        missing = [(index, term) for index, term in new if not _may_have(log, index, term)]
        taken = missing[: max(0, TAKEN_OVER_MAX - len(self.terms))]
        if taken:
            self.add(*(SkippedEntry(index, term, reason="taken over from another member") for index, term in taken))
        return bool(taken)

    def disagreement(self, own_id: int, peer_id: int, theirs: Sequence[LogPosition]) -> str | None:
        """Explain why this member must not work with `peer_id`, which skips the entries `theirs`. None: both skip the
        same entries."""
        for index, term in sorted({*theirs} ^ {*self.positions}):
            skipping, other = (peer_id, own_id) if (index, term) in theirs else (own_id, peer_id)
            return (
                f"member {skipping} skips entry {index} of term {term}, member {other} does not: stop member"
                f" {other}, run `raftkv recover DIR --without-entry {index}` for its data, and start it again"
            )
        return None


def _load(files: Files, data_dir: str | None) -> list[SkippedEntry]:
    if data_dir is None:
        return []
    try:
        return files.read_json(data_dir, FILE, list[SkippedEntry]) or []
    except ValueError as error:
        problem = f"{data_dir}/{FILE}: unreadable ({error})"
        raise StorageCorrupt(f"{problem}. What to do: copy it from another member") from error


def _may_have(log: Log, index: int, term: int) -> bool:
    """Return whether the log has the entry, or whether the snapshot before the log may include it."""
    return index <= log.snapshot_index or log.has(index, term)


def how_to_skip(index: int) -> str:
    """Tell an operator what to do about an entry at which members crash."""
    return (
        f"If a newer version does not help, skip the entry: stop all members, run `raftkv recover DIR --without-entry"
        f" {index}` for each member's data directory, and start them again"
    )
