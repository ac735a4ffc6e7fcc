"""Encodes RESP replies: values of `commands/replies.py` become bytes for RESP2 or RESP3, exactly as in Redis.

    encode                 one reply of any length
    encode_together        many replies, as one piece of bytes
    encode_separately      many replies, each for another client
    encode_in_pieces       replies of any length, in pieces of limited size

**Long replies.** To encode a reply with a million members takes about 100 ms, and meanwhile nobody else is served. So
the encoder counts the *weight* of its output. Above WEIGHT_MAX, `encode_together` raises HugeReply, and the caller uses
`encode_in_pieces`. Only containers and long values are weighed, because they are few beside the items in them.

**How it works.** Each type has a writer in `_WRITERS`. It appends pieces of bytes to a `ReplyBuffer`, and one join
makes the reply. So a nested reply is not copied once for each level. `_append_all` has code of its own for the most
frequent types, because a call of their writers would cost more than the encoding.
"""

from collections.abc import Callable, Iterable, Iterator
from functools import lru_cache
from itertools import chain, islice
from typing import Any, Final

from raftkv.commands.failures import Failure
from raftkv.commands.numbers import shortest_text
from raftkv.commands.replies import (
    OK,
    BigNumber,
    ByProtocol,
    Encoded,
    Error,
    Excerpt,
    KeyedReplies,
    LazyItems,
    MapReply,
    NullArray,
    Pairs,
    Push,
    Reply,
    SetReply,
    Simple,
    SpelledDouble,
    Verbatim,
    stream_id_text,
)
from raftkv.compiled import has_compiled

WEIGHT_MAX: Final = 16384
"""The largest output that is encoded at once, 1.5 ms of work. An item of a container weighs 1, and so do WEIGHT_BYTES
bytes of a long value."""

WEIGHT_BYTES: Final = 128
_ITEMS_AT_ONCE: Final = WEIGHT_MAX // 4
"""How many items are encoded at once. It is less than WEIGHT_MAX because items may be containers, such as pairs, and
because an item that is encoded alone takes four times as long."""

_VALUE_BYTES_AT_ONCE: Final = 1024 * 1024
UNCOPIED_BYTES_MIN: Final = 8 * 1024
"""`encode_separately` does not copy a value of this length. The copies for many clients would be made before the first
is sent. They would not fit into the processor's caches, and the system would hand out their memory anew each time."""

_Share = bytes | tuple[bytes, ...] | None
"""What one client gets: bytes, whole or in pieces. None: it is too long to be encoded at once."""

_UNLIMITED: Final = 1 << 62

_JOINED_MIN: Final = 8
"""A list with fewer items is not worth the check in `_append_items`."""

_CRLF: Final = b"\r\n"
_LINE_ENDS_TO_SPACES: Final = bytes.maketrans(_CRLF, b"  ")
_OK: Final = b"+OK\r\n"
_NULL: Final = (b"$-1\r\n", b"_\r\n")  # index 0 is for RESP2 and 1 for RESP3, as in all pairs below
_NULL_ARRAY: Final = (b"*-1\r\n", b"_\r\n")
_TRUE: Final = (b":1\r\n", b"#t\r\n")
_FALSE: Final = (b":0\r\n", b"#f\r\n")
# Most counters and lengths are small, so their bytes are made only once.
_SMALL_MAX: Final = 1023
_SMALL_INTEGERS: Final = [b":%d\r\n" % number for number in range(_SMALL_MAX + 1)]
_SMALL_BULK_HEADERS: Final = [b"$%d\r\n" % length for length in range(_SMALL_MAX + 1)]
_NEXT_BULK_HEADERS: Final = [_CRLF + header for header in _SMALL_BULK_HEADERS]
_NEXT_ARRAY_HEADERS: Final = [b"\r\n*%d" % count for count in range(_SMALL_MAX + 1)]
"""The same headers, each after the line end of the item before."""


class HugeReply(Exception):
    """The replies are too long to be encoded at once. Use `encode_in_pieces`."""


