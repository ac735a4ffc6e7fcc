"""Any write or sync may fail. The store then stops at once, and no acknowledged data is missing afterwards."""

import errno
import os
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest

from raftkv.errors import StorageCorrupt, StorageFailed, StorageFull
from raftkv.portable.disks import find_file_system
from raftkv.raft.messages import HardState
from raftkv.storage.directory import load_identity
from raftkv.storage.files import Buffer, Files
from raftkv.storage.interface import Write
from raftkv.storage.wal import Wal
from tests.storage.disks import Dsync, FailingFiles, Model, contents, entry, one, open_wal, reopened, segments

LOAD = [
    [Write(HardState(1, 1, 0), [entry(1)])],
    [one(2, data=b"x" * 1500)],
    [one(3, data=bytes(1400)), one(4)],
    [one(3, 2, b"y" * 900)],
    [Write(HardState(2, 2, 3), [])],
    [one(4, 2, b"large" * 2000)],
    [one(5, 2)],
    [one(6, 2, b"z" * 2000)],
]
"""These writes need several segments. One batch is larger than a segment, and some entries are replaced."""


def run(directory: Path, files: Files, **settings: Any) -> tuple[list[Any], bool]:
    """Write LOAD until a call fails. Return the states that may be found afterwards, and whether a call has failed."""
    model = Model()
    try:
        wal = open_wal(directory, files=files, fsync=True, **settings)
    except StorageFailed:
        return [model.state()], True
    try:
        for writes in LOAD:
            before = model.state()
            model.append(writes)
            try:
                wal.append(writes)
            except StorageFull:
                return [before, model.state()], True
            except StorageFailed as error:
                assert "What to do" in str(error)  # noqa: PT017
                check_unusable(wal)
                return [before, model.state()], True
    finally:
        wal.close()
    return [model.state()], False


def check_unusable(wal: Wal) -> None:
    calls = wal._files.calls  # type: ignore[attr-defined]
    for _ in range(2):
        with pytest.raises(StorageFailed):
            wal.append([Write(HardState(9, 9, 9), [])])
    assert wal._files.calls == calls, "a failed log must not touch the disk again"  # type: ignore[attr-defined]


def calls_without_failure(directory: Path, make: type[FailingFiles] = FailingFiles, **settings: Any) -> int:
    files = make(1 << 30, 0)
    assert not run(directory, files, **settings)[1]
    return files.calls


class FailingDsync(Dsync, FailingFiles):
    pass


@pytest.mark.long
@pytest.mark.parametrize("make", [FailingDsync, FailingFiles], ids=["dsync", "write then sync"])
@pytest.mark.parametrize("error", [errno.ENOSPC, errno.EIO], ids=["ENOSPC", "EIO"])
def test_the_nth_call_fails(tmp_path: Path, error: int, make: type[FailingFiles]) -> None:
    total = calls_without_failure(tmp_path / "all", make)
    for fail_at in range(1, total + 1):
        for seed in range(3):
            directory = tmp_path / f"{fail_at}-{seed}"
            allowed, failed = run(directory, make(fail_at, error, seed))
            assert failed
            found = reopened(directory, fsync=True)
            assert found in allowed, (fail_at, seed)
            assert reopened(directory) == found


def test_the_nth_call_fails_while_opening_again(tmp_path: Path) -> None:
    """When the store opens, it removes an incomplete end and syncs the rest. If this fails, no data is lost either."""
    run(tmp_path / "log", FailingFiles(1 << 30, 0))
    path = Path(segments(tmp_path / "log")[-1])
    whole = reopened(tmp_path / "log")
    data = path.read_bytes()
    fail_at, failed = 0, True
    while failed:
        fail_at += 1
        path.write_bytes(data + b"torn")
        files = FailingFiles(fail_at, errno.EIO, fail_at)
        try:
            open_wal(tmp_path / "log", files=files, fsync=True).close()
            failed = False
        except StorageFailed as error:
            assert "opening the log failed" in str(error)  # noqa: PT017
        assert reopened(tmp_path / "log") == whole
    assert fail_at > 4


@pytest.mark.long
def test_failures_of_the_helper_thread_lose_no_data(tmp_path: Path) -> None:
    total = calls_without_failure(tmp_path / "all", prepare_ahead=True)
    for fail_at in range(1, total + 1):
        directory = tmp_path / str(fail_at)
        allowed, _ = run(directory, FailingFiles(fail_at, errno.ENOSPC), prepare_ahead=True)
        assert reopened(directory) in allowed


