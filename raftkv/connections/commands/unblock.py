"""CLIENT UNBLOCK ends the waiting of another client: BLPOP and its relatives, or WAIT."""

from __future__ import annotations

from typing import Final

from raftkv.commands.numbers import parse_integer
from raftkv.commands.replies import NULL_ARRAY, Error, Reply, printable
from raftkv.connections.context import ClientState
from raftkv.connections.no_reply import NoReply
from raftkv.connections.rows import NOT_AN_INTEGER, LocalRows

command: Final = LocalRows("connection", acl="connection")


UNBLOCKED: Final = Error("UNBLOCKED client unblocked via CLIENT UNBLOCK")
_REASONS: Final = {b"timeout": None, b"error": UNBLOCKED}


@command("client|unblock", -3, "admin noscript loading stale")
def unblock(client: ClientState, argv: list[bytes]) -> Reply | NoReply:
    if len(argv) > 4:
        word = printable(argv[1])
        return Error(f"ERR unknown subcommand or wrong number of arguments for '{word}'. Try CLIENT HELP.")
    reason = argv[3].lower() if len(argv) == 4 else b"timeout"
    if reason not in _REASONS:
        return Error("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR")
    number = parse_integer(argv[2])
    if number is None:
        return NOT_AN_INTEGER
    target = client.server.clients.get(number)
    if target is None:
        return 0
    if target.waiting is not None:
        return client.server.waiting.unblock(target.waiting, _REASONS[reason] or NULL_ARRAY, client)
    return client.server.polling.unblock(target, _REASONS[reason])
