"""How many steps and how much memory a script may use, unless `script-steps-max` sets a hard limit.

Libraries expect a script to finish, so it has to if its work is proportional to its input and data. An endless one has
to end, because every member executes it. So a script, or a transaction with all its scripts, has one allowance:

- It begins with STEPS_MAX and ALLOCATED_BYTES_MAX, which are the *base*.
- Each script tops it up, for itself and for its arguments.
- Stored data that commands return adds to it (`earnings.py`).

Most scripts never get near the base, and have no `ScriptAllowance`. It is created when a script has used its first
slice of steps or has read much, or when a transaction has used SHARED_STEPS_MIN.
"""

from typing import Final

from raftkv.lua.values import ALLOCATED_BYTES_MAX, ELEMENT_STEPS, FIELD_BYTES, UNREPORTED_STEPS, Runtime
from raftkv.redis.engine.script_store import STEPS_MAX

SCRIPT_STEPS: Final = 2000
"""What each script of a transaction earns."""
BYTES_FOR_STEP: Final = 6
"""The memory that comes with each earned step."""
SHARED_STEPS_MIN: Final = STEPS_MAX // 10
_ELEMENT_BYTES: Final = 8
"""The size that is assumed for a short element of the input."""


class ScriptAllowance:
    """Increases the limits of `runtime`. `steps_used`: those of the earlier scripts of the transaction."""

    def __init__(self, runtime: Runtime, steps_used: int) -> None:
        self.steps_left = STEPS_MAX - steps_used
        """Between two scripts. While one runs, the runtime counts."""

        self.runtime = runtime
        self._steps_used = steps_used
        self._bytes_left = ALLOCATED_BYTES_MAX
        self._covered_steps = UNREPORTED_STEPS
        """The base covers the first earnings. So an endless script on small keys gets no more than the base, and what
        a script has created before anybody kept accounts earns next to nothing."""

        self._input_bytes = 0
        """The size of the present script's arguments, and of the stored data that it has read."""

        self._result_steps = self._result_bytes = 0

    def begin_script(self, arguments: list[bytes]) -> None:
        """Take over a script that has begun with `steps_left`.

        Unused steps do not pile up beyond the base. Otherwise an endless script would run for minutes behind many short
        ones."""
        runtime, size_bytes = self.runtime, sum(map(len, arguments))
        steps = SCRIPT_STEPS + len(arguments) * ELEMENT_STEPS + size_bytes
        if self._steps_used < STEPS_MAX:
            self._bytes_left = max(self._bytes_left, ALLOCATED_BYTES_MAX)
        bytes_max = self._bytes_left + _top_up(self._bytes_left, steps * BYTES_FOR_STEP, ALLOCATED_BYTES_MAX)
        runtime.extend(_top_up(self.steps_left, steps, STEPS_MAX), bytes_max - runtime.bytes_max)
        runtime.unreported_steps = 0
        runtime.count_stored_after(STEPS_MAX - self._steps_used)
        self._input_bytes = self._result_steps = self._result_bytes = 0
        self._add_input(size_bytes + len(arguments) * _ELEMENT_BYTES)

    def grant(self, steps: int, size_bytes: int) -> None:
        """Add what stored data has earned. Long scripts call this often."""
        self._add_input(size_bytes or steps * _ELEMENT_BYTES // ELEMENT_STEPS)
        if self._covered_steps:
            covered = min(steps, self._covered_steps)
            self._covered_steps -= covered
            steps -= covered
        self.runtime.extend(steps, steps * BYTES_FOR_STEP)

    def _add_input(self, size_bytes: int) -> None:
        self._input_bytes += size_bytes
        self.runtime.free_decoding_steps += size_bytes

    def begin_result(self) -> None:
        """Set the limits for converting the result: enough for all that the script has read, decoded or built. Its
        other earnings do not count, because a table can contain another one a billion times."""
        runtime = self.runtime
        built_bytes = runtime.bytes_max - runtime.bytes_left
        steps = STEPS_MAX + built_bytes // FIELD_BYTES + self._input_bytes
        self._result_steps = steps - runtime.steps_left()
        self._result_bytes = built_bytes + self._input_bytes
        runtime.renew_steps(steps)
        runtime.extend(0, self._result_bytes)

    def end_script(self, *, is_aborted: bool) -> None:
        """What a result has needed beyond the allowance is missing for later scripts."""
        runtime = self.runtime
        self._steps_used += runtime.steps_used()
        self.steps_left = 0 if is_aborted else runtime.steps_left() - self._result_steps
        self._bytes_left = runtime.bytes_left - self._result_bytes


def _top_up(left: int, earned: int, base: int) -> int:
    """Return how much of `earned` is added to `left`."""
    return max(0, min(earned, max(base, earned) - left))
