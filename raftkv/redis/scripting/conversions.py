"""Replies become Lua values for `redis.call`, and a script's result becomes the reply to EVAL.

By default a script sees replies as in RESP2. After `redis.setresp(3)` it sees maps, sets, numbers and nulls as tables
with one field, or as nil. The protocol of the client does not matter here. Its reply is encoded later, like any other.
(Redis documentation, "Redis Lua API", section "Data type conversion".)
"""

from collections.abc import Callable, Iterable
from itertools import chain
from math import isfinite
from typing import Any, Final

from raftkv.commands.numbers import shortest_text
from raftkv.commands.replies import (
    BigNumber,
    ByProtocol,
    Error,
    Excerpt,
    KeyedReplies,
    LazyItems,
    MapReply,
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
from raftkv.lua.arguments import to_integer
from raftkv.lua.list_fields import COMPACT_LENGTH, CompactFields
from raftkv.lua.values import (
    BYTES_PER_STEP,
    ELEMENT_STEPS,
    FIELD_BYTES,
    TABLE_BYTES,
    Runtime,
    Table,
    Value,
    array,
    shown_key,
)
from raftkv.redis.types.string.rope import ROPE_BYTES_MIN

REPLY_DEPTH_MAX: Final = 100
"""How deep the tables of a result may be nested."""
LONG_BYTES: Final = ROPE_BYTES_MIN
"""A string of this length takes steps when a script reads it. Some members may hold it as bytes, and others as a rope,
which has to be joined. All must count the same: otherwise a script that uses up its steps ends at different points."""

FRACTION_STEPS: Final = 2
"""The steps for finding the shortest text of a number that is not whole."""

_READ_BYTES_PER_STEP: Final = 4096
_SHARED: Final = 4
"""Most long strings that a script reads are not copied. So their memory is divided by this."""
_LINE_ENDS_TO_SPACES: Final = bytes.maketrans(b"\r\n", b"  ")


# Replies -> Lua values


def lua_value(reply: Reply, resp3: bool, runtime: Runtime) -> Value:
    """Return a reply as a script sees it. Takes steps for long replies. Raises OutOfSteps."""
    kind = reply.__class__
    if kind is bytes:
        if len(reply) >= BYTES_PER_STEP:  # type: ignore[arg-type]
            _count_string(len(reply), runtime)  # type: ignore[arg-type]
        return reply
    if kind is int:
        return float(reply)  # type: ignore[arg-type]
    convert = _CONVERSIONS.get(kind)
    if convert is None:  # None or a NullArray
        return None if resp3 else False
    return convert(reply, resp3, runtime)


def _count_string(size: int, runtime: Runtime) -> None:
    runtime.note_read(size, size)
    if size >= LONG_BYTES:
        runtime.spend(size // _READ_BYTES_PER_STEP)
        runtime.allocate(size // _SHARED)
    else:
        runtime.allocate_stored(size // _SHARED)


def _count_fields(count: int, runtime: Runtime) -> None:
    """Count a map or set of RESP3."""
    runtime.note_read(count * ELEMENT_STEPS, 0)
    runtime.spend(count)
    runtime.allocate_stored(TABLE_BYTES + count * FIELD_BYTES)


def _text(reply: str, runtime: Runtime) -> bytes:
    runtime.note_read(len(reply), len(reply))
    runtime.allocate_stored(len(reply))
    return _encoded(reply)


def error_table(text: str) -> Table:
    """Return an error as scripts see it. The first field is there in Redis, too."""
    return Table({b"ignore_error_stats_update": True, b"err": _encoded(text)})


def _encoded(text: str) -> bytes:
    return text.encode("utf-8", "surrogateescape")


@has_compiled
def _list(items: Iterable[Reply], count: int, resp3: bool, runtime: Runtime) -> Table:
    runtime.note_read(count * ELEMENT_STEPS, 0)
    runtime.spend(count)
    runtime.allocate(TABLE_BYTES + count * FIELD_BYTES)
    values = [lua_value(item, resp3, runtime) for item in items]
    if resp3 and None in values:
        table = Table()
        for place, value in enumerate(values, 1):
            table.set(float(place), value)
        return table
    if count < COMPACT_LENGTH:
        return array(values)
    fields: Any = CompactFields(values)
    return Table(fields, len(values))


def _map(pairs: Iterable[tuple[Any, Any]], count: int, resp3: bool, runtime: Runtime) -> Table:
    if not resp3:
        return _list(chain.from_iterable(pairs), 2 * count, resp3, runtime)
    _count_fields(2 * count, runtime)
    table = Table()
    for key, value in pairs:
        table.set(lua_value(key, resp3, runtime), lua_value(value, resp3, runtime))
    return Table({b"map": table})


def _set(reply: SetReply, resp3: bool, runtime: Runtime) -> Table:
    if not resp3:
        return _list(reply.items, len(reply.items), resp3, runtime)
    _count_fields(len(reply.items), runtime)
    table = Table()
    for item in reply.items:
        table.set(lua_value(item, resp3, runtime), True)
    return Table({b"set": table})


def _pairs(reply: Pairs, resp3: bool, runtime: Runtime) -> Table:
    if not resp3:
        return _map(reply.items, len(reply.items), resp3, runtime)
    return _list(map(list, reply.items), len(reply.items), resp3, runtime)


def _keyed(reply: KeyedReplies, resp3: bool, runtime: Runtime) -> Table:
    if resp3:
        return _map(reply.items, len(reply.items), resp3, runtime)
    return _list(map(list, reply.items), len(reply.items), resp3, runtime)


def _double_text(number: float, runtime: Runtime) -> bytes:
    if not runtime.rules.has_short_numbers or not number or not isfinite(number):
        return b"%.17g" % number
    if number % 1.0:
        runtime.spend(FRACTION_STEPS)
    return shortest_text(number)


def _double(text: bytes, resp3: bool) -> Value:
    return Table({b"double": float(text)}) if resp3 else text


def _excerpt(reply: Excerpt, runtime: Runtime) -> bytes:
    runtime.note_read(len(reply), len(reply))
    runtime.spend(len(reply) // _READ_BYTES_PER_STEP)
    runtime.allocate(len(reply) // _SHARED)
    return reply[:]


def _verbatim(reply: Verbatim, resp3: bool) -> Value:
    if not resp3:
        return reply.text
    return Table({b"verbatim_string": Table({b"format": reply.format.encode(), b"string": reply.text})})


_CONVERSIONS: Final[dict[type, Callable[[Any, bool, Runtime], Value]]] = {
    bool: lambda reply, resp3, _runtime: reply if resp3 else float(reply),
    Simple: lambda reply, _resp3, _runtime: Table({b"ok": _encoded(reply.text)}),
    Error: lambda reply, _resp3, _runtime: error_table(reply.text),
    list: lambda reply, resp3, runtime: _list(reply, len(reply), resp3, runtime),
    LazyItems: lambda reply, resp3, runtime: _list(reply, len(reply), resp3, runtime),
    dict: lambda reply, resp3, runtime: _map(reply.items(), len(reply), resp3, runtime),
    MapReply: lambda reply, resp3, runtime: _map(reply.items, len(reply.items), resp3, runtime),
    SetReply: _set,
    Pairs: _pairs,
    KeyedReplies: _keyed,
    ByProtocol: lambda reply, resp3, runtime: lua_value(reply.chosen(resp3), resp3, runtime),
    tuple: lambda reply, resp3, runtime: _list([stream_id_text(reply[0]), reply[1]], 2, resp3, runtime),
    Push: lambda reply, resp3, runtime: _list(reply.items, len(reply.items), resp3, runtime),
    float: lambda reply, resp3, runtime: _double(_double_text(reply, runtime), resp3),
    str: lambda reply, _resp3, runtime: _text(reply, runtime),
    SpelledDouble: lambda reply, resp3, _runtime: _double(reply.text, resp3),
    Excerpt: lambda reply, _resp3, runtime: _excerpt(reply, runtime),
    Verbatim: lambda reply, resp3, _runtime: _verbatim(reply, resp3),
}
"""Type of a reply -> its conversion. The nulls are not here."""


# Lua values -> replies


class NestedTooDeep(Exception):
    """The tables of a result are nested too deep, or one contains itself."""


@has_compiled
def reply_of(value: Value, resp3: bool, runtime: Runtime, depth: int = 0) -> Reply:
    """Return a script's result as the reply to the client. `resp3`: whether the script has called `redis.setresp(3)`.
    It only decides how booleans look. Raises OutOfSteps and NestedTooDeep."""
    kind = value.__class__
    if kind is bytes:
        runtime.spend_bytes(len(value))
        text: bytes = value
        return text
    if kind is float:
        return to_integer(value)
    if kind is bool:
        return value if resp3 else (1 if value else None)
    if not isinstance(value, Table):
        return None
    if depth >= REPLY_DEPTH_MAX:
        raise NestedTooDeep
    for field, type_, convert in _TAGS if len(value.hash) > value.length else ():
        tagged = value.get(field)
        if tagged is not None and isinstance(tagged, type_):
            found = convert(tagged, resp3, runtime, depth + 1)
            if found is not None:
                return found
    items: list[Reply] = []
    get = value.hash.get
    while (item := get(len(items) + 1)) is not None:
        runtime.spend(1)
        items.append(reply_of(item, resp3, runtime, depth + 1))
    return items


def _line(text: bytes) -> str:
    """Return a text that stands on one line. As in Redis, it ends at a NUL."""
    return text.split(b"\0", 1)[0].translate(_LINE_ENDS_TO_SPACES).decode(errors="replace")


def _map_of(table: Table, resp3: bool, runtime: Runtime, depth: int) -> Reply:
    pairs = {}
    for key, value in table.hash.items():
        if value is not None:
            runtime.spend(1)
            pairs[_key(key, resp3, runtime, depth)] = reply_of(value, resp3, runtime, depth)
    return pairs


def _set_of(table: Table, resp3: bool, runtime: Runtime, depth: int) -> Reply:
    runtime.spend(len(table.hash))
    return SetReply([_key(key, resp3, runtime, depth) for key, value in table.hash.items() if value is not None])


def _key(key: Any, resp3: bool, runtime: Runtime, depth: int) -> Any:
    """Return the key of a field as a reply. Tables cannot be keys of replies here, and become null."""
    return None if isinstance(key, Table) else reply_of(shown_key(key), resp3, runtime, depth)


def _verbatim_of(table: Table, _resp3: bool, runtime: Runtime, _depth: int) -> Reply:
    format_, text = table.get(b"format"), table.get(b"string")
    if not isinstance(format_, bytes) or not isinstance(text, bytes):
        return None
    runtime.spend_bytes(len(text))
    return Verbatim(text, (format_[:3] + b"   ")[:3].decode("ascii", "replace").replace("\ufffd", "?"))


_TAGS: Final[tuple[tuple[bytes, type, Callable[[Any, bool, Runtime, int], Reply]], ...]] = (
    (b"err", bytes, lambda text, _resp3, _runtime, _depth: Error(_line(text))),
    (b"ok", bytes, lambda text, _resp3, _runtime, _depth: Simple(_line(text))),
    (b"double", float, lambda number, _resp3, _runtime, _depth: number if number == number else SpelledDouble(b"-nan")),
    (b"map", Table, _map_of),
    (b"set", Table, _set_of),
    (b"big_number", bytes, lambda text, _resp3, _runtime, _depth: BigNumber(text)),
    (b"verbatim_string", Table, _verbatim_of),
)
"""Field of a table that stands for a reply of a special type, the type of its value, and the conversion. Redis looks
for them in this order."""
