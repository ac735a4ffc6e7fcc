"""Keeps Python's garbage collector from stopping a member (`raftkv serve` with the Redis machine).

A collection visits each object and all that the object refers to, which takes seconds for much data. It is only needed
for reference cycles, and the data has none. So a member collects often, between two turns. When the objects that
survive have become so many that this takes milliseconds, they are frozen: no later collection visits them. A frozen
object is still freed with its last reference, but a frozen cycle is never freed. Hence the rule:

    **What outlives a turn has no reference cycle, or its owner breaks the cycle when it ends.**

`tests/server/test_collector.py` and the random tests of clients (`tests/support/cycles.py`) check this. Cycles that end
within a turn, such as the tables of a script, are collected as usual. The cycles of an incarnation are collected before
the next one begins. A struct that refers to a client or to a part of the member must not have `gc=False`, because the
collector cannot see a cycle through it.

Nothing is frozen for a user's state machine, because its state may have cycles.
"""

import gc
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from raftkv.machine.interface import StateMachine
from raftkv.runtime import clock

INTERVAL_MS: Final = 50
"""How often a busy member collects. To visit new objects takes a fraction of the time that it took to make them. Their
number would tell less, because one object may refer to millions."""

FREEZE_MS: Final = 2
"""If a collection has taken this long, its survivors are frozen."""

YOUNG_OBJECTS_MAX: Final = 50_000
"""Python itself collects the newest objects when there are this many. So one long turn cannot fill the memory."""

_NEVER: Final = 1 << 30


class Collector:
    """Decides when the garbage collector runs. `freezes`: whether the state machine keeps the rule above."""

    def __init__(self, *, freezes: bool) -> None:
        self._freezes = freezes
        self._has_served = False
        self._due_ms = 0
        self._collected_cpu_ms = 0
        gc.freeze()  # the program itself lives as long as the process
        older = _NEVER if freezes else 10
        gc.set_threshold(YOUNG_OBJECTS_MAX, older, older)

    def begin(self, machine: StateMachine) -> StateMachine:
        """An incarnation begins with this machine, which has no data yet."""
        if self._freezes:
            if self._has_served:
                gc.unfreeze()
                while gc.collect():  # freeing a struct with `gc=False` can leave more garbage
                    pass
                gc.freeze()
            self._has_served = True
            machine.restore = _loading()(machine.restore)  # type: ignore[method-assign]
        return machine

    def collect_if_due(self) -> None:
        """The event loop calls this between two turns, so no script is running. A timer would wake an idle member."""
        if not self._freezes or clock.now_ms() < self._due_ms:
            return
        began_cpu_ms = clock.computed_ms()
        if began_cpu_ms - self._collected_cpu_ms >= INTERVAL_MS // 2:
            gc.collect()
            self._collected_cpu_ms = clock.computed_ms()
            if self._collected_cpu_ms - began_cpu_ms >= FREEZE_MS:
                gc.freeze()
        self._due_ms = clock.now_ms() + INTERVAL_MS


@contextmanager
def _loading() -> Iterator[None]:
    """Freeze the data of a snapshot without a visit."""
    gc.collect()
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        gc.enable()
