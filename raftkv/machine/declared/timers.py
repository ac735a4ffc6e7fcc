"""Timers of a `Machine`. A timer is a row in a Map of deadlines, so snapshots, rollbacks and migrations need nothing
more. Only the index by time is added, which is in no snapshot or checksum.

See docs/decisions/state-machines.md#timers-and-results.
"""

import heapq
import inspect
import typing
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial
from itertools import islice
from typing import Any, Final

from msgspec.structs import replace
from sortedcontainers import SortedList

from raftkv.commands.failures import NOT_RECORDED
from raftkv.commands.replies import Error, Reply
from raftkv.machine.declared.annotations import annotation_if_defined, bare_signature, without_metadata
from raftkv.machine.declared.declaration_error import DeclarationError
from raftkv.machine.declared.decorators import TimerMark, marking
from raftkv.machine.declared.rows import NormalizingKeys, has_several_forms
from raftkv.machine.declared.signatures import Signature
from raftkv.machine.declared.state import MISSING, Map, UndoLog
from raftkv.machine.interface import Context

PER_ENTRY_MAX: Final = 500
RETRY_MS: Final = 60_000
"""How long a failed timer is postponed. Replays depend on both numbers, so they must never change."""

UNRECORDED_RETRY_MS: Final = 1000
"""The same for a timer that waits for its schema to be recorded."""

Method = Callable[[Any, Any], Any]
Write = Callable[[Signature, Callable[[Any], Any]], Reply]
"""Runs a function of the machine like a write command."""


def timer[Function: Callable[..., Any]](field: str) -> Callable[[Function], Function]:
    """Declare the method that runs when a deadline is reached: ``@timer("unpaid_until")``.

    `field` names a ``Map[K, int]`` whose values are running times, such as ``self.time_ms + 5000``. At that time,
    raftkv deletes the row and calls the method with its key, as one write. Assigning a row sets or moves a timer, and
    deleting it cancels the timer. If the method raises, it is rolled back, and its row is postponed by 60 seconds.
    """
    if type(field) is not str:
        raise DeclarationError('a timer needs the name of its Map: @raftkv.timer("field")')
    return lambda function: marking(function, TimerMark(field))


def check_timers(cls: type, fields: Mapping[str, Any], methods: Mapping[str, tuple[object, Method]]) -> None:
    """Check that each timer has a Map of deadlines of its own, and takes a key of that Map.

    `methods`: from `marked_methods`. Raises DeclarationError.
    """
    owners: dict[str, str] = {}
    for attribute, (mark, method) in methods.items():
        if not isinstance(mark, TimerMark):
            continue
        where, kind = f"{cls.__name__}.{attribute}", fields.get(mark.field)
        if typing.get_origin(kind) is not Map or typing.get_args(kind)[1] is not int:
            raise DeclarationError(f"{where}: a timer needs a field such as {mark.field}: raftkv.Map[str, int]")
        if owners.setdefault(mark.field, attribute) != attribute:
            raise DeclarationError(f"{where}: {mark.field} already has the timer {owners[mark.field]}. Add another Map")
        if not _takes_key(method, typing.get_args(kind)[0]):
            raise DeclarationError(f"{where}: a timer must be a plain method that takes self and a key of {mark.field}")


def _takes_key(method: Method, key_type: Any) -> bool:
    if inspect.iscoroutinefunction(method) or inspect.isgeneratorfunction(method) or inspect.isasyncgenfunction(method):
        return False
    try:
        *_, parameter = bare_signature(method).bind("self", "key").arguments
    except TypeError:
        return False
    with suppress(TypeError):  # only classes can be compared
        annotation = without_metadata(annotation_if_defined(method, parameter))
        return annotation is Any or issubclass(typing.get_origin(key_type) or key_type, annotation)
    return True


class DeadlineMap[K](Map[K, int]):
    def __init__(self, undo_log: UndoLog, name: str, key_type: Any) -> None:
        super().__init__(undo_log, name, key_type, int)
        self._by_time: Any = SortedList()
        """(deadline, key) of each row."""

    def __setitem__(self, key: K, value: int) -> None:
        """Unlike `Map`, this never bypasses `_put`."""
        value, key = self._check_value(value), self._check_key(key)
        before = self._values.get(key, MISSING)
        self._undo_log.record((self._name, key), before, value, (self._put, key, before))
        self._put(key, value)

    def _put(self, key: K, value: Any) -> None:
        before = self._values.get(key, MISSING)
        super()._put(key, value)
        if before is not MISSING:
            self._by_time.remove((before, key))
        if value is not MISSING:
            self._by_time.add((value, key))

    def clear(self) -> None:
        super().clear()
        self._undo_log.add_undo((setattr, self, "_by_time", self._by_time))
        self._by_time = SortedList()

    def empty(self) -> None:
        super().empty()
        self._by_time = SortedList()

    @contextmanager
    def loading(self) -> Iterator[None]:
        with super().loading():
            yield
        self._by_time.update((deadline_ms, key) for key, deadline_ms in self._values.items())


