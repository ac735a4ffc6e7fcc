"""A rope: a long string in chunks, so that an edit is cheap.

A bytes object cannot change, so SETBIT on a string of 100 MB would copy 100 MB. A rope replaces one chunk of 1 KB.

All chunks have the same length, and lie in groups. The last chunk is filled up with zeros after the end of the string,
and so is the last group. All chunks of zeros are one object, and so are all groups of zeros. So ``SETRANGE k 536870911
x`` takes only 40 kilobytes.

    groups    [ 128 KiB ][ 128 KiB ][ 128 KiB ]
    group     [ 1 KiB ][ 1 KiB ] ... [ 1 KiB ]     128 chunks

**An edit changes the rope itself.** If you need a rope longer than one command, keep a copy of it. Replies that are
still being sent, snapshots and other keys do this. A copy takes a few microseconds, because it shares all groups with
the original. Each of the two ropes then copies a group before its first edit there.

Some members may hold a string as bytes while others hold it as a rope, for example after a snapshot was restored. So no
reply and no hash may depend on the type. Both types have a length, and slices of both are bytes: ``value[:]`` is the
whole string as bytes. Take only the slices that you need: a sparse rope is small, but the same string as bytes takes up
to 512 MB.
"""

from collections.abc import Iterable
from typing import ClassVar, Final

from raftkv.redis.engine.sizes import block_bytes

STRING_BYTES_MAX: Final = 512 * 1024 * 1024
"""The default of Redis's proto-max-bulk-len. It is not a setting here, because all members must have the same limit."""

CHUNK_BYTES: Final = 1024
GROUP_CHUNKS: Final = 128

ROPE_BYTES_MIN: Final = 16 * 1024
"""A shorter string is copied for each edit. This takes no longer than the edit of a rope."""

EDIT_BYTES_MAX: Final = CHUNK_BYTES + GROUP_CHUNKS * 8 + 256
"""The new memory that an edit of one byte may take: it may turn shared zeros into a new group with a new chunk."""

GROWTH_PER_BYTE: Final = CHUNK_BYTES * GROUP_CHUNKS // 8
"""A rope that grows by this many zeros needs one more byte of memory."""

_SIZED_GROUPS: Final = 64
"""About how many groups are looked at to estimate the memory of a rope."""

Chunk = bytes | bytearray
"""A chunk becomes a bytearray at its first edit."""

_ZERO_CHUNK: Final = bytes(CHUNK_BYTES)
_ZERO_GROUP: Final[list[Chunk]] = [_ZERO_CHUNK] * GROUP_CHUNKS


