"""Listpacks: short strings and integers in one block of memory. Redis keeps small collections and parts of lists in
them.

    length of all (4 bytes)  number of elements (2 bytes, 65535: too many for this field)  elements  0xFF

An element has three parts: a head that tells its form, its content, and the length of both. This length can be read
backwards from the end. The forms are:

    0nnnnnnn                            an integer from 0 to 127
    10llllll ...                        a string of l < 64 bytes
    110nnnnn nnnnnnnn                   an integer of 13 bits
    1110llll llllllll ...               a string of l < 4096 bytes
    11110000 llllllll * 4 ...           a longer string
    11110001, 11110010, ... 11110100    an integer in the next 2, 3, 4 or 8 bytes

Numbers of more than one byte are little-endian, except in the forms that begin with 110 and 1110.

Servers disagree on a length at the back that fills its bytes exactly. Redis 7 pads it with a byte, and Redis 8.8 does
not. Each may crash when it reads the other form. raftkv reads both. It writes the padded one, unless it
knows that the reader is a newer server.
"""

from collections.abc import Iterable, Mapping
from math import inf
from typing import Final, Literal

from raftkv.commands.numbers import parse_integer, signed_size
from raftkv.compiled import has_compiled
from raftkv.redis.rdb import TOO_MANY_MEMBERS, Malformed

LengthForm = Literal["padded", "unpadded"]

UNPADDED_SINCE: Final = {"redis": (8, 8), "valkey": (9, 1)}

HEADER_BYTES: Final = 6
END: Final = b"\xff"
_COUNT_UNKNOWN: Final = 0xFFFF
_INTEGER_TEXT_MAX: Final = 20
_BACK_SIZES: Final = ((16383, 2), (2097151, 3), (268435455, 4))
"""(upper limit of a length, how many bytes the length itself takes)"""

_UNPADDED: Final = {limit: b"\x7f" + b"\xff" * (size - 1) for limit, size in _BACK_SIZES}
"""A length on which servers disagree -> its shorter form."""

_LONG_HEAD_BYTES: Final = 5
_UNPORTABLE_LENGTHS: Final = frozenset(length - _LONG_HEAD_BYTES for length in _UNPADDED)
ALWAYS_PORTABLE_BYTES: Final = min(_UNPADDED)
"""A listpack of up to this size has no room for an element on which servers disagree."""

_INTEGER_SIZES: Final = {0xF1: 2, 0xF2: 3, 0xF3: 4, 0xF4: 8}
_INTEGER_FORMS: Final = {size: form for form, size in _INTEGER_SIZES.items()}


_SHORT: Final = 64
_SHORT_HEADS: Final = [bytes((0x80 | length,)) for length in range(_SHORT)]
_SHORT_BACKS: Final = [bytes((length + 1,)) for length in range(_SHORT)]
_SMALL_INTEGERS: Final = {b"%d" % number: bytes((number, 1)) for number in range(128)}
"""Text of a small integer -> its whole element."""


@has_compiled
def pack(elements: Iterable[bytes]) -> bytes:
    find = _SMALL_INTEGERS.get
    return join([find(element) or entry(element) for element in elements])


def pack_unpadded(elements: Iterable[bytes]) -> bytes:
    """Like `pack`, in the form of Redis 8.8."""
    texts = ((element, _UNPADDED.get(_LONG_HEAD_BYTES + len(element))) for element in elements)
    return join([_text(element) + back if back else entry(element) for element, back in texts])


def are_portable(elements: Iterable[bytes]) -> bool:
    """Whether all servers can read a listpack with these elements."""
    return _UNPORTABLE_LENGTHS.isdisjoint(map(len, elements))


def join(entries: list[bytes]) -> bytes:
    """Return the listpack of elements that `entry` has already encoded."""
    content = b"".join(entries)
    length = HEADER_BYTES + len(content) + len(END)
    count = min(len(entries), _COUNT_UNKNOWN)
    return length.to_bytes(4, "little") + count.to_bytes(2, "little") + content + END


def entry(element: bytes) -> bytes:
    """Encode one element. A text that is an integer is stored as an integer."""
    length = len(element)
    if 0 < length < _SHORT and element[0] > 0x39:  # hot: most elements of a hash are short and no integers
        return _SHORT_HEADS[length] + element + _SHORT_BACKS[length]
    number = None
    if (
        0 < len(element) <= _INTEGER_TEXT_MAX and element[0] <= 0x39
    ):  # most texts begin with a letter and need no closer look
        number = parse_integer(element)
    content = _text(element) if number is None else _integer(number)
    return content + _back_length(len(content))


