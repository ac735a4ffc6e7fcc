"""Tells the event loop when trio's other tasks need the thread, so that it can sleep in its own epoll set.

A task needs the thread when it is runnable, which an instrument reports; when it has I/O, which makes trio's epoll
descriptor readable; or when it reaches a deadline. Signals and calls from other threads count as I/O.
"""

from collections.abc import Callable
from typing import Final, Self

import trio

GAP_S_MAX: Final = 1.0
"""Trio runs at least this often. Nothing reports that a pass has moved a deadline, or cancelled only its own task."""

HOLD_FACTOR: Final = 9
"""After the tasks have run, a busy event loop keeps the thread this many times as long. So short work is done at once,
and a task that is always runnable takes little from the clients."""


class TrioTasks(trio.abc.Instrument):
    """The other tasks of this thread, while the context is open. It is also the handler of trio's descriptor."""

    def __init__(self, now_s: Callable[[], float], hold_s_max: float) -> None:
        self._now_s = now_s
        self._hold_s_max = hold_s_max
        self._held_until_s = 0.0
        self._due_s = 0.0
        """When a task needs the thread. It is 0 while one is runnable or has I/O."""

        self._runnable: set[trio.lowlevel.Task] = set()

    async def __aenter__(self) -> Self:
        trio.lowlevel.add_instrument(self)
        await trio.lowlevel.cancel_shielded_checkpoint()  # the instrument has missed the tasks that are runnable
        return self

    async def __aexit__(self, *_: object) -> None:
        trio.lowlevel.remove_instrument(self)

    def task_scheduled(self, task: trio.lowlevel.Task) -> None:
        self._runnable.add(task)
        self._due_s = 0.0

    def before_task_step(self, task: trio.lowlevel.Task) -> None:
        self._runnable.discard(task)

    def on_event(self, events: int) -> None:  # noqa: ARG002
        self._due_s = 0.0

    def next_run_s(self, quiet_from_s: float) -> float:
        """Return when to call `let_run`. From `quiet_from_s` on, the event loop does not count as busy."""
        if self._due_s >= quiet_from_s:  # nearly always
            return self._due_s
        return max(self._due_s, min(self._held_until_s, quiet_from_s))

    async def let_run(self) -> None:
        """Let each task that needs the thread take a step."""
        began_s = self._now_s()
        await trio.lowlevel.checkpoint()
        if self._runnable:  # trio may have resumed this task first
            await trio.lowlevel.checkpoint()
        now_s = self._now_s()
        self._held_until_s = now_s + min(HOLD_FACTOR * (now_s - began_s), self._hold_s_max)
        if not self._runnable:
            self._due_s = now_s + min(trio.lowlevel.current_statistics().seconds_to_next_deadline, GAP_S_MAX)
