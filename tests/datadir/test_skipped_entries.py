"""Entries that are skipped: the record, what a handshake makes of it, and what an operator is told."""

from contextlib import closing
from pathlib import Path

import msgspec
import pytest

from raftkv.datadir import origin
from raftkv.datadir.origin import ClusterOrigin
from raftkv.datadir.skip_entry import SkipOperation
from raftkv.datadir.skipped_entries import TAKEN_OVER_MAX, SkippedEntries, SkippedEntry
from raftkv.errors import InvalidRequest, StorageCorrupt
from raftkv.machine.batch import Batch, LoggedOutcome
from raftkv.machine.internal_commands import exec_command
from raftkv.raft.log import Log
from raftkv.raft.messages import Entry, EntryKind, HardState
from raftkv.storage.files import Files
from tests.datadir.directories import CLUSTER, THREE, add_log, add_snapshot, no_ops

COMMANDS = [[b"SET", b"user:1", b"secret"], exec_command([[b"INCR", b"x" * 50]], {}, []), [b"RAFT.ONCE", b"7"]]


def commands(index: int, term: int) -> Entry:
    return Entry(index, term, EntryKind.COMMANDS, msgspec.msgpack.encode(Batch(1, 1, COMMANDS)))


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    add_log(tmp_path, [*no_ops(1, 3, term=3), commands(4, 3), *no_ops(5, 6, term=4)], HardState(4, 2, commit=4))
    origin.store(Files(), str(tmp_path), ClusterOrigin(CLUSTER, THREE))
    return tmp_path


def skipped(*positions: tuple[int, int]) -> SkippedEntries:
    entries = SkippedEntries(Files(), None)
    for index, term in positions:
        entries.add(SkippedEntry(index, term))
    return entries


# ---- the operator


def test_it_tells_names_keys_and_sizes_but_no_values(directory: Path) -> None:
    with closing(SkipOperation(str(directory), 4)) as skipping:
        assert skipping.entry.commands == [
            "SET user:1 (3 words, 15 bytes)",
            f"INCR {'x' * 40}... (2 words, 54 bytes)",
            "RAFT.ONCE (2 words, 10 bytes)",
        ]
        assert (skipping.is_committed, skipping.is_skipped, skipping.others) == (True, False, [2, 3])
        skipping.execute("test")
    assert SkippedEntries(Files(), str(directory)).positions == [(4, 3)]
    with closing(SkipOperation(str(directory), 4)) as skipping:
        assert skipping.is_skipped


def test_later_outcomes_must_be_given_up_too(tmp_path: Path) -> None:
    data = msgspec.msgpack.encode(Batch(1, 1, COMMANDS, outcome=LoggedOutcome(b"")))
    outcomes = [Entry(index, 3, EntryKind.COMMANDS, data) for index in (2, 3, 4)]
    add_log(tmp_path, [*no_ops(1, 1, term=3), *outcomes, *no_ops(5, 5, term=3)], HardState(3, 2, commit=4))
    origin.store(Files(), str(tmp_path), ClusterOrigin(CLUSTER, THREE))
    for last in (0, 3):
        with pytest.raises(InvalidRequest, match="--without-entry 2-4"):
            SkipOperation(str(tmp_path), 2, last)
    with closing(SkipOperation(str(tmp_path), 2, 4)) as skipping:
        skipping.execute("test")
    assert SkippedEntries(Files(), str(tmp_path)).positions == [(2, 3), (3, 3), (4, 3)]


def test_an_entry_that_may_not_be_committed_is_told_apart(directory: Path) -> None:
    with closing(SkipOperation(str(directory), 5)) as skipping:
        assert not skipping.is_committed


@pytest.mark.parametrize(("index", "reason"), [(7, "its log ends at 6"), (0, "has no entry"), (-1, "has no entry")])
def test_what_is_not_in_the_log_cannot_be_skipped(directory: Path, index: int, reason: str) -> None:
    with pytest.raises(InvalidRequest, match=reason):
        SkipOperation(str(directory), index)


def test_what_a_member_has_lived_through_is_not_the_cause(directory: Path) -> None:
    add_snapshot(directory, 5, 4)
    with pytest.raises(InvalidRequest, match="has already applied entry 4"):
        SkipOperation(str(directory), 4)


def test_a_damaged_record_stops_the_start(tmp_path: Path) -> None:
    (tmp_path / "SKIPPED").write_text("[")
    with pytest.raises(StorageCorrupt, match="copy it from another member"):
        SkippedEntries(Files(), str(tmp_path))


# ---- the handshake


def test_members_that_skip_the_same_agree() -> None:
    assert skipped((4, 3), (9, 4)).disagreement(1, 2, [(9, 4), (4, 3)]) is None


def test_the_member_that_lacks_a_record_is_named() -> None:
    """Whichever of the two looks."""
    for reason in (skipped((4, 3)).disagreement(1, 2, []), skipped().disagreement(2, 1, [(4, 3)])):
        assert reason is not None
        assert "member 2 does not: stop member 2, run `raftkv recover DIR --without-entry 4`" in reason


def test_a_faulty_member_cannot_have_records_without_end_taken_over() -> None:
    entries = skipped()
    assert entries.take_over([(index, 1) for index in range(1, TAKEN_OVER_MAX + 9)], Log())
    assert len(entries.terms) == TAKEN_OVER_MAX
    assert not entries.take_over([(TAKEN_OVER_MAX + 1, 1)], Log())


@pytest.mark.parametrize(
    ("log", "takes_over"),
    [
        (Log(), True),  # it joins, or was rebuilt
        (Log(last_index=3, terms=[(1, 3)]), True),  # it was away
        (Log(last_index=6, terms=[(1, 2)]), True),  # another entry, which was never committed
        (Log(last_index=6, terms=[(1, 3)]), False),  # it may have applied the entry
        (Log(snapshot_position=(5, 3), last_index=6, terms=[(6, 3)]), False),  # and here it surely has
    ],
)
def test_who_cannot_have_applied_the_entry_takes_the_record_over(log: Log, takes_over: bool) -> None:
    entries = skipped((2, 1))
    assert entries.take_over([(2, 1), (4, 3)], log) is takes_over
    assert entries.positions == [(2, 1), (4, 3)][: 1 + takes_over]
