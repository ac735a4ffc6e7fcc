"""Runs programs on the keyspace, and words their errors.

While a script runs:

- time stands still: `Keyspace.log_time_ms` is the time of the entry;
- all commands of the script share one budget of work;
- every command and every loop takes steps. A script that has used up its steps ends with an error;
- an error ends the script, and what it has written before stays, as in Redis.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from raftkv.commands.refusals import Refused
from raftkv.commands.replies import OK, Error, Reply
from raftkv.lua.engine import Engine, Program
from raftkv.lua.numbers import to_text
from raftkv.lua.values import (
    BYTES_PER_STEP,
    RULES,
    RULES_OF_VERSION_10,
    LuaError,
    OutOfSteps,
    Runtime,
    Table,
    Value,
    first,
    type_name,
)
from raftkv.redis.engine.database import Database
from raftkv.redis.engine.limits import SCRIPT_COST_MAX, Budget
from raftkv.redis.engine.script_store import SCRIPT_BYTES_MAX
from raftkv.redis.engine.versions import MEASURED_STEPS_SINCE
from raftkv.redis.scripting.calls import ScriptCommand
from raftkv.redis.scripting.conversions import NestedTooDeep, reply_of
from raftkv.redis.scripting.library import Caller, TooMuchWork

_TRANSLATION_STEPS: Final = 15
"""How many steps of work it may take to translate one byte of a new script."""
_TRANSLATION_STEPS_MAX: Final = 1_000_000
"""How many it takes for the largest program (`SIZE_MAX` in `lua/scopes.py`). Longer texts have long strings."""

WRITES_IN_READ_ONLY: Final = Error("ERR Can not execute a script with write flag using *_ro command.")

_NESTED_TOO_DEEP: Final = Error("ERR reached lua stack limit")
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
    """

    name: bytes
    source: str
    program: Program
    may_write: bool
    must_write: bool


class Runner:
    """Runs the scripts and functions of one machine. `commands`: what they may call.

    work: SHA-1 of a script, or name of a function in lower case -> how much work its last runs were; 0 if that was
        little. Long pipelines are cut by it. It differs between members, so nothing else may depend on it.
    """

    def __init__(self, commands: Mapping[bytes, ScriptCommand]) -> None:
        self.runtime = Runtime()
        self.caller = Caller(self.runtime, commands)
        self.work: dict[bytes, int] = {}
        self._budget = Budget(SCRIPT_COST_MAX)

    def run(
        self, db: Database, script: Script, keys: list[bytes], arguments: list[bytes], is_read: bool = False
    ) -> Reply:
        """Run a script with a budget of its own. is_read: the client has sent a command that must not write. Hot."""
        if is_read and script.must_write:
            return WRITES_IN_READ_ONLY
        keyspace, caller, runtime = db.keyspace, self.caller, self.runtime
        whole = keyspace.budget
        if whole.units > whole.units_max:
            whole.spend(0)
        budget = keyspace.budget = self._budget
        if budget.units:
            budget.units = 0
        steps_max = keyspace.scripts.steps_max
        may_write = script.may_write and not is_read
        caller.database = db
        caller.is_read_only = not may_write
        version = keyspace.version
        caller.commands = caller.commands_of[version]
        caller.allowed = caller.commands if may_write and caller.rights is None else _NOTHING
        caller.resp3 = False
        try:
            if is_read:
                seed = keyspace.read_random().getrandbits(64)
            else:
                keyspace.is_scripting = True
                seed = keyspace.script_seed = keyspace.script_seed + _SEED_STEP
            runtime.begin(steps_max, seed, RULES_OF_VERSION_10 if version < MEASURED_STEPS_SINCE else RULES)
            result = script.program(arguments, keys)
            if result.__class__ is list:
                result = first(result)
            if result is OK or (result.__class__ is bytes and len(result) < BYTES_PER_STEP):  # nearly always
                return result
            return reply_of(result, caller.resp3, runtime)
        except LuaError as error:
            return failure(error, script)
        except NestedTooDeep:
            return _NESTED_TOO_DEEP
        except OutOfSteps as end:
            return _ended(script, end, steps_max, version)
        finally:
            keyspace.is_scripting = False
            if keyspace.script_keys:
                keyspace.script_keys.clear()
            caller.database = None  # otherwise it would keep the whole old state after a `restore`
            steps = steps_max - runtime.steps.__length_hint__()
            work = budget.units + steps // runtime.rules.steps_in_microsecond
            whole.units += work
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


def _ended(script: Script, end: OutOfSteps, steps_max: int, version: int) -> Error:
    """Return the reply of a script that has reached a limit."""
    if isinstance(end, TooMuchWork):
        reason = f"because its commands are too much work: more than {SCRIPT_COST_MAX} steps"
        advice = " Do less in one script."
    else:
        reason = f"after {steps_max} steps (script-steps-max)"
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
