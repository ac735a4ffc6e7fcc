"""Decides which effect starts next, so that one receiver's outage delays no other receiver. No I/O.

Effects with the same name probably have the same receiver. Each name has a queue for each `AttemptKind`, and all
queues are served round-robin, within two limits:

- A name starts an effect only while it runs fewer than SHARE times the free slots. So it gets at most 48 of 64.
- Retries have a budget for each name, and one for all names.

A machine may invent a name for each effect. So idle names are forgotten, and `take` skips only the few names that are
at a limit.
"""

from __future__ import annotations

import enum
import heapq
import itertools
import math
from collections import OrderedDict, deque
from typing import Final

import msgspec

from raftkv.group.parts.effects import Due

SHARE: Final = 3
NAME_RETRIES_PER_S: Final = 20
TOTAL_RETRIES_PER_S: Final = 60


class AttemptKind(enum.IntEnum):
    PLAIN = enum.auto()
    FIRST = enum.auto()
    """The first attempt of a durable effect at this leader."""
    RETRY = enum.auto()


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
    """An effect, until it has finished. backoff_ms: the delay before its latest retry."""

    due: Due
    backlog: NameBacklog
    kind: AttemptKind
    backoff_ms: int = 0
    is_cancelled: bool = False


class _Queue(msgspec.Struct):
    """Never empty. ticket: the queue with the lowest one is served next."""

    ticket: int
    attempts: deque[Attempt]


class EffectQueues:
    """An attempt from `take` holds a slot until it is passed to `finish`, `retry` or `put_back`."""

    def __init__(self, slots: int) -> None:
        self.plain_count = 0
        """The plain effects that are queued or running."""

        self.next_s = math.inf
        """After `take` has returned None: when it may return a retry."""

        self._slots = self._free = slots
        self._backlogs: dict[str, NameBacklog] = {}
        self._queues: dict[AttemptKind, OrderedDict[str, _Queue]] = {kind: OrderedDict() for kind in AttemptKind}
        """In the order of their tickets."""

        self._plain_by_length: dict[int, dict[str, None]] = {}
        self._backing_off: list[tuple[float, int, Attempt]] = []
        """A heap, by the time at which each attempt joins its queue."""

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
        self.plain_count += not due.effect.durable
        self._push(Attempt(due, backlog, AttemptKind.FIRST if due.effect.durable else AttemptKind.PLAIN))

    def take(self, now_s: float) -> Attempt | None:
        """Return the next attempt that may start."""
        while self._backing_off and self._backing_off[0][0] <= now_s:
            self._push(heapq.heappop(self._backing_off)[2])
        self.next_s = self._backing_off[0][0] if self._backing_off else math.inf
        queue = self._next_queue(now_s) if self._free else None
        if queue is None:
            return None
        attempt = queue.attempts.popleft()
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
        attempt.kind = AttemptKind.RETRY
        heapq.heappush(self._backing_off, (at_s, next(self._tickets), attempt))

    def put_back(self, attempt: Attempt) -> None:
        """This attempt has not started after all."""
        self._release(attempt)
        self._push(attempt).attempts.rotate()

    def drop_plain(self) -> Due | None:
        """Remove the newest effect of the longest queue of plain ones, if there is any."""
        if not self._plain_by_length:
            return None
        queue = self._queues[AttemptKind.PLAIN][next(reversed(self._plain_by_length[max(self._plain_by_length)]))]
        attempt = queue.attempts.pop()
        self._on_resized(queue, attempt, -1)
        self._forget(attempt)
        return attempt.due

    def drop_durable(self) -> None:
        """Remove all durable effects that are not running. A queue may have millions, so it is not traversed."""
        for kind in (AttemptKind.FIRST, AttemptKind.RETRY):
            for name, queue in self._queues[kind].items():
                self._shrink(self._backlogs[name], len(queue.attempts))
            self._queues[kind].clear()
        for _, _, attempt in self._backing_off:
            self._forget(attempt)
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
            queue = queues[name] = _Queue(next(self._tickets), deque())
        queue.attempts.append(attempt)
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
        self.plain_count -= not attempt.due.effect.durable
        self._shrink(attempt.backlog, 1)

    def _shrink(self, backlog: NameBacklog, count: int) -> None:
        backlog.count -= count
        if not backlog.count:
            del self._backlogs[backlog.name]
