"""Snapshots that were changed, cut or mixed up, or that come from another cluster. Each is refused when it is read or
received."""

import shutil
from pathlib import Path

import pytest

from raftkv.errors import BrokenInvariant, StorageCorrupt
from raftkv.storage import scrub
from raftkv.storage.files import Files
from raftkv.storage.interface import SnapshotInfo
from raftkv.storage.snapshot_format import FrameEncoder, SnapshotFile
from raftkv.storage.snapshots import SnapshotFiles
from tests.storage.snapshots import Slices, meta, names, open_store, raw, receive, take, verify

SLICES = [(1, b"ledger"), (2, b"first"), (2, b""), (2, b"second" * 5)]


@pytest.fixture
def store(tmp_path: Path) -> SnapshotFiles:
    return open_store(tmp_path)


@pytest.fixture
def info(store: SnapshotFiles) -> SnapshotInfo:
    return take(store, 7, 2, SLICES)


@pytest.fixture
def path(store: SnapshotFiles, info: SnapshotInfo) -> Path:
    return Path(store.path((7, 2)))


def damaged(data: bytes) -> list[bytes]:
    """Return many damaged copies: with each byte changed, cut at each byte, and with bytes after the end."""
    flipped = [
        data[:at] + bytes([data[at] ^ bit]) + data[at + 1 :] for at in range(len(data)) for bit in (1, 0x80, 0xFF)
    ]
    return flipped + [data[:cut] for cut in range(len(data))] + [data + b"\0", data + data]


@pytest.mark.long
def test_every_damaged_byte_and_every_cut_is_found(
    tmp_path: Path, store: SnapshotFiles, info: SnapshotInfo, path: Path
) -> None:
    for data in damaged(path.read_bytes()):
        path.write_bytes(data)
        with pytest.raises(StorageCorrupt, match=rf"{path} at byte \d+: .*What to do"):
            verify(open_store(tmp_path), info)
        with pytest.raises(StorageCorrupt):
            list(scrub.check_snapshots(Files(), str(tmp_path)))
        with pytest.raises(StorageCorrupt):  # this store was opened before the damage
            verify(store, info)


@pytest.mark.slow
def test_a_reader_never_returns_damaged_data(path: Path) -> None:
    """Each slice is checked before it is returned. So all slices before the error are right."""
    header, *rest = frames(path.read_bytes())
    for data in damaged(b"".join(rest)):
        path.write_bytes(header + data)
        reader = SnapshotFile(Files(), str(path))
        given: Slices = []
        with pytest.raises(StorageCorrupt):
            given.extend(reader.slices())
        reader.close()
        assert given == SLICES[: len(given)]


def test_opening_finds_incomplete_files_without_reading_them_completely(tmp_path: Path, path: Path) -> None:
    data = path.read_bytes()
    for cut in range(len(data)):
        path.write_bytes(data[:cut])
        with pytest.raises(StorageCorrupt, match=r"the end is missing|ends inside the header|checksum of the header"):
            open_store(tmp_path)


@pytest.mark.slow
def test_every_damaged_byte_and_every_cut_is_found_when_received(
    tmp_path: Path, store: SnapshotFiles, info: SnapshotInfo
) -> None:
    receiving = open_store(tmp_path / "receiving")
    older = take(receiving, 5)
    sent = raw(store, info)
    for data in damaged(sent):
        with pytest.raises(StorageCorrupt, match="What to do"):
            receive(receiving, 7, 2, data)
        # Also if the sender has announced the length of the damaged data.
        with pytest.raises(StorageCorrupt, match="What to do"):
            write_and_finish(receiving, data, len(sent))
        assert receiving.list() == [older]
    assert len(names(tmp_path / "receiving")) == 1
    assert receive(receiving, 7, 2, sent) == info


def write_and_finish(store: SnapshotFiles, data: bytes, size_bytes: int) -> None:
    receiver = store.receive(7, 2, size_bytes)
    receiver.write(data)
    receiver.finish()


def frames(data: bytes) -> list[bytes]:
    """Return the header, the frames and the end frame of SLICES."""
    encoder, at, parts = FrameEncoder(meta(7, 2)), 0, list[bytes]()
    for length in [len(encoder.header), *(12 + len(each) for _, each in SLICES)]:
        parts.append(data[at : at + length])
        at += length
    return [*parts, data[at:]]


@pytest.mark.parametrize(
    "order",
    [[0, 2, 1, 3, 4, 5], [0, 1, 2, 3, 5], [0, 1, 2, 2, 3, 4, 5], [0, 5], [0, 1, 2, 3, 4, 5, 5], [0, 1, 2, 3, 4]],
    ids=["other order", "missing", "repeated", "none", "two ends", "no end"],
)
def test_frames_in_another_order_are_found(tmp_path: Path, info: SnapshotInfo, path: Path, order: list[int]) -> None:
    parts = frames(path.read_bytes())
    path.write_bytes(b"".join(parts[number] for number in order))
    with pytest.raises(StorageCorrupt):
        verify(open_store(tmp_path), info)


