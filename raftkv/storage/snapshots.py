"""Keeps a member's snapshots on disk, one file for each: `<data_dir>/snapshots/<index>-<term>.snap`.

A new snapshot is written under a temporary name (`unfinished_file.py`). It counts once it has its real name::

    1. write and sync    0000000000000030-00000002.snap.1.tmp
    2. rename it to      0000000000000030-00000002.snap
    3. sync the directory

Two threads use the store. The member's job thread creates, receives and removes snapshots. The event loop may call
`list` and `open` at the same time: the list is a tuple that is replaced and never changed. A finished file is never
changed either. A reader keeps its file open, so it can go on reading when the file is removed.

After an OSError only the unfinished snapshot is lost. Its file is removed, and the finished ones stay good.

The lock of the log also protects this directory.

Opening the store checks only the beginning and the end of each file (`snapshot_format.py`). The rest is checked when
the snapshot is read.
"""

import builtins
import contextlib
import errno
import itertools
import re
from collections.abc import Container, Iterable
from contextlib import closing

from raftkv.storage.directory import TEMPORARY, Owner, check_owner
from raftkv.storage.files import Files, storage_corrupt, storage_failed
from raftkv.storage.interface import (
    IncomingSnapshot,
    LogPosition,
    SnapshotInfo,
    SnapshotMeta,
    SnapshotStore,
    SnapshotWriter,
)
from raftkv.storage.snapshot_format import WILL_ASK_AGAIN, FrameEncoder, SnapshotFile
from raftkv.storage.unfinished_file import UnfinishedFile

DIRECTORY = "snapshots"

_NAME = re.compile(r"\d{16,}-\d{8,}\.snap")


def snapshot_paths(files: Files, data_dir: str) -> list[str]:
    """The files of the finished snapshots in `data_dir`, newest first. Empty if there is no such directory."""
    directory = f"{data_dir}/{DIRECTORY}"
    return [f"{directory}/{name}" for name in reversed(files.list(directory)) if _NAME.fullmatch(name)]


