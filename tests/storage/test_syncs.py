"""The kernel is asked to sync before anything depends on it. Other tests replace `Files`, so these observe `os`."""

import os
import stat
from contextlib import closing
from pathlib import Path

import pytest

from raftkv.storage.files import Files
from raftkv.storage.interface import HardState, Write
from tests.storage.disks import one, open_wal
from tests.storage.snapshots import open_store, raw, receive, take


class PageCache:
    """Knows which data and which names a power cut could lose."""

    def __init__(self, monkeypatch, root: Path) -> None:
        self._root = root
        self._dirty: set[int] = set()
        self._names: dict[int, dict[str, int]] = {}
        """Inode of a directory -> its names and their inodes, as of its last sync."""

        for name in ("pwritev", "fdatasync", "fsync", "rename"):
            monkeypatch.setattr(os, name, self._observed(getattr(os, name), getattr(self, f"_on_{name}")))

    @staticmethod
    def _observed(call, observer):
        def observed(*arguments):
            observer(*arguments)
            return call(*arguments)

        return observed

    def _on_pwritev(self, fd, buffers, offset, flags=0):
        if not flags & getattr(os, "RWF_DSYNC", 0):
            self._dirty.add(os.fstat(fd).st_ino)

    def _on_fdatasync(self, fd):
        self._dirty.discard(os.fstat(fd).st_ino)

    def _on_fsync(self, fd):
        self._on_fdatasync(fd)
        if stat.S_ISDIR(os.fstat(fd).st_mode):
            self._names[os.fstat(fd).st_ino] = {name: os.stat(name, dir_fd=fd).st_ino for name in os.listdir(fd)}

    def _on_rename(self, source, target):
        assert os.stat(source).st_ino not in self._dirty, f"{target} gets its name before its data is synced"
        assert not [path for path in self.unsynced() if path.endswith(".wal")], f"{target} may name a missing segment"

    def forget_syncs(self, *files: Path) -> None:
        """Take the data of these files, and all names, as not synced."""
        self._dirty.update(file.stat().st_ino for file in files)
        self._names.clear()

    def unsynced(self) -> list[str]:
        """Return the paths whose data or name could be lost. Nothing depends on the lock and on temporary files."""
        paths = [path for path in self._root.rglob("*") if path.name != "LOCK" and path.suffix != ".tmp"]
        return sorted(str(path.relative_to(self._root)) for path in paths if not self._is_durable(path))

    def _is_durable(self, path: Path) -> bool:
        inode = path.stat().st_ino
        return inode not in self._dirty and self._names.get(path.parent.stat().st_ino, {}).get(path.name) == inode


@pytest.fixture
def cache(monkeypatch, tmp_path):
    return PageCache(monkeypatch, tmp_path)


@pytest.mark.parametrize("file_system", ["ext4", "fuse"], ids=["dsync", "write then sync"])
def test_entries_and_votes_are_synced_when_append_returns(cache, tmp_path, monkeypatch, file_system):
    monkeypatch.setattr(Files, "_file_system", lambda *_: file_system)
    with closing(open_wal(tmp_path / "data/log", fsync=True)) as wal:
        assert cache.unsynced() == []
        for index in range(1, 12):
            wal.append([Write(HardState(index, 2), [])])
            assert cache.unsynced() == [], "the vote"
            wal.append([one(index, data=b"x" * 700)])
            assert cache.unsynced() == [], "the entry"
    assert len(list(tmp_path.rglob("*.wal"))) > 1


def test_snapshots_are_synced_when_they_are_finished(cache, tmp_path):
    own, other = (open_store(tmp_path / name, fsync=True) for name in ("own", "other"))
    info = take(own, 5)
    assert cache.unsynced() == []
    receive(other, 5, 1, raw(own, info))
    assert cache.unsynced() == []


def test_a_start_syncs_what_the_previous_process_has_left_in_the_cache(cache, tmp_path):
    with closing(open_wal(tmp_path / "log", fsync=True)) as wal:
        wal.append([one(1)])
    take(open_store(tmp_path, fsync=True), 1)
    cache.forget_syncs(*tmp_path.rglob("*.wal"), *tmp_path.rglob("*.snap"))
    open_wal(tmp_path / "log", fsync=True).close()
    open_store(tmp_path, fsync=True)
    assert cache.unsynced() == []


def test_a_small_file_is_synced_when_it_is_replaced(cache, tmp_path):
    for content in (b"old", b"new"):
        Files().replace_whole(str(tmp_path), "file", content)
        assert cache.unsynced() == []
