"""The finished rows of aggregations. A cursor keeps them in the memory of one member until a client has read them."""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from itertools import islice
from typing import Final

import msgspec

import raftkv
from raftkv.extensions.search.aggregation.values import VALUE_OVERHEAD_BYTES, Memory, Row, as_reply, size_of
from raftkv.extensions.search.commands.arguments import error
from raftkv.extensions.search.commands.catalog import NamedIndex
from raftkv.extensions.search.commands.replies import results_reply

CURSORS_MAX: Final = 128
CURSORS_BYTES_MAX: Final = 256 << 20
IDLE_MS_MAX: Final = 300_000
COUNT_DEFAULT: Final = 1000
ID_MAX: Final = 2**53 - 1
PAGE_KEYS_MAX: Final = 10_000
_SLICE_BYTES: Final = 64 * 1024


class FinishedRows:
    """Keeps rows encoded, which takes less memory and hides them from the garbage collector."""

    def __init__(self) -> None:
        self.total = 0
        self.size = 0
        self.rows: deque[bytes] = deque()

    def add(self, row: Row, memory: Memory) -> None:
        memory.check(size_of(row.values()))
        encoded = msgspec.msgpack.encode({name: as_reply(value) for name, value in row.items()})
        memory.reserve(_size(encoded))
        self.size += _size(encoded)
        self.rows.append(encoded)

    def page(self, client: raftkv.ClientHandle, _index: NamedIndex, count: int, /) -> raftkv.Steps[object]:
        """Remove up to `count` rows, and return them as a reply."""
        results: list[object] = []
        size_at_pause = self.size
        while self.rows and len(results) < count:
            encoded = self.rows.popleft()
            self.size -= _size(encoded)
            row = msgspec.msgpack.decode(encoded)
            results.append({b"extra_attributes": row, b"values": []} if client.resp3 else row)
            if size_at_pause - self.size > _SLICE_BYTES:
                size_at_pause = self.size
                yield
        return results_reply(self.total, results, client.resp3)


class PendingRows(FinishedRows):
    """Has only the keys of its rows. `load` makes the rows of one page, without the documents that no longer match."""

    def __init__(
        self, load: Callable[[raftkv.ClientHandle, NamedIndex, list[bytes]], raftkv.Steps[FinishedRows]]
    ) -> None:
        super().__init__()
        self._load = load

    def add_key(self, key: bytes, memory: Memory) -> None:
        memory.reserve(_size(key))
        self.size += _size(key)
        self.rows.append(key)

    def page(self, client: raftkv.ClientHandle, index: NamedIndex, count: int) -> raftkv.Steps[object]:
        keys = list(islice(self.rows, min(count, PAGE_KEYS_MAX)))
        loaded = yield from self._load(client, index, keys)
        loaded.total = self.total
        for _ in keys:
            self.size -= _size(self.rows.popleft())
        return (yield from loaded.page(client, index, len(keys)))


def _size(encoded: bytes) -> int:
    return VALUE_OVERHEAD_BYTES + len(encoded)


@dataclass
class _Cursor:
    output: FinishedRows
    scope: object
    count: int
    idle_ms: int
    is_known: bool = False
    """Whether the client has its id, and so can repeat a read that has failed."""


class Cursors:
    """The cursors of one user on one index."""

    def __init__(self, client: raftkv.ClientHandle, index: NamedIndex) -> None:
        self._client = client
        # The user's permissions were checked for these prefixes. An earlier index of this name may have had others.
        self._scope = client.user, client.database, index.name, index.definition.prefixes
        self._all: dict[int, _Cursor] = client.local
        self._index = index

    def open(self, output: FinishedRows, count: int, idle_ms: int) -> int:
        cursors = [each for each in self._client.local.values() if isinstance(each, _Cursor)]
        size = output.size + sum(cursor.output.size for cursor in cursors)
        if len(cursors) >= CURSORS_MAX or size > CURSORS_BYTES_MAX:
            raise error(
                f"A member can have at most {CURSORS_MAX} cursors with {CURSORS_BYTES_MAX >> 20} MiB of rows."
                " Read them to the end, or close them with FT.CURSOR DEL"
            )
        cursor_id = self._client.new_local_id()
        self._all[cursor_id] = _Cursor(output, self._scope, count, idle_ms)
        return cursor_id

    def read(self, cursor_id: int, count: int = 0, idle_ms: int = 0) -> raftkv.Steps[object]:
        """If the client disconnects meanwhile, the cursor stays closed, because it would skip rows."""
        cursor = self.close(cursor_id)
        cursor.count = count or cursor.count
        cursor.idle_ms = idle_ms or cursor.idle_ms
        try:
            page = yield from cursor.output.page(self._client, self._index, cursor.count)
        except raftkv.Refused:
            if cursor.is_known:
                self._keep(cursor_id, cursor)
            raise
        if not cursor.output.rows:
            return [page, 0]
        cursor.is_known = True
        self._keep(cursor_id, cursor)
        return [page, cursor_id]

    def _keep(self, cursor_id: int, cursor: _Cursor) -> None:
        self._all[cursor_id] = cursor
        self._client.expire_local(cursor_id, cursor.idle_ms, entry=self._index.entry, size_bytes=cursor.output.size)

    def close(self, cursor_id: int) -> _Cursor:
        cursor = self._all.get(cursor_id)
        if cursor is None or cursor.scope != self._scope:
            raise error("Cursor not found")
        self._client.expire_local(cursor_id, 0)  # returns its memory to the budget
        return self._all.pop(cursor_id)
