"""CLIENT PAUSE and CLIENT UNPAUSE, for the clients of this member (`connections/parts/pause.py`)."""

from __future__ import annotations

from typing import Final

from raftkv.commands.numbers import parse_integer
from raftkv.commands.replies import OK, Error, Reply, printable
from raftkv.connections.context import ClientState
from raftkv.connections.rows import LocalRows

command: Final = LocalRows("connection", acl="connection")


NOT_A_TIMEOUT: Final = Error("ERR timeout is not an integer or out of range")


@command("client|pause", -3, "admin noscript loading stale")
def pause(client: ClientState, argv: list[bytes]) -> Reply:
    mode = argv[3].lower() if len(argv) > 3 else b"all"
    if len(argv) > 4:
        return Error(
            f"ERR unknown subcommand or wrong number of arguments for '{printable(argv[1])}'. Try CLIENT HELP."
        )
    if mode not in (b"write", b"all"):
        return Error("ERR CLIENT PAUSE mode must be WRITE or ALL")
    timeout_ms = parse_integer(argv[2])
    if timeout_ms is None:
        return NOT_A_TIMEOUT
    if timeout_ms < 0:
        return Error("ERR timeout is negative")
    server = client.server
    server.pause.begin(server.now_ms() + timeout_ms, stops_reads=mode == b"all")
    return OK


@command("client|unpause", 2, "admin noscript loading stale")
def unpause(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    client.server.pause.end()
    return OK
