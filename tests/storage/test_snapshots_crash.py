"""The process ends, a call fails or the power is cut, at any call while snapshots are taken, received or deleted.
Finished snapshots must still exist afterwards, and every listed snapshot must be complete."""

import contextlib
from pathlib import Path

import pytest

from raftkv.errors import StorageCorrupt, StorageFailed
from raftkv.storage import unfinished_file
from raftkv.storage.interface import SnapshotStore
from raftkv.storage.snapshots import SnapshotFiles
from tests.storage.snapshots import (
    Crash,
    PowerFiles,
    StepFiles,
    content,
    names,
    open_store,
    raw,
    receive,
    slices_of,
    take,
)

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def _many_calls(monkeypatch: pytest.MonkeyPatch) -> None:
    """Set small limits, so that one small snapshot needs several writes and syncs."""
    monkeypatch.setattr(unfinished_file, "UNWRITTEN_BYTES_MAX", 64)


@pytest.fixture(scope="module")
def sent(tmp_path_factory: pytest.TempPathFactory) -> bytes:
    """The snapshot of entry 40, as another member sends it."""
    store = open_store(tmp_path_factory.mktemp("sender"))
    return raw(store, take(store, 40))


class Run:
    """Takes snapshots at entries 10, 20 and 30, receives one of entry 40, and deletes old ones. `certain` has the
    snapshots that must exist from now on, `possible` those that may exist."""

    def __init__(self, directory: Path, files: StepFiles, sent: bytes, *, keep: int = 2) -> None:
        self.directory, self.files, self.sent, self.keep = directory, files, sent, keep
        self.certain, self.possible = set[int](), set[int]()
        self.store: SnapshotFiles | None = None

    def open(self, *, fsync: bool = True) -> SnapshotFiles:
        self.store = open_store(self.directory, files=self.files, fsync=fsync)
        self.certain = set(entries(self.store))
        return self.store

    def steps(self) -> None:
        """Execute all steps. After an error it continues, like a member."""
        assert self.store is not None
        for index in (10, 20, 30, 40):
            with contextlib.suppress(OSError, StorageCorrupt):
                self.possible.add(index)
                if index < 40:
                    take(self.store, index)
                else:
                    receive(self.store, 40, 1, self.sent)
                self.certain.add(index)
        kept = set(entries(self.store)[: self.keep])
        with contextlib.suppress(OSError, StorageCorrupt):
            self.certain &= kept
            self.store.prune(self.keep)
            self.certain = kept

    def check(self, store: SnapshotStore) -> None:
        found = entries(store)
        assert self.certain <= set(found) <= self.possible
        assert found == sorted(found, reverse=True)
        for info in store.list():
            assert content(store, info) == slices_of(info.meta.index)


def entries(store: SnapshotStore) -> list[int]:
    return [info.meta.index for info in store.list()]


def whole_run(directory: Path, files: StepFiles, sent: bytes) -> Run:
    run = Run(directory, files, sent)
    with contextlib.suppress(Crash, StorageFailed):
        run.open()
        run.steps()
    files.free_later()
    return run


def count_calls(directory: Path, sent: bytes) -> int:
    files = StepFiles()
    run = whole_run(directory, files, sent)
    assert run.certain == {30, 40}
    assert names(directory) == [f"{index:016d}-00000001.snap" for index in (30, 40)]
    return files.calls


@pytest.mark.long
@pytest.mark.parametrize("how", ["before", "after", "torn"])
def test_the_process_ends_at_every_call(tmp_path: Path, sent: bytes, how: str) -> None:
    total = count_calls(tmp_path / "all", sent)
    assert total > 60
    for stop_at in range(1, total + 1):
        directory = tmp_path / str(stop_at)
        run = whole_run(directory, StepFiles(stop_at, how), sent)
        run.check(open_store(directory))
        assert all(name.endswith(".snap") for name in names(directory)), "unfinished files must be deleted"


