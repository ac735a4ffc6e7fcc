"""Lengths, strings and doubles: the fields that make up all values in RDB.

A length takes one, two, five or nine bytes. The first two bits of the first byte say how many. If these bits are 11, no
length follows but a string in a special form: an integer of one, two or four bytes, or LZF.

`FieldWriter` does not compress, like Redis with `rdbcompression no`. Compression takes Python a third of a microsecond
for each byte, and the member serves nobody in this time. Compressed strings can grow a lot when they are unpacked. So
`FieldReader` refuses a payload if its compressed strings together become larger than one string may be.
"""

from collections.abc import Callable, Iterable
from math import inf
from struct import Struct
from typing import Any, Final

from raftkv.commands.numbers import parse_integer
from raftkv.compiled import has_compiled
from raftkv.redis.engine.versions import NEWEST, PORTABLE_LISTPACKS_SINCE
from raftkv.redis.rdb import TOO_LARGE_UNPACKED, TOO_MANY_MEMBERS, Malformed, listpack
from raftkv.redis.rdb.lzf import decompress
from raftkv.redis.types.string.rope import STRING_BYTES_MAX

_INTEGER_MARKS: Final = {1: 0xC0, 2: 0xC1, 4: 0xC2}
"""Size of an integer in bytes -> the byte that announces it."""

_INTEGER_FORMS: Final = tuple(
    (1 << 8 * size - 1, mark, Struct("<B" + code).pack)
    for (size, mark), code in zip(_INTEGER_MARKS.items(), "bhi", strict=True)
)

_LZF: Final = 0xC3
_LENGTH32, _LENGTH64 = 0x80, 0x81
_INTEGER_TEXT_MAX: Final = 11
_NO_LENGTH: Final = 2**64 - 1
"""Redis uses this number as an error code, so it cannot be a length."""

_TOO_SHORT: Final = "the payload ends too early"

_DOUBLE: Final = Struct("<d")


class FieldWriter:
    """Collects fields. The bytes are those of `parts`, joined.

    date_ahead_ms: date minus running time (`Keyspace.date_ahead_ms`). Streams and hashes contain times.
    machine_version: a script may store a payload, so its log entry decides about the form.
    length_form: the form of listpacks that the reader needs. None: the reader is unknown.
    warning: why some servers cannot read the value. It continues a sentence that begins with the key.
    """

    def __init__(
        self, date_ahead_ms: int = 0, machine_version: int = NEWEST, length_form: listpack.LengthForm | None = None
    ) -> None:
        self.parts: list[bytes] = []
        self.length_form = length_form
        self.date_ahead_ms = date_ahead_ms
        self.machine_version = machine_version
        self.warning = ""

    def flush(self) -> None:
        """Called between the members of a value that may be large. The writer of a file empties `parts` here."""

    def may_pack(self, elements: Iterable[bytes]) -> bool:
        """Whether these elements may be written as a listpack."""
        return self.machine_version < PORTABLE_LISTPACKS_SINCE or listpack.are_portable(elements)

    def try_listpack(self, elements: list[bytes]) -> bool:
        """Write a listpack if `may_pack` allows it, and return whether it does."""
        packed = listpack.pack(elements)
        if is_allowed := len(packed) <= listpack.ALWAYS_PORTABLE_BYTES or self.may_pack(elements):
            self.put_string(packed)
        return is_allowed

    def put_length(self, length: int) -> None:
        self.parts.append(encoded_length(length))

    def put_string(self, text: bytes) -> None:
        self.parts.append(encoded_string(text))

    def put_strings(self, texts: Iterable[bytes]) -> None:
        self.parts += map(encoded_string, texts)

    def put_double(self, number: float) -> None:
        self.parts.append(_DOUBLE.pack(number))

    def put_date(self, time_ms: int) -> None:
        """Write a running time as a date."""
        self.parts.append((time_ms + self.date_ahead_ms).to_bytes(8, "little", signed=True))


@has_compiled
def encoded_string(text: bytes) -> bytes:
    """An integer of at most 32 bits has a special form. Hot: DUMP is charged a microsecond for each member."""
    length = len(text)
    if 0 < length <= _INTEGER_TEXT_MAX and text[0] <= 0x39:  # most texts begin with a letter
        number = parse_integer(text)
        if number is not None:
            for limit, mark, pack in _INTEGER_FORMS:
                if -limit <= number < limit:
                    return pack(mark, number)
    return encoded_length(length) + text


def encoded_length(length: int) -> bytes:
    if length < 1 << 6:
        return bytes((length,))
    if length < 1 << 14:
        return bytes((0x40 | length >> 8, length & 255))
    if length < 1 << 32:
        return bytes((_LENGTH32,)) + length.to_bytes(4, "big")
    return bytes((_LENGTH64,)) + length.to_bytes(8, "big")


def string_at(data: bytes, at: int) -> tuple[bytes, int]:
    """Return the string at `at`, and where it ends. Raises Malformed, or IndexError if `at` is behind the data."""
    head = data[at]
    if head < 1 << 6 and len(text := data[at + 1 : (end := at + 1 + head)]) == head:
        return text, end
    reader = FieldReader(data, at=at)
    return reader.string(), reader.at


