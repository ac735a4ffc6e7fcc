"""The values that a command may return as its reply. `wire/resp_encode.py` encodes them for the client's version of
RESP.

Most replies are plain Python values:

    bytes         bulk string
    int           integer
    None          null
    list          array
    dict          map (RESP2: flat array)
    float         double (RESP2: bulk string)
    bool          boolean (RESP2: 0 or 1)
    tuple         an entry of a stream (`StreamEntry`)

A set or frozenset is never a reply, because its order is not deterministic. The classes in this file are for everything
else.
"""

from collections.abc import Callable, Iterable, Iterator
from itertools import chain, islice
from typing import Any, Final, Protocol, cast

import msgspec

__all__ = [
    "NO_ANSWER",
    "OK",
    "ByProtocol",
    "Error",
    "LazyItems",
    "MapReply",
    "NullArray",
    "Pairs",
    "Reply",
    "SetReply",
    "Simple",
    "Verbatim",
    "unknown_command",
    "wrong_arity",
]


class Simple(msgspec.Struct, frozen=True, gc=False):
    """A simple string, such as +OK."""

    text: str


class Error(msgspec.Struct, frozen=True, gc=False):
    """An error. `text` starts with a code, such as ``ERR`` or ``WRONGTYPE``. It has no dash in front."""

    text: str


class NullArray(msgspec.Struct, frozen=True, gc=False):
    """The null of RESP2 for a missing array: ``*-1``. RESP3 has only one null."""


class LazyItems:
    """The items of a very long array, generated while the reply is sent so that the event loop is not blocked.

    count: how many items there are.
    begin: returns a new iterator over the items. It must produce the same items each time, even if the state has
        changed in the meantime.

    It may also be the `items` of a SetReply, MapReply or Pairs.
    """

    __slots__ = ("_begin", "_count")

    def __init__(self, count: int, begin: Callable[[], Iterable[Any]]) -> None:
        self._count = count
        self._begin = begin

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[Any]:
        # The empty second iterator only keeps `self` alive. Without it the collection could be finalized during
        # iteration, and its finalizer empties the list that we are reading.
        return chain(self._begin(), islice((self,), 0))


class Sliceable(Protocol):
    """A long immutable string whose slices are bytes."""

    def __len__(self) -> int: ...

    def __getitem__(self, part: slice, /) -> bytes: ...


class Excerpt:
    """A bulk string that is the part of `source` from `start` up to, but not including, `stop`.

    It is streamed in chunks, so concurrent readers of a long string do not each need a copy.
    """

    __slots__ = ("_length", "_source", "_start")

    def __init__(self, source: Sliceable, start: int, stop: int) -> None:
        self._source = source
        self._start = start
        self._length = stop - start

    def __len__(self) -> int:
        return self._length

    def __getitem__(self, part: slice) -> bytes:
        start, stop, _ = part.indices(self._length)
        return self._source[self._start + start : self._start + stop]

    @property
    def held_bytes(self) -> int:
        """The memory of the whole source. The reply keeps the source alive until it is sent, even if the key is
        deleted."""
        size_bytes = getattr(self._source, "size_bytes", None)  # a sparse string needs less memory than its length
        return len(self._source) if size_bytes is None else int(size_bytes(0))


class SetReply(msgspec.Struct, frozen=True, gc=False):
    """A RESP3 set (RESP2: array). The machine must produce `items` in a deterministic order."""

    items: list[Reply] | LazyItems


class MapReply(msgspec.Struct, frozen=True, gc=False):
    """A map like a dict, but with lazy pairs."""

    items: LazyItems


class Pairs(msgspec.Struct, frozen=True, gc=False):
    """Pairs, such as members with their scores. RESP3: an array of arrays with two items. RESP2: one flat array."""

    items: list[tuple[Reply, Reply]] | LazyItems


StreamEntry = tuple[int, list[bytes]]
"""An entry of a stream: its ID and [field, value, field, value ...]. Clients see an array of two items, and the first
is `stream_id_text`. Streams keep their entries in this form, so a reply with a hundred of them needs no conversion."""


