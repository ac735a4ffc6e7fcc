"""Lets every master of a Redis Cluster confirm a change of the function libraries.

Libraries are cluster-wide, but cluster clients send FUNCTION LOAD, RESTORE and DELETE to each master. All but the first
would fail. So each member reports success once for a change that was made through another member. A second attempt at
the same member fails, as in Redis. Only replies differ between members, and never the state.
"""

from collections.abc import Mapping

from raftkv.commands.replies import OK, Reply
from raftkv.machine.internal_commands import ADD_LIBRARIES, decode_libraries
from raftkv.redis.engine.script_store import ScriptStore
from raftkv.redis.rdb.functions import libraries_in
from raftkv.redis.scripting.libraries import is_library_conflict
from raftkv.redis.scripting.shebang import library_shebang
from raftkv.wire.resp_values import error_in


def confirmed(store: ScriptStore, argv: list[bytes], reply: Reply) -> Reply:
    """Return this master's reply to a command for group 1. `store`: its own, which has the change already."""
    action = _action_of(argv)
    error = error_in(reply)
    if not action or (error is not None and not is_library_conflict(error)):
        return reply
    if action == b"flush":
        store.unconfirmed.clear()
        return reply
    wanted = _wanted_by(action, argv)
    is_news = all(name in store.unconfirmed and store.libraries.get(name) == text for name, text in wanted.items())
    if error is not None and not is_news:
        return reply
    for name in wanted:
        store.unconfirmed.pop(name, None)
    return next(iter(wanted)) if action == b"load" else OK


def _action_of(argv: list[bytes]) -> bytes:
    """Return how a command changes the libraries, such as b"load". Empty if it changes none."""
    if argv[0] == ADD_LIBRARIES:
        return ADD_LIBRARIES
    action = argv[1].lower() if argv[0].lower() == b"function" and len(argv) > 1 else b""
    return action if action in (b"load", b"delete", b"restore", b"flush") else b""


def _wanted_by(action: bytes, argv: list[bytes]) -> Mapping[bytes, bytes | None]:
    """Return the text that a valid command gives each library, or None if it deletes it."""
    if action == b"delete":
        return {argv[2]: None}
    if action == ADD_LIBRARIES:
        return {library.name: library.text for library in decode_libraries(argv[2])}
    texts = argv[-1:] if action == b"load" else libraries_in(argv[2])
    return {library_shebang(text)[0]: text for text in texts}