class ReplyBuffer(list[bytes]):
    """The pieces of the encoded replies, to be joined. `weight_left` tells how much more may be encoded at once."""

    __slots__ = ("weight_left",)

    def __init__(self, weight_left: int) -> None:
        self.weight_left = weight_left

    def weigh(self, weight: int) -> None:
        """Count `weight` more. Raises HugeReply if the output becomes too large."""
        self.weight_left -= weight
        if self.weight_left < 0:
            raise HugeReply


_Writer = Callable[[ReplyBuffer, Any, bool], None]

NULLS: Final = frozenset({b"$-1\r\n", b"*-1\r\n", b"_\r\n"})
"""Each null of RESP2 and RESP3."""


def encode(reply: Reply, resp3: bool) -> bytes:
    """Encode one reply of any length. Raises TypeError if the value is not a reply, such as a set."""
    if type(reply) is Simple:
        return _status(reply.text)
    out = ReplyBuffer(_UNLIMITED)
    _encode_into(out, reply, resp3)
    return b"".join(out)


def encode_pushes(head: list[bytes], tails: Iterable[bytes], resp3: bool) -> bytes:
    """Encode `Push([*head, tail])` for each tail. Hot: subscribers get these."""
    start = (b">%d\r\n%b" if resp3 else b"*%d\r\n%b") % (len(head) + 1, encode_together(head, resp3))
    return b"".join([b"%b$%d\r\n%b\r\n" % (start, len(tail), tail) for tail in tails])


def _encode_into(out: ReplyBuffer, reply: Reply, resp3: bool) -> None:
    """Append the pieces of one encoded reply to `out`."""
    (_WRITERS.get(type(reply)) or _inherited_writer(reply))(out, reply, resp3)


@has_compiled
def encode_separately(replies: list[Reply], resp3: bool) -> list[_Share]:
    """Encode each reply for itself. A long value is a tuple of pieces. None takes the place of a huge reply.

    Hot: clients without a pipeline get these replies. So the most frequent types have code of their own.
    """
    encoded: list[_Share] = []
    append = encoded.append
    for reply in replies:
        if type(reply) is bytes and len(reply) <= _SMALL_MAX:
            append(_SMALL_BULK_HEADERS[len(reply)] + reply + _CRLF)
        elif reply is None:
            append(_NULL[resp3])
        elif reply is OK:
            append(_OK)
        elif type(reply) is int and 0 <= reply <= _SMALL_MAX:
            append(_SMALL_INTEGERS[reply])
        elif type(reply) is bytes and UNCOPIED_BYTES_MIN <= len(reply) <= WEIGHT_MAX * WEIGHT_BYTES:
            append((b"$%d\r\n" % len(reply), reply, _CRLF))
        else:
            try:
                append(encode_together([reply], resp3))
            except HugeReply:
                append(None)
    return encoded


@has_compiled
def encode_shares(replies: list[Reply], counts: list[int], resp3: bool) -> list[_Share]:
    """Divide the replies among clients, and encode the share of each. `counts`: how many replies each client gets. None
    takes the place of a huge share. Hot: clients with a pipeline get these replies."""
    encoded: list[_Share] = []
    start = 0
    for count in counts:
        try:
            encoded.append(encode_together(replies[start : start + count], resp3))
        except HugeReply:
            encoded.append(None)
        start += count
    return encoded


@has_compiled
def encode_together(replies: Iterable[Reply], resp3: bool) -> bytes:
    """Encode the replies one after the other. Raises HugeReply."""
    out = ReplyBuffer(WEIGHT_MAX)
    _append_all(out, replies, resp3)
    return b"".join(out)


