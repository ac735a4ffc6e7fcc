"""The table of all commands that clients may send.

The connection's own commands are answered by the member that the client is connected to, and are never replicated. Each
group has a file in `commands/`, which is found by itself.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

import msgspec

from raftkv.clients import commands
from raftkv.clients.commands import setup
from raftkv.commands.command import Command, command_table
from raftkv.commands.rows import rows_in
from raftkv.group.replica import Replica

ROWS: Final[tuple[Command, ...]] = rows_in(commands)

LOCAL_COMMANDS: Final[dict[bytes, Command]] = command_table(ROWS)


def commands_of(replica: Replica, *, has_cluster: bool) -> Mapping[bytes, Command]:
    """All commands that clients may send to a member: the group's, and the connection's own. A member without a cluster
    knows the same commands, but carries out only those that need no data."""
    own = LOCAL_COMMANDS
    if not replica.machine.has_transactions:
        own = {name: row for name, row in own.items() if row.group != "transactions"}
    table = {**replica.commands, **own}
    for name in own.keys() & replica.commands.keys():
        table[name] = _joined(own[name], replica.commands[name])  # MEMORY
    return table if has_cluster else setup.without_cluster(table)


def is_free(name: bytes, row: Command) -> bool:
    """Whether a machine may have this command. Machine and connection share only MEMORY: each has some subcommands."""
    return name.lower() not in LOCAL_COMMANDS or (row.name == "memory" and bool(row.subcommands))


def _joined(own: Command, of_machine: Command) -> Command:
    """Return one row with the subcommands of both."""
    names = {row.name for row in own.subcommands}
    more = [row for row in of_machine.subcommands if row.name not in names]
    return msgspec.structs.replace(own, subcommands=(*own.subcommands, *more))