def element_bytes(element: bytes) -> int:
    """Return the size of an encoded element."""
    if 0 < len(element) < _SHORT and not (element.isdigit() or element[0] == 0x2D):  # neither a number nor "-"
        return len(element) + 2
    return len(entry(element))


def integer_bytes(number: int) -> int:
    """Return the size of an encoded integer."""
    return len(_integer(number)) + 1


def _text(element: bytes) -> bytes:
    """Return the head and the content of a string."""
    length = len(element)
    if length < 1 << 6:
        return bytes((0x80 | length,)) + element
    if length < 1 << 12:
        return bytes((0xE0 | length >> 8, length & 255)) + element
    return b"\xf0" + length.to_bytes(4, "little") + element


def _integer(number: int) -> bytes:
    """Return the head and the content of an integer."""
    if 0 <= number < 128:
        return bytes((number,))
    if -(1 << 12) <= number < 1 << 12:
        high, low = divmod(number % (1 << 13), 256)
        return bytes((0xC0 | high, low))
    size = signed_size(number, _INTEGER_FORMS) or 8
    return bytes((_INTEGER_FORMS[size],)) + number.to_bytes(size, "little", signed=True)


def _back_length(length: int) -> bytes:
    """Encode a length so that it can be read backwards. Each byte has seven bits of it, the highest bits first. All
    bytes except the first have their highest bit set, which says that more bytes come before."""
    if length < 128:
        return bytes((length,))
    size = next((size for limit, size in _BACK_SIZES if length < limit), 5)
    digits = [length >> 7 * place & 127 for place in range(size)]
    return bytes((digits.pop(), *(digit | 128 for digit in reversed(digits))))


@has_compiled
def unpack(data: bytes, elements_max: float = inf) -> list[bytes]:
    """Return the elements, with integers as texts. Raises Malformed if the listpack is incomplete or any length in it
    is wrong."""
    return _unpack(data, elements_max, _UNPADDED)


def unpack_padded(data: bytes, elements_max: float = inf) -> list[bytes]:
    """Like `unpack`, but only for the form of Redis 7."""
    elements = unpack(data, elements_max)
    return elements if are_portable(elements) else _unpack(data, elements_max, {})


def _unpack(data: bytes, elements_max: float, other_backs: Mapping[int, bytes]) -> list[bytes]:
    end = len(data) - len(END)
    if end < HEADER_BYTES or int.from_bytes(data[:4], "little") != len(data) or data[end] != END[0]:
        raise Malformed("a listpack has a wrong length")
    elements: list[bytes] = []
    at = HEADER_BYTES
    while at < end:
        element, size = _element(data, at)
        at += size
        back = _back_length(size)
        if data[at : at + len(back)] != back:
            back = other_backs.get(size, back)
            if data[at : at + len(back)] != back:
                raise Malformed("an element of a listpack has a wrong length")
        at += len(back)
        elements.append(element)
        if len(elements) > elements_max:
            raise Malformed(TOO_MANY_MEMBERS)
    count = int.from_bytes(data[4:6], "little")
    if at != end or count not in (len(elements), _COUNT_UNKNOWN):
        raise Malformed("a listpack has a wrong number of elements")
    return elements


def _element(data: bytes, at: int) -> tuple[bytes, int]:
    """Return (element, length of its head and content). If the element reaches beyond the end, the caller notices it:
    the length at its back is then wrong."""
    head = data[at]
    if head < 0x80:
        return b"%d" % head, 1
    if head < 0xC0:
        length = head & 0x3F
        return data[at + 1 : at + 1 + length], 1 + length
    if head < 0xE0:
        number = (head & 0x1F) << 8 | data[at + 1]
        return b"%d" % (number - (1 << 13) if number >> 12 else number), 2
    if head < 0xF0:
        length = (head & 0xF) << 8 | data[at + 1]
        return data[at + 2 : at + 2 + length], 2 + length
    if head == 0xF0:
        length = int.from_bytes(data[at + 1 : at + 5], "little")
        return data[at + 5 : at + 5 + length], 5 + length
    if head not in _INTEGER_SIZES:
        raise Malformed(f"an element of a listpack has an unknown form: {head}")
    size = _INTEGER_SIZES[head]
    return b"%d" % int.from_bytes(data[at + 1 : at + 1 + size], "little", signed=True), 1 + size
