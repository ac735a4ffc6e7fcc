"""The limits of scripts in log entries before LONG_SCRIPTS_SINCE. Their commands have a budget beside the steps."""

from raftkv.lua.values import RULES_OF_VERSION_10, RULES_OF_VERSION_11, OutOfSteps, Runtime
from raftkv.redis.engine.database import Keyspace
from raftkv.redis.engine.limits import SCRIPT_COST_MAX, Budget
from raftkv.redis.engine.script_store import FIRST_STEPS_MAX
from raftkv.redis.engine.versions import MEASURED_STEPS_SINCE
from raftkv.redis.scripting.library import TooMuchWork


class OldScriptLimits:
    """Has the methods of `ScriptLimits`."""

    allowance = None

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._budget = self._outer = Budget(SCRIPT_COST_MAX)

    def begin(self, keyspace: Keyspace, _name: bytes, _keys: list[bytes], _args: list[bytes], _is_read: bool) -> None:
        self._outer, keyspace.budget = keyspace.budget, self._budget
        self._budget.units = 0
        rules = RULES_OF_VERSION_10 if keyspace.is_before(MEASURED_STEPS_SINCE) else RULES_OF_VERSION_11
        if rules is RULES_OF_VERSION_11 and keyspace.entry is not None and keyspace.entry.base_version:
            # Like that release, leave the script's budget in place for the rest of the entry.
            raise IndexError("raftkv 0.3.0 ran no scripts in a subclass with a higher version")
        self._runtime.begin(keyspace.scripts.steps_max or FIRST_STEPS_MAX, 0, rules)

    def abort(self, keyspace: Keyspace, cause: OutOfSteps) -> tuple[str, str]:
        """Sessions keep replies, so these texts are a part of the state."""
        if isinstance(cause, TooMuchWork):
            reason = f"because its commands are too much work: more than {SCRIPT_COST_MAX} steps"
            advice = " Do less in one script."
        else:
            reason, advice = old_step_limit(self._runtime)
        return reason, "" if keyspace.is_before(MEASURED_STEPS_SINCE) else advice

    def end(self, keyspace: Keyspace) -> int:
        work = self._budget.units + self._runtime.steps_used() // self._runtime.rules.steps_in_microsecond
        keyspace.budget = self._outer
        self._outer.units += work
        return work


def old_step_limit(runtime: Runtime) -> tuple[str, str]:
    """Return the reason and the advice of an abort before ALLOWANCE_SINCE."""
    advice = " Do less in one script, or raise the limit with CONFIG SET."
    return f"after {runtime.steps_max} steps (script-steps-max)", advice