def test_swapped_frames_of_the_same_size_are_found(tmp_path: Path, info: SnapshotInfo, path: Path) -> None:
    """Each frame is valid by itself, and the file has the right length."""
    parts = frames(path.read_bytes())
    path.write_bytes(b"".join(parts[number] for number in (0, 2, 1, 3, 4, 5)))
    with pytest.raises(StorageCorrupt, match="frames are missing or in another order"):
        verify(open_store(tmp_path), info)


def test_a_frame_of_another_snapshot_is_found(
    tmp_path: Path, store: SnapshotFiles, info: SnapshotInfo, path: Path
) -> None:
    other = frames(raw(store, take(store, 7, 2, [*SLICES[:3], (2, b"others" * 5)])))
    store.prune(1)
    info = take(store, 7, 3, SLICES)
    path = Path(store.path((7, 3)))
    parts = frames(path.read_bytes())
    path.write_bytes(b"".join([*parts[:4], other[4], parts[5]]))
    with pytest.raises(StorageCorrupt, match="checksum of frame 4 is wrong"):
        verify(open_store(tmp_path), info)


@pytest.mark.parametrize(
    ("settings", "what", "wrong"),
    [
        (
            {"cluster_id": "other"},
            "belongs to cluster 'test-cluster', the settings say 'other'",
            "cluster.name and cluster.members",
        ),
        ({"machine": "register"}, "belongs to machine 'redis', the settings say 'register'", "the settings"),
    ],
    ids=["cluster", "machine"],
)
def test_a_snapshot_of_another_cluster_or_machine_is_refused(
    tmp_path: Path, info: SnapshotInfo, settings: dict[str, str], what: str, wrong: str
) -> None:
    with pytest.raises(StorageCorrupt, match=f"{what}. What to do: correct {wrong}"):
        open_store(tmp_path, **settings)
    receiving = open_store(tmp_path / "receiving", **settings)
    with pytest.raises(StorageCorrupt, match=what):
        receive(receiving, 7, 2, raw(open_store(tmp_path), info))
    assert receiving.list() == []
    assert names(tmp_path / "receiving") == []


def test_a_renamed_snapshot_is_refused(tmp_path: Path, store: SnapshotFiles, info: SnapshotInfo, path: Path) -> None:
    shutil.copy(path, store.path((8, 2)))
    with pytest.raises(StorageCorrupt, match=r"entry 7 of term 2, which does not belong into .*8-00000002.snap"):
        open_store(tmp_path)
    with pytest.raises(StorageCorrupt, match="the state after entry 7"):
        receive(store, 8, 2, raw(store, info))


def test_a_format_of_another_version_is_not_called_damaged(tmp_path: Path, path: Path) -> None:
    data = bytearray(path.read_bytes())
    data[8] = 2
    path.write_bytes(data)
    with pytest.raises(StorageCorrupt, match=r"format version 2 is unknown.*use the program that wrote it"):
        open_store(tmp_path)


def test_bytes_beyond_the_announced_length_are_not_written(tmp_path: Path, store: SnapshotFiles) -> None:
    receiver = store.receive(7, 2, 100)
    receiver.write(bytes(60))
    with pytest.raises(StorageCorrupt, match="101 bytes have come, 100 were announced"):
        receiver.write(bytes(41))
    assert names(tmp_path) == []
    receiver.abandon()
    with pytest.raises(OSError, match="given up before"):
        receiver.write(b"more")


@pytest.mark.parametrize("kind", [0, -1, 1 << 32])
def test_kinds_that_the_format_cannot_hold(store: SnapshotFiles, kind: int) -> None:
    writer = store.create(meta(9))
    with pytest.raises(BrokenInvariant, match="kinds from 1 on"):
        writer.write(kind, b"")
    writer.abandon()


def test_read_errors_of_the_disk(tmp_path: Path, info: SnapshotInfo, path: Path) -> None:
    class Unreadable(Files):
        def pread(self, fd: int, length: int, offset: int) -> bytes:
            raise OSError(5, "Input/output error")

    with pytest.raises(StorageCorrupt, match=rf"{path} at byte 0: cannot be read \(Input/output error\)"):
        open_store(tmp_path, files=Unreadable())


def test_a_scrub_reads_in_small_steps_and_skips_deleted_snapshots(tmp_path: Path, store: SnapshotFiles) -> None:
    for index in (1, 2):
        take(store, index, 1, [(2, bytes(300_000))] * 10)
    steps = scrub.check_snapshots(Files(), str(tmp_path))
    assert 1_000_000 <= next(steps) < 1_400_000
    store.prune(1)
    rest = list(steps)
    assert max(rest) < 1_400_000
    assert sum(rest) < 3_000_000
    assert list(scrub.check_snapshots(Files(), str(tmp_path / "nowhere"))) == []