class Rope:
    """A string that can be edited. `len` and slices work as for bytes."""

    __slots__ = ("_frozen", "_groups", "_length", "_own")

    type_name: ClassVar = "string"
    encoding: ClassVar = "raw"

    def __init__(self, groups: list[list[Chunk]], length: int) -> None:
        self._groups = groups
        self._length = length
        self._own: set[int] = set()
        """Numbers of the groups that no other rope uses. Only in these groups may chunks be bytearrays and change."""

        self._frozen: Rope | None = None
        """A copy for reading, until the next edit."""

    @classmethod
    def from_pieces(cls, pieces: Iterable[bytes]) -> Rope:
        """Join `pieces` to a string. The length of each piece except the last must be a multiple of CHUNK_BYTES."""
        chunks: list[Chunk] = []
        before = _ZERO_CHUNK
        length = 0
        for piece in pieces:
            length += len(piece)
            for at in range(0, len(piece), CHUNK_BYTES):
                chunk = piece[at : at + CHUNK_BYTES].ljust(CHUNK_BYTES, b"\0")
                # Equal chunks in a row share one object. So the result of BITOP NOT on a sparse string is small, too.
                before = before if chunk == before else _ZERO_CHUNK if chunk == _ZERO_CHUNK else chunk
                chunks.append(before)
        chunks += [_ZERO_CHUNK] * (-len(chunks) % GROUP_CHUNKS)
        groups: list[list[Chunk]] = []
        for at in range(0, len(chunks), GROUP_CHUNKS):
            group = chunks[at : at + GROUP_CHUNKS]
            groups.append(_ZERO_GROUP if group == _ZERO_GROUP else groups[-1] if groups[-1:] == [group] else group)
        return cls(groups, length)

    def __len__(self) -> int:
        return self._length

    def __getitem__(self, part: slice) -> bytes:
        start, stop, _ = part.indices(self._length)
        if start >= stop:
            return b""
        first, place = divmod(start, CHUNK_BYTES)
        last = (stop - 1) // CHUNK_BYTES
        groups = self._groups
        if first == last:
            return bytes(groups[first // GROUP_CHUNKS][first % GROUP_CHUNKS][place : place + stop - start])
        chunks: list[Chunk] = []
        for at in range(first - first % GROUP_CHUNKS, last + 1, GROUP_CHUNKS):
            chunks += groups[at // GROUP_CHUNKS][first - at if first > at else 0 : last + 1 - at]
        chunks[-1] = chunks[-1][: stop - last * CHUNK_BYTES]
        chunks[0] = chunks[0][place:]
        return b"".join(chunks)

    def chunk_to_edit(self, at: int) -> tuple[bytearray, int]:
        """Return the chunk with the byte at `at`, and the place of this byte in the chunk. `at` must be before the end.
        A change of the chunk changes the string."""
        number, place = divmod(at, CHUNK_BYTES)
        group_number, number = divmod(number, GROUP_CHUNKS)
        if group_number not in self._own:  # this is so for the first edit after each copy
            self._frozen = None
            # Another rope may use this group and its chunks.
            self._groups[group_number] = list(map(bytes, self._groups[group_number]))
            self._own.add(group_number)
        group = self._groups[group_number]
        chunk = group[number]
        if type(chunk) is not bytearray:
            chunk = group[number] = bytearray(chunk)
        return chunk, place

    def overwrite(self, at: int, piece: bytes) -> None:
        """Write `piece` at position `at`, over the old bytes. `at` may be after the end of the string."""
        end = at + len(piece)
        groups = self._groups
        if end > self._length:
            groups += [_ZERO_GROUP] * (-(-end // (CHUNK_BYTES * GROUP_CHUNKS)) - len(groups))
            self._length = end
            self._frozen = None
        taken = 0
        while taken < len(piece):
            chunk, place = self.chunk_to_edit(at + taken)
            part = piece[taken : taken + CHUNK_BYTES - place]
            chunk[place : place + len(part)] = part
            taken += len(part)

    def copy(self) -> Rope:
        """Return an independent string with equal content."""
        self._own.clear()
        return Rope(self._groups.copy(), self._length)

    def frozen_copy(self) -> Rope:
        """Return a copy for reading only. All reads between two edits share one copy: of a string of 512 MB, each copy
        takes 32 KB."""
        if self._frozen is None:
            self._frozen = self.copy()
        return self._frozen

    def size_bytes(self, samples: int) -> int:  # noqa: ARG002
        """Return the memory of the string, including parts that it shares with other strings. If most parts differ,
        only some groups are looked at. All of them would take 30 ms, and each GET in a pipeline asks for the size."""
        groups = [*{id(group): group for group in self._groups}.values()]
        looked_at = groups[:: len(groups) // _SIZED_GROUPS + 1]
        chunks = sum(len(set(map(id, group))) for group in looked_at) * len(groups) // max(1, len(looked_at))
        lists = block_bytes(self._groups) + len(groups) * block_bytes(_ZERO_GROUP)
        return block_bytes(self) + lists + chunks * block_bytes(_ZERO_CHUNK)


String = bytes | Rope


def overwritten(string: String, at: int, piece: bytes) -> String:
    """Return `string` with `piece` written at position `at`. If `at` is after the end, zeros fill the gap. A rope is
    changed in place. A long bytes object becomes a rope."""
    if isinstance(string, bytes):
        if len(string) < ROPE_BYTES_MIN and at + len(piece) < ROPE_BYTES_MIN:
            if at == len(string):
                return string + piece
            return b"".join((string[:at].ljust(at, b"\0"), piece, string[at + len(piece) :]))
        string = Rope.from_pieces((string,))
    string.overwrite(at, piece)
    return string