class FullForAWhile(FailingFiles):
    """The disk is full from call `fail_at` on. There is room again `calls_full` calls later."""

    calls_full = 3

    def _fails(self) -> bool:
        return super()._fails() and self.calls < self.fail_at + self.calls_full


class FullForAWhileDsync(Dsync, FullForAWhile):
    pass


@pytest.mark.long
@pytest.mark.parametrize("error", [errno.ENOSPC, errno.EDQUOT], ids=["ENOSPC", "EDQUOT"])
@pytest.mark.parametrize("make", [FullForAWhileDsync, FullForAWhile], ids=["dsync", "write then sync"])
@pytest.mark.parametrize("fsync", [True, False], ids=["fsync", "fsync off"])
def test_a_disk_that_is_full_at_any_call_takes_everything_later(
    tmp_path: Path, fsync: bool, make: type[FullForAWhile], error: int
) -> None:
    """File systems that copy on write need space for every write, also for one into a file that has its size."""
    opening = make(1 << 30, error)
    open_wal(tmp_path / "all", files=opening, fsync=fsync).close()
    fail_at, was_full = opening.calls, True
    while was_full:
        fail_at, was_full = fail_at + 1, False
        directory, model = tmp_path / str(fail_at), Model()
        wal = open_wal(directory, files=make(fail_at, error, fail_at), fsync=fsync)
        for writes in LOAD:
            model.append(writes)
            while writes:
                try:
                    wal.append(writes)
                    writes = []
                except StorageFull as full:
                    writes, was_full = writes[full.done :], True
        assert wal.read(1, 6, 1 << 20) == model.entries
        wal.close()
        assert reopened(directory) == model.state(), fail_at
    assert fail_at > opening.calls + len(LOAD)


class FullDisk(Files):
    """While the disk is full, files cannot grow. If it copies on write, they cannot change either."""

    is_full = copies = False

    def _pwritev(self, fd: int, buffers: Sequence[Buffer], offset: int, flags: int) -> None:
        if self.is_full and (self.copies or offset + sum(map(len, buffers)) > self.size(fd)):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        super()._pwritev(fd, buffers, offset, flags)


def test_a_full_disk_ends_nothing_when_the_next_segment_is_prepared(tmp_path: Path) -> None:
    """IDENTITY must name the segment, and takes space, too. Once, the member stopped."""
    files = FullDisk()
    wal = open_wal(tmp_path, files=files, fsync=True, prepare_ahead=True)
    wal.append([one(1, data=b"a" * 2500)])
    wal._spare_files._join()
    files.is_full = True
    for _ in range(2):
        with pytest.raises(StorageFull):
            wal.append([one(2, data=b"b" * 2500)])
    assert load_identity(files, str(tmp_path)).newest_segment == 1  # type: ignore[union-attr]
    files.is_full = False
    wal.append([one(2, data=b"b" * 2500)])
    assert load_identity(files, str(tmp_path)).newest_segment == 2  # type: ignore[union-attr]
    wal.close()
    assert [found.index for found in reopened(tmp_path)[1]] == [1, 2]


@pytest.mark.parametrize("copies", [False, True], ids=["in place", "copy on write"])
def test_a_log_opens_on_a_full_disk(tmp_path: Path, copies: bool) -> None:
    files = FullDisk()
    wal = open_wal(tmp_path, files=files, fsync=True)
    wal.append([one(1)])
    wal.close()
    files.is_full, files.copies = True, copies
    wal = open_wal(tmp_path, files=files, fsync=True)
    assert contents(wal)[1] == [entry(1)]
    with pytest.raises(StorageFull):
        wal.append([one(2, data=b"x" * 5000)])
    files.is_full = False
    wal.append([one(2)])
    wal.close()
    assert reopened(tmp_path)[1] == [entry(1), entry(2)]


def test_a_batch_that_only_the_page_cache_has_is_not_relied_on(tmp_path: Path) -> None:
    """An earlier sync has failed, and the full disk cannot take the batch again."""

    class Forgetful(FullDisk):
        is_full = copies = True

        def drop_cached(self, fd: int) -> None:
            os.pwrite(fd, bytes(8), last_batch)

    wal = open_wal(tmp_path, fsync=True)
    last_batch = wal._live.end
    wal.append([one(1)])
    wal.close()
    with pytest.raises(StorageFailed, match="No space left on device"):
        open_wal(tmp_path, files=Forgetful(), fsync=True)