def _append_all(out: ReplyBuffer, replies: Iterable[Any], resp3: bool) -> None:
    append = out.append
    null = _NULL[resp3]
    for reply in replies:
        if type(reply) is bytes:
            size = len(reply)
            if size <= _SMALL_MAX:
                append(_SMALL_BULK_HEADERS[size])
            else:
                out.weigh(size // WEIGHT_BYTES)
                append(b"$%d\r\n" % size)
            append(reply)
            append(_CRLF)
        elif reply is OK:
            append(_OK)
        elif reply is None:
            append(null)
        elif type(reply) is int:
            append(_SMALL_INTEGERS[reply] if 0 <= reply <= _SMALL_MAX else b":%d\r\n" % reply)
        elif type(reply) is float:
            _write_double(out, shortest_text(reply), resp3)
        elif type(reply) is list:
            out.weigh(len(reply))
            append(b"*%d\r\n" % len(reply))
            _append_items(out, reply, resp3)
        else:
            (_WRITERS.get(type(reply)) or _inherited_writer(reply))(out, reply, resp3)


def _append_items(out: ReplyBuffer, items: Iterable[Any], resp3: bool) -> None:
    """Append the items of a container, as `_append_all` does.

    Keys, numbers and hashes often have the same length. Such a list has the same header before each item, so one join
    encodes it in a third of the time.
    """
    if type(items) is not list or not items:
        _append_all(out, items, resp3)
        return
    if type(items[0]) is tuple:
        _append_entries(out, items, resp3)
        return
    if len(items) >= _JOINED_MIN and type(items[0]) is type(items[-1]) is bytes:
        size = len(items[0])
        if size == len(items[-1]) <= _SMALL_MAX:
            header = _SMALL_BULK_HEADERS[size]
            try:
                joined = (_CRLF + header).join(items) if len(set(map(len, items))) == 1 else None
            except TypeError:  # not all items are byte strings
                joined = None
            if joined is not None:
                out += (header, joined, _CRLF)
                return
    _append_all(out, items, resp3)


def _append_entries(out: ReplyBuffer, items: Iterable[Any], resp3: bool) -> None:
    """Append entries of a stream. Hot: consumers get a hundred of them at a time. So this does not go through the
    writers of arrays and their items, which would take three times as long."""
    extend, weight_left = out.extend, out.weight_left
    for item in items:
        if type(item) is not tuple:  # a pending entry that was deleted
            _encode_into(out, item, resp3)
            continue
        entry_id, fields = item
        text, count = stream_id_text(entry_id), len(fields)
        weight_left -= 2 + count
        extend((b"*2", _NEXT_BULK_HEADERS[len(text)], text))
        out.append(_NEXT_ARRAY_HEADERS[count] if count <= _SMALL_MAX else b"\r\n*%d" % count)
        for arg in fields:
            size = len(arg)
            if size <= _SMALL_MAX:
                extend((_NEXT_BULK_HEADERS[size], arg))
            else:
                weight_left -= size // WEIGHT_BYTES
                extend((b"\r\n$%d\r\n" % size, arg))
        out.append(_CRLF)
        if weight_left < 0:
            raise HugeReply
    out.weight_left = weight_left


def encode_in_pieces(replies: Iterable[Reply], resp3: bool) -> Iterator[bytes]:
    """Encode the replies one after the other, in pieces of at most about WEIGHT_MAX."""
    remaining = iter(replies)
    while some := list(islice(remaining, _ITEMS_AT_ONCE)):
        out = ReplyBuffer(WEIGHT_MAX)
        try:
            _append_items(out, some, resp3)
        except HugeReply:
            yield from _pieces_of_each(some, resp3)
        else:
            yield b"".join(out)


def _pieces_of_each(replies: list[Reply], resp3: bool) -> Iterator[bytes]:
    """Yield the pieces of replies that are too large together. Each reply is encoded separately."""
    out = ReplyBuffer(WEIGHT_MAX)
    for reply in replies:
        complete = len(out)
        try:
            _encode_into(out, reply, resp3)
        except HugeReply:
            del out[complete:]
            if out:
                yield b"".join(out)
            yield from _pieces_of_one(reply, resp3)
            out = ReplyBuffer(WEIGHT_MAX)
    if out:
        yield b"".join(out)


def _pieces_of_one(reply: Any, resp3: bool) -> Iterator[bytes]:
    """The pieces of a huge reply: the header of a container and then its items, or parts of a long value."""
    for base, parts_of in _CONTAINERS.items():
        if isinstance(reply, base):
            header, _, items = parts_of(reply, resp3)
            yield header
            yield from encode_in_pieces(items, resp3)
            return
    parts: tuple[bytes | Excerpt, ...]
    if isinstance(reply, bytes | Excerpt):  # so that a long value is not copied as a whole
        parts = b"$%d\r\n" % len(reply), reply, _CRLF
    elif isinstance(reply, Encoded):
        parts = (reply.data,)
    else:
        parts = (encode(reply, resp3),)
    for part in parts:
        for start in range(0, len(part), _VALUE_BYTES_AT_ONCE):
            yield part[start : start + _VALUE_BYTES_AT_ONCE]


def _write_bytes(out: ReplyBuffer, reply: bytes, _resp3: bool) -> None:
    size = len(reply)
    out.weigh(size // WEIGHT_BYTES)
    out.append(_SMALL_BULK_HEADERS[size] if size <= _SMALL_MAX else b"$%d\r\n" % size)
    out.append(reply)
    out.append(_CRLF)


def _write_excerpt(out: ReplyBuffer, reply: Excerpt, resp3: bool) -> None:
    out.weigh(len(reply) // WEIGHT_BYTES)  # before the copy, which may be large
    _write_bytes(out, reply[:], resp3)


def _write_int(out: ReplyBuffer, reply: int, _resp3: bool) -> None:
    out.append(_SMALL_INTEGERS[reply] if 0 <= reply <= _SMALL_MAX else b":%d\r\n" % reply)


def _write_double(out: ReplyBuffer, text: bytes, resp3: bool) -> None:
    if resp3:
        out.append(b",%b\r\n" % text)
    elif len(text) < WEIGHT_BYTES:
        out.append(_SMALL_BULK_HEADERS[len(text)] + text + _CRLF)
    else:
        _write_bytes(out, text, resp3)


def _write_big_number(out: ReplyBuffer, reply: BigNumber, resp3: bool) -> None:
    if resp3:
        out.append(b"(%b\r\n" % reply.text.translate(_LINE_ENDS_TO_SPACES))
    else:
        _write_bytes(out, reply.text, resp3)


def double_text(number: float) -> bytes:
    """The shortest text of a double, as in Redis 7.2 and later. NaN has no sign."""
    return shortest_text(float(number))


@lru_cache(maxsize=64)
def _status(text: str) -> bytes:
    """A status reply. There are few different ones: OK, QUEUED, PONG, and those of the state machine."""
    return b"+%b\r\n" % _line(text)


def _line(text: str) -> bytes:
    """The bytes of a text without line ends. Otherwise a client could put a line end into an error text, and the rest
    would be read as another reply.

    Bytes that are not UTF-8 come out as they came in (surrogateescape). Other lone surrogates become "?".
    """
    text = text.strip("\r\n").replace("\r", " ").replace("\n", " ")
    try:
        return text.encode("utf-8", "surrogateescape")
    except UnicodeEncodeError:
        return text.encode("utf-8", "replace")


_Parts = tuple[bytes, int, Iterable[Any]]
"""(header, smallest possible weight of the items, items) of a container."""


def _list_parts(reply: list[Reply] | LazyItems, _resp3: bool) -> _Parts:
    return b"*%d\r\n" % len(reply), len(reply), reply


def _marked_parts(header: bytes, items: Any, resp3: bool) -> _Parts:
    """The parts of a container that has its own `header` in RESP3, and is an array in RESP2."""
    return (header if resp3 else b"*%d\r\n") % len(items), len(items), items


def _pairs_parts(reply: Pairs, resp3: bool) -> _Parts:
    count = len(reply.items)
    if resp3:
        return b"*%d\r\n" % count, 2 * count, map(list, reply.items)
    return b"*%d\r\n" % (2 * count), 2 * count, chain.from_iterable(reply.items)


def _keyed_parts(reply: KeyedReplies, resp3: bool) -> _Parts:
    count = len(reply.items)
    if resp3:
        return _map_parts(count, reply.items, resp3)
    return b"*%d\r\n" % count, 2 * count, map(list, reply.items)


def _map_parts(count: int, pairs: Iterable[tuple[Any, Any]], resp3: bool) -> _Parts:
    header = b"%%%d\r\n" % count if resp3 else b"*%d\r\n" % (2 * count)
    return header, 2 * count, chain.from_iterable(pairs)


_CONTAINERS: Final[dict[type, Callable[[Any, bool], _Parts]]] = {
    list: _list_parts,
    LazyItems: _list_parts,
    dict: lambda reply, resp3: _map_parts(len(reply), reply.items(), resp3),
    MapReply: lambda reply, resp3: _map_parts(len(reply.items), reply.items, resp3),
    SetReply: lambda reply, resp3: _marked_parts(b"~%d\r\n", reply.items, resp3),
    Pairs: _pairs_parts,
    KeyedReplies: _keyed_parts,
    ByProtocol: lambda reply, resp3: (b"", 1, [reply.chosen(resp3)]),
    Push: lambda reply, resp3: _marked_parts(b">%d\r\n", reply.items, resp3),
}


def _container_writer(parts_of: Callable[[Any, bool], _Parts]) -> _Writer:
    def write(out: ReplyBuffer, reply: Any, resp3: bool) -> None:
        header, weight, items = parts_of(reply, resp3)
        out.weigh(weight)
        out.append(header)
        _append_items(out, items, resp3)

    return write


def _write_pairs(out: ReplyBuffer, reply: Pairs, resp3: bool) -> None:
    """Like any other container, but in RESP3 without a list for each pair. That takes half the time."""
    if not resp3:
        return _write_flat_pairs(out, reply, resp3)
    header, weight, _ = _pairs_parts(reply, resp3)
    out.weigh(weight)
    out.append(header)
    for pair in reply.items:
        out.append(b"*2\r\n")
        _append_all(out, pair, resp3)
    return None


_write_flat_pairs: Final = _container_writer(_pairs_parts)


def _write_encoded(out: ReplyBuffer, reply: Encoded, _resp3: bool) -> None:
    out.weigh(len(reply.data) // WEIGHT_BYTES)
    out.append(reply.data)


def _write_verbatim(out: ReplyBuffer, reply: Verbatim, resp3: bool) -> None:
    if not resp3:
        _write_bytes(out, reply.text, resp3)
        return
    out.weigh(len(reply.text) // WEIGHT_BYTES)
    out.append(b"=%d\r\n%b:" % (len(reply.text) + 4, reply.format.encode("ascii")))
    out.append(reply.text)
    out.append(_CRLF)


_WRITERS: Final[dict[type, _Writer]] = {
    type(None): lambda out, _reply, resp3: out.append(_NULL[resp3]),
    bytes: _write_bytes,
    Excerpt: _write_excerpt,
    str: lambda out, reply, resp3: _write_bytes(out, reply.encode("utf-8", "surrogateescape"), resp3),
    bool: lambda out, reply, resp3: out.append((_TRUE if reply else _FALSE)[resp3]),
    int: _write_int,
    float: lambda out, reply, resp3: _write_double(out, double_text(reply), resp3),
    Simple: lambda out, reply, _resp3: out.append(_status(reply.text)),
    Error: lambda out, reply, _resp3: out.append(b"-%b\r\n" % _line(reply.text)),
    Failure: lambda out, reply, _resp3: out.append(b"-%b\r\n" % _line(reply.text)),
    NullArray: lambda out, _reply, resp3: out.append(_NULL_ARRAY[resp3]),
    Encoded: _write_encoded,
    Verbatim: _write_verbatim,
    tuple: lambda out, reply, resp3: _append_entries(out, (reply,), resp3),
    SpelledDouble: lambda out, reply, resp3: _write_double(out, reply.text, resp3),
    BigNumber: _write_big_number,
    **{kind: _container_writer(parts_of) for kind, parts_of in _CONTAINERS.items()},
    Pairs: _write_pairs,
}


def _inherited_writer(reply: object) -> _Writer:
    """The writer for a subclass of a reply type, such as an IntEnum."""
    for base in type(reply).__mro__:
        if base in _WRITERS:
            return _WRITERS[base]
    raise TypeError(f"{type(reply).__name__} is not a reply value")
