"""The table `redis`, or `server` as Valkey calls it, through which scripts call commands
(Redis documentation, "Redis Lua API").

`Caller` executes `redis.call` and `redis.pcall`. It knows the script that runs now. The other functions need nothing
but their arguments.

The script itself is replicated, and runs on every member. So `redis.set_repl`, which in Redis chooses the writes to
replicate, only checks its arguments, and `redis.log` writes only on the member that answers the script.
"""

import hashlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import cache, partial
from itertools import islice
from math import isfinite
from types import MethodType
from typing import Any, Final

from raftkv.acl.rights import Denial, Rights
from raftkv.commands.command import fits
from raftkv.commands.numbers import parse_integer, shortest_text
from raftkv.commands.refusals import (
    DATABASE_OUT_OF_RANGE,
    NOT_AN_INTEGER,
    OUT_OF_MEMORY,
    READ_ONLY_REPLICA,
    Refused,
    needs_whole,
    undeclared_key,
)
from raftkv.commands.replies import OK, Error, Reply
from raftkv.commands.specs import REDIS_VERSION
from raftkv.compiled import has_compiled
from raftkv.lua.arguments import to_integer
from raftkv.lua.engine import Engine
from raftkv.lua.numbers import to_argument, to_number, to_text
from raftkv.lua.values import BYTES_PER_STEP, LimitError, LuaError, OutOfSteps, ReadonlyTable, Runtime, Table, Value
from raftkv.redis.engine.database import Database, Handler
from raftkv.redis.engine.limits import COMMAND_TOO_LATE
from raftkv.redis.engine.reach import Reach
from raftkv.redis.engine.versions import CROSS_SLOT_SINCE, LONG_SCRIPTS_SINCE, REDIS_7_4_LUA_SINCE, SECOND_RELEASE
from raftkv.redis.scripting.calls import (
    NO_RIGHTS,
    OTHER_SHARD,
    OTHER_SLOT,
    PUBLISHING,
    READ_ONLY,
    UNKNOWN,
    WRONG_ARITY,
    ScriptCommand,
    known_in,
    was_unchecked,
)
from raftkv.redis.scripting.command_steps import FREE_WORDS, steps_of
from raftkv.redis.scripting.conversions import FRACTION_STEPS, error_table, lua_value
from raftkv.redis.scripting.earnings import Earnings
from raftkv.redis.scripting.observed_calls import reporting
from raftkv.redis.scripting.server_commands import NAMED_VERSION, UNCHECKED_BEFORE
from raftkv.redis.scripting.undeclared_reads import UndeclaredReads
from raftkv.redis.used_keys import CommandKeys, KeySteps, simple_keys_of

_VALKEY_VERSION: Final = "7.2.5"
"""The first release of Valkey. raftkv lacks some commands of later ones."""
_LEVELS: Final = ("LOG_DEBUG", "LOG_VERBOSE", "LOG_NOTICE", "LOG_WARNING")
_TARGETS: Final = {"REPL_NONE": 0, "REPL_AOF": 1, "REPL_SLAVE": 2, "REPL_REPLICA": 2, "REPL_ALL": 3}

_LOGGED_BYTES_MAX: Final = 1024
"""Redis cuts its messages at about this length, too."""

_ERROR_STEPS: Final = 5
_NAME_BYTES_MAX: Final = 100
"""No command has a longer name."""

_NO_ARGUMENTS: Final = Error("ERR Please specify at least one argument for this redis lib call")
_WRONG_ARGUMENT: Final = Error("ERR Lua redis lib command arguments must be strings or integers")
_WRONG_REPLY: Final = b"ERR wrong number or type of arguments"


PlainCommand = tuple[Handler, int, bool | None, int, int]
"""The first parts of a `ScriptCommand`, and its `steps_of`. Compiled functions read a plain tuple much faster.
`writes` is None for a command that only publishes: read-only scripts may not call it, but it leaves nothing to undo."""

WriteLog = Callable[[int, Sequence[Value]], None]
"""Gets the level and the other arguments of `redis.log`."""


class TooMuchWork(OutOfSteps):
    """The commands of a script have used up their budget. Nothing in the script can catch this."""


class SpeculativeWrite(OutOfSteps):
    """A script that runs as a speculative read is about to write. Nothing in the script can catch this."""


