"""Commands with which scripts ask about the server, from REDIS_7_4_LUA_SINCE on.

Every member runs a script, and must get the same replies. So these commands tell only what follows from the data, and
the others are refused with this reason. A script can write such a reply into a key, so a change needs a new version.
"""

from collections.abc import Callable
from functools import partial
from typing import Final

from raftkv.commands.command import Command, Kind, command_table, fits
from raftkv.commands.keys import hash_slot
from raftkv.commands.refusals import SYNTAX
from raftkv.commands.replies import Error, Reply, Verbatim
from raftkv.lua.values import Runtime, Table, Value
from raftkv.redis.engine.database import Database, Handler
from raftkv.redis.handlers import costs
from raftkv.redis.handlers.arguments import at_least, integer, option_pairs
from raftkv.redis.scripting import pubsub
from raftkv.redis.scripting.conversions import lua_value
from raftkv.redis.types.module.value import ModuleValue

NAMED_VERSION: Final = "7.4.0"
"""The version of Redis that scripts see."""

_REFUSED: Final = (
    "asking clusterscan command commandlog dirtyget lastsave lolwut migrate pfdebug pfselftest readonly readwrite"
    " restore-asking slowlog"
)

_Arities = dict[str, tuple[Handler, int]]


def table(handler_of: Callable[[bytes], Handler]) -> dict[bytes, tuple[Handler, int]]:
    """Return name -> handler and arity. `handler_of` finds the other commands of scripts."""
    memory: _Arities = {"usage": (partial(_memory_usage, handler_of), -3)}
    found: _Arities = {
        **dict.fromkeys(_REFUSED.split(), (_refuse, -1)),
        "cluster": (partial(_subcommand, _CLUSTER), -2),
        "info": (_info, -1),
        "memory": (partial(_subcommand, memory), -2),
        "pubsub": (partial(_subcommand, pubsub.SUBCOMMANDS), -2),
        "wait": (_wait, 3),
        "waitaof": (_waitaof, 4),
    }
    return {name.encode(): each for name, each in found.items()}


def _refuse(_db: Database, _argv: list[bytes]) -> Reply:
    return Error(
        "ERR This Redis command is not allowed from script: all members run the script, and the command concerns only"
        " one of them. Send it outside of a script"
    )


def _subcommand(known: _Arities, db: Database, argv: list[bytes]) -> Reply:
    handler, arity = known.get(argv[1].lower().decode("latin-1"), (_refuse, -1))
    if not fits(arity, len(argv)):
        return Error("ERR Wrong number of args calling Redis command from script")
    return handler(db, argv)


# WAIT and WAITAOF reply at once. No member knows how far the others have come with the script.


def _wait(_db: Database, argv: list[bytes]) -> Reply:
    integer(argv[1])
    return _after_timeout(argv[2], 0)


def _waitaof(_db: Database, argv: list[bytes]) -> Reply:
    if integer(argv[1]) not in (0, 1):
        return Error("ERR value is out of range, value must between 0 and 1")
    at_least(0, argv[2])
    return _after_timeout(argv[3], [0, 0])


def _after_timeout(timeout: bytes, reply: Reply) -> Reply:
    is_negative = integer(timeout, Error("ERR timeout is not an integer or out of range")) < 0
    return Error("ERR timeout is negative") if is_negative else reply


def _key_slot(db: Database, argv: list[bytes]) -> Reply:
    db.keyspace.budget.spend(len(argv[2]) // 64)
    return hash_slot(argv[2])


_CLUSTER: Final[_Arities] = {"keyslot": (_key_slot, 3)}


def _info(db: Database, argv: list[bytes]) -> Reply:
    """INFO: the fields that are the same on all members. The script is a write of the leader."""
    databases = db.keyspace.databases
    db.keyspace.budget.spend(len(argv) + len(databases))
    sections = {
        "Server": [f"redis_version:{NAMED_VERSION}", "arch_bits:64"],
        "Persistence": ["loading:0"],
        "Replication": ["role:master"],
        "Keyspace": [
            f"db{each.number}:keys={len(each.values)},expires={len(each.expires)},avg_ttl=0"
            for each in databases
            if each.values
        ],
    }
    wanted = {arg.lower() for arg in argv[1:]}
    wants_all = not wanted or not wanted.isdisjoint((b"all", b"default", b"everything"))
    texts = [
        "\r\n".join((f"# {name}", *lines, ""))
        for name, lines in sections.items()
        if wants_all or name.lower().encode() in wanted
    ]
    return Verbatim("\r\n".join(texts).encode())


# MEMORY USAGE. The real size depends on the member's Python and compiled code, and on the key's history.

_KEY_BYTES: Final = 80
_MEMBER_BYTES: Final = 48
_SAMPLE_STEPS: Final = 20


def _memory_usage(handler_of: Callable[[bytes], Handler], db: Database, argv: list[bytes]) -> Reply:
    """Estimate the size from the number of members, and the lengths of the first ones."""
    if any(integer(text) < 0 for _, text in option_pairs(argv[3:], b"SAMPLES")):
        return SYNTAX
    key = argv[2]
    value = db.peek_stored(key)
    if value is None:
        return None
    if isinstance(value, ModuleValue):
        db.keyspace.budget.add(len(value))
        return _KEY_BYTES + len(key) + sum(map(len, value.chunks))
    sampling, length = db.keyspace.registry.type_of(value).size_sample, costs.length_of(value)
    if sampling is None:
        return _KEY_BYTES + len(key) + length
    name, *words = sampling.command.split()
    runtime = Runtime()
    runtime.begin(2**62, 0)
    sample = lua_value(handler_of(name)(db, [name, key, *words]), False, runtime)
    if name.endswith(b"scan"):
        sample = sample.get(2.0)
    db.keyspace.budget.add(_SAMPLE_STEPS + runtime.steps_used())
    members = max(1, sample.length // sampling.strings_per_member)
    size: int = _KEY_BYTES + len(key) + length * (_MEMBER_BYTES + _bytes_in(sample) // members)
    return size


def _bytes_in(value: Value) -> int:
    return sum(map(_bytes_in, value.hash.values())) if isinstance(value, Table) else len(value)


# The rules of users

_CATEGORIES: Final = {
    "cluster": ("@slow",),
    "info": ("@slow", "@dangerous"),
    "pubsub": ("@pubsub", "@slow"),
    "wait": ("@slow", "@connection"),
    "waitaof": ("@slow", "@connection"),
}

UNCHECKED_BEFORE: Final = frozenset(name.encode() for name in _CATEGORIES)
"""Before REDIS_7_4_LUA_SINCE, the rules of users know nothing of these commands."""


def specs_for_rights() -> dict[bytes, Command]:
    """Return specs of those commands that the machine does not have, with the categories that they have elsewhere."""

    def spec(name: str, inner: _Arities) -> Command:
        return Command(
            name=name,
            arity=-1,
            kind=Kind.LOCAL,
            handler=_refuse,
            categories=_CATEGORIES[name.partition("|")[0]],
            subcommands=tuple(spec(f"{name}|{each}", {}) for each in inner),
        )

    return command_table(
        spec(name, {"cluster": _CLUSTER, "pubsub": pubsub.SUBCOMMANDS}.get(name, {})) for name in _CATEGORIES
    )
