"""The Redis machine's side of `machine/subscribers.py`: which commands may count subscribers, and the update of the
replicated table.

Every write of a user's extension or subclass may count them. So may a script, unless its text shows that it calls
neither such a write, nor PUBLISH, SPUBLISH or PUBSUB.
"""

from collections.abc import Callable, Iterable, Mapping
from functools import cache, lru_cache
from itertools import chain
from operator import itemgetter
from typing import Final

import msgspec

from raftkv.commands.command import WRITE, Command
from raftkv.commands.replies import OK, Reply
from raftkv.machine.envelope import queued_in, unwrap
from raftkv.machine.internal_commands import ADD_LIBRARIES, MALFORMED
from raftkv.machine.subscribers import SubscriberTable, decode_subscribers
from raftkv.redis.engine.database import Database, Keyspace
from raftkv.redis.engine.script_store import EVALED_MAX, SCRIPT_BYTES_MAX
from raftkv.redis.engine.versions import SUBSCRIBER_COUNTS_SINCE
from raftkv.redis.extensions.defaults import default_extensions
from raftkv.redis.extensions.loading import command_names
from raftkv.redis.registry import BUILT_IN
from raftkv.redis.scripting.called_commands import called_commands

_name_of: Final = itemgetter(0)

_COUNTING: Final = frozenset({b"publish", b"spublish", b"pubsub"})

_BY_TEXT: Final = frozenset({b"eval", b"eval_ro"})
_BY_SHA: Final = frozenset({b"evalsha", b"evalsha_ro"})
_BY_FUNCTION: Final = frozenset({b"fcall", b"fcall_ro"})
_BY_NAME: Final = _BY_SHA | _BY_FUNCTION
_BY_NAME_AS_SENT: Final = frozenset({*_BY_NAME, *map(bytes.upper, _BY_NAME)})
_ADD_LIBRARIES: Final = ADD_LIBRARIES.lower()
_SCRIPTING: Final = _BY_TEXT | _BY_NAME | {b"script", b"function", _ADD_LIBRARIES}


def update(db: Database, argv: list[bytes]) -> Reply:
    """Execute the internal command SUBSCRIBERS."""
    try:
        db.keyspace.subscribers.update(decode_subscribers(argv[1]))
    except msgspec.DecodeError:
        return MALFORMED
    return OK


class KeyspaceSubscribers:
    """The `SubscriberCounting` of the Redis machine."""

    since = SUBSCRIBER_COUNTS_SINCE

    def __init__(self, keyspace: Callable[[], Keyspace], specs: Callable[[], Mapping[bytes, Command]]) -> None:
        """The arguments return the machine's present keyspace and commands."""
        self._keyspace = keyspace
        self._specs = specs

    @property
    def live(self) -> SubscriberTable:
        return self._keyspace().live_subscribers

    @property
    def replicated(self) -> SubscriberTable:
        return self._keyspace().subscribers

    def may_count(self, commands: list[list[bytes]], in_flight: Iterable[list[list[bytes]]]) -> bool:
        """Whether any of these commands may count subscribers. This runs often while subscriptions have changed, and no
        command counts them."""
        if _harmless_names().issuperset(map(_name_of, filter(None, commands))):
            return False
        suspects = _suspects_in(commands)
        if any(map(self._may_count, suspects)):
            return True
        names_script = any(argv[0].lower() in _BY_NAME for argv in suspects)  # which may be loaded by such an entry
        return names_script and any(self._may_count(argv) for each in in_flight for argv in _suspects_in(each))

    def _may_count(self, argv: list[bytes]) -> bool:
        """A command that loads a script is judged like one that runs it."""
        name, store = argv[0].lower(), self._keyspace().scripts
        if name not in _SCRIPTING:
            return self._is_users_write(name)
        if len(argv) < 2:
            return False
        first = argv[1]
        if name in _BY_TEXT:
            return self._text_may_count(first)
        if name in _BY_SHA:
            return self._text_may_count(store.find(first.lower()) or b"")
        if name in _BY_FUNCTION:
            return self._text_may_count(store.libraries.get(store.functions.get(first.lower(), b""), b""))
        if name == _ADD_LIBRARIES or first.lower() == b"restore":
            return True
        return first.lower() == b"load" and self._text_may_count(argv[-1])

    def _text_may_count(self, text: bytes) -> bool:
        if len(text) > SCRIPT_BYTES_MAX:  # it is refused
            return False
        called = _suspects_called_by(text)
        return called is None or any(name in _COUNTING or self._is_users_write(name) for name in called)

    def _is_users_write(self, suspect: bytes) -> bool:
        spec = self._specs().get(suspect)
        return spec is not None and spec.kind is WRITE


def _suspects_in(commands: list[list[bytes]]) -> list[list[bytes]]:
    """Return the commands that are not among raftkv's own data commands, without wrappers and transactions.
    Of the calls that name the same script, one is enough."""
    harmless, suspects, by_name = _harmless_names(), [], {}
    for command in commands:
        if not command or command[0] in harmless:
            continue
        if command[0] in _BY_NAME_AS_SENT:
            by_name[command[0], *command[1:2]] = command
        else:
            suspects += [argv for argv in map(unwrap, queued_in(command)) if argv and argv[0].lower() not in harmless]
    return [*suspects, *by_name.values()]


@cache
def _harmless_names() -> frozenset[bytes]:
    names = {*map(bytes.lower, chain(BUILT_IN.commands, command_names(default_extensions())))} - _SCRIPTING
    return frozenset({*names, *map(bytes.upper, names)})


@lru_cache(EVALED_MAX)
def _suspects_called_by(text: bytes) -> set[bytes] | None:
    called = called_commands(text)
    return None if called is None else called - _harmless_names()
