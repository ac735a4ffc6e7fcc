"""Runs programs on the keyspace, and words their errors.

While a script runs:

- time stands still: `Keyspace.log_time_ms` is the time of the entry;
- every loop, every command and its work take steps. A script that has used up its steps or its memory ends with an
  error (`limits.py`);
- an error ends the script, and what it has written before stays, as in Redis. At one of raftkv's own limits, nothing
  stays (`redis/undoing.py`).
"""

from collections.abc import Callable, Container, Mapping
from dataclasses import dataclass
from typing import Any, Final

from raftkv.commands.refusals import OUT_OF_MEMORY, READ_ONLY_REPLICA, Refused
from raftkv.commands.replies import OK, Error, Reply, printable
from raftkv.lua.engine import Engine, Program
from raftkv.lua.numbers import to_text
from raftkv.lua.values import (
    BYTES_PER_STEP,
    CALL_DEPTH_MAX,
    LimitError,
    LuaError,
    OutOfSteps,
    Runtime,
    Table,
    Value,
    first,
    type_name,
)
from raftkv.machine.inspection import NeedsEntry
from raftkv.redis.engine.database import Database
from raftkv.redis.engine.limits import ENTRY_COST_MAX, Stop
from raftkv.redis.engine.script_store import SCRIPT_BYTES_MAX
from raftkv.redis.engine.versions import LONG_SCRIPTS_SINCE, NEWEST, REDIS_7_4_LUA_SINCE
from raftkv.redis.scripting.calls import ScriptCommand
from raftkv.redis.scripting.conversions import REPLY_DEPTH_MAX, NestedTooDeep, reply_of
from raftkv.redis.scripting.library import Caller
from raftkv.redis.scripting.limits import ScriptLimits
from raftkv.redis.scripting.old_limits import OldScriptLimits
from raftkv.redis.scripting.shebang import needs_memory
from raftkv.redis.undoing import end_attempt, refuse_undone

_TRANSLATION_STEPS: Final = 15
"""How many steps of work it may take to translate one byte of a new script."""
_TRANSLATION_STEPS_MAX: Final = 1_000_000
"""How many it takes for the largest program (`SIZE_MAX` in `lua/scopes.py`). Longer texts have long strings."""

WRITES_IN_READ_ONLY: Final = Error("ERR Can not execute a script with write flag using *_ro command.")

_NESTED_TOO_DEEP: Final = Error("ERR reached lua stack limit")
_RETURN_LESS: Final = f" Return a result of at most {REPLY_DEPTH_MAX} levels."
_NEST_LESS: Final = f" A script can nest at most {CALL_DEPTH_MAX} calls, so use a loop."
_NOTHING: Final[dict[bytes, Any]] = {}
_SEED_STEP: Final = 0x9E3779B9
_NOTED_MIN: Final = 100
_NOTED_MAX: Final = 10_000

UNTRIED_WORK: Final = 200_000
"""How much work is expected of a script that has never run. It may be endless, so it gets a log entry of its own."""


@dataclass(slots=True)
class Script:
    """A script or function that is ready to run.

    name: the SHA-1 of a script, or the name of a function.
    source: what error texts call its text.
    may_write: whether its flags do not forbid this.
    must_write: whether it cannot run as a read, such as EVAL_RO.
    older: returns the program for entries before REDIS_7_4_LUA_SINCE. None: `program` fits the present entry.
    flags: those that it declares. None: it is a script without a shebang line.
    """

    name: bytes
    source: str
    program: Program
    may_write: bool
    must_write: bool
    older: Callable[[], Program] | None = None
    flags: Container[str] | None = None

    @property
    def subject(self) -> str:
        """How messages name this script (`Stop.subject`)."""
        return f"script {printable(self.name)}"


