"""The log entries of a sharded cluster. `apply.py` executes them; `moves/` and `transactions/` have their own.

Each change is one internal command, ``RAFT.GROUPS <change in MessagePack>``.

**Group 1 has what all groups share** (`Shared`): the list of groups, users, shared settings and function libraries. The
other groups copy it into their logs.
"""

from collections.abc import Callable
from typing import Any, Final, cast, get_args

import msgspec

from raftkv.commands.slots import ALL_SLOTS, DatabaseOwner, SlotRanges
from raftkv.machine.extensions import ActiveVersions
from raftkv.machine.internal_commands import GROUPS
from raftkv.machine.schemas.schema import Schemas
from raftkv.redis import sharing
from raftkv.sharding.moves.entries import MoveChange
from raftkv.sharding.recovery.entries import RecoveryChange
from raftkv.sharding.scripts.entries import ScriptChange
from raftkv.sharding.table import GroupMembers, GroupTable, MoveEnd, Natural
from raftkv.sharding.transactions.entries import AnyPrepare, BranchChange, TransactionChange


class Shared(msgspec.Struct, array_like=True, frozen=True):
    """What all groups share, as group 1 has it. `libraries`: None if they are left out."""

    table: GroupTable
    settings: dict[str, str]
    users_index: int
    users: dict[bytes, bytes]
    machine_settings: sharing.SharedMachineSettings
    libraries: sharing.Libraries | None
    extensions: ActiveVersions = {}
    schemas: Schemas | None = None


# ---- changes in group 1


class AddGroup(msgspec.Struct, array_like=True, tag="add"):
    """Adds a group to the table. `first`: group 1, for the time until its leader reports."""

    number: Natural
    members: GroupMembers
    first: GroupMembers


class RemoveGroup(msgspec.Struct, array_like=True, tag="remove"):
    number: Natural


class BeginMove(msgspec.Struct, array_like=True, tag="move"):
    """Begins to move those of the slots that one other group has. The reply is `Move.id`, or 0 if none is left.

    prefix: None stands for each prefix in turn if the slots are all, and otherwise for the empty one.
    """

    database: Natural
    target: Natural
    slots: SlotRanges = ALL_SLOTS
    is_forced: bool = False
    prefix: bytes | None = None

    def prefixes_in(self, owner: DatabaseOwner) -> list[bytes]:
        """Longer ones come first, so that none has to move together with a shorter one."""
        if self.prefix is None and self.slots == ALL_SLOTS:
            return sorted(owner.runs_by_prefix, reverse=True)
        return [self.prefix or b""]


class StopMove(msgspec.Struct, array_like=True, tag="stop"):
    pass


class GroupReport(msgspec.Struct, array_like=True, tag="report"):
    """A leader tells the members of its group, and the move that it has ended."""

    number: Natural
    addresses: dict[int, str]
    ended: MoveEnd | None


class RaiseClusterVersion(msgspec.Struct, array_like=True, tag="version"):
    """All leaders have announced that this machine version is in force."""

    version: Natural


# ---- changes in any group


class CopyShared(msgspec.Struct, array_like=True, tag="copy"):
    """Copies what all groups share into the group with this `number`."""

    number: Natural
    shared: Shared


class OpenSession(msgspec.Struct, array_like=True, tag="open"):
    """Another group has opened this session."""

    session_id: Natural
    ttl_ms: Natural | None


InFirstGroup = AddGroup | RemoveGroup | BeginMove | StopMove | GroupReport | RaiseClusterVersion
Change = InFirstGroup | CopyShared | OpenSession | MoveChange | RecoveryChange | ScriptChange | TransactionChange


decode_change: Final[Callable[[bytes], Change]] = msgspec.msgpack.Decoder(Change).decode


def groups_command(change: Change) -> list[bytes]:
    return [GROUPS, msgspec.msgpack.encode(change)]


def is_change(argv: list[bytes], kind: type[msgspec.Struct]) -> bool:
    """Whether a command is a change of this kind. Its tag follows the one byte with which an array begins."""
    if len(argv) != 2 or argv[0] != GROUPS:
        return False
    return argv[1].startswith(msgspec.msgpack.encode(kind.__struct_config__.tag), 1)


def change_in[Kind: msgspec.Struct](argv: list[bytes], kind: type[Kind]) -> Kind | None:
    """Return the change in a command, if it is of this kind."""
    try:
        return cast(Kind, decode_change(argv[1])) if is_change(argv, kind) else None
    except msgspec.DecodeError, UnicodeDecodeError:
        return None


def _change_among(argv: list[bytes], kinds: Any) -> Any:
    """Like `change_in`, for a union of kinds."""
    if len(argv) == 2 and argv[0] == GROUPS:
        for kind in get_args(kinds):
            if (change := change_in(argv, kind)) is not None:
                return change
    return None


def change_with_branch(argv: list[bytes]) -> BranchChange | None:
    return cast("BranchChange | None", _change_among(argv, BranchChange))


def prepare_in(argv: list[bytes]) -> AnyPrepare | None:
    return cast("AnyPrepare | None", _change_among(argv, AnyPrepare))