def _commands_of(
    commands: Mapping[bytes, ScriptCommand],
    version: int,
    is_counted: bool,
    is_observed: bool,
    is_awaited: bool,
    is_tracked: bool,
) -> dict[bytes, PlainCommand]:
    known = known_in(max(version, SECOND_RELEASE), commands)
    for name, each in known.items():
        handler = reporting(
            name, each, is_counted=is_counted, is_observed=is_observed, is_awaited=is_awaited, is_tracked=is_tracked
        )
        known[name] = each._replace(handler=handler)
    if version < LONG_SCRIPTS_SINCE:
        return {name: (*each[:3], 0, 0) for name, each in known.items()}
    return {
        name: (each.handler, each.arity, None if name.lower() in PUBLISHING else each.writes, *steps_of(name.lower()))
        for name, each in known.items()
    }


class Caller:
    """Executes the commands of the script that runs now.

    database: the `Database` that the script has selected.
    is_at_replica, covers_shard: whether the script runs inside ASREPLICA, and inside ONSHARD.
    is_read_only: whether the script may not write.
    is_speculative: whether a write ends the script with `SpeculativeWrite`, instead of getting an error.
    refuses_growth: whether commands that need memory get -OOM. The first write of the script ends this.
    resp3: whether the script has called `redis.setresp(3)`.
    rights: the rights of the user who runs the script. None: everything is allowed.
    commands: the commands that the present entry knows. `commands_of` returns them for a version of the machine.
    allowed: the commands that the script may call within its reach, or nothing if each call needs `permitted`.
    reach: the keys that the script may use in a sharded database. None: the database is whole.
    reads: collects the keys that a script inside WITHREADS reads.
    earnings: sees each command of a long script. None: it is short so far, and only `last_command` is kept for them.
    has_written: whether a write of the script has succeeded.
    limit_error: the last reply of a command that has met a limit.
    time_us: the date that TIME has given the script. None: it has not asked.
    """

    __slots__ = (
        "allowed",
        "commands",
        "commands_of",
        "covers_shard",
        "database",
        "earnings",
        "execute",
        "has_written",
        "is_at_replica",
        "is_read_only",
        "is_speculative",
        "keys",
        "last_command",
        "limit_error",
        "reach",
        "reads",
        "refuses_growth",
        "resp3",
        "rights",
        "runtime",
        "specs",
        "time_us",
    )

    def __init__(self, runtime: Runtime, commands: Mapping[bytes, ScriptCommand]) -> None:
        self.reach: Reach | None = None
        self.reads: UndeclaredReads | None = None
        self.specs = {name: each.spec for name, each in commands.items() if each.spec is not None}
        self.keys = CommandKeys(self.specs)
        self.runtime = runtime
        self.database: Any = None
        self.earnings: Earnings | None = None
        self.last_command: list[bytes] | None = None
        self.has_written = False
        self.limit_error: Error | None = None
        self.time_us: int | None = None
        self.is_at_replica = False
        self.covers_shard = False
        self.is_read_only = False
        self.is_speculative = False
        self.refuses_growth = False
        self.resp3 = False
        self.rights: Rights | None = None
        select = ScriptCommand(self._select, 2)
        commands = {**commands, b"select": select, b"SELECT": select}
        self.commands_of = cache(partial(_commands_of, commands))
        self.commands: Mapping[bytes, PlainCommand] = {}
        self.allowed: Mapping[bytes, PlainCommand] = {}
        self.execute = MethodType(execute, self)

    def permitted(self, argv: list[bytes]) -> PlainCommand:
        """Return how to call a command. Raises LuaError if the script may not call it."""
        found = self.commands.get(argv[0]) or self.commands.get(argv[0].lower())
        if found is None:
            raise _refused(UNKNOWN)
        _, arity, writes, _, _ = found
        if not fits(arity, len(argv)):
            raise _refused(WRONG_ARITY)
        if writes is not False and self.is_read_only:
            if self.is_at_replica:
                raise _refused(READ_ONLY_REPLICA)
            raise SpeculativeWrite if self.is_speculative else _refused(READ_ONLY)
        if self.rights is not None and not self.rights.passes(argv):
            denial = self._denial(argv)
            if denial is not None:
                raise _refused(NO_RIGHTS.get(denial.reason, denial.error))
        if self.reach is not None and not is_surely_within(self.reach, self.keys.key_steps, argv):
            self._check_reach(argv, self.reach)
        if writes and self.refuses_growth:
            self._check_growth(argv)
        return found

    def _check_reach(self, argv: list[bytes], reach: Reach) -> None:
        """Raise LuaError if the command uses other keys of a sharded database."""
        if argv[0] in self.keys.with_one_key and len(argv) > 1 and argv[1] in reach:
            return
        if self.covers_shard:
            if not all(map(reach.is_in_group, self.keys.named_keys(argv))):
                raise _refused(OTHER_SHARD, LimitError)
            return
        is_older = self.database.keyspace.is_before(CROSS_SLOT_SINCE)
        if self.keys.scope_of(argv) == "database" and (is_older or not reach.has_all_matches(argv)):
            raise _refused(needs_whole(self.database.number), LimitError)
        for key in self.keys.named_keys(argv):
            if key not in reach:
                raise _refused(OTHER_SLOT if is_older else undeclared_key(key), LimitError)
        if argv[0].lower() in (b"sort", b"sort_ro") and not reach.has_slot and not is_older:
            for pattern in (arg for arg in argv[2:] if b"*" in arg and arg not in reach):
                raise _refused(undeclared_key(pattern), LimitError)

    def _check_growth(self, argv: list[bytes]) -> None:
        """Raise LuaError if the command needs memory. After any other write, the script must be able to finish."""
        spec = self.specs.get(argv[0].lower())
        if spec is None:
            return
        flags = spec.meant(argv).flags
        if "denyoom" in flags and not (spec.only_moves and self.database.keyspace.admits_moves):
            raise _refused(OUT_OF_MEMORY)
        if "write" in flags:
            self.refuses_growth = False

    def reply_to_failed(self, argv: list[bytes], error: Exception) -> Reply:
        """Return the reply to a command that raised an exception. Call this in the `except` block around that command.
        Raises TooMuchWork, and `error` again if a read has raised it unexpectedly."""
        reply: Reply = self.database.keyspace.contain(argv, error)
        if reply is COMMAND_TOO_LATE:
            raise TooMuchWork from None
        if isinstance(error, Refused) and error.is_limit:
            self.limit_error = error.reply
        return reply

    def value_of(self, reply: Reply) -> Value:
        """Return a reply as the script sees it. Raises LuaError if it is an error."""
        if reply is OK:
            return Table({b"ok": b"OK"})
        if reply.__class__ is Error:
            raise _refused(reply, LimitError if reply is self.limit_error else LuaError)
        return lua_value(reply, self.resp3, self.runtime)

    def pcall(self, *arguments: Value) -> Value:
        """`redis.pcall`: an error is a table with the field `err`."""
        try:
            return self.execute([*arguments], self.runtime.steps, True)
        except LuaError as error:
            self.runtime.spend_newly(_ERROR_STEPS)
            return error.value

    def _select(self, db: Database, argv: list[bytes]) -> Reply:
        """SELECT: the rest of the script uses another database. The client does not."""
        number = parse_integer(argv[1])
        databases = db.keyspace.databases
        if number is None:
            return NOT_AN_INTEGER
        if not 0 <= number < len(databases):
            return DATABASE_OUT_OF_RANGE
        self.database = db.keyspace.database_beside(db, number)
        return OK

    def setresp(self, *arguments: Value) -> None:
        """`redis.setresp`: see conversions.py."""
        if len(arguments) != 1:
            raise failure("redis.setresp() requires one argument.")
        version = to_number(arguments[0])
        if version is None or to_integer(version) not in (2, 3):
            raise failure("RESP version must be 2 or 3.")
        self.resp3 = to_integer(version) == 3

    def write_log(self, level: int, values: Sequence[Value]) -> None:
        """Members differ in what they log, so this must take no steps. Only strings and numbers count, as in Redis."""
        meter = self.database.keyspace.meter
        if meter.counts_script and meter.admits_script_line(level):
            texts = (to_text(each) if isinstance(each, float) else each for each in values[:_LOGGED_BYTES_MAX])
            words = [text[:_LOGGED_BYTES_MAX] for text in texts if isinstance(text, bytes)]
            meter.script_lines.append((level, b" ".join(words)[:_LOGGED_BYTES_MAX]))

    def error_reply(self, *arguments: Value) -> Table:
        """`redis.error_reply`: the table that becomes an error."""
        text = _single_text(arguments)
        if text is None:
            return Table({b"err": _WRONG_REPLY})
        self.runtime.spend_bytes(len(text))
        text = text.removeprefix(b"-")
        code, message = text.split(b" ", 1) if b" " in text else (b"ERR", text)
        if not self.database.keyspace.is_before(REDIS_7_4_LUA_SINCE):
            message = message.strip(b"\r\n")
        return Table({b"err": code + b" " + message})

    def acl_check_cmd(self, *arguments: Value) -> bool:
        """`redis.acl_check_cmd`: whether the user who runs the script may send this command."""
        if not arguments:
            raise failure(_NO_ARGUMENTS.text[4:])
        if not all(isinstance(arg, bytes | float) for arg in arguments):
            raise failure(_WRONG_ARGUMENT.text[4:])
        argv = [_as_arg(self.runtime, arg) for arg in arguments]
        found = self.commands.get(argv[0][:_NAME_BYTES_MAX].lower())  # the name may have 60 MB
        if found is None:
            raise failure("Invalid command passed to redis.acl_check_cmd()")
        if not fits(found[1], len(argv)) and not self.database.keyspace.is_before(REDIS_7_4_LUA_SINCE):
            raise failure("Wrong number of args for redis.acl_check_cmd()")
        return self._denial(argv) is None

    def _denial(self, argv: list[bytes]) -> Denial | None:
        if self.database.keyspace.is_before(REDIS_7_4_LUA_SINCE) and argv[0].lower() in UNCHECKED_BEFORE:
            return None
        denial = None if self.rights is None else self.rights.denial(argv, self.database.number)
        return None if denial is None or was_unchecked(argv, denial.reason, self.database.keyspace.version) else denial


