"""Collects the specs of the connection's own commands, and joins them with those of the replica.

The connection's own commands are answered by the member that the client is connected to, and are never replicated. Each
group has a file in `handlers/`, which is found by itself.
"""

from collections.abc import Mapping
from typing import Final

import msgspec

from raftkv.commands.command import Command, command_table
from raftkv.commands.specs import specs_in
from raftkv.frontend import handlers, procedures
from raftkv.frontend.handlers import setup
from raftkv.replica.replica import Replica

SPECS: Final[tuple[Command, ...]] = specs_in(handlers)

LOCAL_COMMANDS: Final[dict[bytes, Command]] = command_table(SPECS)


def commands_of(replica: Replica, *, has_cluster: bool) -> Mapping[bytes, Command]:
    """All commands that clients may send to a member: the group's, and the connection's own. A member without a cluster
    knows the same commands, but executes only those that need no data."""
    own = LOCAL_COMMANDS
    table = {name: spec for name, spec in replica.commands.items() if not spec.is_private} | own
    for name in own.keys() & replica.commands.keys():
        table[name] = _joined(own[name], replica.commands[name])  # MEMORY
    for name, spec in replica.machine_info.extensions.procedures.items():
        table[name] = msgspec.structs.replace(spec, handler=procedures.start)
    return table if has_cluster else setup.without_cluster(table)


def is_free(name: bytes, spec: Command) -> bool:
    """Whether a machine may have this command. Machine and connection share only MEMORY: each has some subcommands."""
    return name.lower() not in LOCAL_COMMANDS or (spec.name == "memory" and bool(spec.subcommands))


def _joined(own: Command, of_machine: Command) -> Command:
    """Return one spec with the subcommands of both."""
    names = {spec.name for spec in own.subcommands}
    more = [spec for spec in of_machine.subcommands if spec.name not in names]
    return msgspec.structs.replace(own, subcommands=(*own.subcommands, *more))
