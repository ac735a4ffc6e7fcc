"""Streams of items that are processed in slices.

A stream yields short lists, and other clients run between two of them. A step that has no output yet, such as a sort,
yields an empty list for each one that it consumes.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final

from sortedcontainers import SortedList

import raftkv
from raftkv.extensions.search.commands.arguments import error

type Batches[Item] = Iterator[list[Item]]

_BATCH_VALUES: Final = 2000
_INVERTED: Final = bytes(reversed(range(256)))


class Deadline:
    def __init__(self, client: raftkv.ClientHandle, timeout_ms: int | None = None) -> None:
        self._client = client
        self._timeout_ms = timeout_ms or client.query_timeout_ms
        self._end_ms = client.now_ms + self._timeout_ms

    def remaining_ms(self) -> int:
        return max(1, self._end_ms - self._client.now_ms)

    def consume[Item](self, batches: Batches[Item], take: Callable[[Item], object]) -> raftkv.Steps[None]:
        """Call `take` for each item. A single batch needs no further turn of the event loop."""
        for number, batch in enumerate(batches):
            if number:
                yield
                if self._client.now_ms > self._end_ms:
                    raise error(f"Timeout limit was reached after {self._timeout_ms} ms. Raise it with TIMEOUT")
            for item in batch:
                take(item)


def batched[Item](
    items: Iterable[Item], size: int, count_values: Callable[[Item], int] = lambda _item: 0
) -> Batches[Item]:
    """A batch has `size` items, or fewer if they have many values."""
    batch: list[Item] = []
    values = 0
    for item in items:
        batch.append(item)
        values += count_values(item)
        if len(batch) >= size or values >= _BATCH_VALUES:
            yield batch
            batch, values = [], 0
    if batch:
        yield batch


def window[Item](batches: Batches[Item], places: range) -> Batches[Item]:
    """Keep the items at these places."""
    passed = 0
    for batch in batches:
        yield batch[max(places.start - passed, 0) : max(places.stop - passed, 0)]
        passed += len(batch)


def sort_key(value: float | bytes | None, descending: bool) -> tuple[int, float | bytes]:
    """Numbers precede strings, and missing values come last, in both directions."""
    if isinstance(value, bytes):
        if not descending:
            return 1, value
        # The terminator sorts before every escaped byte, so inversion also reverses a string and its prefix.
        return 1, (value.replace(b"\0", b"\0\1") + b"\0\0").translate(_INVERTED)
    if value is None or value != value:
        return 2, 0
    return 0, -value if descending else value


def best[Item](
    batches: Batches[Item],
    key: Callable[[Item], tuple[Any, ...]],
    count: int | None,
    on_dropped: Callable[[Item], object] = lambda _item: None,
) -> Batches[Item]:
    """Sort stably, and keep only the first `count` items. They are yielded one at a time, because each may be large."""
    kept = SortedList()
    arrival = 0
    for batch in batches:
        for item in batch:
            arrival += 1
            kept.add((*key(item), arrival, item))
            if count is not None and len(kept) > count:
                on_dropped(kept.pop()[-1])
        yield []
    while kept:
        yield [kept.pop(0)[-1]]