class _NormalizingDeadlineMap[K](NormalizingKeys[K, int], DeadlineMap[K]):
    pass


class Timer:
    """One method and its Map."""

    def __init__(self, method: Method, undo_log: UndoLog, field: str, stored_name: str, key_type: Any) -> None:
        kind = _NormalizingDeadlineMap if has_several_forms(key_type) else DeadlineMap
        self.rows: DeadlineMap[Any] = kind(undo_log, field, key_type)
        self.stored_name = stored_name
        self.name = method.__name__
        self._method = method
        self._signature = Signature(f"the timer of {stored_name}")  # in digests, so the method can be renamed
        self._postponed: tuple[int, Any] | None = None
        """The row that has failed last. Not part of the state."""

    @property
    def is_failing(self) -> bool:
        return self._postponed is not None and self._postponed in self.rows._by_time

    def due(self, time_ms: int) -> Iterator[tuple[int, str, Any]]:
        for deadline_ms, key in self.rows._by_time:
            if deadline_ms > time_ms:
                return
            yield deadline_ms, self.stored_name, key

    def fire(self, key: Any, context: Context, time_ms: int, write: Write) -> None:
        def call(machine: Any) -> Error | None:
            del self.rows[key]
            result = self._method(machine, key)
            return Error(result.text) if isinstance(result, Error) else None

        def postpone(delay_ms: int, _machine: Any) -> None:
            self.rows[key] = time_ms + delay_ms

        exceptions_before = len(context.exceptions)
        reply = write(self._signature, call)
        if reply is NOT_RECORDED:
            write(self._signature, partial(postpone, UNRECORDED_RETRY_MS))
        elif isinstance(reply, Error):
            write(self._signature, partial(postpone, RETRY_MS))
            self._postponed = time_ms + RETRY_MS, key
            has_raised = len(context.exceptions) > exceptions_before
            error = context.exceptions.pop()[1] if has_raised else RuntimeError(f"a timer cannot refuse: {reply.text}")
            context.exceptions.append((f"timer {self.name}", error))


class Timers:
    """All timers of one machine."""

    def __init__(self, timers: list[Timer]) -> None:
        self._timers = {each.stored_name: each for each in timers}

    @property
    def deadline_ms(self) -> int | None:
        return min([each.rows._by_time[0][0] for each in self._timers.values() if each.rows._by_time], default=None)

    @property
    def failing(self) -> str:
        """The name of a method whose last failed row is still postponed. Empty if there is none."""
        return next((each.name for each in self._timers.values() if each.is_failing), "")

    @property
    def methods(self) -> list[tuple[str, Method]]:
        """Each with the name of its signature."""
        return [(each._signature.name, each._method) for each in self._timers.values()]

    def fire_due(self, context: Context, time_ms: int, write: Write, is_full: Callable[[], bool]) -> None:
        """The rows are selected once for each entry. Otherwise one that is always due would starve all others.
        `is_full`: whether the rest has to wait for another entry."""
        if not context._claim_timers() or (first_ms := self.deadline_ms) is None or first_ms > time_ms:
            return
        due = list(islice(heapq.merge(*(each.due(time_ms) for each in self._timers.values())), PER_ENTRY_MAX))
        # Timers have no client, although they share this call with the entry's first commands.
        session, context.session, effects_before = context.session, 0, len(context.effects)
        for deadline_ms, name, key in due:
            if self._timers[name].rows.get(key) == deadline_ms:
                self._timers[name].fire(key, context, time_ms, write)
            if is_full():
                break
        context.session = session
        requested = context.effects[effects_before:]
        context.effects[effects_before:] = [(at, replace(effect, before_reply=False)) for at, effect in requested]
        if len(due) == PER_ENTRY_MAX or is_full():
            context.removed.append(b"")  # the leader then appends further entries, as in a mass expiry of keys
