"""The output of `raftkv wal dump` and `raftkv wal verify`. Only reads: takes no lock, cuts nothing and repairs nothing.

On the directory of a running member, the last batch may be half written. It then looks like a torn tail.
"""

from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import msgspec

from raftkv.errors import InvalidRequest
from raftkv.machine.batch import Batch
from raftkv.raft.messages import Entry, EntryKind
from raftkv.raft.state import FORGOTTEN
from raftkv.storage.files import Files
from raftkv.storage.log_format import ENTRY, SNAPSHOT_POSITION, Frame
from raftkv.storage.log_scan import LogReplay, LogScan
from raftkv.wording import counted

_decode_commands = msgspec.msgpack.Decoder(Batch).decode


def verify(directory: str) -> LogReplay:
    """Read and check the whole log. Raises StorageCorrupt if it must not be used, InvalidRequest if there is none."""
    log = LogReplay(LogScan(Files(), directory))
    _check_found(log.scan, directory)
    return log


def dump(directory: str) -> Iterator[str]:
    """Yield one line for each segment and each frame on disk, also for entries that were replaced later.

    Raises StorageCorrupt at the first damage, and InvalidRequest if there is no log.
    """
    scan = LogScan(Files(), directory)
    segments_shown = 0
    for batch in scan.batches():
        yield from _segment_lines(scan, segments_shown)
        segments_shown = len(scan.segments)
        for frame in batch.frames:
            yield f"  {frame[1]:>10} batch {batch.sequence} {_frame_text(frame, batch.content_of(frame))}"
    _check_found(scan, directory)
    yield from _segment_lines(scan, segments_shown)
    if torn := scan.torn:
        yield f"  {torn.offset:>10} torn tail of {counted(torn.bytes, 'byte')}: {torn.why}; the next start cuts it off"


def _segment_lines(scan: LogScan, shown: int) -> Iterator[str]:
    if not shown and scan.oldest > 1:
        yield f"the log begins with segment {scan.oldest}: a snapshot contains everything before"
    for segment in scan.segments[shown:]:
        yield f"segment {segment.number} {segment.path} {segment.size} bytes"


def _frame_text(frame: Frame, content: Any) -> str:
    kind, _, length, _ = frame
    if kind == SNAPSHOT_POSITION:
        index, term, keeps = content
        return f"snapshot_position index={index} term={term} keeps={str(keeps).lower()} bytes={length}"
    if kind != ENTRY:
        vote = "forgotten" if content.vote >= FORGOTTEN else content.vote
        return f"hard_state term={content.term} vote={vote} commit={content.commit} bytes={length}"
    text = f"entry index={content.index} term={content.term} kind={_kind(content)} bytes={length}"
    if content.kind == EntryKind.COMMANDS:
        with suppress(msgspec.DecodeError):
            text += f" commands={len(_decode_commands(content.data).commands)}"
    return text


def _kind(entry: Entry) -> str:
    try:
        return EntryKind(entry.kind).name
    except ValueError:
        return str(entry.kind)


def _check_found(scan: LogScan, directory: str) -> None:
    if scan.owner is None:
        raise InvalidRequest(f"{directory} has no log. Use the data directory (node.data_dir) of a member")
