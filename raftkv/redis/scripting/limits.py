"""Sets the limits of each script, and counts its work for the entry or transaction around it.

| The script                      | Its steps                                                            |
|---------------------------------|----------------------------------------------------------------------|
| may write                       | an allowance (`allowance.py`), or `script-steps-max` if that is set  |
| only reads, such as EVAL_RO     | a fixed limit, shared within its entry or read round                 |
| is a speculative read           | a small one, after which it goes into the log                        |

The scripts of a transaction share their limit. A log entry defers the commands that follow a long script.
"""

from collections.abc import Callable
from typing import Final

from raftkv.commands.refusals import Refused
from raftkv.commands.replies import Error
from raftkv.lua.values import FIRST_SLICE_STEPS, RULES, OutOfMemory, OutOfSteps, Runtime
from raftkv.redis.engine.database import Keyspace
from raftkv.redis.engine.limits import COMMAND_TOO_LATE, ENTRY_COST_MAX, Budget
from raftkv.redis.engine.script_store import STEPS_MAX
from raftkv.redis.engine.versions import ALLOWANCE_SINCE, CLEANUP_SCRIPTS_SINCE
from raftkv.redis.scripting.allowance import SHARED_STEPS_MIN, ScriptAllowance
from raftkv.redis.scripting.earnings import Earnings
from raftkv.redis.scripting.library import Caller, TooMuchWork
from raftkv.redis.scripting.old_limits import old_step_limit

_TRANSACTION_USED_UP: Final = Error(
    "BUSY the scripts of this transaction have used up their steps (script-steps-max); this one was not carried out"
)
_RAISE_LIMIT: Final = "CONFIG SET script-steps-max 1000000000"
_READ_STEPS_MIN: Final = 2000
"""A read-only script gets this many steps even behind an endless one, which another client may have sent."""


class _StepBudget(Budget, kw_only=True, gc=True):
    """Takes a step of the script for each cost unit of its commands. As in each budget, the first command may do as
    much work as its data needs. `take_free`: returns how many of some cost units need no steps."""

    runtime: Runtime
    take_free: Callable[[int], int]

    def spend(self, units: int, repeated: int = 0) -> None:
        if not units and not repeated:  # a frequent case
            return
        steps = units - self.take_free(units - repeated)
        left = self.runtime.steps_left()
        if steps > left:
            if self.units:
                raise Refused(COMMAND_TOO_LATE)
            steps = left
        Budget.add(self, max(0, units), repeated)
        self.runtime.spend(steps)

    def add(self, units: int, repeated: int = 0) -> None:
        if not units and not repeated:  # a frequent case
            return
        steps = units - self.take_free(units - repeated)
        Budget.add(self, units, repeated)
        self.runtime.spend(min(steps, self.runtime.steps_left()))


