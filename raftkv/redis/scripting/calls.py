"""The commands that scripts may call, with the error texts of Redis.

A script runs on every member. So a read inside a script runs on every member, too, and must have the same result
everywhere. A few commands cannot promise this, and are replaced or refused here. Reads that draw random members use the
entry's generator (`Keyspace.read_random`).

All commands of a script share one budget of work (`runner.py`), reads and writes alike.
"""

from collections.abc import Callable, Iterator, Mapping
from functools import lru_cache
from typing import Final, NamedTuple

from raftkv.acl.rights import Rights
from raftkv.acl.rules import user_of
from raftkv.commands.command import Command, Kind, command_table
from raftkv.commands.keys import OLD_READ_OPTIONS, streams_to_read
from raftkv.commands.numbers import parse_integer
from raftkv.commands.replies import Error, LazyItems, Reply, Simple
from raftkv.commands.specs import Spec
from raftkv.redis.engine.database import Database, Handler
from raftkv.redis.engine.values import Collection, Packed
from raftkv.redis.engine.versions import OPTIONS_0_3_SINCE, REDIS_7_4_LUA_SINCE, VALKEY_9_2_OPTIONS_SINCE
from raftkv.redis.handlers import costs
from raftkv.redis.scripting import pubsub, server_commands
from raftkv.redis.scripting.clock import script_time

UNKNOWN: Final = Error("ERR Unknown Redis command called from script")
WRONG_ARITY: Final = Error("ERR Wrong number of args calling Redis command from script")
NOT_ALLOWED: Final = Error("ERR This Redis command is not allowed from script")
READ_ONLY: Final = Error("ERR Write commands are not allowed from read-only scripts.")
OTHER_SHARD: Final = Error("ERR Script attempted to access a non local key in a cluster node")
OTHER_SLOT: Final = Error("CROSSSLOT In a spread database, a script may only use the slot of the keys that it declares")

_NAMES_NOT_ALLOWED: Final = (
    "acl auth bgrewriteaof bgsave client config debug discard exec failover hello latency module monitor multi"
    " psubscribe psync punsubscribe quit replconf replicaof reset role save shutdown slaveof ssubscribe subscribe"
    " sunsubscribe sync unsubscribe unwatch wait watch"
)
"""Commands that Redis does not allow in scripts, and that this machine does not have."""

_DIFFERENT_ON_EACH_MEMBER: Final = "asking cluster command dirtyget info lastsave lolwut memory readonly readwrite"
"""Commands that Redis allows, and that are refused before REDIS_7_4_LUA_SINCE (`server_commands.py`)."""

PUBLISHING: Final = (b"publish", b"spublish")

DRAWS: Final = frozenset({"srandmember", "hrandfield", "zrandmember", "spop"})
_DRAW_COST: Final = 12
"""The cost units to draw a random member of a large collection. This is not counted outside of scripts."""

_RANDOM_TRIES_MAX: Final = 100


class ScriptCommand(NamedTuple):
    """A command as scripts call it. writes: whether read-only scripts may not call it. version: in entries of a lower
    version of the machine, it is unknown. spec: tells where its keys are, if it has any."""

    handler: Handler
    arity: int
    writes: bool = False
    version: int = 1
    spec: Command | None = None


def script_commands(commands: Mapping[bytes, Spec]) -> dict[bytes, ScriptCommand]:
    """Return the table for `redis.call`: name in lower and in upper case -> how to call the command."""
    found = {name: _script_command(spec)._replace(version=spec.version, spec=spec) for name, spec in commands.items()}
    for name, each in _OWN.items():
        found[name] = found[name.upper()] = each._replace(spec=commands.get(name))
    for name in f"{_NAMES_NOT_ALLOWED} {_DIFFERENT_ON_EACH_MEMBER}".encode().split():
        found[name] = found[name.upper()] = ScriptCommand(_refuse, -1, spec=commands.get(name))
    return found


def _script_command(spec: Spec) -> ScriptCommand:
    if ("noscript" in spec.flags and spec.name.encode() not in _BLOCKING) or _is_for_scripts(spec):
        return ScriptCommand(_refuse, spec.arity)
    handler = _subcommand_handler(spec) if spec.subcommands else spec.handler
    if spec.name == "keys":
        handler = _sorted(handler)
    if spec.name in ("xread", "xreadgroup"):
        handler = _without_waiting(spec.handler)
    handler = costs.counting_small(spec, costs.spending(spec, handler))
    if spec.name in DRAWS:
        handler = _drawing(handler)
    if spec.script_walk:
        handler = _walking(handler, spec.script_walk)
    if spec.script_steps:
        handler = _working(handler, spec.script_steps)
    return ScriptCommand(handler, spec.arity, spec.kind is Kind.WRITE)


