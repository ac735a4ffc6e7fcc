"""Data directories: with which of them no member may start, and how one is set aside."""

import errno
from pathlib import Path

import pytest

from raftkv.datadir import data_directory, origin, token
from raftkv.datadir.data_directory import check_has_log, content, set_aside
from raftkv.errors import Removed, StorageCorrupt
from raftkv.storage.files import Files
from raftkv.storage.interface import SnapshotMeta
from raftkv.storage.snapshots import SnapshotFiles
from tests.storage.disks import OWNER, open_wal


def test_snapshots_without_a_log(tmp_path: Path) -> None:
    """Such a member once started, and had forgotten its votes and the newest entries."""
    check_has_log(Files(), str(tmp_path))
    open_wal(tmp_path).close()
    snapshots = SnapshotFiles(str(tmp_path), cluster_id=OWNER["cluster_id"], machine=OWNER["machine"])
    snapshots.create(SnapshotMeta(7, 2, 0, b"", OWNER["machine"], 1, OWNER["cluster_id"])).finish()
    check_has_log(Files(), str(tmp_path))
    for path in [tmp_path / "IDENTITY", *tmp_path.glob("*.wal")]:
        path.unlink()
    with pytest.raises(StorageCorrupt, match="the log is missing, although there are snapshots"):
        check_has_log(Files(), str(tmp_path))


class Crashing(Files):
    def __init__(self, renames: int) -> None:
        self._renames = renames

    def rename(self, source: str, target: str) -> None:
        if not self._renames:
            raise OSError(errno.EIO, "the process ends")
        self._renames -= 1
        super().rename(source, target)


@pytest.mark.parametrize("renames", [1, 2, 3])
def test_a_directory_that_is_half_set_aside_loses_its_token_and_stays_in_quarantine(
    tmp_path: Path, renames: int
) -> None:
    open_wal(tmp_path).close()
    token.load_or_store(Files(), str(tmp_path), 1)
    for name in (origin.FILE, data_directory.QUARANTINE, data_directory.JOINING):
        (tmp_path / name).touch()
    with pytest.raises(OSError, match="the process ends"):
        set_aside(Crashing(renames), str(tmp_path), 1)
    assert {origin.FILE, data_directory.QUARANTINE, data_directory.JOINING} <= {*content(Files(), str(tmp_path))}
    token.remove_if_log_is_lost(Files(), str(tmp_path))
    assert token.load_or_store(Files(), str(tmp_path), 2) == 2


def test_old_files_are_kept_elsewhere(tmp_path: Path) -> None:
    directory, files = tmp_path / "data", Files()
    (directory / "lost+found").mkdir(parents=True)
    assert set_aside(files, str(directory), 1) is None, "there is nothing"
    for now_ms in (2, 3):
        (directory / "snapshots").mkdir(parents=True)
        (directory / "IDENTITY").write_text(str(now_ms))
        kept = set_aside(files, str(directory), now_ms)
        assert kept is not None
        assert (Path(kept) / "IDENTITY").read_text() == str(now_ms)
        assert (Path(kept) / "snapshots").is_dir()
        assert content(files, str(directory)) == []


def test_a_linked_directory_stays_on_its_disk(tmp_path: Path) -> None:
    """Once, the link was renamed, and the new data came to the disk of the link."""
    disk, link = tmp_path / "disk", tmp_path / "data"
    disk.mkdir()
    link.symlink_to(disk)
    (disk / "IDENTITY").write_text("old")
    assert set_aside(Files(), str(link), 1) == f"{link}/rebuilt-1"
    assert link.is_symlink()
    assert (disk / "rebuilt-1" / "IDENTITY").read_text() == "old"


def test_a_file_that_is_no_text_counts_as_damaged(tmp_path: Path) -> None:
    for name in (origin.FILE, data_directory.REMOVED):
        (tmp_path / name).write_bytes(b'{"cluster_id": "\xff"}')
    with pytest.raises(StorageCorrupt, match="copy it from another member"):
        origin.load(Files(), str(tmp_path))
    with pytest.raises(Removed):
        data_directory.check_not_removed(Files(), str(tmp_path))
