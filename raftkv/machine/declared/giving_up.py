"""When an effect times out or is given up, and which write records that. No I/O: members and the harness share it.

Only the leader applies these rules, and it counts in its memory. The log gets what it gets for an effect that has
succeeded: a result, which is the failure write, or a plain completion.
"""

from typing import Final

import msgspec

from raftkv.machine.declared.annotations import bare_signature
from raftkv.machine.declared.decorators import EffectMark
from raftkv.machine.declared.effects import ERROR
from raftkv.machine.declared.machine import declared_machine, executor_of
from raftkv.machine.declared.results import ResultNotRecorded, then
from raftkv.machine.interface import Effect, StateMachine

_NO_LIMITS: Final = EffectMark(durable=False, before_reply=False)


class FailedAttempts(msgspec.Struct, gc=False):
    """Those of one effect. Errors are class names, because a message may have secrets.

    counted: how many count towards `max_attempts`.
    is_bounded: whether the latest one does. Otherwise it may repeat without end.
    final_error: why the effect was given up. From then on, only its failure write is retried.
    """

    last_error: str = ""
    counted: int = 0
    is_bounded: bool = False
    final_error: str = ""

    @property
    def is_given_up(self) -> bool:
        return bool(self.final_error)


class EffectLimits:
    """The limits of one machine's effects. `timeout_ms`: the setting `effects.timeout_ms`."""

    def __init__(self, machine: StateMachine, timeout_ms: int) -> None:
        self._machine = declared_machine(machine)
        self._timeout_ms = timeout_ms

    def timeout_ms(self, effect: Effect) -> int:
        return self._mark_of(effect).timeout_ms or self._timeout_ms

    def count(self, effect: Effect, failures: FailedAttempts, error: BaseException) -> None:
        """Add a failure. A result that was not recorded does not count, because its outside call has succeeded."""
        limit = self._mark_of(effect).max_attempts if effect.durable else None
        failures.last_error = type(error).__name__
        failures.is_bounded = not (limit is None or failures.is_given_up or isinstance(error, ResultNotRecorded))
        if failures.is_bounded:
            failures.counted += 1
            if failures.counted == limit:
                failures.final_error = failures.last_error

    def failure_write(self, effect: Effect, effect_id: str, failures: FailedAttempts) -> list[bytes] | None:
        """Return the command for an effect that was given up, if it has `on_failure`. Raises TypeError if an argument
        does not have its annotated type."""
        assert self._machine is not None
        executor = executor_of(self._machine)
        declared = executor.declared_effect(effect)
        if declared is None or declared.mark.on_failure is None:
            return None
        given = declared.signature.bind_partial(self._machine, *executor.arguments_of(effect, declared))
        given.apply_defaults()
        write = getattr(self._machine, declared.mark.on_failure)
        wanted = bare_signature(write).bind_partial()
        wanted.arguments.update(given.arguments | {"effect_id": effect_id, ERROR: failures.final_error})
        return then(write, *wanted.args, **wanted.kwargs).argv  # these have only the write's own parameters

    def _mark_of(self, effect: Effect) -> EffectMark:
        declared = None if self._machine is None else executor_of(self._machine).declared_effect(effect)
        return _NO_LIMITS if declared is None else declared.mark