type Unpack[M] = Callable[[bytes, float], list[M]]
"""(packed members, how many there may be) -> the members. Raises Malformed."""

_OLD_READERS: Final[dict[Unpack[Any], Unpack[Any]]] = {listpack.unpack: listpack.unpack_padded}


class FieldReader:
    """Reads the fields of `data`, beginning at byte number `at`. Raises Malformed if a field is missing or not
    well-formed.

    members_max: a payload with more members is refused. Two compressed megabytes could hold two hundred million
        members.
    date_ahead_ms: as in `FieldWriter`.
    on_members: is told how many members have been read, each time.
    on_unpacked: is told how many bytes a compressed string has, before it is unpacked.
    machine_version: decides which streams and listpacks can be read (raftkv/redis/engine/versions.py).
    """

    def __init__(
        self,
        data: bytes,
        members_max: float = inf,
        date_ahead_ms: int = 0,
        at: int = 0,
        on_members: Callable[[int], None] | None = None,
        on_unpacked: Callable[[int], None] | None = None,
        machine_version: int = NEWEST,
    ) -> None:
        self.machine_version = machine_version
        self._data = data
        self.date_ahead_ms = date_ahead_ms
        self._at = at
        self.unpacking_room: float = STRING_BYTES_MAX
        self._members_room = members_max
        self._on_members = on_members
        self._on_unpacked = on_unpacked

    def take(self, count: int) -> bytes:
        taken = self._data[self._at : self._at + count]
        if len(taken) < count:
            raise Malformed(_TOO_SHORT)
        self._at += count
        return taken

    @property
    def at(self) -> int:
        """Where the next field begins."""
        return self._at

    @property
    def is_at_end(self) -> bool:
        return self._at >= len(self._data)

    def byte(self) -> int:
        try:
            byte = self._data[self._at]
        except IndexError:
            raise Malformed(_TOO_SHORT) from None
        self._at += 1
        return byte

    def length(self) -> int:
        """Read a length. Like Redis, this also accepts the first byte of a special string, and takes its last six bits
        as the length."""
        return self._length_from(self.byte())

    def count(self) -> int:
        """Read how many members follow, or how many parts with members."""
        count = self.length()
        self._take_members(count)
        return count

    def members[M](self, unpack: Unpack[M]) -> list[M]:
        """Read a string, and return the members that are packed in it."""
        return self.members_of(unpack, self.string())

    def members_of[M](self, unpack: Unpack[M], packed: bytes) -> list[M]:
        """Return the members that are packed in `packed`, and count them."""
        if self.machine_version < PORTABLE_LISTPACKS_SINCE:
            unpack = _OLD_READERS.get(unpack, unpack)
        found = unpack(packed, self._members_room)
        self._take_members(len(found))
        return found

    def _take_members(self, count: int) -> None:
        self._members_room -= count
        if self._members_room < 0:
            raise Malformed(TOO_MANY_MEMBERS)
        if self._on_members is not None:
            self._on_members(count)

    def string(self) -> bytes:
        head = self.byte()
        if head < 1 << 6:  # a frequent case
            return self.take(head)
        if head >> 6 != 3:
            return self.take(self._length_from(head))
        if head == _LZF:
            return self._unpacked()
        if head < _LZF:
            return b"%d" % int.from_bytes(self.take(1 << (head & 3)), "little", signed=True)
        raise Malformed(f"unknown form of a string: {head}")

    def double(self) -> float:
        number: float = _DOUBLE.unpack(self.take(_DOUBLE.size))[0]
        return number

    def date(self) -> int:
        """Read a date, and return it as running time."""
        return int.from_bytes(self.take(8), "little", signed=True) - self.date_ahead_ms

    def number(self) -> int:
        """Read a number that may be the highest one, unlike a length."""
        if self._data[self._at : self._at + 9] == bytes((_LENGTH64,)) + b"\xff" * 8:
            self.take(9)
            return _NO_LENGTH
        return self.length()

    def _length_from(self, head: int) -> int:
        kind, bits = head >> 6, head & 0x3F
        if kind in (0, 3):
            return bits
        if kind == 1:
            return bits << 8 | self.byte()
        if head not in (_LENGTH32, _LENGTH64):
            raise Malformed(f"unknown form of a length: {head}")
        length = int.from_bytes(self.take(4 if head == _LENGTH32 else 8), "big")
        if length == _NO_LENGTH:
            raise Malformed("an impossible length")
        return length

    def _unpacked(self) -> bytes:
        packed_length, length = self.length(), self.length()
        packed = self.take(packed_length)
        if length > self.unpacking_room:
            raise Malformed(TOO_LARGE_UNPACKED)
        self.unpacking_room -= length
        if self._on_unpacked is not None:
            self._on_unpacked(length)
        # With the length 0, Redis does not look at the packed bytes.
        return decompress(packed, length) if length else b""
