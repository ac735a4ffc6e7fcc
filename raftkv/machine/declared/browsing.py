"""Shows the state of a `Machine` to an operator (RAFT.STATE), with a limit on the work of each call.
RAFT.OUTBOX LIST has the same pages.

Values become JSON without any code of the user, such as a `__repr__`. A cursor is the encoded last key of a page, so
the member remembers nothing, and a row that exists throughout appears exactly once.
"""

import enum
import math
import re
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import Any, Final

import msgspec

from raftkv.commands.refusals import Refused
from raftkv.commands.replies import Error, Reply
from raftkv.machine.declared.decimals import encode
from raftkv.machine.declared.machine import Machine, executor_of
from raftkv.machine.declared.pydantic_models import is_model, model_fields
from raftkv.machine.declared.standard_types import DEPTH_MAX, field_names
from raftkv.machine.declared.state import Map

UNITS_MAX: Final = 5000
"""For one page, and for one value. A unit is one item, or `_CHARACTERS_PER_UNIT` of a string."""

_CHARACTERS_PER_UNIT: Final = 50
_SAMPLE_ROWS: Final = 100
_SAMPLE_BYTES: Final = 256 * 1024
_QUALIFIER: Final = re.compile(r"('[^']*')|[\w<>]+\.(?=[\w<])")


class StateBrowser:
    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self._fields = executor_of(machine).declaration.fields

    def fields(self) -> Reply:
        listed: list[Reply] = []
        for name, kind in self._fields.items():
            value = getattr(self._machine, name)
            rows, size = (len(value), _estimated_bytes(value)) if isinstance(value, Map) else (None, len(encode(value)))
            type_name = kind.__name__ if isinstance(kind, type) else _QUALIFIER.sub(r"\1", str(kind))
            listed.append({b"name": name, b"type": type_name, b"rows": rows, b"size_bytes": size})
        return listed

    def page(self, name: str, cursor: bytes, count: int) -> Reply:
        """A plain field has one row, whose key is null. Raises Refused."""
        if name not in self._fields:
            raise Refused(Error(f"ERR no such field; the fields are {', '.join(self._fields)}"))
        content = getattr(self._machine, name)
        items = _items_after(content, cursor) if isinstance(content, Map) else [(None, content)]
        return page_of(
            ({"key": key, "value": value} for key, value in items), count, lambda row: encode(row["key"]).hex()
        )


def page_of(rows: Iterable[dict[str, Any]], count: int, cursor_after: Callable[[dict[str, Any]], str]) -> Reply:
    """Return up to `count` rows as JSON, and the cursor for the others. Only the end of a row is ever truncated."""
    shown: list[Reply] = []
    units = 0
    last: dict[str, Any] = {}
    for fields in rows:
        if len(shown) == count or units >= UNITS_MAX:
            return {b"rows": shown, b"cursor": cursor_after(last)}
        row = _Row()
        shown.append(row.as_json(fields))
        units, last = units + row.units, fields
    return {b"rows": shown, b"cursor": None}


def _estimated_bytes(content: Map[Any, Any]) -> int:
    """The size in a snapshot, from the first rows."""
    sampled_bytes = rows = 0
    for item in islice(content.record_items(), _SAMPLE_ROWS):
        sampled_bytes, rows = sampled_bytes + len(encode(item)), rows + 1
        if sampled_bytes > _SAMPLE_BYTES:
            break
    return sampled_bytes * len(content) // max(rows, 1)


def _items_after(content: Map[Any, Any], cursor: bytes) -> Iterator[tuple[Any, Any]]:
    try:
        last = content._checked_key(msgspec.msgpack.decode(bytes.fromhex(cursor.decode()))) if cursor else None
    except msgspec.DecodeError, RecursionError, TypeError, ValueError:
        raise Refused(Error("ERR invalid cursor")) from None
    return ((key, content[key]) for key in content.between(last) if key != last)


class _Row:
    def __init__(self) -> None:
        self.units = 0
        self._depth = 0
        self._is_truncated = False

    def as_json(self, fields: dict[str, Any]) -> bytes:
        row = {name: self._shown(value) for name, value in fields.items()}
        return msgspec.json.encode(row | {"truncated": True} if self._is_truncated else row)

    def _shown(self, value: Any) -> Any:
        self.units += 1
        if isinstance(value, enum.Enum):
            return value.name or value.value
        if isinstance(value, str | bytes):
            return self._text(value)
        if isinstance(value, msgspec.msgpack.Ext):
            return self._shown([value.code, bytes(value.data)])
        cls = type(value)
        names = getattr(cls, "_fields", ()) if isinstance(value, tuple) else field_names(cls) or model_fields(cls)
        if names or is_model(cls):
            return {name: self._shown(getattr(value, name, None)) for name in names}
        if isinstance(value, tuple | list):
            return list(self._items(value))
        if isinstance(value, dict):
            return {str(key): each for key, each in self._pairs(value)}
        return str(value) if isinstance(value, float) and not math.isfinite(value) else value

    def _pairs(self, content: dict[Any, Any]) -> Iterator[tuple[Any, Any]]:
        return zip(map(self._shown, content), self._items(content.values()), strict=False)

    def _items(self, items: Iterable[Any]) -> Iterator[Any]:
        for each in items:
            if self.units >= UNITS_MAX or self._depth > DEPTH_MAX:
                self.units, self._is_truncated = max(self.units, UNITS_MAX), True
                return
            self._depth += 1
            shown = self._shown(each)
            self._depth -= 1
            yield shown

    def _text(self, value: str | bytes) -> str:
        kept = value[: max(1, UNITS_MAX - self.units) * _CHARACTERS_PER_UNIT]
        self.units += len(kept) // _CHARACTERS_PER_UNIT
        self._is_truncated |= len(kept) < len(value)
        return kept if isinstance(kept, str) else kept.replace(b"\\", b"\\\\").decode(errors="backslashreplace")
