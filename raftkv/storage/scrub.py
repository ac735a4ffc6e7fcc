"""Reads files on disk again that nobody reads otherwise. So damage is found while the other members are still sound.

`check_log` and `check_snapshots` are iterators. Each step reads about STEP_BYTES and yields how many bytes it has read.
The caller rests between the steps (`runtime/disk/scrub.py`). A batch of the log or a slice of a snapshot that is larger
than STEP_BYTES is read in one step.

They open the files themselves and take no lock, so the log may be written and compacted at the same time. A file that
was removed meanwhile is skipped.

The page cache is asked to forget each file before and after the check. Before, because the cache has what was written,
and not what the disk has made of it. After, because the file would push out pages that others need.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import closing

from raftkv.storage.files import Files, storage_corrupt
from raftkv.storage.log_format import (
    ALIGN_BYTES,
    SEGMENT_HEADER_BYTES,
    Segment,
    decode_segment_header,
    read_batch_header,
    read_batches,
)
from raftkv.storage.snapshot_format import SnapshotFile
from raftkv.storage.snapshots import snapshot_paths

STEP_BYTES = 1 << 20
TAKE_ANOTHER = "take a new snapshot with BGSAVE, then remove this file"


def check_log(
    files: Files, segments: Iterable[Segment], is_needed: Callable[[int], bool] = lambda _number: False
) -> Iterator[int]:
    """Read the segments again, and verify their batches.

    Raises StorageCorrupt at the first batch that is damaged, missing, or cannot be read. `is_needed` tells a lost
    segment from a compacted one.
    """
    for segment in segments:
        try:
            fd = files.open_read(segment.path)
        except FileNotFoundError:
            if is_needed(segment.number):
                raise storage_corrupt(segment.path, 0, "this segment is missing") from None
            continue
        try:
            files.drop_cached(fd)
            yield from _check_segment(files, fd, segment)
            files.drop_cached(fd)
        except OSError as error:
            raise storage_corrupt(segment.path, 0, f"cannot be read ({error.strerror})") from error
        finally:
            files.close(fd)


def _check_segment(files: Files, fd: int, segment: Segment) -> Iterator[int]:
    path, end = segment.path, segment.end
    header, seed = decode_segment_header(path, files.pread(fd, SEGMENT_HEADER_BYTES, 0))
    sequence, offset, length = header.first_batch, SEGMENT_HEADER_BYTES, STEP_BYTES
    yield SEGMENT_HEADER_BYTES
    while offset < end:
        buf = files.pread(fd, min(length, end - offset), offset)
        batches = list(read_batches(buf, seed, sequence, 0))
        if batches:
            _, read_bytes, _ = batches[-1]
            sequence, offset, length = sequence + len(batches), offset + read_bytes, STEP_BYTES
            yield read_bytes
            continue
        batch = read_batch_header(buf, 0, seed)
        is_complete = len(buf) == min(length, end - offset)
        if batch is None or not is_complete or not len(buf) < batch.end <= end - offset:
            raise storage_corrupt(path, offset, f"batch {sequence} is damaged or missing")
        length = batch.end + -batch.end % ALIGN_BYTES  # the batch is larger than a step: read all of it next


def check_snapshots(files: Files, data_dir: str) -> Iterator[int]:
    """Check all snapshots in `data_dir`, newest first. Raises StorageCorrupt at the first damage."""
    for path in snapshot_paths(files, data_dir):
        try:
            file = SnapshotFile(files, path, TAKE_ANOTHER)
        except FileNotFoundError:
            continue
        with closing(file):
            yield from check_snapshot(file)


def check_snapshot(file: SnapshotFile) -> Iterator[int]:
    file.drop_cached()
    read = 0
    for _, data in file.slices():
        read += len(data)
        if read >= STEP_BYTES:
            yield read
            read = 0
    yield read
    file.drop_cached()
