"""Refuses a write that changes data outside of fields. Only the leader would have the data, until its next restart.

Shallow copies (`outside_data.py`) are compared around the real execution. A change that does not recur in a second
execution is a first use, as when a library initializes itself, or the work of another thread, and does not count.
The second execution has lacked that change, so a third one gives the outcome.
"""

import logging
from collections import defaultdict
from collections.abc import Callable, Iterator
from typing import Any, Final

from raftkv.commands.replies import Error, Reply
from raftkv.machine.declared.declaration import SYSTEM_WRITE
from raftkv.machine.declared.machine import Machine, executor_of
from raftkv.machine.determinism.load_check import mistakes_of, stored_classes
from raftkv.machine.determinism.mistakes import Cause, Mistake
from raftkv.machine.determinism.watched_writes import Sampling, WatchedWrite

_log: Final = logging.getLogger("raftkv.machine")


class DataGuard:
    """It watches every call of a method with a finding. Other methods are sampled, because the scan misses aliases."""

    def __init__(self, machine: Machine, clock_ns: Callable[[], int], *, watches_all: bool) -> None:
        self._clock_ns, self._watches_all = clock_ns, watches_all
        self._writes = {name: WatchedWrite(machine, name, method) for name, method in _writing_methods(machine)}
        for write in self._writes.values():
            write.suspected = [each for each in write.suspected if each.cause is Cause.DATA]
        self._samplings: defaultdict[WatchedWrite, Sampling] = defaultdict(Sampling)
        self._logged: set[Mistake] = set()

    def watched(self, name: str, now_ms: int) -> WatchedWrite | None:
        """Return the method with this signature if its next call has to go through `run`."""
        write = self._writes.get(name)
        if write is None or write.suspected or self._watches_all or self._samplings[write].takes_call(now_ms):
            return write
        return None

    def run(
        self, write: WatchedWrite, now_ms: int, execute: Callable[[], Reply], roll_back: Callable[[], None]
    ) -> tuple[Reply, Error | None]:
        """Return the reply, and the refusal that replaces it. `roll_back` undoes an execution."""
        began_ns = self._clock_ns()
        copies = write.data.copy()
        copying_ms = (self._clock_ns() - began_ns) / 1e6
        self._samplings[write].on_sampled(now_ms, 2 * copying_ms, len(self._samplings))  # comparing takes as long
        reply = execute()
        changed = [(copy, content) for copy in copies if (content := copy.put_back()) is not None]
        if not changed:
            return reply, None
        roll_back()
        reply, mistake = execute(), None
        roll_back()
        for copy, content in changed:
            if copy.put_back() is None:
                copy.write(content)  # whatever has made the change will not make it again
            else:
                mistake = mistake or write.changing(copy.name)
        return (execute(), None) if mistake is None else (reply, self._refusal(write, mistake))

    def _refusal(self, write: WatchedWrite, mistake: Mistake) -> Error:
        refusal = write.refusal(mistake)
        if mistake not in write.suspected:
            write.suspected.append(mistake)
        if mistake not in self._logged:
            self._logged.add(mistake)
            _log.warning("%s", refusal.text.removeprefix("ERR "))
        return refusal


def suspected_changes(machine: Machine) -> list[str]:
    """Describe what the scan finds in the writes. A member refuses one only when it makes such a change."""
    found = mistakes_of(machine, stored_classes(machine), *dict(_writing_methods(machine)).values())
    return [each.text() for each in found if each.cause is Cause.DATA]


def _writing_methods(machine: Machine) -> Iterator[tuple[str, Callable[..., Any]]]:
    """Yield each with the name of its signature."""
    executor, kind = executor_of(machine), type(machine)
    if kind.on_time is not Machine.on_time:
        yield "on_time", kind.on_time
    if executor.declaration.has_system_write:
        yield SYSTEM_WRITE.name, kind.handle_system_write
    if executor.timers is not None:
        yield from executor.timers.methods
    yield from {
        each.signature.name: each.call for each in executor.declaration.handlers.values() if each.writes
    }.items()