class Runner:
    """Runs the scripts and functions of one machine. `commands`: what they may call.

    work: SHA-1 of a script, or name of a function in lower case -> how much work its last runs were; 0 if that was
        little. Long pipelines are cut by it. It differs between members, so nothing else may depend on it.
    messages: collects what a script publishes inside WITHMESSAGES. None: its log entry publishes it.
    speculated: collects the names of the scripts of a speculative read (`redis/speculation.py`). None: this is none.
    """

    def __init__(self, commands: Mapping[bytes, ScriptCommand]) -> None:
        self.runtime = Runtime()
        self.caller = Caller(self.runtime, commands)
        self.work: dict[bytes, int] = {}
        self.messages: list[Reply] | None = None
        self.speculated: list[bytes] | None = None
        self._limits = ScriptLimits(self.caller)
        self._old_limits = OldScriptLimits(self.runtime)
        self._use = -1, False, False, False, False
        """The arguments for which `caller.commands` was made."""

    def run(
        self, db: Database, script: Script, keys: list[bytes], arguments: list[bytes], is_read: bool = False
    ) -> Reply:
        """Run a script with a budget of its own. is_read: the client has sent a command that must not write."""
        is_speculative = self.speculated is not None
        if is_read and script.must_write and not is_speculative:
            return WRITES_IN_READ_ONLY
        keyspace, caller, runtime = db.keyspace, self.caller, self.runtime
        if caller.is_at_replica and script.must_write:
            return READ_ONLY_REPLICA
        caller.reach = keyspace.reach_of(db.number, keys) if keyspace.sharded else None
        entry = keyspace.entry
        memory_is_full = entry is not None and entry.memory_is_full
        if memory_is_full and needs_memory(script.flags):
            return OUT_OF_MEMORY
        is_local = is_read and not keyspace.is_scripting  # all members run the reads of a transaction
        attempt = 0
        if not is_local:
            attempt = keyspace.attempts = keyspace.attempts + 1
            if attempt == keyspace.undone_attempt:
                return refuse_undone(keyspace)
        whole = keyspace.budget
        if self.speculated is not None:
            if whole.units >= ENTRY_COST_MAX:  # an entry can defer the rest
                raise NeedsEntry
            self.speculated.append(script.name.lower())
        if whole.units > whole.units_max:
            whole.spend(0)
        version = NEWEST if entry is None else entry.version
        limits = self._limits if version >= LONG_SCRIPTS_SINCE else self._old_limits
        program = script.older() if version < REDIS_7_4_LUA_SINCE and script.older else script.program
        may_write = script.may_write and not is_read and not caller.is_at_replica
        caller.is_read_only = not may_write
        caller.is_speculative = is_speculative
        use = (
            version,
            keyspace.meter.counts_script,
            keyspace.observers is not None,
            bool(keyspace.script_writes.awaited),
            caller.reads is not None,
        )
        if use != self._use:
            self._use = use
            caller.commands = caller.commands_of(*use)
        caller.refuses_growth = memory_is_full and script.flags is None
        is_unrestricted = may_write and caller.rights is None and not memory_is_full
        caller.allowed = caller.commands if is_unrestricted else _NOTHING
        caller.resp3 = caller.has_written = False
        caller.time_us = None
        try:
            limits.begin(keyspace, script.name, keys, arguments, is_local)
        except Refused as refused:
            if is_local:
                return refused.reply
            return end_attempt(keyspace, attempt, Stop.of(script.subject, refused.reply), has_written=False)
        caller.database = db
        try:
            if is_local:
                keyspace.is_scripting = is_speculative  # commands reply as they would in an entry
                runtime.random = keyspace.read_random().getrandbits(64)
            else:
                keyspace.is_scripting = True
                runtime.random = keyspace.script_seed = keyspace.script_seed + _SEED_STEP
            result = program(arguments, keys)
            if type(result) is list:
                result = first(result)
            if result is OK or (type(result) is bytes and len(result) < BYTES_PER_STEP):  # nearly always
                reply: Reply = result
            else:
                if limits.allowance is not None:
                    limits.allowance.begin_result()
                reply = reply_of(result, caller.resp3, runtime)
        except LimitError as raised:
            is_of_command = isinstance(raised.value, Table)  # its text has the remedy
            stop = Stop.of(script.subject, failure(raised, script), "" if is_of_command else _NEST_LESS)
        except LuaError as raised:
            return failure(raised, script)
        except NestedTooDeep:
            stop = Stop.of(script.subject, _NESTED_TOO_DEEP, _RETURN_LESS)
        except OutOfSteps as cause:
            if is_speculative:
                raise NeedsEntry(script.name.lower()) from None
            stop = _aborted(script, *limits.abort(keyspace, cause))
        else:
            if script.name not in keyspace.finished_scripts:
                _note_finished(keyspace.finished_scripts, script.name)
            return reply
        finally:
            keyspace.is_scripting = False
            if keyspace.script_keys:
                keyspace.script_keys.clear()
            caller.database = caller.last_command = None  # the database would keep the old state after a `restore`
            work = limits.end(keyspace)
            if work >= _NOTED_MIN or self.work.get(script.name) != 0:
                self._note_work(script.name.lower(), work)
        if is_local:
            return stop.refusal if keyspace.can_undo else stop.reply
        return end_attempt(keyspace, attempt, stop, has_written=caller.has_written)

    def _note_work(self, name: bytes, work: int) -> None:
        """Remember how much work a script was. A shorter run changes this little, because the next one may be long
        again."""
        work = max(work, self.work.get(name, 0) * 7 // 8)
        self.work[name] = work if work >= _NOTED_MIN else 0
        if len(self.work) > _NOTED_MAX:
            del self.work[next(iter(self.work))]


def _note_finished(finished: dict[bytes, None], name: bytes) -> None:
    finished[name] = None
    if len(finished) > _NOTED_MAX:
        del finished[next(iter(finished))]


def _aborted(script: Script, reason: str, advice: str) -> Stop:
    start, end = f"ERR the script was ended {reason}.", f"{advice} Script: {script.name.decode()}"
    return Stop(script.subject, Error(f"{start} What it had written is kept.{end}"), f"{start}{end}.")


def translation_steps(text: bytes) -> int:
    """Return how much work it is to translate a script."""
    return min(len(text) * _TRANSLATION_STEPS, _TRANSLATION_STEPS_MAX)


def translated(engine: Engine, code: bytes, source: bytes, message: str) -> Program:
    """Translate a script. Raises Refused with `message` if it has a syntax error."""
    if len(code) > SCRIPT_BYTES_MAX:
        raise Refused(Error(f"{message}it has more than {SCRIPT_BYTES_MAX} bytes"), is_limit=True)
    try:
        return engine.load(code, source)
    except LuaError as error:
        raise Refused(Error(message + shown(error.value)), is_limit=isinstance(error, LimitError)) from error


def failure(error: LuaError, script: Script) -> Error:
    """Return the reply for an error that nobody has caught, with the place where it happened."""
    text = error_text(error.value)
    return Error(f"{text} script: {script.name.decode()}, on @{script.source}:{error.line}." if error.line else text)


def error_text(value: Value) -> str:
    """Return the text of an error with its code. Errors of commands are tables, all others are values of the script."""
    if isinstance(value, Table):
        text = value.get(b"err")
        return shown(text) if isinstance(text, bytes) else "ERR unknown error"
    return "ERR " + shown(value)


def shown(value: Value) -> str:
    """Return a value as `tostring` does. As in Redis, a text ends at a NUL."""
    if isinstance(value, bytes):
        return value.split(b"\0", 1)[0].decode(errors="replace")
    if isinstance(value, float):
        return to_text(value).decode()
    if value is None or isinstance(value, bool):
        return {None: "nil", True: "true", False: "false"}[value]
    return type_name(value).decode()
