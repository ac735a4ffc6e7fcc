"""Executes the machine's effects in tasks of their own, so that an effect delays nobody.

The replica says which effects are due, and `group/parts/effects.py` has the promises about them.
`StateMachine.run_effect` does the work. A plain function runs in this thread and must not block. If it returns an
awaitable, this is awaited, at most for `effects.timeout_ms`; it is then cancelled, and has failed. (`trio.to_thread` is
the way for blocking work.) An exception is logged and counted, and harms nobody. A plain effect has then had its one
chance. A durable one is tried again after a while, until it ends well, or until another member leads.

At most `effects.concurrent_max` effects run at a time, in any order.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable
from random import Random
from typing import Any

import msgspec
import trio

from raftkv.group.parts.effects import Due
from raftkv.group.replica import Replica
from raftkv.machine.interface import StateMachine
from raftkv.net.dialling import time_limit
from raftkv.runtime import clock
from raftkv.settings import EffectSettings as EffectSettings


class EffectStats(msgspec.Struct):
    """Counters since the start of this member's incarnation."""

    run: int = 0
    failed: int = 0
    dropped: int = 0
    failing: dict[str, tuple[str, int]] = {}
    """ID of a durable effect that is being retried -> its name, and when it first failed. The oldest comes first."""


class EffectRunner:
    """`wake`: has the event loop take a turn."""

    def __init__(
        self,
        replica: Replica,
        settings: EffectSettings,
        stats: EffectStats,
        random: Random,
        wake: Callable[[], None],
        log: Any,
    ) -> None:
        self.stats = stats
        self._replica = replica
        self._machine: StateMachine = replica.machine
        self._settings = settings
        self._random = random
        self._wake = wake
        self._log = log
        self._slots = trio.CapacityLimiter(settings.concurrent_max)
        self._has_input = trio.Event()
        self._durable: set[trio.CancelScope] = set()
        self._waiting = 0

    def on_input(self) -> None:
        """An effect is due, or this member has stopped leading."""
        self._has_input.set()

    async def run(self) -> None:
        """Serve until cancelled."""
        async with trio.open_nursery() as nursery:
            while True:
                await self._has_input.wait()
                self._has_input = trio.Event()
                effects = self._replica.effects
                if not effects.leading:
                    # The next leader executes them. Two members at a time would be allowed, but of no use.
                    for scope in self._durable:
                        scope.cancel()
                for due in effects.take_due():
                    self._begin(nursery, due)

    def _begin(self, nursery: trio.Nursery, due: Due) -> None:
        if due.effect.durable:
            nursery.start_soon(self._until_done, due)
        elif self._waiting < self._settings.waiting_max:
            self._waiting += 1
            nursery.start_soon(self._once, due, self._replica.effects.leadership)
        else:
            self._drop(due, "effects.waiting_max")

    def _drop(self, due: Due, reason: str) -> None:
        self.stats.dropped += 1
        self._log.warning("effect_dropped", effect=due.effect.name, id=due.id, reason=reason)
        self._end(due, False)

    async def _once(self, due: Due, leadership: int) -> None:
        try:
            await self._try(due, leadership)
        finally:
            self._waiting -= 1

    async def _until_done(self, due: Due) -> None:
        settings = self._settings
        wait_ms = settings.retry_ms_min
        with trio.CancelScope() as scope:
            self._durable.add(scope)
            try:
                while not await self._try(due):
                    self.stats.failing.setdefault(due.id, (due.effect.name, clock.now_ms()))
                    await trio.sleep(wait_ms * (0.5 + self._random.random()) / 1000)
                    wait_ms = min(2 * wait_ms, settings.retry_ms_max)
            finally:
                self._durable.discard(scope)
                self.stats.failing.pop(due.id, None)

    async def _try(self, due: Due, leadership: int | None = None) -> bool:
        """Execute an effect. Returns whether that went well. `leadership`: skip the effect if another leadership has
        begun meanwhile."""
        async with self._slots:
            well = False
            if leadership not in (None, self._replica.effects.leadership):
                self._drop(due, "another member leads")
                return False
            try:
                result = self._machine.run_effect(due.effect, due.id)
                if inspect.isawaitable(result):
                    with time_limit(self._settings.timeout_ms / 1000, "not done (effects.timeout_ms)"):
                        await result
                well = True
            except Exception as error:
                self.stats.failed += 1
                self._log.warning(
                    "effect_failed", effect=due.effect.name, id=due.id, durable=due.effect.durable, exc_info=error
                )
            self.stats.run += well
        self._end(due, well)
        return well

    def _end(self, due: Due, well: bool) -> None:
        self._replica.effects.on_ended(due.id, well)
        self._wake()
