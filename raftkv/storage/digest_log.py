"""The files *.digests of a data directory: what user code changed in each entry (`replica/changes/`).

A segment is named after its first entry, and has a frame for each record: length, CRC, MessagePack. Appends are not
synced, so they survive a killed process, but not always a power loss. A record that is missing or damaged only leaves
its entry unchecked.

The file DIGESTS_VOID has the index from which the next start discards the records.
"""

import re
import struct
import zlib
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator
from contextlib import suppress
from operator import attrgetter
from typing import Final

import msgspec

from raftkv.storage.files import Files

VOID: Final = "DIGESTS_VOID"
SEGMENT_RECORDS: Final = 4096
SEGMENTS_MIN: Final = 3
"""So many segments stay even after a snapshot, because other members ask about recent entries."""

_SEGMENT_NAME: Final = re.compile(r"([0-9]{20})\.digests")
_HEADER: Final = struct.Struct("<II")
_INDEX: Final = attrgetter("index")


class DigestRecord(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """One entry that ran user code.

    digests: command -> the checksum of its changes.
    chain_before: the value of the chain from the entry `chain_since` until just before this one.
    answered: the newest entry up to this one whose replies this member has given to clients.
    """

    index: int
    term: int
    digests: dict[str, int]
    chain_before: int
    chain_since: int
    answered: int


_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(DigestRecord).decode


class DigestLog:
    """Stores the change digests of entries.

    Without a `directory`, the records are kept in memory. Opening and reading change no file.
    """

    def __init__(self, files: Files | None = None, directory: str | None = None) -> None:
        self._files, self._directory = files or Files(), directory
        self._firsts: list[int] = []
        """The first index of each segment, in order."""

        self._loaded: dict[int, list[DigestRecord]] = {}
        self._void_from: int | None = None
        self._fd: int | None = None
        self._size_bytes = 0
        self._unwritten = b""
        if directory is not None:
            names = map(_SEGMENT_NAME.fullmatch, self._files.list(directory))
            self._firsts = [int(name[1]) for name in names if name]
            with suppress(ValueError):
                self._void_from = self._files.read_json(directory, VOID, int)

    # ---- reading

    def first_from(self, index: int) -> DigestRecord | None:
        """Return the record of this entry, or else the next one."""
        position = max(0, bisect_right(self._firsts, index) - 1)
        for first in self._firsts[position : position + 2]:
            records = self._segment(first)
            if records and records[-1].index >= index:
                return records[bisect_left(records, index, key=_INDEX)]
        return None

    def digests_of(self, index: int, term: int) -> dict[str, int] | None:
        """Return what a replay of this entry must give. None: it cannot be checked."""
        record = self.first_from(index)
        if record is None or (record.index, record.term) != (index, term) or self._is_void(record):
            return None
        return record.digests

    def _is_void(self, record: DigestRecord) -> bool:
        return self._void_from is not None and record.index >= self._void_from

    def _segment(self, first: int) -> list[DigestRecord]:
        if first not in self._loaded:
            self._unload(keep=first - 1)
            self._loaded[first] = []
            with suppress(OSError):
                self._loaded[first] += _records_in(self._files.read_whole(self._path(first)))
        return self._loaded[first]

    def _unload(self, keep: int) -> None:
        """Free all segments but the newest ones, and the one of the entry `keep`."""
        if self._directory is not None:
            kept = {*self._firsts[-2:], self._firsts[bisect_right(self._firsts, keep) - 1]}
            self._loaded = {first: records for first, records in self._loaded.items() if first in kept}

    def _path(self, first: int) -> str:
        return f"{self._directory}/{first:020d}.digests"

    # ---- writing. These methods raise OSError

    def recover(self, is_in_log: Callable[[int, int], bool]) -> DigestRecord | None:
        """Prepare for appends, and return the newest record. Discards void records, and those of entries (index, term)
        that were applied but did not reach this member's disk."""
        self.close()
        newest = None
        while self._firsts and newest is None:
            records = self._segment(self._firsts[-1])
            while records and (self._is_void(records[-1]) or not is_in_log(records[-1].index, records[-1].term)):
                records.pop()
            if records:
                newest = records[-1]
                self._continue_after(records)
            else:
                self._remove(self._firsts[-1])
        self.void_from(None)
        return newest

    def _continue_after(self, records: list[DigestRecord]) -> None:
        if self._directory is None:
            return
        self._fd = self._files.create(self._path(self._firsts[-1]))
        self._size_bytes = sum(len(_frame(record)) for record in records)
        if self._files.size(self._fd) > self._size_bytes:
            self._files.truncate(self._fd, self._size_bytes)
            self._files.fdatasync(self._fd)

    def append(self, record: DigestRecord) -> None:
        """After an OSError, the next append to this segment writes the record again."""
        if not self._firsts or len(self._loaded[self._firsts[-1]]) >= SEGMENT_RECORDS:
            self.close()
            self._firsts.append(record.index)
            self._loaded[record.index] = []
            self._unload(keep=record.index)
        first = self._firsts[-1]
        self._loaded[first].append(record)
        if self._directory is None:
            return
        self._unwritten += _frame(record)
        if self._fd is None:
            self._fd = self._files.create(self._path(first))
        self._files.pwritev(self._fd, [self._unwritten], self._size_bytes)
        self._size_bytes += len(self._unwritten)
        self._unwritten = b""

    def void_from(self, index: int | None) -> None:
        """Let no replay be checked from this entry on, until after the next start. None withdraws that."""
        if index is not None and self._void_from is not None:
            index = min(index, self._void_from)
        if index == self._void_from:
            return
        if self._directory is not None:
            if index is None:
                self._files.fsync_directory(self._directory)  # discarded segments must not come back
                self._files.unlink(f"{self._directory}/{VOID}")
            else:
                self._files.replace_whole(self._directory, VOID, b"%d\n" % index)
        self._void_from = index

    def prune(self, index: int) -> None:
        """Remove the oldest segment, if it has no entry after `index`."""
        if len(self._firsts) > SEGMENTS_MIN and self._firsts[1] <= index:
            self._remove(self._firsts[0])

    def clear(self) -> None:
        self.close()
        firsts, self._firsts, self._loaded = self._firsts, [], {}
        for first in firsts:
            self._unlink(first)
        self.void_from(None)

    def _remove(self, first: int) -> None:
        self._firsts.remove(first)
        self._loaded.pop(first, None)
        self._unlink(first)

    def _unlink(self, first: int) -> None:
        if self._directory is not None:
            with suppress(FileNotFoundError):
                self._files.unlink(self._path(first))

    def close(self) -> None:
        fd, self._fd = self._fd, None
        self._size_bytes, self._unwritten = 0, b""
        if fd is not None:
            self._files.close(fd)


def _frame(record: DigestRecord) -> bytes:
    body = _encode(record)
    return _HEADER.pack(len(body), zlib.crc32(body)) + body


def _records_in(data: bytes) -> Iterator[DigestRecord]:
    """Yield the records up to the first damaged one."""
    offset = 0
    while offset + _HEADER.size <= len(data):
        length, crc = _HEADER.unpack_from(data, offset)
        offset += _HEADER.size + length
        body = data[offset - length : offset]
        if not body or zlib.crc32(body) != crc:
            return
        yield _decode(body)
