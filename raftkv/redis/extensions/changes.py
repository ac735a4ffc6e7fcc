"""What a write of a user's extension reports for its change digest (`Context.record_change`)."""

from __future__ import annotations

from operator import itemgetter
from typing import Any, Final

from raftkv.machine.interface import Context
from raftkv.redis.types.module.value import ModuleValue

Change = list[Any]
"""A command, its first key, and its other arguments."""

_UNORDERED_FROM: Final = {b"del": 1, b"unlink": 1, b"hdel": 2, b"sadd": 2, b"srem": 2, b"zrem": 2}
"""Command -> the position from which its arguments may come from a Python set, whose order differs between members."""

_KEY: Final = itemgetter(1)


def change_of_call(argv: list[bytes]) -> Change:
    change = argv.copy()
    change[0] = name = argv[0].lower()
    if name in _UNORDERED_FROM:
        first = _UNORDERED_FROM[name]
        change[first:] = sorted(argv[first:])
    return change


def change_of_put(type_name: str, key: bytes, before: object, chunks: tuple[bytes, ...]) -> Change:
    """Unchanged chunks are left out, so that a small change of a large value stays cheap."""
    if len(chunks) <= 1 or type(before) is not ModuleValue:
        return [type_name, key, chunks]
    old = before.chunks
    changed = [None if previous == chunk else chunk for previous, chunk in zip(old, chunks, strict=False)]
    return [type_name, key, changed, chunks[len(old) :]]


def record_changes(entry: Context, command: str, changes: list[Change]) -> None:
    """The order of changes to different keys does not count."""
    if len(changes) > 1:
        changes.sort(key=_KEY)
    entry.record_change(command, changes)
