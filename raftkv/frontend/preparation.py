"""Prepares commands for the state machine without the dispatcher, if nothing speaks against any of them.

This file never refuses a command. In case of doubt it returns None, and `access.py` finds the error.
"""

from __future__ import annotations

from typing import Final

import msgspec

from raftkv.frontend.frontend import ClientState
from raftkv.frontend.table import lowest_kind

PERMISSIONS_BYTES_MAX: Final = 16 * 1024
"""Each script carries its user's ACL rules into the log. With more than this, the dispatcher cuts the pipeline."""


class PreparedCommands(msgspec.Struct, gc=False):
    """commands: as they enter the log. kind: their `lowest_kind`. added_bytes: the size of their ACL rules."""

    commands: list[list[bytes]]
    kind: int
    cost: int
    added_bytes: int = 0


def prepare(client: ClientState, commands: list[list[bytes]], cost_max: int) -> PreparedCommands | None:
    """Check the arity, permissions and cost of an ordinary client's commands. Hot."""
    frontend, rights = client.frontend, client.account.rights
    table = frontend.commands
    kind = lowest_kind(commands, table.kinds)
    if kind is None:
        return None
    prepared = PreparedCommands(commands, kind, 0)
    for argv in commands:
        if rights is not None and not rights.allows(argv, client.db):
            return None
        if argv[0] not in table.short_kinds:
            prepared.cost += frontend.replica.keys.cost_of(argv, client.db) or 0
            if prepared.cost > cost_max:
                return None
    return prepared if rights is None else _with_permissions(client, prepared)


def _with_permissions(client: ClientState, prepared: PreparedCommands) -> PreparedCommands | None:
    account, sent = client.account, prepared.commands
    prepared.commands = []
    for argv in sent:
        limited = account.limited(argv)
        prepared.commands.append(limited)
        if limited is not argv:
            prepared.added_bytes += len(account.limits)
            if prepared.added_bytes > PERMISSIONS_BYTES_MAX or client.frontend.shared.users is None:
                return None
    return prepared