@pytest.mark.long
@pytest.mark.parametrize("how", ["once", "for good"])
def test_the_store_continues_after_a_failed_call(tmp_path: Path, sent: bytes, how: str) -> None:
    total = count_calls(tmp_path / "all", sent)
    for fail_at in range(1, total + 1):
        directory, files = tmp_path / str(fail_at), StepFiles(fail_at, how)
        run = whole_run(directory, files, sent)
        files.stop_at = 1 << 30
        if run.store is not None:
            run.check(run.store)
            take(run.store, 50)
            assert entries(run.store)[0] == 50
            run.certain.add(50)
        run.possible.add(50)
        run.check(open_store(directory))


@pytest.mark.long
def test_a_failed_snapshot_leaves_no_file(tmp_path: Path, sent: bytes) -> None:
    """If deleting the file fails, too, the next start deletes it."""
    total = count_calls(tmp_path / "all", sent)
    for fail_at in range(1, total + 1):
        directory = tmp_path / str(fail_at)
        run = whole_run(directory, StepFiles(fail_at, "once"), sent)
        assert run.store is None or [name for name in names(directory) if name.endswith(".tmp")] == []


def test_the_power_fails_at_every_call(tmp_path: Path, sent: bytes) -> None:
    assert check_power(tmp_path, sent, 1 << 30, keep=2) > 20


@pytest.mark.long
def test_the_power_fails_after_a_failed_call(tmp_path: Path, sent: bytes) -> None:
    """For example, the sync of the directory may fail after a rename. An old snapshot must not be deleted before the
    new one is certainly on disk."""
    total = count_calls(tmp_path / "all", sent)
    for fail_at in range(1, total + 1):
        check_power(tmp_path / str(fail_at), sent, fail_at, keep=1)


def check_power(directory: Path, sent: bytes, fail_at: int, *, keep: int) -> int:
    """Return how many results of a power cut were checked."""
    seen = set[object]()

    def lose_power() -> None:
        for disk in files.disks():
            state = (frozenset(disk.items()), frozenset(run.certain), frozenset(run.possible))
            if state not in seen:
                seen.add(state)
                check_disk(directory / str(len(seen)), disk, run)

    files = PowerFiles(directory / "live/snapshots", stop_at=fail_at, how="once", on_call=lose_power)
    run = Run(directory / "live", files, sent, keep=keep)
    with contextlib.suppress(StorageFailed):
        run.open()
        run.steps()
    lose_power()
    files.free_later()
    return len(seen)


def check_disk(directory: Path, disk: dict[str, bytes], run: Run) -> None:
    (directory / "snapshots").mkdir(parents=True)
    for name, data in disk.items():
        (directory / "snapshots" / name).write_bytes(data)
    run.check(open_store(directory))


@pytest.mark.long
@pytest.mark.parametrize("fsync", [True, False], ids=["fsync", "fsync off"])
def test_snapshots_found_at_the_start_survive_a_power_cut(tmp_path: Path, sent: bytes, fsync: bool) -> None:
    """The first process ends anywhere, for example between a rename and the sync of the directory. The second process
    removes log entries because of the snapshots that it finds. So these snapshots must survive a power cut."""
    total = count_calls(tmp_path / "all", sent)
    for stop_at in range(1, total + 1):
        directory = tmp_path / str(stop_at)
        files = PowerFiles(directory / "live/snapshots", stop_at=stop_at, how="before")
        run = Run(directory / "live", files, sent)
        with contextlib.suppress(Crash):
            run.open(fsync=fsync)
            run.steps()
        files.free_later()
        files.stop_at = 1 << 30
        run.open(fsync=True)
        for number, disk in enumerate(files.disks()):
            check_disk(directory / str(number), disk, run)


def test_listed_snapshots_can_be_read_at_any_time(tmp_path: Path, sent: bytes) -> None:
    """The event loop does this while the thread for snapshots is working."""

    def look() -> None:
        if run.store is not None:
            looks.append(entries(run.store))
            for info in run.store.list():
                assert content(run.store, info) == slices_of(info.meta.index)

    looks, files = list[list[int]](), StepFiles(on_call=look)
    run = Run(tmp_path, files, sent)
    run.open()
    run.steps()
    assert [10] in looks
    assert [40, 30, 20] in looks
    assert entries(run.open()) == [40, 30]
