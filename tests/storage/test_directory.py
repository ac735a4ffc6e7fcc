"""The data directory: its lock, its identity, old files, new segments, and the thread that prepares them."""

import errno
import os
import subprocess
import sys
import threading
from collections.abc import Sequence
from pathlib import Path
from queue import SimpleQueue

import pytest

from raftkv.errors import BrokenInvariant, StorageCorrupt, StorageFailed, StorageFull, Unavailable
from raftkv.storage import wal as wal_module
from raftkv.storage.files import Buffer, Files
from raftkv.storage.interface import Write
from raftkv.storage.log_format import EntryIndex, EntryLocation
from tests.storage.disks import entry, one, open_wal, reopened, segments
from tests.support.allocations import traced_memory


def test_a_second_store_of_this_process_is_refused(tmp_path: Path) -> None:
    wal = open_wal(tmp_path)
    with pytest.raises(Unavailable, match=rf"in use by process {os.getpid()}\..*What to do"):
        open_wal(tmp_path)
    wal.append([one(1)])
    wal.close()
    assert reopened(tmp_path)[1] == [entry(1)]


HOLDER = """
import sys
from tests.storage.disks import one, open_wal
wal = open_wal(sys.argv[1])
wal.append([one(1)])
print("open", flush=True)
sys.stdin.read()
"""


