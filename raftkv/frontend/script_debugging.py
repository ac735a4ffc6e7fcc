"""Keeps `redis-cli --ldb` from running a script for real. There is no debugger, and redis-cli ignores that error.

Closing the connection would not help, because a client may reconnect and send the script again.
"""

from typing import Final

from raftkv.commands.replies import Error
from raftkv.frontend.frontend import ClientState

DEBUGGED: Final = frozenset({"eval", "eval_ro", "evalsha", "evalsha_ro"})
NO_DEBUGGER: Final = Error(
    "ERR the script was not run, because scripts cannot be debugged here. Use a redis-server for this, or send"
    " SCRIPT DEBUG NO to run it for real"
)

_WANTS_DEBUGGER: Final = {b"yes": True, b"sync": True, b"no": False}


def note_debug_mode(client: ClientState, argv: list[bytes]) -> None:
    """Call this for each SCRIPT that is accepted. The machine replies to it."""
    if len(argv) == 3 and argv[1].lower() == b"debug":
        client.wants_debugger = _WANTS_DEBUGGER.get(argv[2].lower(), client.wants_debugger)
