"""Old segments are read again in small steps, while the log is written and cut. Every damaged byte is found."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from raftkv.errors import StorageCorrupt
from raftkv.storage import scrub
from raftkv.storage.files import Files
from raftkv.storage.interface import Write
from raftkv.storage.wal import Wal
from tests.storage.disks import one, open_wal, segments
from tests.storage.test_removed_entries import long_log


@pytest.fixture
def wal(tmp_path: Path) -> Iterator[Wal]:
    made = open_wal(tmp_path, segment_bytes=1024)
    for write in [*long_log(8), one(9, data=bytes(5000)), *[one(index) for index in range(10, 14)]]:
        made.append([write])
    yield made
    made.close()


def used(wal: Wal) -> dict[str, int]:
    return {segment.path: segment.end for segment in wal.segments()}


def test_an_undamaged_log_is_read_once(wal: Wal, tmp_path: Path) -> None:
    assert list(used(wal)) == segments(tmp_path)
    assert sum(scrub.check_log(Files(), wal.segments())) == sum(used(wal).values())


@pytest.mark.slow
def test_every_flipped_byte_is_found_except_in_the_padding(wal: Wal) -> None:
    path, end = [*used(wal).items()][1]
    data = Path(path).read_bytes()
    missed = []
    for at in range(end):
        Path(path).write_bytes(data[:at] + bytes([data[at] ^ 0x04]) + data[at + 1 :])
        try:
            list(scrub.check_log(Files(), wal.segments()))
        except StorageCorrupt as error:
            assert f"{path} at byte" in str(error)  # noqa: PT017
        else:
            missed.append(at)
    assert len(missed) < 32 * 3, "three batches, each with at most an end mark and padding"
    assert not any(data[at] not in (0, 0xFF) for at in missed)


@pytest.mark.long
def test_a_file_cut_at_any_byte_is_found(wal: Wal) -> None:
    path, end = [*used(wal).items()][1]
    data = Path(path).read_bytes()
    for cut in range(end):
        Path(path).write_bytes(data[:cut])
        with pytest.raises(StorageCorrupt, match=f"{path} at byte"):
            list(scrub.check_log(Files(), wal.segments()))


def test_steps_are_small_but_a_batch_is_never_divided(wal: Wal, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scrub, "STEP_BYTES", 512)
    steps = list(scrub.check_log(Files(), wal.segments()))
    assert sum(steps) == sum(used(wal).values())
    assert sorted(steps)[-1] > 5000 > 1024 > sorted(steps)[-2]


def test_segments_that_are_deleted_during_the_check_are_skipped(wal: Wal) -> None:
    steps = scrub.check_log(Files(), wal.segments(), wal.has_segment)
    next(steps)
    wal.append([Write(None, [], (13, 1))])
    assert len(wal.segments()) == 1
    list(steps)


def test_a_lost_segment_is_damage(wal: Wal) -> None:
    Path(wal.segments()[1].path).unlink()
    with pytest.raises(StorageCorrupt, match="missing"):
        list(scrub.check_log(Files(), wal.segments(), wal.has_segment))


def test_a_read_reports_damage_without_a_scrub(wal: Wal) -> None:
    found: list[StorageCorrupt] = []
    wal.on_damage = found.append
    Path(wal.segments()[0].path).write_bytes(bytes(1024))
    with pytest.raises(StorageCorrupt) as raised:
        wal.read(1, 1, 1)
    assert found == [raised.value]


def test_the_check_reads_the_disk_and_not_the_page_cache(wal: Wal) -> None:
    """The page cache has the bytes that were written, and the disk may have other ones by now."""

    class Watching(Files):
        calls: list[str] = []

        def drop_cached(self, fd: int) -> None:
            self.calls.append("drop")
            super().drop_cached(fd)

        def pread(self, fd: int, length: int, offset: int) -> bytes:
            self.calls.append("read")
            return super().pread(fd, length, offset)

    list(scrub.check_log(Watching(), wal.segments()[:1]))
    assert Watching.calls[0] == "drop"
    assert Watching.calls[-1] == "drop", (
        "the check leaves nothing in the page cache, where it would replace more useful data"
    )
