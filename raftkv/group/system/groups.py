"""The replicated state of a cluster with several groups (`GroupTable`), and the entries that change it.

Each change is one internal command, ``RAFT.GROUPS <change in MessagePack>``. `group/sharding/` says who sends them, and
`group_changes.py` executes them.

**Group 1 has what all groups share** (`Shared`): the list of groups, users, shared settings and function libraries. The
other groups copy it into their logs.

**Each group's log says which databases it has.** Each database has a version, which rises with each move. Only its
owner raises it, so there is never more than one owner. A database that has never moved is in group 1::

    group 1     BeginMove     notes the move, unless the target was removed
    source      Give          gives up the database if it is empty, and otherwise keeps it. Either raises its version
    target      Keep ...      takes in the sessions and scripts of the source
    target      Take          owns the database
    group 1     GroupReport   of the owner: forgets the move

Every change can be repeated, and one that comes late has no effect.
"""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from raftkv.commands.slots import DatabaseOwner
from raftkv.group.system.sessions import Session
from raftkv.redis import sharing
from raftkv.settings import FIRST_GROUP

GROUPS: Final = b"RAFT.GROUPS"
NEVER_MOVED: Final = DatabaseOwner(FIRST_GROUP, 0)

_Number = Annotated[int, msgspec.Meta(ge=0, le=2**62)]


class GroupMembers(msgspec.Struct, array_like=True, frozen=True):
    """cluster_id: that of the group's log. addresses: member -> peer address. Empty: the group was removed."""

    cluster_id: str
    addresses: dict[int, str]


class Move(msgspec.Struct, array_like=True, frozen=True):
    """A database on its way from group `source` to group `target`. `version`: the one that it gets."""

    database: int
    source: int
    target: int
    version: int


class GroupTable(msgspec.Struct, array_like=True, frozen=True):
    """What one group's log says about all groups. Each change makes a new table.

    number: of this group.
    owners: database -> its owner, if it has ever been in a move. It may be outdated for the databases of other groups.
    move: there is one at a time.
    shared_index: the entry of group 1 that has changed `Shared` last. libraries_index: the same for the libraries.
    stream_database: where this group's stream of changes is. None: the group has never had a database.
    """

    number: int
    groups: dict[int, GroupMembers]
    owners: dict[int, DatabaseOwner] = {}
    move: Move | None = None
    shared_index: int = 0
    libraries_index: int = 0
    stream_database: int | None = None

    def owner_of(self, database: int) -> DatabaseOwner:
        return self.owners.get(database, NEVER_MOVED)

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
    """The reply is the version that the database has after the move."""

    database: _Number
    target: _Number


class GroupReport(msgspec.Struct, array_like=True, tag="report"):
    """A leader tells the members of its group, and the move after which it has the database."""

    number: _Number
    addresses: dict[int, str]
    ended: Move | None


# ---- changes in any group


class CopyShared(msgspec.Struct, array_like=True, tag="copy"):
    """For the group with this `number`."""

    number: _Number
    shared: Shared


class Give(msgspec.Struct, array_like=True, tag="give"):
    move: Move


class Keep(msgspec.Struct, array_like=True, tag="keep"):
    """Scripts of the source, and all its sessions with ids from `first` to `last`."""

    move: Move
    first: int
    last: int
    sessions: dict[int, Session]
    scripts: list[bytes]


class Take(msgspec.Struct, array_like=True, tag="take"):
    move: Move
    watch_version: _Number


class OpenSession(msgspec.Struct, array_like=True, tag="open"):
    """Another group has opened this session."""

    session_id: _Number
    ttl_ms: _Number | None


Change = AddGroup | RemoveGroup | BeginMove | GroupReport | CopyShared | Give | Keep | Take | OpenSession


def groups_command(change: Change) -> list[bytes]:
    return [GROUPS, msgspec.msgpack.encode(change)]


_OPEN_SESSION: Final = groups_command(OpenSession(0, None))[1][:-2]
"""How each `OpenSession` begins."""


def is_open_session(argv: list[bytes]) -> bool:
    return len(argv) == 2 and argv[0] == GROUPS and argv[1].startswith(_OPEN_SESSION)
