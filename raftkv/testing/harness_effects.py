"""The pending effects of a `Harness`. They run one at a time, by the rules of a member, but without backoff."""

import inspect
import logging
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Final

from raftkv.machine.declared.giving_up import EffectLimits, FailedAttempts
from raftkv.machine.declared.results import ThenWatch, write_in
from raftkv.machine.effect_copies import with_own_arguments
from raftkv.machine.interface import Effect, StateMachine
from raftkv.runtime.effects.user_tasks import raise_interruptions, run_alone
from raftkv.settings import EffectSettings

_log: Final = logging.getLogger("raftkv.machine")


class HarnessEffects:
    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self._limits = EffectLimits(machine, EffectSettings().timeout_ms)
        self._pending: deque[tuple[str, Effect, FailedAttempts]] = deque()

    def add(self, effect_id: str, effect: Effect) -> None:
        self._pending.append((effect_id, with_own_arguments(effect), FailedAttempts()))

    def run(self, write: Callable[..., object], limit: int) -> int:
        """Run up to `limit` pending effects, and return how many (`Harness.run_effects`). `write` executes a
        command."""
        for count in range(limit):
            if not self._pending:
                return count
            effect_id, effect, failures = self._pending.popleft()
            try:
                if (argv := self._write_of(effect_id, effect, failures)) is not None:
                    write(*argv)
            except BaseException:
                if effect.durable:
                    self._pending.append((effect_id, effect, failures))
                raise
        return limit

    def _write_of(self, effect_id: str, effect: Effect, failures: FailedAttempts) -> list[bytes] | None:
        """Run an effect, and return its result or its failure write."""
        while not failures.is_given_up:
            try:
                return run_alone(partial(self._attempt, effect_id, effect), self._limits.timeout_ms(effect))
            except BaseException as error:
                raise_interruptions(error)
                self._limits.count(effect, failures, error)
                if not failures.is_bounded:
                    raise
                if failures.counted == 1:
                    _log.exception("the effect %r has failed", effect.name)
        return self._limits.failure_write(effect, effect_id, failures)

    async def _attempt(self, effect_id: str, effect: Effect) -> list[bytes] | None:
        then = ThenWatch()
        returned = self._machine.run_effect(with_own_arguments(effect), effect_id)
        argv = write_in(await returned if inspect.isawaitable(returned) else returned, effect)
        if argv is None:
            then.require_no_call()
        return argv