def known_in(version: int, commands: Mapping[bytes, ScriptCommand]) -> dict[bytes, ScriptCommand]:
    """Return the commands as members of this version have them. During a rolling upgrade, these members execute the
    same scripts."""
    known = {name: each for name, each in commands.items() if each.version <= version}
    if version >= REDIS_7_4_LUA_SINCE:
        for name, (handler, arity) in server_commands.table(lambda name: commands[name].handler).items():
            known[name] = known[name.upper()] = ScriptCommand(handler, arity)
    without_option = [name for name in known if version < _FIRST_OPTION_SINCE.get(name.lower(), 0)]
    known |= {name: known[name]._replace(arity=3) for name in without_option}
    if version < OPTIONS_0_3_SINCE:
        known |= {name: ScriptCommand(_refuse, -1) for name in known if name.lower() in _BLOCKING}
    return known


def was_unchecked(argv: list[bytes], reason: str, version: int) -> bool:
    """Whether members of this version have no such reason to deny a line, because it makes no sense to them."""
    name = argv[0].lower()
    if version < _FIRST_OPTION_SINCE.get(name, 0):
        return reason == "key" and len(argv) != 3
    if version >= OPTIONS_0_3_SINCE:
        return False
    if name in (b"xread", b"xreadgroup"):
        return reason == "key" and streams_to_read(argv, OLD_READ_OPTIONS) is None
    return name == b"script" and len(argv) > 1 and argv[1].lower() == b"show"


_FIRST_OPTION_SINCE: Final = {
    **dict.fromkeys((b"zrank", b"zrevrank"), OPTIONS_0_3_SINCE),
    **dict.fromkeys((b"move", b"sismember"), VALKEY_9_2_OPTIONS_SINCE),
}
"""Before this version, the command takes exactly two arguments."""

_BLOCKING: Final = (b"blmove", b"blpop", b"brpop", b"brpoplpush", b"bzpopmax", b"bzpopmin")
"""Redis 7.0 refuses these commands in scripts. Later versions let them reply at once."""


def _is_for_scripts(spec: Command) -> bool:
    """Whether this is SCRIPT or FUNCTION. Only their subcommands have the flag "noscript"."""
    return spec.group == "scripting"


def _without_waiting(handler: Callable[..., Reply]) -> Handler:
    """XREAD and XREADGROUP with BLOCK reply at once. Older entries refuse the option."""
    return lambda db, argv: handler(db, argv, in_script=db.keyspace.is_before(REDIS_7_4_LUA_SINCE))


def _working(handler: Handler, steps: int) -> Handler:
    def work(db: Database, argv: list[bytes]) -> Reply:
        db.keyspace.budget.spend(steps)
        return handler(db, argv)

    return work


