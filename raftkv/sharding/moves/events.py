"""The events of moves, which each member derives from its table of groups."""

from collections.abc import Iterator

from msgspec.structs import replace

from raftkv.commands.slots import count_slots
from raftkv.replica.events import MoveChanged
from raftkv.sharding.table import GroupTable, Move


def move_events(before: GroupTable, after: GroupTable) -> Iterator[MoveChanged]:
    old, new, ended = before.move, after.move, after.ended
    if old is not None and new is not None and old.id == new.id:
        return
    if old is not None and ended is not None and ended.id == old.id:
        yield replace(_started(old), has_ended=True, reason=ended.reason)
    if new is not None:
        yield _started(new)


def _started(move: Move) -> MoveChanged:
    return MoveChanged(move.database, move.source, move.target, count_slots(move.slots), prefix=move.prefix.decode())