_COMMAND_STEPS: Final = (None,) * 3
"""A command takes three steps more than other calls. If none are left, the script ends at its next loop or call."""


@has_compiled
def is_surely_within(reach: Reach, steps: KeySteps, argv: list[bytes]) -> bool:
    """Whether this is a simple command whose keys need no closer look."""
    keys, start = simple_keys_of(argv, steps), reach.start
    return bool(keys) and all(key in reach.declared if start is None else key.startswith(start) for key in keys)


@has_compiled
def execute(caller: Caller, argv: list[Value], steps: Iterator[None], is_seen: bool) -> Value:
    """Execute a command for the script, and return the reply as the script sees it. Raises LuaError and OutOfSteps.
    Hot: most scripts do little else.

    steps: `Runtime.steps`.
    is_seen: whether the script sees the reply. If not, the reply to most writes needs no table.
    """
    if not argv:
        raise _refused(_NO_ARGUMENTS)
    try:
        size = len(b"".join(argv))  # for a few short arguments, this is faster than any loop
    except TypeError:  # some of them are not strings
        argv = [_as_arg(caller.runtime, value) for value in argv]
        size = sum(map(len, argv))
    for _ in _COMMAND_STEPS:
        next(steps, None)
    if size >= BYTES_PER_STEP:
        caller.runtime.spend_reading(size)
    found, reach = caller.allowed.get(argv[0]), caller.reach
    if found is None or (reach is not None and not is_surely_within(reach, caller.keys.key_steps, argv)):
        found = caller.permitted(argv)
    handler, arity, writes, least, for_word = found
    length = len(argv)
    if length != arity and (arity > 0 or length < -arity):
        raise _refused(WRONG_ARITY)
    if for_word and (count := least + for_word * max(0, length - FREE_WORDS)):
        next(islice(steps, count, count), None)
    earnings = caller.earnings
    if earnings is None:
        caller.last_command = argv
    elif not earnings.before_command(caller.database, argv):
        earnings = None
    try:
        reply = handler(caller.database, argv)
    except Exception as error:
        reply = caller.reply_to_failed(argv, error)
    if writes and reply.__class__ is not Error:
        caller.has_written = True
    if earnings is not None:
        earnings.after_command(reply)
    if (reply.__class__ is bytes and len(reply) < BYTES_PER_STEP) or (reply is OK and not is_seen):
        return reply
    return caller.value_of(reply)


