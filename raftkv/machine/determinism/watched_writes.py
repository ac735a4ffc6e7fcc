"""The methods of a `Machine` that the leader watches, and how often it watches one without findings."""

import inspect
from collections.abc import Callable
from typing import Any, Final

from raftkv.commands.replies import Error
from raftkv.machine.declared.machine import Machine
from raftkv.machine.determinism.load_check import mistakes_of, stored_classes
from raftkv.machine.determinism.mistakes import Cause, Mistake
from raftkv.machine.determinism.outside_data import OutsideData
from raftkv.machine.determinism.own_code import OwnCode

TIME_FACTOR: Final = 100
"""The samples of all methods together take one part in so many of the time."""

CREDIT_MS: Final = 2000
"""A method may save up its part of this much time, for a burst of calls."""

SAMPLE_MS_MIN: Final = 0.1
QUICK_MS: Final = 5
"""After a longer sample, a method skips one call for each millisecond, even if it is rarely called."""


class WatchedWrite:
    """One method. `name`: that of its signature. `suspected`: what the scan and earlier calls have found in it."""

    def __init__(self, machine: Machine, name: str, method: Callable[..., Any]) -> None:
        classes = stored_classes(machine)
        self.name, self.method = name, method
        self.suspected = mistakes_of(machine, classes, method)
        self.data = OutsideData(machine, OwnCode.of_class(type(machine)), [method, *classes])

    def at_definition(self, cause: Cause, subject: str) -> Mistake:
        code = inspect.unwrap(self.method).__code__
        return Mistake(code.co_filename, code.co_firstlineno, cause, subject)

    def changing(self, name: str) -> Mistake:
        """Return the mistake to report for a change of `name`. Only the scan knows the line of a change."""
        changes = (each for each in self.suspected if each.cause is Cause.DATA)
        named = (each for each in changes if name.endswith(each.subject.partition("[")[0].rpartition(".")[2]))
        return next(named, None) or self.at_definition(Cause.DATA, name)

    def refusal(self, mistake: Mistake) -> Error:
        return Error(f"ERR '{self.name}' is refused, and nothing was changed: {mistake.text()}")


class Sampling:
    """When one method is watched next: all calls at a low rate, and few under load."""

    def __init__(self) -> None:
        self._due_ms = float("-inf")
        self._calls_to_skip = 0

    def takes_call(self, now_ms: int) -> bool:
        self._calls_to_skip -= 1
        return self._calls_to_skip < 0 and now_ms >= self._due_ms

    def on_sampled(self, now_ms: int, duration_ms: float, methods: int) -> None:
        pause_ms = max(duration_ms, SAMPLE_MS_MIN) * TIME_FACTOR * methods
        self._due_ms = max(self._due_ms, now_ms - CREDIT_MS) + pause_ms
        self._calls_to_skip = int(duration_ms) if duration_ms > QUICK_MS else 0
