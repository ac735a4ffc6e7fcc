"""Executes the machine's effects, each in a task of its own.

The replica says which effects are due, and `replica/parts/effects.py` has the promises about them. They wait in
`effect_queues.py`, and `StateMachine.run_effect` does the work. If it returns an awaitable, this is awaited, at most
until its timeout. After an exception, a plain effect has had its one chance. A durable one is retried until it
succeeds, is given up (`machine/declared/giving_up.py`) or discarded, or until another member leads. If it returns a
write, it has succeeded only when that write has.

Effects may read the state, so they run in the thread of the event loop, and may block it. Quick ones start in batches.
Once a batch has held the thread for HOLD_S, nothing starts for a while, so that the member serves its clients and
commits the completions.
"""

import inspect
import math
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from random import Random
from typing import Any, Final

import msgspec
import trio

from raftkv.commands.replies import Error
from raftkv.machine.declared.giving_up import EffectLimits
from raftkv.machine.declared.results import ResultNotRecorded, ThenWatch, write_in
from raftkv.machine.effect_copies import with_own_arguments
from raftkv.machine.interface import StateMachine
from raftkv.replica.parts.effects import Due
from raftkv.replica.replica import Replica
from raftkv.runtime import clock
from raftkv.runtime.effects.effect_log import EffectLog
from raftkv.runtime.effects.effect_queues import Attempt, AttemptKind, EffectQueues, NameBacklog
from raftkv.runtime.effects.effect_timeouts import effect_timeout
from raftkv.runtime.effects.offloading import allow_offloading
from raftkv.runtime.effects.user_tasks import raise_interruptions, run_detached, timing_steps
from raftkv.settings import EffectSettings as EffectSettings

HOLD_S: Final = 0.05
REST_SHARE: Final = 0.2
REST_S_MAX: Final = 0.2
"""The pause is this share of the time for which the last effect has held the thread, up to this limit."""

BLOCKING_S: Final = 0.1
"""An effect that holds the thread for this long causes a warning."""

_DEPOSED: Final = "another member leads"
_STOPPED: Final = "the member stops"


class EffectStats(msgspec.Struct):
    """Counters since the start of this member's incarnation."""

    run: int = 0
    failed: int = 0
    dropped: int = 0
    given_up: int = 0
    durable: Mapping[str, Attempt] = {}
    """See `EffectQueues.durable`."""

    failing: dict[str, tuple[NameBacklog, int]] = {}
    """ID of a durable effect that may be retried without end -> the backlog of its name, and when it first failed. The
    oldest comes first."""


