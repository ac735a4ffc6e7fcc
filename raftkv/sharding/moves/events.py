"""The events of moves, which each member derives from its table of groups."""

from __future__ import annotations

from collections.abc import Iterator

from raftkv.commands.slots import count_slots
from raftkv.group.events import MoveChanged
from raftkv.sharding.table import GroupTable


def move_events(before: GroupTable, after: GroupTable) -> Iterator[MoveChanged]:
    old, new, ended = before.move, after.move, after.ended
    if old is not None and new is not None and old.id == new.id:
        return
    if old is not None and ended is not None and ended.id == old.id:
        slots = count_slots(old.slots)
        yield MoveChanged(old.database, old.source, old.target, slots, has_ended=True, reason=ended.reason)
    if new is not None:
        yield MoveChanged(new.database, new.source, new.target, count_slots(new.slots))
