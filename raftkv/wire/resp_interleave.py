"""Puts replies between the elements of an encoded array, without decoding the array.

A transaction (EXEC) may have commands that the state machine executes, and commands of the connection itself. The
leader sends the replies to the first kind as one encoded array. The member that has the client adds the others::

    array of the leader    *2  +OK       :7
    own replies                      +PONG
    result                 *3  +OK   +PONG   :7

It takes about 400 ms to find the end of an element that has a million values. So the result is made in pieces, and each
piece is sent before the next one is made.
"""

from collections.abc import Generator, Iterator, Sequence
from typing import Final

from raftkv.commands.replies import Reply
from raftkv.wire.resp_encode import WEIGHT_BYTES, encode_together

_VALUES_AT_ONCE: Final = 4096
"""Read this many values for a piece, or up to twice as many: 2 to 3 ms of work."""

_BYTES_AT_ONCE: Final = _VALUES_AT_ONCE * WEIGHT_BYTES
"""To copy this many bytes takes as long."""

_CRLF: Final = b"\r\n"
_STRINGS: Final = frozenset(b"$=!")
"""The first bytes of the types whose header has a length in bytes."""

_CONTAINERS: Final = {ord("*"): 1, ord("~"): 1, ord(">"): 1, ord("%"): 2}
"""The first bytes of the types whose header has a count, and how many values follow for each that is counted."""

_WITH_LENGTH: Final = _STRINGS | frozenset(_CONTAINERS)

_Section = tuple[memoryview, int]
"""Some bytes of the result, and how many values had to be read to find their end."""


def interleave(encoded: bytes, slots: Sequence[bytes | None]) -> Iterator[bytes]:
    """Yield the pieces of an array with one element for each slot. An empty slot (None) gets the next element of
    `encoded`.

    encoded: an array in RESP2 or RESP3. It must be complete and valid, with as many elements as there are empty slots.
        That is certain, because a member has made it.
    slots: encoded replies, or None.
    """
    piece: list[bytes | memoryview] = [b"*%d\r\n" % len(slots)]
    weight = 0
    for section, values in _sections(encoded, slots):
        for start in range(0, len(section), _BYTES_AT_ONCE):
            part = section[start : start + _BYTES_AT_ONCE]
            piece.append(part)
            weight += values + len(part) // WEIGHT_BYTES
            if weight >= _VALUES_AT_ONCE:
                yield b"".join(piece)
                piece, weight = [], 0
    if piece:
        yield b"".join(piece)


def extended(encoded: bytes, replies: list[Reply]) -> bytes:
    """Append a few replies that are the same in RESP2 and RESP3 to an array."""
    end = encoded.index(_CRLF)
    header = b"*%d" % (int(encoded[1:end]) + len(replies))
    return b"".join([header, memoryview(encoded)[end:], encode_together(replies, False)])


def elements(encoded: bytes) -> list[bytes]:
    """Return the elements of an array. The last one takes no time, however many values it has."""
    position = encoded.index(_CRLF) + 2
    count = int(encoded[1 : position - 2])
    if count > 2 and encoded.count(_CRLF) == count + 1:  # each is one line
        return [line + _CRLF for line in encoded.split(_CRLF)[1:-1]]
    found = []
    for _ in range(count - 1):
        found.append(b"".join([section for section, _ in _element(encoded, position)]))
        position += len(found[-1])
    return [*found, encoded[position:]] if count else []


def _sections(encoded: bytes, slots: Sequence[bytes | None]) -> Iterator[_Section]:
    position = encoded.index(_CRLF) + 2
    for slot in slots:
        if slot is None:
            position = yield from _element(encoded, position)
        else:
            yield memoryview(slot), 1


def _element(encoded: bytes, position: int) -> Generator[_Section, None, int]:
    """Yield the value that begins at `position`. Returns where it ends."""
    view, start, missing, values = memoryview(encoded), position, 1, 0
    while missing:
        mark, line_end = encoded[position], encoded.index(_CRLF, position)
        length = int(encoded[position + 1 : line_end]) if mark in _WITH_LENGTH else 0
        position = line_end + 2
        missing -= 1
        values += 1
        if mark in _CONTAINERS:
            missing += max(0, length) * _CONTAINERS[mark]
        elif mark in _STRINGS and length >= 0:  # -1 is the null of RESP2
            position += length + 2
        if not missing or values == _VALUES_AT_ONCE:
            yield view[start:position], values
            start, values = position, 0
    return position