class EffectRunner:
    """The scheduler of one member's effects. It calls `wake` when the event loop has to take a turn."""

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
        self._effects = replica.effects
        self._machine: StateMachine = replica.machine
        self._settings = settings
        self._random = random
        self._wake = wake
        self._log = EffectLog(log)
        self._queues = EffectQueues(settings.concurrent_max)
        stats.durable = self._queues.durable
        self._limits = EffectLimits(replica.machine, settings.timeout_ms)
        self._running: dict[Attempt, trio.CancelScope | None] = {}
        """An effect has a cancel scope once it waits."""

        self._nursery: trio.Nursery | None = None
        self._has_input = trio.Event()
        self._leadership = self._effects.leadership
        self._batch_size = settings.concurrent_max
        self._held_s = 0.0
        self._rests_until_s = -math.inf
        self._refusal = "effects.paused" if settings.paused else ""
        """Why no effect starts at all."""

        self._is_draining = False
        self._awaited: set[str] = set()
        """The IDs of the effects that have to end before the handover."""

    def on_input(self) -> None:
        """An effect is due or discarded, or this member has stopped leading."""
        if self._leadership != self._effects.leadership:
            self._leadership = self._effects.leadership
            self._leave_durable()
            # The next leader executes them. Two members at a time would be allowed, but of no use.
            for attempt in self._running:
                if attempt.due.effect.durable:
                    self._cancel(attempt)
            if not self._is_draining:
                self._drop_queued(_DEPOSED)
        for effect_id in self._effects.take_discarded():
            self._on_discarded(effect_id)
        for due in self._effects.take_due():
            self._add(due)
        if self._nursery is not None and self._start_batch(self._nursery) != math.inf:
            self._has_input.set()

    async def run(self) -> None:
        """Serve until cancelled."""
        allow_offloading(self._settings.concurrent_max)
        try:
            await run_detached(self._dispatch)
        finally:
            self.cancel_all()

    # ---- a clean stop

    def begin_draining(self) -> None:
        """Leave the durable effects that are not running to the next leader. Plain ones go on after the handover."""
        self._is_draining = True
        self._leave_durable()
        self._awaited = {each.due.id for each in (*self._running, *self._queues.queued(AttemptKind.PLAIN))}

    @property
    def may_hand_over(self) -> bool:
        """Other members keep forwarding writes, so later plain effects do not count."""
        return not (self._awaited or self._effects.unrecorded)

    @property
    def unfinished_durable(self) -> int:
        """How many durable effects the next leader would repeat."""
        return sum(each.due.effect.durable for each in self._running) + self._effects.unrecorded

    @property
    def has_plain(self) -> bool:
        return self._queues.plain_count > 0

    def cancel_all(self) -> None:
        """Cancel all effects, and start no more. The plain ones count as dropped."""
        self._refusal = _STOPPED
        for attempt in self._running:
            if not (attempt.due.effect.durable or attempt.is_cancelled):
                self._drop(attempt.due, _STOPPED)
            self._cancel(attempt)
        self._leave_durable()
        self._drop_queued(_STOPPED)
        self._log.flush()

    # ---- waiting

    def _add(self, due: Due) -> None:
        if due.effect.durable:
            if self._refusal:
                self._end(due, False)
            elif not self._is_draining:
                self._queues.add(due)
        elif self._refusal or (due.is_late and not self._is_draining):
            self._drop(due, self._refusal or _DEPOSED)
        else:
            self._queues.add(due)
            if self._queues.plain_count > self._settings.waiting_max and (dropped := self._queues.drop_plain()):
                self._drop(dropped, "effects.waiting_max")

    def _on_discarded(self, effect_id: str) -> None:
        self.stats.failing.pop(effect_id, None)
        if (attempt := self._queues.durable.get(effect_id)) is None:
            return
        if attempt in self._running:
            self._cancel(attempt)
        else:
            self._queues.remove(attempt)

    def _leave_durable(self) -> None:
        self._queues.drop_durable()
        self.stats.failing.clear()

    def _drop_queued(self, reason: str) -> None:
        while (due := self._queues.drop_plain()) is not None:
            self._drop(due, reason)

    def _drop(self, due: Due, reason: str) -> None:
        self.stats.dropped += 1
        self._log.dropped(due, reason)
        self._end(due, False)

    def _end(self, due: Due, well: bool) -> None:
        self._awaited.discard(due.id)
        if not well:
            self._has_input.set()  # the log has a new deadline
        if self._effects.on_ended(due.id, well):
            self._wake()

    async def _dispatch(self) -> None:
        """Start the effects that have had to wait."""
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            try:
                while True:
                    self._has_input = trio.Event()
                    if clock.task_s() >= self._log.flush_s:
                        self._log.flush()
                    with trio.move_on_at(self._start_batch(nursery)):
                        await self._has_input.wait()
            finally:
                self._nursery = None

    def _start_batch(self, nursery: trio.Nursery) -> float:
        """Return when `_dispatch` has to look again, unless an effect ends earlier."""
        now_s = clock.task_s()
        if now_s < self._rests_until_s:
            return self._rests_until_s
        self._held_s = 0.0
        for _ in range(self._batch_size):
            attempt = self._queues.take(now_s)
            if attempt is None:
                return min(self._queues.next_s, self._log.flush_s)
            self._running[attempt] = None
            nursery.start_soon(self._run, attempt, self._leadership, name="effect")
        self._batch_size = min(2 * self._batch_size, self._settings.concurrent_max)
        return now_s

    # ---- running

    async def _run(self, attempt: Attempt, leadership: int) -> None:
        """The event loop and other effects may have run since this task was created."""
        due = attempt.due
        if attempt.is_cancelled or (self._is_draining and due.effect.durable):
            self._abandon(attempt)
        elif leadership != self._leadership and not self._is_draining:
            self._abandon(attempt)
            self._drop(due, _DEPOSED)
        elif self._held_s >= HOLD_S:
            self._queues.put_back(attempt)
        else:
            well = not attempt.failures.is_given_up and await self._succeeds(attempt, self._execute(attempt))
            if attempt.failures.is_given_up and not attempt.is_cancelled:
                well = await self._succeeds(attempt, self._record_failure(attempt))
            self._on_ended(attempt, well)
        del self._running[attempt]
        if not self._has_input.is_set() and self._queues.has_waiting:
            self._has_input.set()

    async def _succeeds(self, attempt: Attempt, step: Awaitable[None]) -> bool:
        try:
            await step
        except BaseException as error:
            raise_interruptions(error)
            if not attempt.is_cancelled:
                self.stats.failed += 1
                self._log.failed(attempt.due, error)
                self._limits.count(attempt.due.effect, attempt.failures, error)
            return False
        return True

    async def _execute(self, attempt: Attempt) -> None:
        due, began_s, then = attempt.due, clock.task_s(), ThenWatch()
        attempt.calls += 1
        try:
            result = self._machine.run_effect(with_own_arguments(due.effect), due.id)
        finally:
            self._on_step(due, began_s)
        if result is not None and inspect.isawaitable(result):
            timeout_ms = self._limits.timeout_ms(due.effect)
            with effect_timeout(began_s + timeout_ms / 1000) as scope:
                self._running[attempt] = scope
                result = await timing_steps(result, partial(self._on_step, due))
            if scope.cancelled_caught:
                raise trio.TooSlowError(f"not done within {timeout_ms} ms (its timeout_ms, or effects.timeout_ms)")
        if attempt.is_cancelled:
            return
        if (argv := write_in(result, due.effect)) is not None:
            await self._record(attempt, argv, "the effect will run again, because its write has failed")
        else:
            then.require_no_call()

    async def _record_failure(self, attempt: Attempt) -> None:
        if (argv := self._limits.failure_write(attempt.due.effect, attempt.due.id, attempt.failures)) is not None:
            await self._record(attempt, argv, "the effect was given up, and its failure write will be retried")

    async def _record(self, attempt: Attempt, argv: list[bytes], consequence: str) -> None:
        """Submit the write that records an effect's result, and wait for its outcome.

        Raises ResultNotRecorded. A discard, or the end of this leadership, cancels the wait.
        """
        errors: list[Error] = []
        is_known = trio.Event()

        def on_outcome(error: Error | None) -> None:
            if error is not None:
                errors.append(error)
            is_known.set()

        with trio.CancelScope() as scope:
            self._running[attempt] = scope
            self._effects.results.add(attempt.due.id, argv, on_outcome)
            self._wake()
            await is_known.wait()
        if errors:
            raise ResultNotRecorded(f"{consequence}: {errors[0].text}")

    def _on_step(self, due: Due, began_s: float) -> None:
        now_s = clock.task_s()
        self._held_s += now_s - began_s
        if self._held_s >= HOLD_S:
            rest_s = min(REST_SHARE * (now_s - began_s), REST_S_MAX)
            self._rests_until_s = max(self._rests_until_s, now_s + rest_s)
            self._batch_size = 1
            if now_s - began_s >= BLOCKING_S:
                self._log.blocked(due.effect.name, now_s - began_s)

    def _cancel(self, attempt: Attempt) -> None:
        attempt.is_cancelled = True
        if (scope := self._running[attempt]) is not None:
            scope.cancel()

    def _on_ended(self, attempt: Attempt, well: bool) -> None:
        """Finish, retry or abandon an attempt that has ended. `well`: the effect may leave the outbox."""
        due, failures = attempt.due, attempt.failures
        if attempt.is_cancelled:
            self._abandon(attempt)
            return
        if well or failures.is_bounded:
            self.stats.failing.pop(due.id, None)
        if well and failures.is_given_up:
            self.stats.given_up += 1
            self._log.given_up(due, failures.final_error)
            self._has_input.set()  # the log has a new deadline
        elif well:
            self.stats.run += 1
        if well or not due.effect.durable or self._is_draining:
            self._queues.finish(attempt, has_succeeded=well)
        else:
            self._retry(attempt)
        self._end(due, well)

    def _retry(self, attempt: Attempt) -> None:
        settings = self._settings
        if not attempt.failures.is_bounded:
            attempt.backlog.last_error = attempt.failures.last_error
            self.stats.failing.setdefault(attempt.due.id, (attempt.backlog, clock.now_ms()))
        attempt.backoff_ms = min(2 * attempt.backoff_ms or settings.retry_ms_min, settings.retry_ms_max)
        self._queues.retry(attempt, clock.task_s() + attempt.backoff_ms * (0.5 + self._random.random()) / 1000)

    def _abandon(self, attempt: Attempt) -> None:
        self._awaited.discard(attempt.due.id)
        self._queues.finish(attempt, has_succeeded=False)
