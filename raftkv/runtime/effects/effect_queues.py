"""Decides which effect starts next, so that one receiver's outage delays no other receiver. No I/O.

Effects with the same name probably have the same receiver. Each name has a queue for each `AttemptKind`, and all
queues are served round-robin, within two limits:

- A name starts an effect only while it runs fewer than SHARE times the free slots. So it gets at most 48 of 64.
- Retries have a budget for each name, and one for all names, unless they count towards `max_attempts`.

A machine may invent a name for each effect. So idle names are forgotten, and `take` skips only the few names that are
at a limit.
"""

import enum
import heapq
import itertools
import math
from collections import OrderedDict
from typing import Final

import msgspec

from raftkv.machine.declared.giving_up import FailedAttempts
from raftkv.replica.parts.effects import Due

SHARE: Final = 3
NAME_RETRIES_PER_S: Final = 20
TOTAL_RETRIES_PER_S: Final = 60


class AttemptKind(enum.IntEnum):
    PLAIN = enum.auto()
    FIRST = enum.auto()
    """The first attempt of a durable effect at this leader."""
    RETRY = enum.auto()
    BOUNDED_RETRY = enum.auto()
    """It needs no budget. With one, a few effects per second for a dead receiver would fill the outbox."""


class RetryBudget(msgspec.Struct, gc=False):
    """Allows `per_s` retries per second, and two more for each that succeeds. So the rate grows exponentially once a
    receiver is repaired."""

    per_s: int
    earned: int = 0
    _next_s: float = -math.inf

    @property
    def available_s(self) -> float:
        return -math.inf if self.earned else self._next_s

    def spend(self, now_s: float) -> None:
        if self.earned:
            self.earned -= 1
        else:
            self._next_s = now_s + 1 / self.per_s

    def earn(self, earned_max: int) -> None:
        self.earned = min(self.earned + 2, earned_max)


class NameBacklog(msgspec.Struct, gc=False):
    """The unfinished effects of one name. last_error: the class of its latest exception."""

    name: str
    retries: RetryBudget
    count: int = 0
    running: int = 0
    last_error: str = ""


class Attempt(msgspec.Struct, eq=False, gc=False):
    """An effect, until it has finished. backoff_ms: the delay before its latest retry. calls: how often its method
    was called."""

    due: Due
    backlog: NameBacklog
    kind: AttemptKind
    backoff_ms: int = 0
    is_cancelled: bool = False
    calls: int = 0
    failures: FailedAttempts = msgspec.field(default_factory=FailedAttempts)


class _Queue(msgspec.Struct):
    """Never empty. ticket: the queue with the lowest one is served next."""

    ticket: int
    attempts: OrderedDict[Attempt, None]


