"""Prepares commands without the dispatcher, if nothing speaks against any of them.

This file never refuses a command. In case of doubt it returns None, and `access.py` finds the error.
"""

from typing import Final

import msgspec

from raftkv.frontend.first_try import wait_ms_of
from raftkv.frontend.frontend import ClientState
from raftkv.frontend.parts.pubsub.publishing import CHANNEL_KINDS
from raftkv.frontend.parts.pubsub.subscriptions import NAME_BYTES_MAX
from raftkv.frontend.table import lowest_kind

PERMISSIONS_BYTES_MAX: Final = 16 * 1024
"""Each script carries its user's ACL rules into the log. With more than this, the dispatcher cuts the pipeline."""


class PreparedCommands(msgspec.Struct, gc=False):
    """Commands that have passed the checks of `prepare`.

    commands: as they enter the log. kind: their `lowest_kind`. added_bytes: the size of their ACL rules.
    """

    commands: list[list[bytes]]
    kind: int
    cost: int
    added_bytes: int = 0


def is_allowed(client: ClientState, argv: list[bytes]) -> bool:
    """Check the arity and permissions of one command."""
    spec, rights = client.frontend.commands.get(argv[0]), client.account.rights
    return spec is not None and spec.takes(len(argv)) and (rights is None or rights.allows(argv, client.db))


def may_publish(client: ClientState, argv: list[bytes]) -> bool:
    """Whether this is a PUBLISH or SPUBLISH that cannot fail."""
    return argv[0] in CHANNEL_KINDS and is_allowed(client, argv) and len(argv[1]) <= NAME_BYTES_MAX


def prepare(client: ClientState, commands: list[list[bytes]], cost_max: int) -> PreparedCommands | None:
    """Check the arity, permissions and cost of an ordinary client's commands, and that none wants to block."""
    frontend, rights = client.frontend, client.account.rights
    table = frontend.commands
    kind = lowest_kind(commands, table.kinds_with_blocking)
    if kind is None:
        return None
    cost = 0
    for argv in commands:
        if rights is not None and not rights.allows(argv, client.db):
            return None
        if argv[0] not in table.short_kinds:
            if argv[0] in table.blocking and wait_ms_of(client, table[argv[0]], argv) is not None:
                return None
            cost += frontend.replica.keys.cost_of(argv, client.db) or 0
            if cost > cost_max:
                return None
    prepared = PreparedCommands(commands, kind, cost)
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