def engine_with(caller: Caller, fields: dict[bytes, Value], *, is_newer: bool) -> Engine:
    """Return an engine whose table `redis` has these fields. is_newer: for entries from REDIS_7_4_LUA_SINCE on."""
    names = names_for(ReadonlyTable(fields), is_newer=is_newer)
    calls = {f"{name.decode()}.call": caller.execute for name in names}
    return Engine(names, caller.runtime, with_list=calls, is_newer=is_newer)


def names_for(table: Table, *, is_newer: bool) -> dict[bytes, Value]:
    """Return the globals under which scripts find the table `redis`."""
    return dict.fromkeys((b"redis", b"server") if is_newer else (b"redis",), table)


def redis_fields(caller: Caller, write_log: WriteLog, *, is_newer: bool) -> dict[bytes, Value]:
    """Return the fields of `redis` that scripts and functions have in common."""
    runtime = caller.runtime

    def call(*arguments: Value) -> Value:
        """`redis.call`: an error ends the script, unless it is caught. Lua calls a function faster than a method."""
        return execute(caller, [*arguments], runtime.steps, True)

    fields: dict[str, Value] = {
        "call": call,
        "pcall": caller.pcall,
        "setresp": caller.setresp,
        "acl_check_cmd": caller.acl_check_cmd,
        "error_reply": caller.error_reply,
        "status_reply": status_reply,
        "sha1hex": sha1hex(caller.runtime),
        "set_repl": partial(set_repl, "one argument" if is_newer else "two arguments"),
        **{name: float(number) for name, number in _TARGETS.items()},
    }
    return {name.encode(): value for name, value in fields.items()} | loading_fields(write_log, is_newer=is_newer)