def test_a_second_process_is_refused_until_the_first_is_killed(tmp_path: Path) -> None:
    root = Path(__file__).parents[2]
    command = [sys.executable, "-c", HOLDER, str(tmp_path)]
    with subprocess.Popen(command, cwd=root, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout is not None
        assert holder.stdout.readline() == b"open\n"
        with pytest.raises(Unavailable, match=f"in use by process {holder.pid}"):
            open_wal(tmp_path)
        holder.kill()
        holder.wait()
    assert reopened(tmp_path)[1] == [entry(1)]


def test_a_refused_opening_leaves_no_lock_and_no_descriptor(tmp_path: Path) -> None:
    open_wal(tmp_path).close()
    before = os.listdir("/proc/self/fd")
    for _ in range(3):
        with pytest.raises(StorageCorrupt):
            open_wal(tmp_path, member_id=2)
    assert len(os.listdir("/proc/self/fd")) == len(before)
    open_wal(tmp_path).close()


def test_an_error_if_the_directory_cannot_be_created(tmp_path: Path) -> None:
    (tmp_path / "file").write_bytes(b"")
    with pytest.raises(StorageFailed, match=r"/file at byte 0: opening the log failed: File exists.*What to do"):
        open_wal(tmp_path / "file" / "log")


def test_parent_directories_are_created_and_unknown_files_stay(tmp_path: Path) -> None:
    directory = tmp_path / "a" / "b"
    open_wal(directory).close()
    (directory / "notes.txt").write_text("mine")
    (directory / "old.wal").write_text("not a number")
    (directory / "spare.tmp").write_bytes(b"left by a crash")
    open_wal(directory).close()
    assert sorted(os.listdir(directory)) == ["000000000001.wal", "IDENTITY", "LOCK", "notes.txt", "old.wal"]


def test_names_too_long_for_the_header_are_refused(tmp_path: Path) -> None:
    with pytest.raises(BrokenInvariant, match="names too long"):
        open_wal(tmp_path, cluster_id="c" * 600)
    open_wal(tmp_path, cluster_id="c" * 255).close()


def test_a_large_batch_gets_a_segment_of_its_own(tmp_path: Path) -> None:
    wal = open_wal(tmp_path, fsync=True)
    wal.append([one(1, data=b"a" * 3000)])
    wal.append([one(2, data=b"b" * 3000)])
    wal.append([one(3, data=b"c" * 9000)])
    wal.append([one(4, data=b"d" * 3000)])
    wal.close()
    sizes = [os.path.getsize(path) for path in segments(tmp_path)]
    assert sizes[:2] + sizes[3:] == [4096] * 3
    assert 9000 + 512 < sizes[2] < 9000 + 512 + 128
    assert [len(found.data) for found in reopened(tmp_path)[1]] == [3000, 3000, 9000, 3000]


def test_segments_follow_the_length_of_the_log(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(wal_module, "FIRST_SEGMENT_BYTES", 4096)
    wal = open_wal(tmp_path, segment_bytes=12_000)
    for index in range(1, 80):
        wal.append([one(index, data=b"x" * 1000)])
    sizes = [os.path.getsize(path) for path in segments(tmp_path)]
    assert sizes == sorted(sizes)
    assert sizes[7] == 4096
    assert {*sizes} == {4096, 8192, 12_000}

    wal.append([Write(None, [], (79, 1))])
    wal.close()
    wal = open_wal(tmp_path, segment_bytes=12_000)
    for index in range(80, 95):
        wal.append([one(index, data=b"x" * 1000)])
    wal.close()
    assert os.path.getsize(segments(tmp_path)[-1]) == 4096


def test_opening_holds_one_segment_in_memory(tmp_path: Path) -> None:
    size = 4 << 20
    wal = open_wal(tmp_path, segment_bytes=size)
    for index in range(1, 25):
        wal.append([one(index, data=b"x" * (size // 20))])
    wal.close()
    assert len(segments(tmp_path)) == 2
    with traced_memory() as traced:
        open_wal(tmp_path, segment_bytes=size).close()
        _, peak = traced()
    assert size < peak < 2 * size


def test_the_newest_segment_counts_even_if_the_identity_does_not_name_it(tmp_path: Path) -> None:
    wal = open_wal(tmp_path)
    wal.append([one(1, data=b"a" * 3000)])
    first = (tmp_path / "IDENTITY").read_bytes()
    wal.append([one(2, data=b"b" * 3000)])
    wal.close()
    second = (tmp_path / "IDENTITY").read_bytes()
    assert first != second
    (tmp_path / "IDENTITY").write_bytes(first)
    assert len(reopened(tmp_path)[1]) == 2
    assert (tmp_path / "IDENTITY").read_bytes() == second


class Gate(Files):
    """Stops the helper thread until `go`, and tells when it has begun."""

    def __init__(self) -> None:
        self.begun, self.go = threading.Event(), threading.Event()
        self.written_by = dict[str, set[int]]()

    def reserve(self, fd: int, size: int) -> None:
        name = os.readlink(f"/proc/self/fd/{fd}")
        if name.endswith("spare.tmp"):
            self.begun.set()
            assert self.go.wait(30)
        self.written_by.setdefault(os.path.basename(name), set()).add(threading.get_ident())
        super().reserve(fd, size)


def test_the_helper_thread_prepares_the_next_segment_during_appends(tmp_path: Path) -> None:
    files = Gate()
    wal = open_wal(tmp_path, files=files, fsync=True, prepare_ahead=True)
    wal.append([one(1, data=b"a" * 1000)])
    assert not files.begun.is_set(), "the helper begins when the segment is half full"
    wal.append([one(2, data=b"b" * 1000)])
    assert files.begun.wait(30)
    wal.append([one(3, data=b"c" * 500)])
    files.go.set()
    wal.append([one(4, data=b"d" * 1500)])
    assert files.written_by["spare.tmp"].isdisjoint({threading.get_ident()})
    assert "large.tmp" in files.written_by, "only the first segment is created by the append itself"
    assert len(segments(tmp_path)) == 2
    wal.close()
    assert [found.index for found in reopened(tmp_path)[1]] == [1, 2, 3, 4]


def test_closing_stops_the_helper_thread_and_deletes_its_file(tmp_path: Path) -> None:
    files = Gate()
    wal = open_wal(tmp_path, files=files, fsync=True, prepare_ahead=True)
    wal.append([one(1, data=b"a" * 3000)])
    assert files.begun.wait(30)
    files.go.set()
    wal.close()
    assert sorted(os.listdir(tmp_path)) == ["000000000001.wal", "IDENTITY", "LOCK"]
    assert not [thread for thread in threading.enumerate() if thread.name == "raftkv-wal-spare"]


def test_a_prepared_segment_that_is_too_small_is_used_later(tmp_path: Path) -> None:
    wal = open_wal(tmp_path, fsync=True, prepare_ahead=True)
    wal.append([one(1, data=b"a" * 3000)])
    wal.append([one(2, data=b"b" * 9000)])
    wal.append([one(3, data=b"c" * 3000)])
    sizes = [os.path.getsize(path) for path in segments(tmp_path)]
    assert sizes[1] > 9000
    assert sizes[2] == 4096
    wal.close()
    assert len(reopened(tmp_path)[1]) == 3


def test_appends_never_change_the_size_of_a_segment(tmp_path: Path) -> None:
    wal = open_wal(tmp_path, fsync=True)
    for index in range(1, 150):
        wal.append([one(index, data=b"x" * (index * 7 % 400))])
    wal.close()
    assert {os.path.getsize(path) for path in segments(tmp_path)} == {4096}


class Counting(Files):
    """Notes where each write to a segment ends, and how many bytes it has. Syncs nothing."""

    def __init__(self) -> None:
        self.writes = list[tuple[int, int]]()

    def _pwritev(self, fd: int, buffers: Sequence[Buffer], offset: int, flags: int) -> None:
        size = sum(map(len, buffers))
        self.writes.append((offset + size, size))
        super()._pwritev(fd, buffers, offset, 0)

    def fdatasync(self, fd: int) -> None:
        pass


@pytest.mark.parametrize("size", [100, 3500, 50_000])
def test_small_batches_find_zeros_and_large_ones_are_not_written_twice(tmp_path: Path, size: int) -> None:
    files, count = Counting(), 4 * wal_module.BATCHES_PER_ZEROS
    wal = open_wal(tmp_path, files=files, fsync=True, segment_bytes=64 << 20)
    for index in range(1, count + 1):
        wal.append([one(index, data=b"x" * size)])
    wal.close()
    assert sum(written for _, written in files.writes) <= count * (size + 100 + 2 * wal_module.PAGE_BYTES)
    if size < 4096:
        ends = [end for end, _ in files.writes]
        grown = [at for at in range(len(ends) - count // 2, len(ends)) if ends[at] > max(ends[:at])]
        assert len(grown) <= 2, "the other batches have overwritten zeros"
    assert len(reopened(tmp_path)[1]) == count


def test_no_append_waits_until_segments_are_removed(tmp_path: Path) -> None:
    go = threading.Event()

    class Slow(Files):
        def unlink(self, path: str) -> None:
            assert not path.endswith(".wal") or go.wait(30)
            super().unlink(path)

    wal = open_wal(tmp_path, files=Slow(), prepare_ahead=True)
    for index in range(1, 6):
        wal.append([one(index, data=b"x" * 3000)])
    for index in (2, 3, 4):
        wal.append([Write(None, [], (index, 1))])
    assert len(segments(tmp_path)) == 5
    go.set()
    wal.close()
    assert len(segments(tmp_path)) == 1
    wal = open_wal(tmp_path)
    assert (wal.recovered.first_index, wal.recovered.last_index) == (5, 5)
    wal.close()


def test_another_thread_closes_a_large_file_that_was_removed(tmp_path: Path) -> None:
    closed_by = SimpleQueue[int]()

    class Telling(Files):
        def close(self, fd: int) -> None:
            super().close(fd)
            closed_by.put(threading.get_ident())

    files, path = Telling(), str(tmp_path / "file")
    files.close_large(files.create(path))
    assert closed_by.get_nowait() == threading.get_ident()
    fd = files.open_read(path)
    files.unlink(path)
    files.close_large(fd)
    assert closed_by.get(timeout=30) != threading.get_ident()


def test_a_full_disk_is_an_error_when_the_next_segment_is_needed(tmp_path: Path) -> None:
    """Nothing was written, and the same append succeeds when there is room again."""

    class FullDisk(Files):
        is_full = False

        def reserve(self, fd: int, size: int) -> None:
            if self.is_full:
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
            super().reserve(fd, size)

    disk = FullDisk()
    wal = open_wal(tmp_path, files=disk, fsync=True, prepare_ahead=True)
    disk.is_full = True
    wal.append([one(1, data=b"a" * 2500)])
    wal.append([one(2, data=b"b" * 500)])
    for _ in range(2):
        with pytest.raises(StorageFull, match="No space left on device"):
            wal.append([one(3, data=b"c" * 2500)])
        assert not [name for name in os.listdir(tmp_path) if name.endswith(".tmp")], (
            "an unfinished segment must be deleted, because it takes space"
        )
    disk.is_full = False
    wal.append([one(3, data=b"c" * 2500)])
    wal.close()
    assert [found.index for found in reopened(tmp_path)[1]] == [1, 2, 3]


def test_the_index_is_only_used_under_its_lock(tmp_path: Path) -> None:
    wal = open_wal(tmp_path)

    class Guarded(EntryIndex):
        touched = 0

        def add(self, *place: int) -> None:
            assert wal._index_guard.locked()
            self.touched += 1
            super().add(*place)

        def locations(self, first: int, last: int, bytes_max: int) -> list[EntryLocation]:
            assert wal._index_guard.locked()
            self.touched += 1
            return super().locations(first, last, bytes_max)

    wal._index = index = Guarded()
    wal.append([one(1), one(2)])
    wal.read(1, 2, 100)
    assert index.touched == 3
    wal.close()