def stream_id_text(entry_id: int) -> bytes:
    """Return an ID as clients see it: ``1526919030474-0``. The number has 128 bits, the sequence number in the lower
    half."""
    return b"%d-%d" % (entry_id >> 64, entry_id & 0xFFFFFFFFFFFFFFFF)


class KeyedReplies(msgspec.Struct, frozen=True, gc=False):
    """Replies for several keys, as XREAD returns them. RESP3: a map from key to reply. RESP2: an array of [key,
    reply]."""

    items: list[tuple[bytes, Reply]]


class Verbatim(msgspec.Struct, frozen=True, gc=False):
    """A RESP3 verbatim string with a `format` of three letters (RESP2: bulk string)."""

    text: bytes
    format: str = "txt"


class SpelledDouble(msgspec.Struct, frozen=True, gc=False):
    """A preformatted RESP3 double (RESP2: bulk string), such as a coordinate with 17 decimal places."""

    text: bytes


class BigNumber(msgspec.Struct, frozen=True, gc=False):
    """A RESP3 integer of any length (RESP2: bulk string). Only scripts return it, and they choose its text."""

    text: bytes


class ByProtocol(msgspec.Struct, frozen=True, gc=False):
    """A reply with one shape for RESP2 clients and another for RESP3 clients."""

    resp2: Any
    resp3: Any

    def chosen(self, resp3: bool) -> Any:
        """Return the reply for a client or script with this protocol."""
        return self.resp3 if resp3 else self.resp2


class Push(msgspec.Struct, frozen=True, gc=False):
    """A RESP3 push message (RESP2: array)."""

    items: list[Reply]


class Encoded(msgspec.Struct, frozen=True, gc=False):
    """A reply that is already encoded for the client's version of RESP, for example by another member. Machines must
    not return it."""

    data: bytes


Reply = (
    None
    | int
    | bytes
    | float
    | bool
    | str
    | StreamEntry
    | list["Reply"]
    | dict[bytes, "Reply"]
    | Simple
    | Error
    | NullArray
    | LazyItems
    | Excerpt
    | SetReply
    | MapReply
    | Pairs
    | KeyedReplies
    | Verbatim
    | SpelledDouble
    | BigNumber
    | ByProtocol
    | Push
    | Encoded
)
"""The type of all replies, for annotations."""


def as_replies(items: list[bytes] | list[StreamEntry]) -> list[Reply]:
    """Cast `items` to a list of replies without copying, which would take 10 ms per million items. The reply takes
    ownership of the list."""
    return cast(list[Reply], items)


OK: Final = Simple("OK")
NULL_ARRAY: Final = NullArray()
NO_ANSWER: Final = Error("NOANSWER the machine has no answer to this command")
"""The equivalent of ExRaft's `:noreply`. RESP requires a reply to every command, or later replies would be
mismatched."""


def wrong_arity(name: str) -> Error:
    """The error for a known command with too few or too many arguments. `name` is in lower case."""
    return Error(f"ERR wrong number of arguments for '{name}' command")


def unknown_command(argv: list[bytes]) -> Error:
    """The error for an unknown command. It quotes the first arguments, about 128 bytes at most.

    Line breaks become spaces, because they would end the error line too early. Bytes that are not UTF-8 are replaced.
    """
    printable = b""
    for argument in argv[1:]:
        if len(printable) >= 128:
            break
        printable += b"'%b' " % _printable(argument, 128 - len(printable))
    name = _printable(argv[0], 128) if argv else b""
    text = b"ERR unknown command '%b', with args beginning with: %b" % (name, printable)
    return Error(text.translate(_LINE_ENDS_TO_SPACES).decode(errors="replace"))


def printable(word: bytes) -> str:
    """Return a client's argument as error texts quote it: its first 128 bytes, up to the first NUL."""
    return _printable(word, 128).decode("utf-8", "surrogateescape")


_LINE_ENDS_TO_SPACES: Final = bytes.maketrans(b"\r\n", b"  ")


def _printable(data: bytes, length_max: int) -> bytes:
    """Return the bytes that C would print: up to the first NUL."""
    return data[:length_max].split(b"\0", 1)[0]