class EffectQueues:
    """An attempt from `take` holds a slot until it is passed to `finish`, `retry` or `put_back`."""

    def __init__(self, slots: int) -> None:
        self.plain_count = 0
        """The plain effects that are queued or running."""

        self.next_s = math.inf
        """After `take` has returned None: when it may return a retry."""

        self.durable: dict[str, Attempt] = {}
        """The unfinished durable effects, by ID."""

        self._slots = self._free = slots
        self._backlogs: dict[str, NameBacklog] = {}
        self._queues: dict[AttemptKind, OrderedDict[str, _Queue]] = {kind: OrderedDict() for kind in AttemptKind}
        """In the order of their tickets."""

        self._plain_by_length: dict[int, dict[str, None]] = {}
        self._backing_off: list[tuple[float, int, Attempt]] = []
        """A heap, by the time at which each attempt joins its queue. Removed ones stay in it, as cancelled."""

        self._retries = RetryBudget(TOTAL_RETRIES_PER_S)
        self._tickets = itertools.count()

    @property
    def has_waiting(self) -> bool:
        return any(self._queues.values()) or bool(self._backing_off)

    def queued(self, kind: AttemptKind) -> list[Attempt]:
        return [attempt for queue in self._queues[kind].values() for attempt in queue.attempts]

    def add(self, due: Due) -> None:
        name = due.effect.name
        backlog = self._backlogs.get(name)
        if backlog is None:
            backlog = self._backlogs[name] = NameBacklog(name, RetryBudget(NAME_RETRIES_PER_S))
        backlog.count += 1
        if due.effect.durable:
            attempt = self.durable[due.id] = Attempt(due, backlog, AttemptKind.FIRST)
        else:
            attempt = Attempt(due, backlog, AttemptKind.PLAIN)
            self.plain_count += 1
        self._push(attempt)

    def take(self, now_s: float) -> Attempt | None:
        """Return the next attempt that may start."""
        while self._backing_off and self._backing_off[0][0] <= now_s:
            if not (attempt := heapq.heappop(self._backing_off)[2]).is_cancelled:
                self._push(attempt)
        self.next_s = self._backing_off[0][0] if self._backing_off else math.inf
        queue = self._next_queue(now_s) if self._free else None
        if queue is None:
            return None
        attempt, _ = queue.attempts.popitem(last=False)
        queue.ticket = next(self._tickets)
        self._queues[attempt.kind].move_to_end(attempt.backlog.name)
        self._on_resized(queue, attempt, -1)
        if attempt.kind is AttemptKind.RETRY:
            attempt.backlog.retries.spend(now_s)
            self._retries.spend(now_s)
        attempt.backlog.running += 1
        self._free -= 1
        return attempt

    def finish(self, attempt: Attempt, *, has_succeeded: bool) -> None:
        if has_succeeded and attempt.kind is AttemptKind.RETRY:
            attempt.backlog.retries.earn(self._slots)
            self._retries.earn(self._slots)
        self._release(attempt)
        self._forget(attempt)

    def retry(self, attempt: Attempt, at_s: float) -> None:
        assert attempt.due.effect.durable
        self._release(attempt)
        attempt.kind = AttemptKind.BOUNDED_RETRY if attempt.failures.is_bounded else AttemptKind.RETRY
        heapq.heappush(self._backing_off, (at_s, next(self._tickets), attempt))

    def put_back(self, attempt: Attempt) -> None:
        """This attempt has not started after all."""
        self._release(attempt)
        self._push(attempt).attempts.move_to_end(attempt, last=False)

    def remove(self, attempt: Attempt) -> None:
        """Remove an attempt that is not running."""
        attempt.is_cancelled = True
        queue = self._queues[attempt.kind].get(attempt.backlog.name)
        if queue is not None and attempt in queue.attempts:
            del queue.attempts[attempt]
            self._on_resized(queue, attempt, -1)
        self._forget(attempt)

    def drop_plain(self) -> Due | None:
        """Remove the newest effect of the longest queue of plain ones, if there is any."""
        if not self._plain_by_length:
            return None
        queue = self._queues[AttemptKind.PLAIN][next(reversed(self._plain_by_length[max(self._plain_by_length)]))]
        attempt, _ = queue.attempts.popitem()
        self._on_resized(queue, attempt, -1)
        self._forget(attempt)
        return attempt.due

    def drop_durable(self) -> None:
        """Remove all durable effects that are not running. A queue may have millions, so it is not traversed."""
        self.durable.clear()
        for kind in (AttemptKind.FIRST, AttemptKind.RETRY, AttemptKind.BOUNDED_RETRY):
            for name, queue in self._queues[kind].items():
                self._shrink(self._backlogs[name], len(queue.attempts))
            self._queues[kind].clear()
        for _, _, attempt in self._backing_off:
            if not attempt.is_cancelled:
                self._shrink(attempt.backlog, 1)
        self._backing_off.clear()

    def _next_queue(self, now_s: float) -> _Queue | None:
        chosen = None
        for kind, queues in self._queues.items():
            queue = self._first_allowed(kind, now_s) if queues else None
            if queue is not None and (chosen is None or queue.ticket < chosen.ticket):
                chosen = queue
        return chosen

    def _first_allowed(self, kind: AttemptKind, now_s: float) -> _Queue | None:
        is_retry = kind is AttemptKind.RETRY
        if is_retry and not self._allows(self._retries, now_s):
            return None
        for name, queue in self._queues[kind].items():
            backlog = self._backlogs[name]
            if backlog.running < SHARE * self._free and (not is_retry or self._allows(backlog.retries, now_s)):
                return queue
        return None

    def _allows(self, budget: RetryBudget, now_s: float) -> bool:
        if budget.available_s <= now_s:
            return True
        self.next_s = min(self.next_s, budget.available_s)
        return False

    def _push(self, attempt: Attempt) -> _Queue:
        queues, name = self._queues[attempt.kind], attempt.backlog.name
        queue = queues.get(name)
        if queue is None:
            queue = queues[name] = _Queue(next(self._tickets), OrderedDict())
        queue.attempts[attempt] = None
        self._on_resized(queue, attempt, 1)
        return queue

    def _on_resized(self, queue: _Queue, attempt: Attempt, change: int) -> None:
        name, length = attempt.backlog.name, len(queue.attempts)
        if not length:
            del self._queues[attempt.kind][name]
        if attempt.due.effect.durable:
            return
        by_length = self._plain_by_length
        if previous := length - change:
            del by_length[previous][name]
            if not by_length[previous]:
                del by_length[previous]
        if length:
            by_length.setdefault(length, {})[name] = None

    def _release(self, attempt: Attempt) -> None:
        attempt.backlog.running -= 1
        self._free += 1
        assert self._free <= self._slots

    def _forget(self, attempt: Attempt) -> None:
        if not attempt.due.effect.durable:
            self.plain_count -= 1
        elif self.durable.get(attempt.due.id) is attempt:  # a later leadership may have added the effect again
            del self.durable[attempt.due.id]
        self._shrink(attempt.backlog, 1)

    def _shrink(self, backlog: NameBacklog, count: int) -> None:
        backlog.count -= count
        if not backlog.count:
            del self._backlogs[backlog.name]
