"""The file that names the entry which a member was applying when it died."""

import errno
import os
from collections.abc import Sequence
from pathlib import Path

import pytest

from raftkv.errors import StorageCorrupt
from raftkv.storage.applying import APPLYING, Deaths, check_log_end, last_finished, open_applying
from raftkv.storage.files import Buffer, Files

NONE = Deaths(0, 0, 0)


class FileSystem(Files):
    """Of this type. While `is_full`, it takes no write."""

    def __init__(self, kind: str) -> None:
        self.kind, self.is_full = kind, False

    def _file_system(self, fd: int) -> str:
        return self.kind

    def _pwritev(self, fd: int, buffers: Sequence[Buffer], offset: int, flags: int) -> None:
        if self.is_full:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        super()._pwritev(fd, buffers, offset, flags)


def live(directory: Path, index: int, term: int = 1) -> Deaths:
    """Start a member that dies while it applies this entry. Return the earlier deaths that it has found."""
    applying, deaths = open_applying(Files(), str(directory))
    applying.begin(index, term)
    applying.close()
    return deaths


def test_deaths_at_the_same_entry_are_counted(tmp_path: Path) -> None:
    assert [live(tmp_path, 7) for _ in range(4)] == [NONE, Deaths(7, 1, 1), Deaths(7, 1, 2), Deaths(7, 1, 3)]


def test_another_entry_or_a_clean_end_resets_the_count(tmp_path: Path) -> None:
    found = [live(tmp_path, index, term) for index, term in [(7, 1), (7, 1), (8, 1), (8, 2), (0, 0), (8, 2), (8, 2)]]
    assert [deaths.count for deaths in found] == [0, 1, 2, 1, 1, 0, 1]


@pytest.mark.parametrize("kind", ["ext4", "btrfs", ""])
def test_a_full_disk_does_not_end_the_member(tmp_path: Path, kind: str) -> None:
    """On btrfs, a write to a mapped file needs space, and otherwise kills the process."""
    files = FileSystem(kind)
    for was_full in (False, True):
        files.is_full = was_full
        applying, _ = open_applying(files, str(tmp_path))
        assert isinstance(applying._memory, memoryview) == (kind == "ext4" and not was_full)
        applying.begin(7, 1)
        files.is_full = False
        applying.begin(8, 1)
        assert applying.index == 8
        applying.close()
        assert open_applying(files, str(tmp_path))[1].index == 8


def test_an_incomplete_file_counts_as_no_death(tmp_path: Path) -> None:
    live(tmp_path, 7)
    (tmp_path / APPLYING).write_bytes(b"\x07")
    assert live(tmp_path, 0) == Deaths(7, 0, 1)
    assert live(tmp_path, 0) == NONE


def test_a_damaged_file_counts_as_no_death(tmp_path: Path) -> None:
    """Once, a member could not start with such a file."""
    (tmp_path / APPLYING).write_bytes(b"\xff" * 40)
    assert [live(tmp_path, 7), live(tmp_path, 7)] == [NONE, Deaths(7, 1, 1)]


def test_a_log_that_has_lost_its_end_is_refused(tmp_path: Path) -> None:
    directory = str(tmp_path)
    applying, _ = open_applying(Files(), directory)
    check_log_end(applying, 0, directory)
    applying.end(7)
    applying, _ = open_applying(Files(), directory)
    check_log_end(applying, 7, directory)
    with pytest.raises(StorageCorrupt, match="ends at entry 6, but the disk had all entries up to 7"):
        check_log_end(applying, 6, directory)


def test_files_of_older_versions_and_damaged_ones_forbid_nothing(tmp_path: Path) -> None:
    for content in (bytes(40), b"\xff" * 48):
        (tmp_path / APPLYING).write_bytes(content)
        check_log_end(open_applying(Files(), str(tmp_path))[0], 0, str(tmp_path))


def test_a_replay_does_not_hide_that_an_entry_was_finished(tmp_path: Path) -> None:
    files, directory = Files(), str(tmp_path)
    assert last_finished(files, directory) is None
    applying, _ = open_applying(files, directory)
    applying.begin(7, 1)
    assert last_finished(files, directory) == 6
    applying.end(6, 7)  # this member's disk is behind
    assert last_finished(files, directory) == 7
    applying.begin(9, 1)
    applying, _ = open_applying(files, directory)
    applying.end(2, 2)
    applying.begin(7, 1)
    assert last_finished(files, directory) == 8
    (tmp_path / APPLYING).write_bytes(b"\xff" * 56)
    assert last_finished(files, directory) is None
