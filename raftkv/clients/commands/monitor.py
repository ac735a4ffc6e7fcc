"""MONITOR: shows the commands of the clients of this member (`clients/parts/monitors.py`)."""

from __future__ import annotations

from typing import Final

from raftkv.clients.member import ClientState
from raftkv.clients.no_reply import NO_REPLY, NoReply
from raftkv.clients.rows import LocalRows
from raftkv.commands.replies import OK, Reply

command: Final = LocalRows("server", in_transaction="refused")


@command("monitor", 1, "admin noscript loading stale")
def monitor(client: ClientState, argv: list[bytes]) -> Reply | NoReply:  # noqa: ARG001
    monitors = client.server.monitors
    if client in monitors.clients:
        return NO_REPLY  # as in Redis
    monitors.add(client)
    return OK