def script_fields(caller: Caller, *, is_newer: bool) -> dict[bytes, Value]:
    """Return the fields of `redis` in a script of EVAL."""
    return redis_fields(caller, caller.write_log, is_newer=is_newer) | {
        b"replicate_commands": lambda *_: True,
        b"breakpoint": lambda *_: False,
        b"debug": lambda *_: [],
    }


def loading_fields(write_log: WriteLog, *, is_newer: bool) -> dict[bytes, Value]:
    """Return the fields of `redis` that a library has while it is loaded, without `register_function`."""
    fields: dict[bytes, Value] = {
        b"log": partial(log, "log" if is_newer else "debug", write_log),
        **{name.encode(): float(level) for level, name in enumerate(_LEVELS)},
        **_version_fields(b"REDIS", NAMED_VERSION if is_newer else REDIS_VERSION),
    }
    return fields | {b"SERVER_NAME": b"raftkv"} | _version_fields(b"VALKEY", _VALKEY_VERSION) if is_newer else fields


def _version_fields(server: bytes, version: str) -> dict[bytes, Value]:
    number = int.from_bytes(bytes(map(int, version.split("."))), "big")
    return {server + b"_VERSION": version.encode(), server + b"_VERSION_NUM": float(number)}


def failure(message: str) -> LuaError:
    """Return the error for a wrong call. Redis raises these errors as tables."""
    return LuaError(Table({b"err": f"ERR {message}".encode()}), 0)


def _as_arg(runtime: Runtime, value: Value) -> bytes:
    """Convert a Lua value to an argument of a command."""
    if isinstance(value, bytes):
        return value
    if isinstance(value, float):
        if not runtime.rules.has_short_numbers:
            return to_argument(value)
        runtime.spend(1 + FRACTION_STEPS if value % 1.0 else 1)
        return shortest_text(value + 0.0) if isfinite(value) else to_text(value)  # the sum makes 0 of -0
    raise _refused(_WRONG_ARGUMENT)


def _refused(reply: Error, kind: type[LuaError] = LuaError) -> LuaError:
    """Return the error for a command that was refused. Its text always begins with a code."""
    text = reply.text
    return kind(error_table(text if " " in text else f"ERR {text}"), 0)


def status_reply(*arguments: Value) -> Table:
    """`redis.status_reply`: the table that becomes a status such as OK."""
    text = _single_text(arguments)
    return Table({b"err": _WRONG_REPLY}) if text is None else Table({b"ok": text})


def _single_text(arguments: tuple[Value, ...]) -> bytes | None:
    return arguments[0] if len(arguments) == 1 and isinstance(arguments[0], bytes) else None


def sha1hex(runtime: Runtime) -> Value:
    """Return the function `redis.sha1hex`."""

    def digest(*arguments: Value) -> bytes:
        if len(arguments) != 1:
            raise failure("wrong number of arguments")
        [text] = arguments
        if isinstance(text, float):
            text = to_text(text)
        if not isinstance(text, bytes):
            text = b""
        runtime.spend_reading(len(text))
        runtime.spend_slow(1)
        return hashlib.sha1(text, usedforsecurity=False).hexdigest().encode()

    return digest


def set_repl(expected: str, *arguments: Value) -> list[Value]:
    """`redis.set_repl`: only checks its arguments. `expected` is a part of an error text."""
    if len(arguments) != 1:
        raise failure(f"redis.set_repl() requires {expected}.")
    if to_integer(to_number(arguments[0]) or 0.0) & ~_TARGETS["REPL_ALL"]:
        raise failure("Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.")
    return []


def log(word: str, write: WriteLog, *arguments: Value) -> list[Value]:
    """`redis.log`: checks the level, and passes the message to `write`. `word` is a part of an error text."""
    if len(arguments) < 2:
        raise failure("redis.log() requires two arguments or more.")
    level = to_number(arguments[0])
    if level is None:
        raise failure("First argument must be a number (log level).")
    if not 0 <= to_integer(level) < len(_LEVELS):
        raise failure(f"Invalid {word} level.")
    write(to_integer(level), arguments[1:])
    return []
