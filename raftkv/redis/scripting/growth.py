"""Which scripts may run while the memory is full.

A function, or a script with a first line such as ``#!lua flags=no-writes``, declares whether it needs memory, and the
leader refuses it before the log. Any other script enters the log, in an entry that says that memory is full. As in
Redis, it fails if its first write needs memory, and is not stopped once it has written (`Caller.permitted`). At the
automatic limit, that write may also be one that only moves elements (`Command.only_moves`).

In three cases the leader must decide before such a script runs: while disks are full, in a cross-shard transaction, and
until all members have SCRIPTS_CHECK_MEMORY_SINCE. The script is then admitted only if its text shows that it calls no
command that needs memory. A script that computes the name of a command is refused.
"""

from functools import lru_cache

from raftkv.commands.refusals import Refused
from raftkv.machine.internal_commands import ADD_LIBRARIES
from raftkv.redis.engine.database import Keyspace
from raftkv.redis.scripting.called_commands import called_commands
from raftkv.redis.scripting.host import ScriptHost
from raftkv.redis.scripting.shebang import ALLOW_OOM, NO_WRITES, needs_memory, script_shebang
from raftkv.redis.types.registry import Registry


def script_growth(keyspace: Keyspace, argv: list[bytes]) -> bool | None:
    """Return whether a script, a function or a new library may take more memory. None: `argv` is something else."""
    name = argv[0].lower() if len(argv) > 1 else b""
    if name in (b"eval", b"evalsha"):
        text = _script_text(keyspace, argv)
        return text is not None and _script_may_grow(keyspace.registry, text)
    if name == b"fcall":
        return _function_may_grow(keyspace, argv[1].lower())
    if name == b"function":
        return argv[1].lower() in (b"load", b"restore")
    return True if name == ADD_LIBRARIES.lower() else None


def is_script_without_flags(keyspace: Keyspace, argv: list[bytes]) -> bool:
    text = _script_text(keyspace, argv)
    return text is not None and not text.startswith(b"#!")


def _script_text(keyspace: Keyspace, argv: list[bytes]) -> bytes | None:
    """Return the script of an EVAL or EVALSHA. None: it is unknown, or `argv` is another command."""
    name = argv[0].lower() if len(argv) > 1 else b""
    if name == b"evalsha":
        return keyspace.scripts.find(argv[1].lower())
    return argv[1] if name == b"eval" else None


@lru_cache(100)
def _script_may_grow(registry: Registry, text: bytes) -> bool:
    try:
        flags = script_shebang(text).flags
    except Refused:
        return False  # the script does not run anyway, and its reply says why
    if flags is not None:
        return needs_memory(flags)
    names = called_commands(text)
    return names is None or any("denyoom" in registry.commands[name].flags for name in names & registry.commands.keys())


def _function_may_grow(keyspace: Keyspace, name: bytes) -> bool:
    return needs_memory(_function_flags(keyspace, name))


def _function_flags(keyspace: Keyspace, name: bytes) -> set[str] | None:
    """Return the flags of a function, or None if there is no such function."""
    store = keyspace.scripts
    if name not in store.functions:
        return None
    host: ScriptHost = keyspace.host
    return set(host.libraries.stored(store.libraries[store.functions[name]], name)[1].functions[name].flags)


def has_no_writes_flag(keyspace: Keyspace, argv: list[bytes]) -> bool:
    """Whether `argv` runs a script or a function that says of itself that it writes nothing."""
    return _has_flag(keyspace, argv, NO_WRITES)


def has_allow_oom_flag(keyspace: Keyspace, argv: list[bytes]) -> bool:
    return _has_flag(keyspace, argv, ALLOW_OOM)


def _has_flag(keyspace: Keyspace, argv: list[bytes], flag: str) -> bool:
    name = argv[0].lower() if len(argv) > 1 else b""
    if name == b"fcall":
        return flag in (_function_flags(keyspace, argv[1].lower()) or ())
    text = _script_text(keyspace, argv)
    try:
        return text is not None and flag in (script_shebang(text).flags or ())
    except Refused:
        return False
