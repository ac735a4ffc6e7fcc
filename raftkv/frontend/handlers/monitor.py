"""MONITOR: shows the commands of the clients of this member (`frontend/parts/monitors.py`)."""

from typing import Final

from raftkv.commands.replies import OK, Reply
from raftkv.frontend.frontend import ClientState
from raftkv.frontend.no_reply import NO_REPLY, NoReply
from raftkv.frontend.specs import LocalSpecs

command: Final = LocalSpecs("server", in_transaction="refused")


@command("monitor", 1, "admin noscript loading stale")
def monitor(client: ClientState, argv: list[bytes]) -> Reply | NoReply:  # noqa: ARG001
    monitors = client.frontend.monitors
    if client in monitors.clients:
        return NO_REPLY  # as in Redis
    monitors.add(client)
    return OK