class SnapshotFiles(SnapshotStore):
    """The snapshots of one member on disk."""

    def __init__(
        self,
        data_dir: str,
        *,
        cluster_id: str,
        machine: str,
        fsync: bool = True,
        log_room_bytes: int = 0,
        files: Files | None = None,
    ) -> None:
        """Open the snapshots in `data_dir`.

        fsync: without it, a snapshot survives a crash of the process, but not a crash of the machine.
        log_room_bytes: a new snapshot leaves this much free on the disk, or half of the free space if that is less. A
            member with a full disk takes a snapshot to make room. If the snapshot took all the space meanwhile, the log
            could not go on, and the member would stop.

        Raises StorageCorrupt if a snapshot must not be used: it is cut, damaged at its beginning or end, or belongs to
        another cluster or state machine. Raises StorageFailed if the operating system refuses a call.
        """
        self.files, self.fsync = files or Files(), fsync
        self.directory = f"{data_dir}/{DIRECTORY}"
        self._owner = Owner(cluster_id, 0, machine)
        self._log_room_bytes = log_room_bytes
        self._infos: tuple[SnapshotInfo, ...] = ()
        self._file_numbers = itertools.count(1)
        try:
            self._open()
            if self.fsync:  # the previous process may have ended between a rename and the sync of the directory
                self.files.fsync_directory(data_dir)
                self.files.fsync_directory(self.directory)
        except OSError as error:
            raise storage_failed(str(error.filename or self.directory), 0, "opening the snapshots", error) from error

    def _open(self) -> None:
        self.files.make_directory(self.directory)
        found = []
        for name in self.files.list(self.directory):
            path = f"{self.directory}/{name}"
            if name.endswith(TEMPORARY):
                self.files.unlink(path)
            elif _NAME.fullmatch(name):
                found.append(self._check_quickly(path))
        self._infos = _newest_first(found)

    def _check_quickly(self, path: str) -> SnapshotInfo:
        with closing(SnapshotFile(self.files, path)) as file:
            self.check_meta(file, path)
            file.check_end()
            if self.fsync:
                file.sync()  # the previous process may have run without `fsync`
            return SnapshotInfo(file.meta, file.size_bytes)

    # ---- for the event loop, at any time

    def list(self) -> builtins.list[SnapshotInfo]:
        return [*self._infos]

    def is_deleted(self, info: SnapshotInfo) -> bool:
        try:
            self.files.close(self.files.open_read(self.path(_position(info))))
        except OSError as error:
            return error.errno == errno.ENOENT
        return False

    def open(self, info: SnapshotInfo) -> SnapshotFile:
        path = self.path(_position(info))
        file = SnapshotFile(self.files, path)
        if file.meta != info.meta:
            file.close()
            raise FileNotFoundError(errno.ENOENT, "another snapshot of this entry has replaced it", path)
        return file

    # ---- for the job thread

    def create(self, meta: SnapshotMeta) -> SnapshotWriter:
        return _Writer(self, meta, self._new_file((meta.index, meta.term)))

    def receive(self, index: int, term: int, size_bytes: int) -> IncomingSnapshot:
        return _Receiver(self, (index, term), size_bytes, self._new_file((index, term)))

    def prune(self, keep: int, pinned: Container[int] = ()) -> None:
        old = [info for info in self._infos[max(keep, 1) :] if info.meta.index not in pinned]
        if old:
            # The name of the newest snapshot may not be on disk yet, if the sync after its rename has failed. An older
            # one must not go before.
            self._sync_directory()
        for info in reversed(old):
            with contextlib.suppress(FileNotFoundError):
                self.files.unlink(self.path(_position(info)))
            self._infos = tuple(each for each in self._infos if each != info)

    # ---- for unfinished snapshots

    def path(self, position: LogPosition) -> str:
        index, term = position
        return f"{self.directory}/{index:016d}-{term:08d}.snap"

    def check_meta(self, file: SnapshotFile, path: str) -> None:
        """Raise StorageCorrupt if `file` is not what `path` names, or is from another cluster or state machine."""
        meta = file.meta
        check_owner(file.path, Owner(meta.cluster_id, 0, meta.machine), self._owner)
        if self.path((meta.index, meta.term)) != path:
            problem = (
                f"this is the state after entry {meta.index} of term {meta.term}, which does not belong into {path}"
            )
            raise file.corrupt(0, problem)

    def publish(self, file: UnfinishedFile, meta: SnapshotMeta) -> SnapshotInfo:
        """Give a complete file its real name, and add it to the list."""
        info = SnapshotInfo(meta, file.size)
        file.rename(self.path(_position(info)))
        try:
            self._sync_directory()
        finally:
            # Also after an error: the file has its name, and has replaced an older one with this name.
            others = [each for each in self._infos if _position(each) != _position(info)]
            self._infos = _newest_first([info, *others])
        return info

    def _new_file(self, position: LogPosition) -> UnfinishedFile:
        self.files.make_directory(self.directory)  # if somebody has deleted it, only a snapshot can rescue the data
        path = f"{self.path(position)}.{next(self._file_numbers)}{TEMPORARY}"
        free_bytes, _ = self.files.free_and_total_bytes(self.directory)
        keep_free_bytes = min(self._log_room_bytes, free_bytes // 2)
        return UnfinishedFile(self.files, path, fsync=self.fsync, keep_free_bytes=keep_free_bytes)

    def _sync_directory(self) -> None:
        if self.fsync:
            self.files.fsync_directory(self.directory)


def _position(info: SnapshotInfo) -> LogPosition:
    return info.meta.index, info.meta.term


def _newest_first(infos: Iterable[SnapshotInfo]) -> tuple[SnapshotInfo, ...]:
    return tuple(sorted(infos, key=_position, reverse=True))


class _Writer(SnapshotWriter):
    def __init__(self, store: SnapshotFiles, meta: SnapshotMeta, file: UnfinishedFile) -> None:
        self._store, self._meta, self._file = store, meta, file
        self._encoder = FrameEncoder(meta)
        file.append(self._encoder.header)

    def write(self, kind: int, data: bytes) -> None:
        self._file.append(self._encoder.encode_frame(kind, data))
        self._file.append(data)

    def finish(self) -> SnapshotInfo:
        self._file.append(self._encoder.encode_end())
        return self._store.publish(self._file, self._meta)

    def abandon(self) -> None:
        self._file.remove()


class _Receiver(IncomingSnapshot):
    def __init__(self, store: SnapshotFiles, position: LogPosition, size_bytes: int, file: UnfinishedFile) -> None:
        self._store, self._position, self._size_bytes, self._file = store, position, size_bytes, file

    @property
    def offset(self) -> int:
        return self._file.size

    def write(self, data: bytes) -> None:
        with self._file.removed_on_error():
            self._check_size(self.offset + len(data) <= self._size_bytes, len(data))
        self._file.append(data)

    def finish(self) -> SnapshotInfo:
        with self._file.removed_on_error():
            self._check_size(self.offset == self._size_bytes, 0)
            self._file.write_out()
            with closing(SnapshotFile(self._store.files, self._file.path, WILL_ASK_AGAIN)) as written:
                self._store.check_meta(written, self._store.path(self._position))
                written.verify()
        return self._store.publish(self._file, written.meta)

    def abandon(self) -> None:
        self._file.remove()

    def _check_size(self, is_right: bool, more_bytes: int) -> None:
        if not is_right:
            problem = f"{self.offset + more_bytes} bytes have come, {self._size_bytes} were announced"
            raise storage_corrupt(self._file.path, self.offset, problem, WILL_ASK_AGAIN)
