"""Which scripts may run while the memory is full.

In Redis, a script that has written nothing yet may not call a command that takes more memory. Here every member runs
the script, but only the leader knows that its own memory is full. So the leader decides before the script enters the
log, and then all members execute the whole script. In Redis, too, a script that has begun to write is not stopped.

A script with a first line such as ``#!lua flags=no-writes`` says itself what it needs. Any other script runs if its
text shows that it calls only commands that take no memory. So a script that releases a lock with GET and DEL always
runs. A script that computes the name of a command is refused. Otherwise `redis.call('S' .. 'ET', ...)` could fill the
memory without any limit.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Final

from raftkv.commands.refusals import Refused
from raftkv.machine.internal_commands import ADD_LIBRARIES
from raftkv.redis.engine.database import Keyspace
from raftkv.redis.registry import COMMANDS
from raftkv.redis.scripting.host import ScriptHost
from raftkv.redis.scripting.shebang import ALLOW_OOM, NO_WRITES, script_shebang

_GROWING: Final = frozenset(name for name, spec in COMMANDS.items() if "denyoom" in spec.flags and name.islower())

_ALIAS: Final = re.compile(rb"\blocal\s+(\w+)\s*=\s*(?:redis|server)\.p?call\b(?=\s*(?:;|\w|$))")
"""``local call = redis.call``. From there on, `call` is another name for `redis.call`."""
_ALIASES_MAX: Final = 8
_CALL: Final = re.compile(rb"\b(?:redis|server)\.p?call\s*\(\s*(['\"])([A-Za-z_]+)\1\s*[,)]")
"""A call that shows the name of its command, such as ``redis.call('get', KEYS[1])``."""
_HIDDEN: Final = re.compile(
    rb"\b(?:(?:redis|server)\b(?!\.(?!p?call\b)\w)|_G\b|getfenv\b|setfenv\b|loadstring\b|load\b)"
)
"""Any other way to `redis.call`."""


def script_growth(keyspace: Keyspace, argv: list[bytes]) -> bool | None:
    """Return whether a script, a function or a new library may take more memory. None: `argv` is something else."""
    name = argv[0].lower() if len(argv) > 1 else b""
    if name in (b"eval", b"evalsha"):
        text = argv[1] if name == b"eval" else keyspace.scripts.find(argv[1].lower())
        return text is not None and _script_may_grow(text)
    if name == b"fcall":
        return _function_may_grow(keyspace, argv[1].lower())
    if name == b"function":
        return argv[1].lower() in (b"load", b"restore")
    return True if name == ADD_LIBRARIES.lower() else None


@lru_cache(100)
def _script_may_grow(text: bytes) -> bool:
    try:
        flags = script_shebang(text).flags
    except Refused:
        return False  # the script does not run anyway, and its reply says why
    if flags is not None:
        return not flags & {NO_WRITES, ALLOW_OOM}
    aliases = {found[1] for found in _ALIAS.finditer(text)}
    if len(aliases) > _ALIASES_MAX:
        return True
    if aliases:
        text = re.sub(rb"(?<!\.)\b(?:%b)\b" % b"|".join(aliases), b"redis.call", _ALIAS.sub(b"", text))
    names = {found[2].lower() for found in _CALL.finditer(text)}
    return not names.isdisjoint(_GROWING) or _HIDDEN.search(_CALL.sub(b"", text)) is not None


def _function_may_grow(keyspace: Keyspace, name: bytes) -> bool:
    flags = _function_flags(keyspace, name)
    return flags is not None and not flags & {NO_WRITES, ALLOW_OOM}


def _function_flags(keyspace: Keyspace, name: bytes) -> set[str] | None:
    """None: there is no such function."""
    store = keyspace.scripts
    if name not in store.functions:
        return None
    host: ScriptHost = keyspace.host
    return set(host.libraries.stored(store.libraries[store.functions[name]], name)[1].functions[name].flags)


def has_no_writes_flag(keyspace: Keyspace, argv: list[bytes]) -> bool:
    """Whether `argv` runs a script or a function that says of itself that it writes nothing."""
    name = argv[0].lower() if len(argv) > 1 else b""
    if name == b"fcall":
        return NO_WRITES in (_function_flags(keyspace, argv[1].lower()) or ())
    text = argv[1] if name == b"eval" else keyspace.scripts.find(argv[1].lower()) if name == b"evalsha" else None
    try:
        return text is not None and NO_WRITES in (script_shebang(text).flags or ())
    except Refused:
        return False
