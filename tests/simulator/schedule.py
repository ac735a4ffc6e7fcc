"""Simulated time: a queue of future actions.

Actions run in the order of their times. Actions with equal times run in the order in which they were scheduled.
Everything in a simulation happens inside such an action, so a run is one sequence that depends only on its seed.
"""

from collections.abc import Callable
from heapq import heappop, heappush
from typing import Any


class Schedule:
    """`now_us`: simulated time since the start, in microseconds."""

    def __init__(self) -> None:
        self.now_us = 0
        self._heap: list[tuple[int, int, Callable[..., object], tuple[Any, ...]]] = []
        self._count = 0

    def at(self, time_us: int, action: Callable[..., object], *args: Any) -> None:
        """Call `action(*args)` at `time_us`. If this time has passed, call it as soon as possible."""
        self._count += 1
        heappush(self._heap, (max(time_us, self.now_us), self._count, action, args))

    def after(self, delay_us: int, action: Callable[..., object], *args: Any) -> None:
        self.at(self.now_us + delay_us, action, *args)

    def run_next(self) -> None:
        """Run the next action. Raises IndexError when there is none."""
        self.now_us, _, action, args = heappop(self._heap)
        action(*args)
