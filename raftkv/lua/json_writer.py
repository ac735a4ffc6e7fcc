"""Lua values as JSON, like `cjson.encode`."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from functools import lru_cache
from itertools import chain, repeat
from math import isfinite
from typing import Any, Final

from raftkv.lua.numbers import to_text
from raftkv.lua.operations import is_true
from raftkv.lua.values import BYTES_PER_STEP, NULL, LuaError, Runtime, Table, Value, shown_key, type_name

PRECISION_MAX: Final = 14
ARRAY_MARK: Final = b"__is_cjson_array"


@dataclass(slots=True)
class JsonSettings:
    """The settings of `cjson` that scripts can change. The names are those of the functions of `cjson`.

    encode_sparse_array: an array is sparse if its last place is greater than `sparse_safe`, and also greater than the
        number of elements times `sparse_ratio`. sparse_convert: write it as an object instead of raising an error.
    encode_invalid_numbers: 0 raises an error for NaN and infinity, 1 writes them, 2 writes null.
    knows_array_mark: whether a table is an array if its metatable has ARRAY_MARK. No script can change this.
    """

    sparse_convert: int = 0
    sparse_ratio: int = 2
    sparse_safe: int = 10
    encode_max_depth: int = 1000
    decode_max_depth: int = 1000
    encode_number_precision: int = PRECISION_MAX
    encode_keep_buffer: int = 1
    encode_invalid_numbers: int = 0
    decode_invalid_numbers: int = 1
    decode_array_with_array_mt: int = 0
    knows_array_mark: bool = True


_SPECIAL: Final = re.compile(rb'[\x00-\x1f"/\\\x7f]')
_PLAIN: Final = bytes(code for code in range(256) if not _SPECIAL.match(bytes((code,))))
"""All letters that need no escape. To delete them from a short text is faster than to search for the others."""
_ESCAPES: Final = {
    **{bytes((code,)): b"\\u%04x" % code for code in (*range(32), 127)},
    b"\b": b"\\b",
    b"\t": b"\\t",
    b"\n": b"\\n",
    b"\f": b"\\f",
    b"\r": b"\\r",
    b'"': b'\\"',
    b"/": b"\\/",
}
_PLACE_MAX: Final = 2**31 - 1
_TABLE_STEPS: Final = 6
_DEEP: Final = 1000
_DEEP_STEPS: Final = 24
"""What a table below the depth `_DEEP` takes in addition. The garbage collector visits all open tables many times."""

_INVALID_AS_IS: Final = 1

Items = Iterator[tuple[bytes, Value]]
"""The text before each value, and the value: `[` 1, `,` 2, `,` 3."""


def encode(runtime: Runtime, settings: JsonSettings, value: Value) -> bytes:
    """Return the value as JSON. Raises LuaError for values that JSON does not have.

    Tables may be nested deeply, so there are no nested calls: `outer` has the tables around the current one.
    """
    parts: list[bytes] = []
    add = parts.append
    outer: list[tuple[Items, bytes]] = []
    items: Items = iter(((b"", value),))
    end = b""
    has_all_digits = settings.encode_number_precision == PRECISION_MAX
    while True:
        for before, each in items:
            add(before)
            kind = each.__class__
            if kind is bytes:
                add(b'"%b"' % each if len(each) < BYTES_PER_STEP and each.isalnum() else _text(runtime, each))
            elif kind is float:
                add(b"%.14g" % each if has_all_digits and each - each == 0.0 else _number(settings, each))
            elif each is None or each is NULL:
                add(b"null")
            elif each.__class__ is bool:
                add(b"true" if each else b"false")
            elif isinstance(each, Table):
                outer.append((items, end))
                if len(outer) > settings.encode_max_depth:
                    raise LuaError(f"Cannot serialise, excessive nesting ({len(outer)})".encode())
                if len(outer) > _DEEP:
                    runtime.spend_newly(_DEEP_STEPS)
                items, end = _open(runtime, settings, each)
                break
            else:
                raise _refused(each, "type not supported")
        else:
            add(end)
            if not outer:
                return b"".join(parts)
            items, end = outer.pop()


def _refused(value: Value, reason: str) -> LuaError:
    return LuaError(b"Cannot serialise " + type_name(value) + b": " + reason.encode())


def _text(runtime: Runtime, text: bytes) -> bytes:
    if len(text) >= BYTES_PER_STEP:
        runtime.spend_bytes(len(text))
    if text.translate(None, _PLAIN):
        runtime.spend(1 + len(text) // 4)
        return _escaped(text)
    return b'"%b"' % text


def _escaped(text: bytes) -> bytes:
    """One pass for each distinct special byte is much faster than a call for each occurrence."""
    escaped = text.replace(b"\\", b"\\\\")  # first, because the other escapes add backslashes
    remaining = text.translate(None, _PLAIN + b"\\")
    while special := remaining[:1]:
        escaped = escaped.replace(special, _ESCAPES[special])
        remaining = remaining.translate(None, special)
    return b'"%b"' % escaped


_short_key = lru_cache(1024)(_escaped)
"""Objects often have the same few keys."""


def _number(settings: JsonSettings, number: float) -> bytes:
    if not isfinite(number):
        if not settings.encode_invalid_numbers:
            raise _refused(number, "must not be NaN or Inf")
        if settings.encode_invalid_numbers != _INVALID_AS_IS:
            return b"null"
        return b"nan" if number != number else to_text(number)
    return b"%.*g" % (settings.encode_number_precision, number)


def _open(runtime: Runtime, settings: JsonSettings, table: Table) -> tuple[Items, bytes]:
    """Return the items of a table, and the text after the last one."""
    runtime.spend(1 + len(table.hash) // 2)
    runtime.spend_newly(_TABLE_STEPS + len(table.hash) // 4)
    length = table.length
    if table.meta is not None and settings.knows_array_mark and is_true(table.meta.get(ARRAY_MARK)):
        if not length:
            return iter(()), b"[]"
    elif length != len(table.hash) or None in map(table.hash.get, range(1, length + 1)):
        length = _array_length(settings, table.hash)
    if length > 0:
        runtime.spend((length - len(table.hash)) // 2)
        return zip(chain((b"[",), repeat(b",")), map(table.hash.get, range(1, length + 1))), b"]"  # noqa: B905
    runtime.spend(len(table.hash) // 2)
    items: list[tuple[bytes, Value]] = []
    before = b"{"
    for key, value in table.hash.items():
        if value is not None:
            items.append((b"%b%b:" % (before, _key(runtime, settings, key)), value))
            before = b","
    return iter(items), b"}" if items else b"{}"


def _key(runtime: Runtime, settings: JsonSettings, key: Any) -> bytes:
    if key.__class__ is bytes:
        return _short_key(key) if len(key) < BYTES_PER_STEP else _text(runtime, key)
    if key.__class__ is float:
        return b'"' + _number(settings, key) + b'"'
    raise _refused(shown_key(key), "table key must be a number or string")


def _array_length(settings: JsonSettings, fields: dict[Any, Value]) -> int:
    """Return the last place of an array, or 0 for a table that becomes an object."""
    last, size = 0, 0
    for key, value in fields.items():
        if value is None:
            continue
        if key.__class__ is not float or key < 1 or key > _PLACE_MAX or key % 1:
            return 0
        size += 1
        if key > last:
            last = int(key)
    if settings.sparse_ratio > 0 and last > size * settings.sparse_ratio and last > settings.sparse_safe:
        if not settings.sparse_convert:
            raise LuaError(b"Cannot serialise table: excessively sparse array")
        return 0
    return last
