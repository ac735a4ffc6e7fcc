"""The replicated state of a cluster with several groups (`GroupTable`), and the entries that change it.

Each change is one internal command, ``RAFT.GROUPS <change in MessagePack>``. `group/sharding/` says who sends them, and
`group_changes.py` and `move_changes.py` execute them. `transactions.py` has those of transactions across groups.

**Group 1 has what all groups share** (`Shared`): the list of groups, users, shared settings and function libraries. The
other groups copy it into their logs.

**Each group's log says which databases and slots it has** (`DatabaseOwner`). A database that has never moved is in
group 1. There is one move at a time. It takes slots in *portions*, and a whole database as one. Each portion raises the
version of the database. Only the source does so, and so no slot ever has two owners::

    group 1   BeginMove     notes the move
    target    Arrive        empties its hidden database (`redis/moving.py`) for a new copy of a portion
    target    Fill ...      puts all keys there, and then those that have changed, round after round
    source    Give          gives up the portion, and moves its keys to its own hidden database. Clients wait from here
    target    Keep ...      takes in the keys of the last round, and the sessions and scripts of the source
    target    Take          makes the keys visible, and owns the portion. Clients go on
    source    Done          drops its hidden keys. Then the next portion follows
    source    End           gives no more, because all slots have moved or the move has to stop
    group 1   GroupReport   of the source: forgets the move

Every change can be repeated, and one that comes late has no effect.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Annotated, Final, cast

import msgspec

from raftkv.commands.slots import ALL_SLOTS, DatabaseOwner, SlotRanges
from raftkv.group.system.sessions import SessionsPart
from raftkv.group.system.transactions import Decide, Prepare, TransactionChange
from raftkv.machine.internal_commands import GROUPS
from raftkv.redis import sharing
from raftkv.redis.parcels import Parcel
from raftkv.settings import FIRST_GROUP

NEVER_MOVED: Final = DatabaseOwner(FIRST_GROUP, 0)

_Number = Annotated[int, msgspec.Meta(ge=0, le=2**62)]


class GroupMembers(msgspec.Struct, array_like=True, frozen=True):
    """cluster_id: that of the group's log. addresses: member -> peer address. Empty: the group was removed."""

    cluster_id: str
    addresses: dict[int, str]


class Move(msgspec.Struct, array_like=True, frozen=True):
    """Slots of a database on their way from group `source` to group `target`.

    id: the entry of group 1 that has begun the move. before: who had the database then.
    is_forced: whether clients may have to wait for large keys that change all the time.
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

    id: _Number
    owner: DatabaseOwner
    reason: str


Attempt = tuple[_Number, _Number, _Number]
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

    version: _Number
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


class Shared(msgspec.Struct, array_like=True, frozen=True):
    """What all groups share, as group 1 has it. `libraries`: None if they are left out."""

    table: GroupTable
    settings: dict[str, str]
    users_index: int
    users: dict[bytes, bytes]
    machine_settings: sharing.SharedMachineSettings
    libraries: sharing.Libraries | None


# ---- changes in group 1


class AddGroup(msgspec.Struct, array_like=True, tag="add"):
    """`first`: group 1, for the time until its leader reports."""

    number: _Number
    members: GroupMembers
    first: GroupMembers


class RemoveGroup(msgspec.Struct, array_like=True, tag="remove"):
    number: _Number


class BeginMove(msgspec.Struct, array_like=True, tag="move"):
    """Begins to move those of the slots that one other group has. The reply is `Move.id`, or 0 if none is left."""

    database: _Number
    target: _Number
    slots: SlotRanges = ALL_SLOTS
    is_forced: bool = False


class StopMove(msgspec.Struct, array_like=True, tag="stop"):
    pass


class GroupReport(msgspec.Struct, array_like=True, tag="report"):
    """A leader tells the members of its group, and the move that it has ended."""

    number: _Number
    addresses: dict[int, str]
    ended: MoveEnd | None


# ---- changes in any group


class CopyShared(msgspec.Struct, array_like=True, tag="copy"):
    """For the group with this `number`."""

    number: _Number
    shared: Shared


class Give(msgspec.Struct, array_like=True, tag="give"):
    """version: of the database, before this portion. names: all keys of the portion. None: it is the whole database."""

    move_id: _Number
    version: _Number
    given: Given
    names: list[bytes] | None


class Done(msgspec.Struct, array_like=True, tag="done"):
    """The target has the portion that has given the database this `version`."""

    move_id: _Number
    version: _Number


class End(msgspec.Struct, array_like=True, tag="end"):
    move_id: _Number
    reason: str


class Arrive(msgspec.Struct, array_like=True, tag="arrive"):
    move_id: _Number
    arrival: Arrival


class Fill(msgspec.Struct, array_like=True, tag="fill"):
    """Keys for the hidden database, before `Give`. A target that is full refuses them."""

    attempt: Attempt
    parcel: Parcel


class Keep(msgspec.Struct, array_like=True, tag="keep"):
    """Keys as in `Fill`, scripts or sessions of the source. The target takes them even if it is full."""

    attempt: Attempt
    parcel: Parcel | None = None
    scripts: list[bytes] = []
    sessions: SessionsPart | None = None


class Take(msgspec.Struct, array_like=True, tag="take"):
    attempt: Attempt
    owner: DatabaseOwner
    watch_version: _Number


class OpenSession(msgspec.Struct, array_like=True, tag="open"):
    """Another group has opened this session."""

    session_id: _Number
    ttl_ms: _Number | None


InFirstGroup = AddGroup | RemoveGroup | BeginMove | StopMove | GroupReport
Change = InFirstGroup | CopyShared | OpenSession | Give | Done | End | Arrive | Fill | Keep | Take | TransactionChange

decode_change: Final[Callable[[bytes], Change]] = msgspec.msgpack.Decoder(Change).decode


def groups_command(change: Change) -> list[bytes]:
    return [GROUPS, msgspec.msgpack.encode(change)]


def is_change(argv: list[bytes], kind: type[Change]) -> bool:
    """Whether a command is a change of this kind. Its tag follows the one byte with which an array begins."""
    tag = msgspec.msgpack.encode(kind.__struct_config__.tag)
    return len(argv) == 2 and argv[0] == GROUPS and argv[1].startswith(tag, 1)


def change_with_branch(argv: list[bytes]) -> Prepare | Decide | None:
    """Return the change in a command, if it is one of these."""
    if argv[0] != GROUPS or not (is_change(argv, Prepare) or is_change(argv, Decide)):
        return None
    try:
        return cast(Prepare | Decide, decode_change(argv[1]))
    except (msgspec.DecodeError, UnicodeDecodeError):
        return None
