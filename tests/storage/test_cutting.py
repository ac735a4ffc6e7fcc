"""Old entries are removed while another thread reads the log, or while the power fails. Entries that contradict the
beginning of the log are refused."""

import errno
import os
import threading
from collections.abc import Callable
from pathlib import Path

import pytest

from raftkv.errors import BrokenInvariant, StorageCorrupt, StorageFailed
from raftkv.raft.messages import HardState
from raftkv.storage import inspect
from raftkv.storage.files import Files
from raftkv.storage.interface import LogStore, Write
from raftkv.storage.log_scan import segment_path
from raftkv.storage.memory import MemoryLogStore
from tests.storage.disks import BYTES_ALL, entry, one, open_wal, segments
from tests.storage.test_power_loss import PowerFiles
from tests.storage.test_removed_entries import LOAD, expected, long_log, reopened, state_of


class Interrupting(Files):
    """Calls `at_next_read` once in the middle of a read, when the reader knows where the data is."""

    at_next_read: Callable[[], None] | None = None

    def pread(self, fd: int, length: int, offset: int) -> bytes:
        interrupt, self.at_next_read = self.at_next_read, None
        if interrupt is not None:
            interrupt()
        return super().pread(fd, length, offset)


def test_a_reader_gets_all_entries_while_they_are_being_removed(tmp_path: Path) -> None:
    """If the segments were closed during the read, their file descriptors could already belong to other files."""
    files = Interrupting()
    wal = open_wal(tmp_path, segment_bytes=1024, files=files, prepare_ahead=True)
    for write in long_log():  # single appends make many segments
        wal.append([write])

    def cut() -> None:
        appending = threading.Thread(target=wal.append, args=([Write(None, [], (30, 1))],))
        appending.start()
        appending.join(30)
        assert not appending.is_alive(), "the append waits for the reader"
        assert wal._remover is not None
        wal._remover.join(0.05)  # the removal has to wait for this reader

    files.at_next_read = cut
    assert [found.index for found in wal.read(1, 40, BYTES_ALL)] == list(range(1, 41))
    assert wal._remover is not None
    wal._remover.join(30)
    assert segments(tmp_path)[0] > segment_path(str(tmp_path), 8), "the old segments must be deleted after the read"
    with pytest.raises(BrokenInvariant, match="but the log has"):
        wal.read(1, 40, BYTES_ALL)
    wal.close()
    assert reopened(tmp_path) == expected([*long_log(), Write(None, [], (30, 1))])


@pytest.fixture(params=["memory", "wal"])
def store(request: pytest.FixtureRequest, tmp_path: Path) -> LogStore:
    return MemoryLogStore() if request.param == "memory" else open_wal(tmp_path, segment_bytes=1024)


REFUSED = {
    "at the last removed entry": Write(None, [entry(30, 2)]),
    "before the last removed entry": Write(None, [entry(7, 2)]),
    "at the last entry that it removes itself": Write(HardState(9), [entry(35, 1)], (35, 1)),
    "a gap after the entries that it removes itself": Write(None, [entry(52, 2)], (50, 2)),
    "the log begins earlier again": Write(None, [], (29, 1)),
    "the last removed entry has another term": Write(None, [], (30, 2)),
}


@pytest.mark.parametrize("write", REFUSED.values(), ids=REFUSED.keys())
def test_writes_that_contradict_the_beginning_of_the_log_are_refused(
    store: LogStore, tmp_path: Path, write: Write
) -> None:
    load = [*long_log(), Write(None, [], (30, 1))]
    store.append(load)
    with pytest.raises(BrokenInvariant):
        store.append([write])
    store.append([one(41)])
    store.close()
    if not isinstance(store, MemoryLogStore):
        assert reopened(tmp_path) == expected([*load, one(41)])


def test_the_hard_state_of_a_refused_write_is_not_stored_later(tmp_path: Path) -> None:
    """A write that removes entries also stores the newest hard state. This must not be the refused one."""
    wal = open_wal(tmp_path, segment_bytes=1024)
    wal.append(long_log())
    with pytest.raises(BrokenInvariant):
        wal.append([Write(HardState(9, 9), [entry(99)])])
    wal.append([Write(None, [], (40, 1))])
    wal.close()
    assert reopened(tmp_path)[0].hard_state == HardState(1, 1, 39)


def test_power_fails_after_each_write_while_entries_are_removed(tmp_path: Path) -> None:
    files = PowerFiles(dsync=True)
    wal = open_wal(tmp_path / "log", segment_bytes=1024, files=files, fsync=True)
    for number, write in enumerate(LOAD, 1):
        wal.append([write])
        assert reopened(files.lose_power(tmp_path / f"after {number}")) == expected(LOAD[:number]), number
    wal.close()


def test_a_log_that_lacks_its_last_removed_entry_is_damaged(tmp_path: Path) -> None:
    """The store itself cannot write such a log. So the test changes the store's memory first."""
    wal = open_wal(tmp_path)
    wal.append([one(1)])
    wal._index.add(2, 1, 0, 0, 0)
    wal.append([Write(None, [], (2, 1))])
    wal.close()
    with pytest.raises(StorageCorrupt, match="entry 2 of term 1, after which the log begins, is not in the log"):
        open_wal(tmp_path)


def test_appending_to_a_log_in_memory_does_not_copy_it() -> None:
    """The simulator has long logs, and would be slow otherwise."""
    store = MemoryLogStore()
    store.append([one(1)])
    entries = store._log[1]
    store.append([one(2), one(3), one(2, 2)])
    assert store._log[1] is entries
    assert state_of(MemoryLogStore([Write(None, entries)]))[1] == [entry(1), entry(2, 2)]


def test_verify_shows_the_snapshot_position_and_the_oldest_segment(tmp_path: Path) -> None:
    load = [*long_log(), Write(None, [], (30, 1))]
    wal = open_wal(tmp_path, segment_bytes=1024)
    assert (inspect.verify(str(tmp_path)).index.snapshot_position, inspect.verify(str(tmp_path)).scan.oldest) == (
        (0, 0),
        1,
    )
    for write in load:
        wal.append([write])
    wal.close()
    report = inspect.verify(str(tmp_path))
    assert (report.index.snapshot_position, report.scan.oldest) == ((30, 1), int(Path(segments(tmp_path)[0]).stem))
    first, *_ = inspect.dump(str(tmp_path))
    assert first == f"the log begins with segment {report.scan.oldest}: a snapshot contains everything before"


def test_the_next_append_after_a_failed_removal_fails(tmp_path: Path) -> None:
    class Held(Files):
        go = threading.Event()

        def replace_whole(self, directory: str, name: str, data: bytes) -> None:
            if threading.current_thread().name == "raftkv-wal-remove":
                assert self.go.wait(30)
                raise OSError(errno.EIO, os.strerror(errno.EIO))
            super().replace_whole(directory, name, data)

    files = Held()
    wal = open_wal(tmp_path, segment_bytes=4096, files=files, prepare_ahead=True)
    load = [*long_log(), Write(None, [], (30, 1)), one(41)]  # the last entry still has room in its segment
    for write in load:
        wal.append([write])
    assert wal._remover is not None
    files.go.set()
    wal._remover.join(30)
    with pytest.raises(StorageFailed, match="removing segments failed: Input/output error"):
        wal.append([one(42)])
    assert segments(tmp_path)[0] == segment_path(str(tmp_path), 1), (
        "no segment may be deleted before IDENTITY names the new oldest segment"
    )
    wal.close()
    assert reopened(tmp_path) == expected(load)
