"""RAFT.UPGRADE FINALIZE. The leader of group 1 executes it (`replica/parts/finalization.py`)."""

from typing import Final

from raftkv.commands.refusals import SYNTAX
from raftkv.commands.replies import Reply
from raftkv.frontend.frontend import ClientState
from raftkv.frontend.handlers.members import ask_leader
from raftkv.frontend.no_reply import NoReply
from raftkv.frontend.specs import LocalSpecs

command: Final = LocalSpecs("server", in_transaction="refused")


@command("raft.upgrade|finalize", -2, "admin noscript")
def finalize(client: ClientState, argv: list[bytes]) -> Reply | NoReply:
    words = [word.upper() for word in argv]
    if words[2:] not in ([], [b"FORCE"]):
        return SYNTAX
    return ask_leader(client, words)


command.container("raft.upgrade")
