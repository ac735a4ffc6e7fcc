"""The table of groups: their members, the owner of each database and slot, and the move in progress.

Each group's log says which databases and slots it has (`DatabaseOwner`). A database that has never moved is in group 1.
"""

from __future__ import annotations

from collections.abc import Iterable
from hashlib import sha256
from typing import Annotated, Final

import msgspec

from raftkv.commands.slots import DatabaseOwner, SlotRanges
from raftkv.settings import FIRST_GROUP

Natural = Annotated[int, msgspec.Meta(ge=0, le=2**62)]

NEVER_MOVED: Final = DatabaseOwner(FIRST_GROUP, 0)


def share_digest(owners: Iterable[DatabaseOwner], group: int) -> bytes:
    """Return a digest of the slots that `group` has of these databases."""
    return sha256(msgspec.msgpack.encode([owner.slots_of(group) for owner in owners])).digest()


class GroupMembers(msgspec.Struct, array_like=True, frozen=True):
    """cluster_id: that of the group's log. addresses: member -> peer address. Empty: the group was removed."""

    cluster_id: str
    addresses: dict[int, str]


class Move(msgspec.Struct, array_like=True, frozen=True):
    """Slots of a database on their way from group `source` to group `target`.

    id: the entry of group 1 that has begun the move. before: who had the database then.
    is_forced: whether clients may have to wait for large keys that change all the time, and the target may evict.
    is_stopping: whether an operator wants no further portion to move.
    """

    id: int
    database: int
    source: int
    target: int
    slots: SlotRanges
    before: DatabaseOwner
    is_forced: bool = False
    is_stopping: bool = False


class MoveEnd(msgspec.Struct, array_like=True, frozen=True):
    """owner: who has the database after the move `id`. reason: why slots have stayed, or empty."""

    id: Natural
    owner: DatabaseOwner
    reason: str


Attempt = tuple[Natural, Natural, Natural]
"""`Move.id`, the term of the source's leader, and a number that it counts up. The target obeys only the highest."""


class Given(msgspec.Struct, array_like=True, frozen=True):
    """The portion between `Give` and `Done`. `changed`: the keys that differ from what the attempt `copy` has sent."""

    copy: Attempt
    slots: SlotRanges
    changed: list[bytes]


class Arrival(msgspec.Struct, array_like=True, frozen=True):
    """The portion between `Arrive` and `Take`, which gives the database this `version`.

    copy: the attempt that has begun with an empty hidden database. attempt: the one that may add to it.
    """

    version: Natural
    copy: Attempt
    attempt: Attempt


class GroupTable(msgspec.Struct, array_like=True, frozen=True):
    """What one group's log says about all groups. Each change makes a new table.

    number: of this group.
    owners: database -> its owner, if it has ever been in a move. It may be outdated for the databases of other groups.
    move: the one that is under way. ended: the last one that has ended. given, arrival: at its source and its target.
    shared_index: the entry of group 1 that has changed `Shared` last. libraries_index: the same for the libraries.
    has_had_keys: whether this group has ever owned a slot.
    stream_database: where this group's stream of changes is. None: the group has never had a whole database.
    cluster_version: a machine version that is in force in all groups. 0: some may still run release 0.4.0.
    """

    number: int
    groups: dict[int, GroupMembers]
    owners: dict[int, DatabaseOwner] = {}
    move: Move | None = None
    shared_index: int = 0
    libraries_index: int = 0
    stream_database: int | None = None
    ended: MoveEnd | None = None
    given: Given | None = None
    arrival: Arrival | None = None
    has_had_keys: bool = False
    cluster_version: int = 0

    def owner_of(self, database: int) -> DatabaseOwner:
        return self.owners.get(database, NEVER_MOVED)

    @property
    def has_ended(self) -> bool:
        """Whether the source has ended `move`. Only the source knows that before group 1 does."""
        return self.move is not None and self.ended is not None and self.ended.id == self.move.id

    @property
    def present(self) -> list[int]:
        """The groups that were not removed."""
        return sorted(number for number, group in self.groups.items() if group.addresses)

    def group_of_member(self, member: int) -> int | None:
        return next((number for number, group in self.groups.items() if member in group.addresses), None)