class ScriptLimits:
    """Call `begin` and `end` around each script.

    allowance: that of the running script. None: it has not needed one yet, or its limit is fixed.
    """

    def __init__(self, caller: Caller) -> None:
        self.allowance: ScriptAllowance | None = None
        self._caller = caller
        self._runtime = runtime = caller.runtime
        runtime.on_long_run, runtime.on_read = self._on_long_run, self._on_read
        self._budget = _StepBudget(runtime=runtime, take_free=self._take_free)
        self._outer = Budget()
        self._running: tuple[Keyspace, bytes, list[bytes], list[bytes], bool] | None = None
        """The arguments of `begin`."""

        self._is_aborted = False

    def begin(self, keyspace: Keyspace, name: bytes, keys: list[bytes], args: list[bytes], is_read: bool) -> None:
        """Give a script its limits and its own budget. Raises Refused if earlier scripts of the transaction have left
        no steps."""
        outer = self._outer = keyspace.budget
        steps_max = keyspace.scripts.steps_max or STEPS_MAX
        if self._caller.is_speculative:
            steps_max = min(steps_max, ENTRY_COST_MAX)
        elif is_read or outer.script_steps:
            steps_max = _steps_left(keyspace, steps_max, is_read=is_read)
        budget = keyspace.budget = self._budget
        if budget.units:
            budget.units = 0
        self._runtime.begin(steps_max, 0, RULES)
        self._running = keyspace, name, keys, args, is_read
        keyspace.script_pattern = b""
        if outer.script_steps and (outer.earnings is not None or outer.script_steps >= SHARED_STEPS_MIN):
            self._on_long_run()

    def abort(self, keyspace: Keyspace, cause: OutOfSteps) -> tuple[str, str]:
        """The script has reached a limit. Return the reason and the advice for its error."""
        runtime = self._runtime
        self._is_aborted = self.allowance is not None
        if isinstance(cause, OutOfMemory):
            reason = f"because it has made more than {runtime.bytes_max} bytes of strings and tables"
            return reason, " Do less in one script, and join many strings with table.concat."
        if isinstance(cause, TooMuchWork):
            runtime.use_up_steps()  # nothing is left for other scripts, either
        reason, advice = old_step_limit(runtime)
        if keyspace.is_before(ALLOWANCE_SINCE) or self._caller.is_read_only:
            return reason, advice
        if keyspace.scripts.steps_max:
            return reason, " Do less in one script, or restore the automatic limit with CONFIG SET script-steps-max 0."
        command = "CONFIG SET" if keyspace.is_before(CLEANUP_SCRIPTS_SINCE) else _RAISE_LIMIT
        return reason, f" Look for an endless loop, or set a higher limit with {command}."

    def end(self, keyspace: Keyspace) -> int:
        """Return the work of the script."""
        outer = keyspace.budget = self._outer
        self._running = keyspace.script_pattern = None
        work = self._runtime.steps_used()
        if self._budget.units > work:
            work = self._budget.units
        if self.allowance is not None:
            self.allowance.end_script(is_aborted=self._is_aborted)
            self.allowance = self._caller.earnings = None
            self._is_aborted = False
            # This much ends the entry. More would make its budget refuse the clients that the script has woken.
            work = min(work, STEPS_MAX)
            if outer.script_steps:
                outer.script_steps = min(outer.script_steps, STEPS_MAX - work)
        keyspace.script_steps += work
        if outer.script_steps is None:
            outer.units += work
        else:
            outer.script_steps += work
            outer.has_written |= self._caller.has_written
        return work

    def _on_long_run(self) -> None:
        if self._running is None:  # a library is being loaded, or the entry is old
            return
        keyspace, name, keys, args, is_read = self._running
        loses_nothing = is_read or (self._caller.is_read_only and self._outer.script_steps is None)
        if self.allowance is None and not loses_nothing and is_automatic(keyspace):
            self._use_allowance(keyspace, keys + args)
        index = 0 if keyspace.entry is None else keyspace.entry.index
        with keyspace.meter.contained("progress of a script"):
            keyspace.meter.on_script_progress(name, index, self._runtime.steps_left())

    def _use_allowance(self, keyspace: Keyspace, arguments: list[bytes]) -> None:
        caller, outer = self._caller, self._outer
        earnings: Earnings | None = outer.earnings
        if earnings is None:
            earnings = Earnings(
                keyspace.databases, caller.keys, ScriptAllowance(self._runtime, outer.script_steps or 0)
            )
        if outer.script_steps is not None:
            outer.earnings = earnings
        self.allowance, caller.earnings = earnings.allowance, earnings
        self.allowance.begin_script(arguments)
        if caller.last_command is not None:
            earnings.join_command(caller.database, caller.last_command)

    def _on_read(self, steps: int, size_bytes: int) -> None:
        if self.allowance is None:
            self._on_long_run()
        if self._caller.earnings is None:
            self._runtime.unreported_steps = STEPS_MAX
        else:
            self._caller.earnings.earn(steps, size_bytes)

    def _take_free(self, units: int) -> int:
        if units >= FIRST_SLICE_STEPS:
            self._on_long_run()
        earnings = self._caller.earnings
        return 0 if earnings is None or units <= 0 else earnings.take_free(units)


def is_automatic(keyspace: Keyspace) -> bool:
    """Whether scripts that write get an allowance in the present entry."""
    return not keyspace.scripts.steps_max and not keyspace.is_before(ALLOWANCE_SINCE)


def _steps_left(keyspace: Keyspace, steps_max: int, *, is_read: bool) -> int:
    """Return the limit of a script that shares it with those before it. Raises Refused if nothing is left."""
    budget = keyspace.budget
    earnings: Earnings | None = budget.earnings
    left = steps_max - (budget.script_steps or 0) if earnings is None else earnings.allowance.steps_left
    if left <= 0:
        raise Refused(_TRANSACTION_USED_UP, is_limit=True)
    if is_read:  # These scripts may be those of many clients, so a low limit is not divided among them.
        return min(left, max(_READ_STEPS_MIN, max(steps_max, STEPS_MAX) - keyspace.script_steps))
    return left