def _walking(handler: Handler, elements: int) -> Handler:
    def walk(db: Database, argv: list[bytes]) -> Reply:
        value = db.peek_stored(argv[1])
        if value is not None:
            is_long = costs.length_of(value) >= elements
            db.keyspace.budget.spend(costs.walked_in_script(db, argv, value) // elements if is_long else 0)
        return handler(db, argv)

    return walk


def _drawing(handler: Handler) -> Handler:
    def draw(db: Database, argv: list[bytes]) -> Reply:
        count = parse_integer(argv[2]) if len(argv) > 2 else 1
        value = db.peek_stored(argv[1])
        if count and isinstance(value, (Collection, Packed)):
            db.keyspace.budget.spend(_DRAW_COST * (-count if count < 0 else min(count, costs.length_of(value))))
        return handler(db, argv)

    return draw


def _subcommand_handler(spec: Command) -> Handler:
    """Return the handler of a container such as OBJECT. Its errors have other texts in scripts."""

    def execute(db: Database, argv: list[bytes]) -> Reply:
        chosen = spec.chosen(argv)
        if isinstance(chosen, Error):
            return UNKNOWN if spec.subcommand(argv[1]) is None else WRONG_ARITY
        reply: Reply = chosen.handler(db, argv)
        return reply

    return execute


# The rights of the user who runs the script

NO_RIGHTS: Final = {
    "command": Error("ERR The user executing the script can't run this command or subcommand"),
    "key": Error(
        "ERR The user executing the script can't access at least one of the keys mentioned in the command arguments"
    ),
    "channel": Error("ERR The user executing the script can't publish to the channel mentioned in the command"),
    "database": Error("ERR ACL failure in script: No permissions to access database"),
}
"""Reason of a denial -> error."""


def rights_reader(commands: Mapping[bytes, Command]) -> Callable[[bytes], Rights]:
    """Return the function that reads `Envelope.permissions`. `commands`: those of the machine."""
    specs = {**commands, **_specs_for_rights(), **server_commands.specs_for_rights()}

    @lru_cache(maxsize=256)
    def read(text: bytes) -> Rights:
        return Rights(user_of(text), lambda name: specs.get(name) or specs.get(name.lower()))

    return read


# Commands with another handler than outside of scripts


def _refuse(_db: Database, _argv: list[bytes]) -> Reply:
    return NOT_ALLOWED


def _ping(_db: Database, argv: list[bytes]) -> Reply:
    if len(argv) > 2:
        return Error("ERR wrong number of arguments for 'ping' command")
    return argv[1] if len(argv) == 2 else Simple("PONG")


def _echo(_db: Database, argv: list[bytes]) -> Reply:
    return argv[1]


def _publish(db: Database, argv: list[bytes]) -> Reply:
    """PUBLISH and SPUBLISH: every member sends the message to its own subscribers."""
    to_shard = argv[0].lower() == b"spublish"
    receivers = pubsub.receivers(db, argv[1], to_shard=to_shard)
    keyspace = db.keyspace
    if (collected := keyspace.host.runner.messages) is not None:
        collected.append([argv[1], argv[2], int(to_shard)])
    elif keyspace.entry is not None:
        keyspace.message_places.append((keyspace.attempts, len(keyspace.entry.published)))
        keyspace.entry.publish(argv[1], argv[2], to_shard=to_shard)
    return receivers


def _sorted(handler: Handler) -> Handler:
    """Return the handler of KEYS with a sorted reply. Members have their keys in different orders."""

    def execute(db: Database, argv: list[bytes]) -> Reply:
        db.keyspace.budget.spend(len(db.values))
        reply = handler(db, argv)
        return sorted(reply) if isinstance(reply, list | LazyItems) else reply  # type: ignore[type-var]

    return execute


def _randomkey(db: Database, argv: list[bytes]) -> Reply:
    """RANDOMKEY: draw with the entry's generator, by the rank of a key. Everything else in the index depends on its
    history, which differs between members.

    If a million keys have just expired, most draws find none that exists, and a script may call this a hundred thousand
    times."""
    if not db.values:
        return None
    budget = db.keyspace.budget
    for tries, name in enumerate(_drawn(db)):
        if db.peek_stored(name) is not None:
            if tries:
                budget.spend(tries * _DRAW_COST)
            return name
    budget.spend(_RANDOM_TRIES_MAX * _DRAW_COST + costs.random_key(db, argv).units)
    return min((name for name in db.values if db.peek_stored(name) is not None), default=None)


def _drawn(db: Database) -> Iterator[bytes]:
    index, generator = db.key_index(), db.keyspace.read_random()
    for _ in range(_RANDOM_TRIES_MAX):
        yield index.draw(generator, len(db.values))


def _specs_for_rights() -> dict[bytes, Command]:
    """Return specs of the commands that outside of scripts are the connection's own, with the same categories."""
    categories = {"connection": "ping echo select", "pubsub": "publish spublish", "fast": "time"}
    return command_table(
        Command(name=name, arity=-1, kind=Kind.LOCAL, handler=_refuse, categories=("@fast", f"@{category}"))
        for category, names in categories.items()
        for name in names.split()
    )


_OWN: Final = {
    b"time": ScriptCommand(script_time, 1),
    b"ping": ScriptCommand(_ping, -1),
    b"echo": ScriptCommand(_echo, 2),
    b"publish": ScriptCommand(_publish, 3, writes=True),
    b"spublish": ScriptCommand(_publish, 3, writes=True),
    b"randomkey": ScriptCommand(_randomkey, 1),
}