@pytest.mark.parametrize("can_reserve", [True, False])
def test_without_fsync_a_segment_has_its_space_from_the_beginning(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, can_reserve: bool
) -> None:
    """Otherwise the next write into a full disk fails."""

    def fails(*_: int) -> None:
        raise OSError(errno.EOPNOTSUPP, "not supported")

    if not can_reserve:
        monkeypatch.setattr(os, "posix_fallocate", fails)
    wal = open_wal(tmp_path, segment_bytes=1 << 20)
    [path] = segments(tmp_path)
    assert os.path.getsize(path) == 1 << 20
    assert (os.stat(path).st_blocks * 512 >= 1 << 20) == can_reserve
    wal.append([one(1)])
    wal.close()


def test_a_file_system_that_cannot_sync_directories(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The shared folders of VirtualBox are one."""

    def fails(_: int) -> None:
        raise OSError(number, os.strerror(number))

    monkeypatch.setattr(os, "fsync", fails)
    number = errno.EINVAL
    wal = open_wal(tmp_path / "log", fsync=True)
    wal.append([one(1)])
    wal.close()
    number = errno.EIO
    with pytest.raises(StorageFailed, match="Input/output error"):
        open_wal(tmp_path / "log", fsync=True)


def test_a_file_system_without_locks_is_refused(tmp_path: Path) -> None:
    """Nothing would keep a second process out."""

    class NoLocks(Files):
        def lock(self, fd: int) -> bool:
            raise OSError(errno.ENOLCK, os.strerror(errno.ENOLCK))

    with pytest.raises(StorageFailed, match=r"No locks available.*Move the data to a local disk"):
        open_wal(tmp_path, files=NoLocks())


def test_writes_before_a_full_disk_are_not_repeated(tmp_path: Path) -> None:
    """The first write does not fit any more once the second one is done. Once, the member stopped."""
    files = FullDisk()
    wal = open_wal(tmp_path, files=files, fsync=True)
    writes = [one(1), Write(None, [], (1, 1)), Write(None, [entry(2, data=b"x" * 5000)], (1, 1))]
    files.is_full = True
    with pytest.raises(StorageFull) as full:
        wal.append(writes)
    assert full.value.done == 2
    files.is_full = False
    wal.append(writes[2:])
    assert [found.index for found in wal.read(2, 2, 1)] == [2]
    wal.close()


def test_the_error_names_file_offset_reason_and_number(tmp_path: Path) -> None:
    files = FailingFiles(1 << 30, errno.EIO)
    wal = open_wal(tmp_path, files=files, fsync=True)
    wal.append([one(1)])
    end = wal._live.end
    files.fail_at = 0
    [path] = segments(tmp_path)
    with pytest.raises(StorageFailed, match=rf"{path} at byte {end}: .*Input/output error \(errno 5\)"):
        wal.append([one(2)])
    assert wal.read(1, 1, 100) == [entry(1)], "reading is still possible"
    wal.close()


def test_after_a_short_write_the_error_names_the_reason(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """After a short write, the system only tells how much it has written. The store writes the rest to learn the
    reason. Once, it reported "errno 5" for a full disk."""
    wal = open_wal(tmp_path, fsync=True)
    real, left = os.pwritev, [32]

    def short(fd: int, buffers: Sequence[Buffer], *rest: int) -> int:
        data = b"".join(buffers)
        if len(data) <= left[0]:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        return real(fd, [data[: len(data) - left[0]]], *rest)

    monkeypatch.setattr(os, "pwritev", short)
    with pytest.raises(StorageFull, match="No space left on device"):
        wal.append([one(1)])
    wal.close()


def test_a_disk_that_cannot_read_is_corrupt(tmp_path: Path) -> None:
    class Unreadable(Files):
        broken = False

        def pread(self, fd: int, length: int, offset: int) -> bytes:
            if self.broken:
                raise OSError(errno.EIO, os.strerror(errno.EIO))
            return super().pread(fd, length, offset)

    files = Unreadable()
    wal = open_wal(tmp_path, files=files)
    wal.append([one(1)])
    files.broken = True
    with pytest.raises(StorageCorrupt, match=r"cannot be read \(Input/output error\)"):
        wal.read(1, 1, 100)
    wal.close()
    files.broken = False
    with pytest.raises(StorageCorrupt, match=r"0001\.wal at byte 0: cannot be read"):
        open_wal(tmp_path, files=UnreadableSegments())


class UnreadableSegments(Files):
    def read_whole(self, path: str) -> bytes:
        if path.endswith(".wal"):
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return super().read_whole(path)


class Watching(Files):
    """Notes every call that writes or syncs. The file system has the type `kind`."""

    def __init__(self, kind: str = "ext4") -> None:
        self.kind, self.calls = kind, list[tuple[str, Any]]()

    def _file_system(self, fd: int) -> str:
        return self.kind

    def _pwritev(self, fd: int, buffers: Sequence[Buffer], offset: int, flags: int) -> None:
        self.calls.append(("write and sync" if flags else "write", offset))
        super()._pwritev(fd, buffers, offset, 0)

    def fdatasync(self, fd: int) -> None:
        self.calls.append(("sync", None))
        super().fdatasync(fd)


class OldKernel(Watching):
    def pwritev_dsync(self, fd: int, buffers: Sequence[Buffer], offset: int) -> None:
        raise OSError(errno.EOPNOTSUPP, "not supported")


@pytest.mark.parametrize(
    ("files", "fsync", "expected"),
    [
        (Watching("ext4"), True, ["write and sync"]),
        (Watching("fuse.direct"), True, ["write", "sync"]),
        (Watching(""), True, ["write", "sync"]),
        (OldKernel("ext4"), True, ["write", "sync"]),
        (Watching("ext4"), False, ["write"]),
    ],
    ids=["ext4", "fuse", "unknown", "old kernel", "fsync off"],
)
def test_the_calls_of_one_append(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, files: Watching, fsync: bool, expected: list[str]
) -> None:
    """FUSE with direct I/O accepts RWF_DSYNC and does not sync."""
    monkeypatch.setattr(os, "RWF_DSYNC", 2, raising=False)
    wal = open_wal(tmp_path, files=files, fsync=fsync)
    files.calls.clear()
    wal.append([one(1), one(2), Write(HardState(1, 1, 1), [])])
    assert [name for name, _ in files.calls] == expected
    wal.close()


def test_a_python_without_the_flag_for_durable_writes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Python has RWF_DSYNC only if the C library had it when Python was built."""
    monkeypatch.delattr(os, "RWF_DSYNC", raising=False)
    files = Watching("ext4")
    wal = open_wal(tmp_path, files=files, fsync=True)
    wal.append([one(1)])
    assert [name for name, _ in files.calls[-2:]] == ["write", "sync"]
    wal.close()
    assert reopened(tmp_path)[1] == [entry(1)]


MOUNTS = b"""\
28 1 254:0 / / rw,relatime - ext4 /dev/vda rw,discard
128 28 0:45 /vol /data\\040here rw shared:7 master:1 - btrfs /dev/vdb rw,subvol=/vol
281 28 0:46 / /data\\040here/n1 rw - fuse.sshfs me@host:/ rw
"""


@pytest.mark.parametrize(
    ("mount", "expected"), [(b"28", "ext4"), (b"128", "btrfs"), (b"281", "fuse.sshfs"), (b"8", ""), (b"1", "")]
)
def test_the_file_system_of_an_open_file(mount: bytes, expected: str) -> None:
    assert find_file_system(b"pos:\t0\nflags:\t02\nmnt_id:\t" + mount + b"\nino:\t3\n", MOUNTS) == expected
    assert find_file_system(b"pos:\t0\n", MOUNTS) == ""


def test_opening_writes_the_last_batch_again(tmp_path: Path) -> None:
    """The last batch may be only in the page cache. The system may believe that it is on disk, because an earlier sync
    has failed."""
    wal = open_wal(tmp_path, fsync=True)
    wal.append([one(1)])
    start = wal._live.end
    wal.append([one(2)])
    wal.close()
    files = Watching("")
    wal = open_wal(tmp_path, files=files, fsync=True)
    assert ("write", start) in files.calls
    assert files.calls[-1][0] == "sync"
    assert contents(wal)[1] == [entry(1), entry(2)]
    wal.close()
