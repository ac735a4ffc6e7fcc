"""Runs programs on the keyspace, and words their errors.

While a script runs:

- time stands still: `Keyspace.log_time_ms` is the time of the entry;
- every loop, every command and its work take steps. A script that has used up its steps or its memory ends with an
  error;
- an error ends the script, and what it has written before stays, as in Redis.

Many scripts together take no longer than one. A log entry defers what follows a long script. The scripts of a
transaction share one limit, and so do the read-only scripts of an entry or a read round, which cannot be deferred.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Mapping
from dataclasses import dataclass
from operator import length_hint
from typing import Any, Final

from raftkv.commands.refusals import OUT_OF_MEMORY, READ_ONLY_REPLICA, Refused
from raftkv.commands.replies import OK, Error, Reply
from raftkv.lua.engine import Engine, Program
from raftkv.lua.numbers import to_text
from raftkv.lua.values import (
    BYTES_PER_STEP,
    RULES,
    RULES_OF_VERSION_10,
    RULES_OF_VERSION_11,
    LuaError,
    OutOfMemory,
    OutOfSteps,
    Runtime,
    Table,
    Value,
    first,
    type_name,
)
from raftkv.machine.inspection import NeedsEntry
from raftkv.redis.engine.database import Database, Keyspace
from raftkv.redis.engine.limits import COMMAND_TOO_LATE, ENTRY_COST_MAX, SCRIPT_COST_MAX, Budget
from raftkv.redis.engine.script_store import FIRST_STEPS_MAX, SCRIPT_BYTES_MAX, STEPS_MAX
from raftkv.redis.engine.versions import LONG_SCRIPTS_SINCE, MEASURED_STEPS_SINCE, NEWEST, REDIS_7_4_LUA_SINCE
from raftkv.redis.scripting.calls import ScriptCommand
from raftkv.redis.scripting.conversions import NestedTooDeep, reply_of
from raftkv.redis.scripting.library import Caller, TooMuchWork
from raftkv.redis.scripting.shebang import needs_memory

_TRANSLATION_STEPS: Final = 15
"""How many steps of work it may take to translate one byte of a new script."""
_TRANSLATION_STEPS_MAX: Final = 1_000_000
"""How many it takes for the largest program (`SIZE_MAX` in `lua/scopes.py`). Longer texts have long strings."""

WRITES_IN_READ_ONLY: Final = Error("ERR Can not execute a script with write flag using *_ro command.")

_NESTED_TOO_DEEP: Final = Error("ERR reached lua stack limit")
_TRANSACTION_USED_UP: Final = Error(
    "BUSY the scripts of this transaction have used up their steps (script-steps-max); this one was not carried out"
)
_READ_STEPS_MIN: Final = 2000
"""A read-only script gets this many steps even behind an endless one, which another client may have sent."""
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


class _StepBudget(Budget, kw_only=True, gc=True):
    """Takes a step of the script for each cost unit of its commands. As in each budget, the first command may do as
    much work as its data needs."""

    runtime: Runtime

    def spend(self, units: int, repeated: int = 0) -> None:
        if not units and not repeated:  # hot
            return
        if self.units and units > length_hint(self.runtime.steps):
            raise Refused(COMMAND_TOO_LATE)
        self.add(max(0, units), repeated)

    def add(self, units: int, repeated: int = 0) -> None:
        Budget.add(self, units, repeated)
        if units:
            self.runtime.spend(min(units, length_hint(self.runtime.steps)))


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
        self._budget: Budget = _StepBudget(runtime=self.runtime)
        self._older_budget = Budget(SCRIPT_COST_MAX)
        self._use: tuple[int, bool, bool] | None = None
        """The arguments for which `caller.commands` was made."""

    def run(
        self, db: Database, script: Script, keys: list[bytes], arguments: list[bytes], is_read: bool = False
    ) -> Reply:
        """Run a script with a budget of its own. is_read: the client has sent a command that must not write. Hot."""
        is_speculative = self.speculated is not None
        if is_read and script.must_write and not is_speculative:
            return WRITES_IN_READ_ONLY
        keyspace, caller, runtime = db.keyspace, self.caller, self.runtime
        if caller.is_at_replica and script.must_write:
            return READ_ONLY_REPLICA
        reach = caller.reach = keyspace.reach_of(db.number, keys) if keyspace.spread else None
        entry = keyspace.entry
        memory_is_full = entry is not None and entry.memory_is_full
        if memory_is_full and needs_memory(script.flags):
            return OUT_OF_MEMORY
        whole = keyspace.budget
        if self.speculated is not None:
            if whole.units >= ENTRY_COST_MAX:  # an entry can defer the rest
                raise NeedsEntry
            self.speculated.append(script.name.lower())
        if whole.units > whole.units_max:
            whole.spend(0)
        version = NEWEST if entry is None else entry.version
        if version >= LONG_SCRIPTS_SINCE:
            budget, rules, steps_max = self._budget, RULES, keyspace.scripts.steps_max or STEPS_MAX
            if is_speculative:
                steps_max = min(steps_max, ENTRY_COST_MAX)
            elif is_read or whole.script_steps:
                steps_max = _steps_left(keyspace, steps_max, is_read=is_read)
        else:
            budget, steps_max = self._older_budget, keyspace.scripts.steps_max or FIRST_STEPS_MAX
            rules = RULES_OF_VERSION_10 if version < MEASURED_STEPS_SINCE else RULES_OF_VERSION_11
            if rules is RULES_OF_VERSION_11 and entry is not None and entry.base_version:
                # Like that release, leave the script's budget in place for the rest of the entry.
                keyspace.budget, budget.units = budget, 0
                raise IndexError("raftkv 0.3.0 ran no scripts in a subclass with a higher version")
        program = script.older() if version < REDIS_7_4_LUA_SINCE and script.older else script.program
        keyspace.budget = budget
        if budget.units:
            budget.units = 0
        may_write = script.may_write and not is_read and not caller.is_at_replica
        caller.database = db
        caller.is_read_only = not may_write
        caller.is_speculative = is_speculative
        use = version, keyspace.meter.counts_script, keyspace.observers is not None
        if use != self._use:
            self._use, caller.commands = use, caller.commands_of(*use)
        caller.refuses_growth = memory_is_full and script.flags is None
        is_unrestricted = may_write and caller.rights is None and reach is None and not memory_is_full
        caller.allowed = caller.commands if is_unrestricted else _NOTHING
        caller.resp3 = False
        try:
            if is_read:
                keyspace.is_scripting = is_speculative  # commands reply as they would in an entry
                seed = keyspace.read_random().getrandbits(64)
            else:
                keyspace.is_scripting = True
                seed = keyspace.script_seed = keyspace.script_seed + _SEED_STEP
            runtime.begin(steps_max, seed, rules)
            result = program(arguments, keys)
            if type(result) is list:
                result = first(result)
            if result is OK or (type(result) is bytes and len(result) < BYTES_PER_STEP):  # nearly always
                return result
            return reply_of(result, caller.resp3, runtime)
        except LuaError as error:
            return failure(error, script)
        except NestedTooDeep:
            return _NESTED_TOO_DEEP
        except OutOfSteps as end:
            if is_speculative:
                raise NeedsEntry(script.name.lower()) from None
            if isinstance(end, TooMuchWork) and version >= LONG_SCRIPTS_SINCE:
                runtime.steps = iter(())  # nothing is left for other scripts, either
            return _ended(script, end, runtime, version)
        finally:
            keyspace.is_scripting = False
            if keyspace.script_keys:
                keyspace.script_keys.clear()
            caller.database = None  # otherwise it would keep the whole old state after a `restore`
            steps = steps_max - runtime.steps.__length_hint__()
            if version < LONG_SCRIPTS_SINCE:
                work = budget.units + steps // rules.steps_in_microsecond
                whole.units += work
            else:
                work = steps if steps > budget.units else budget.units
                keyspace.script_steps += work
                if whole.script_steps is None:
                    whole.units += work
                else:
                    whole.script_steps += work
            keyspace.budget = whole
            if work >= _NOTED_MIN or self.work.get(script.name) != 0:
                self._note_work(script.name.lower(), work)

    def _note_work(self, name: bytes, work: int) -> None:
        """Remember how much work a script was. A shorter run changes this little, because the next one may be long
        again."""
        work = max(work, self.work.get(name, 0) * 7 // 8)
        self.work[name] = work if work >= _NOTED_MIN else 0
        if len(self.work) > _NOTED_MAX:
            del self.work[next(iter(self.work))]


def _steps_left(keyspace: Keyspace, steps_max: int, *, is_read: bool) -> int:
    """Return the limit of a script that shares it with those before it. Raises Refused if nothing is left."""
    left = steps_max - (keyspace.budget.script_steps or 0)
    if left <= 0:
        raise Refused(_TRANSACTION_USED_UP)
    if is_read:  # These scripts may be those of many clients, so a low limit is not divided among them.
        return min(left, max(_READ_STEPS_MIN, max(steps_max, STEPS_MAX) - keyspace.script_steps))
    return left


def _ended(script: Script, end: OutOfSteps, runtime: Runtime, version: int) -> Error:
    """Return the reply of a script that has reached a limit."""
    if isinstance(end, OutOfMemory):
        reason = f"because it has made more than {runtime.bytes_max} bytes of strings and tables"
        advice = " Do less in one script, and join many strings with table.concat."
    elif isinstance(end, TooMuchWork) and version < LONG_SCRIPTS_SINCE:
        reason = f"because its commands are too much work: more than {SCRIPT_COST_MAX} steps"
        advice = " Do less in one script."
    else:
        reason = f"after {runtime.steps_max} steps (script-steps-max)"
        advice = " Do less in one script, or raise the limit with CONFIG SET."
    if version < MEASURED_STEPS_SINCE:
        advice = ""  # sessions keep replies, so this text is a part of the state
    kept = "What it had written is kept."
    return Error(f"ERR the script was ended {reason}. {kept}{advice} Script: {script.name.decode()}")


def translation_steps(text: bytes) -> int:
    """Return how much work it is to translate a script."""
    return min(len(text) * _TRANSLATION_STEPS, _TRANSLATION_STEPS_MAX)


def translated(engine: Engine, code: bytes, source: bytes, message: str) -> Program:
    """Translate a script. Raises Refused with `message` if it has a syntax error."""
    if len(code) > SCRIPT_BYTES_MAX:
        raise Refused(Error(f"{message}it has more than {SCRIPT_BYTES_MAX} bytes"))
    try:
        return engine.load(code, source)
    except LuaError as error:
        raise Refused(Error(message + shown(error.value))) from error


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
