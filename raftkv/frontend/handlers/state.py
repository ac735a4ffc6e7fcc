"""RAFT.STATE: the fields and rows of a `Machine`. It shows this member's own state, also if that has diverged."""

from typing import Final

from raftkv.commands.refusals import SYNTAX
from raftkv.commands.replies import Error, Reply
from raftkv.frontend.frontend import ClientState
from raftkv.frontend.specs import LocalSpecs
from raftkv.redis.handlers.arguments import integer

command: Final = LocalSpecs("server", in_transaction="refused")

NO_FIELDS: Final = Error("ERR only a raftkv.Machine has fields. For Redis keys, use SCAN")


@command("raft.state", -1, "admin noscript stale")
def state(client: ClientState, argv: list[bytes]) -> Reply:
    browser = client.frontend.replica.machine_info.browser
    if browser is None:
        return NO_FIELDS
    if len(argv) == 1:
        return browser.fields()
    if len(argv) not in (3, 4) or (count := integer(argv[2])) < 1:
        return SYNTAX
    return browser.page(argv[1].decode(errors="replace"), b"".join(argv[3:]), count)
