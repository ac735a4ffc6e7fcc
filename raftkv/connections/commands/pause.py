"""CLIENT PAUSE and CLIENT UNPAUSE, for the clients of this member (`connections/pause.py`)."""

from __future__ import annotations

from typing import Any, Final

from raftkv.commands.command import Command
from raftkv.commands.numbers import parse_integer
from raftkv.commands.replies import OK, Error, Reply, printable
from raftkv.commands.rows import OPTIONAL, argument
from raftkv.connections.context import ClientState
from raftkv.connections.rows import choice, local

NOT_A_TIMEOUT: Final = Error("ERR timeout is not an integer or out of range")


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
    server.pause.begin(server.now_ms() + timeout_ms, holds_reads=mode == b"all")
    server.choose_way()
    return OK


def unpause(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    client.server.pause.end()
    client.server.choose_way()
    return OK


_PAUSE: Final[dict[str, Any]] = {
    "flags": "admin noscript loading stale",
    "acl": "admin slow dangerous connection",
    "group": "connection",
}
ROWS: Final[tuple[Command, ...]] = (
    local(
        "client|pause",
        -3,
        pause,
        since="2.9.50",
        summary="Lets the commands of this member's clients wait for some time",
        complexity="O(1)",
        history=(("6.2.0", "WRITE and ALL"),),
        arguments=(
            argument("timeout", "integer"),
            choice("mode", "WRITE", "ALL", since="6.2.0", flags=OPTIONAL),
        ),
        **_PAUSE,
    ),
    local(
        "client|unpause",
        2,
        unpause,
        since="6.2.0",
        summary="Ends CLIENT PAUSE",
        complexity="O(N) where N is the number of clients that wait",
        **_PAUSE,
    ),
)
