"""What a write of a user's extension reports for its change digest (`Context.record_change`)."""

from collections.abc import Iterator
from itertools import groupby
from operator import itemgetter
from typing import Any, Final

from raftkv.machine.interface import Context
from raftkv.redis.engine.versions import UNORDERED_CHANGES_SINCE
from raftkv.redis.types.module.value import ModuleValue

Change = list[Any]
"""A command, its first key, and its other arguments."""

_SORTED_IN_EVERY_VERSION: Final = (b"hdel", b"sadd", b"srem", b"zrem")

_ITEM_SHAPES: Final = {
    **dict.fromkeys((*_SORTED_IN_EVERY_VERSION, b"pfadd", b"xdel"), (2, 1, 0)),
    **dict.fromkeys((b"hset", b"hmset", b"hsetnx", b"hincrby", b"hincrbyfloat"), (2, 2, 0)),
    **dict.fromkeys((b"zadd", b"zincrby"), (2, 2, 1)),
    b"xack": (3, 1, 0),
    b"geoadd": (2, 3, 2),
}
"""Command -> the position of its first item, the number of arguments of an item, and which of them is its name. Items
with different names commute. They may come from a Python set, whose order differs between members."""

_ADD_OPTIONS: Final = frozenset(b"nx xx gt lt ch incr".split())
_KEY: Final = itemgetter(1)


def change_of_call(argv: list[bytes]) -> Change:
    change = argv.copy()
    change[0] = name = argv[0].lower()
    if name in (b"del", b"unlink"):
        change[1:] = sorted(argv[1:])
    return change


def change_of_put(type_name: str, key: bytes, before: object, chunks: tuple[bytes, ...]) -> Change:
    """Unchanged chunks are left out, so that a small change of a large value stays cheap."""
    if len(chunks) <= 1 or type(before) is not ModuleValue:
        return [type_name, key, chunks]
    old = before.chunks
    changed = [None if previous == chunk else chunk for previous, chunk in zip(old, chunks, strict=False)]
    return [type_name, key, changed, chunks[len(old) :]]


def record_changes(entry: Context, command: str, changes: list[Change], version: int) -> None:
    """The order of changes to different keys does not count."""
    if version < UNORDERED_CHANGES_SINCE:
        changes = sorted(map(_with_sorted_names, changes), key=_KEY)
    else:
        changes = _with_sorted_items(sorted(_by_key(changes), key=_KEY))
    entry.record_change(command, changes)


def _with_sorted_names(change: Change) -> Change:
    """Sort the names in a change. Before `UNORDERED_CHANGES_SINCE`, only a few commands are sorted, and each call by
    itself."""
    if change[0] not in _SORTED_IN_EVERY_VERSION:
        return change
    first = _ITEM_SHAPES[change[0]][0]
    return change[:first] + sorted(change[first:])


def _by_key(changes: list[Change]) -> Iterator[Change]:
    for change in changes:
        if change[0] in (b"mset", b"msetnx"):
            yield from ([change[0], *change[at : at + 2]] for at in range(1, len(change), 2))
        else:
            yield change


def _with_sorted_items(changes: list[Change]) -> list[Change]:
    """Merge consecutive calls that differ only in their items, such as those of a loop over a set."""
    merged: list[Change] = []
    for head, calls in groupby(changes, _head):
        if head is None:
            merged += calls
            continue
        _, width, name_at = _ITEM_SHAPES[head[0]]
        items = [call[at : at + width] for call in calls for at in range(len(head), len(call), width)]
        merged.append([*head, sorted(items, key=itemgetter(name_at))])
    return merged


def _head(change: Change) -> Change | None:
    """Return the arguments before the first item. None: the command has no items."""
    if change[0] not in _ITEM_SHAPES:
        return None
    first = _ITEM_SHAPES[change[0]][0]
    while change[0] in (b"zadd", b"geoadd") and change[first].lower() in _ADD_OPTIONS:
        first += 1
    return change[:first]
