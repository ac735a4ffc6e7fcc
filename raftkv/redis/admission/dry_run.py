"""Measures the cost of commands by executing them on a copy-on-write view of the keyspace.

The view has no watches, listeners or statistics, so a dry run leaves no trace. It copies a collection when a write
first fetches it, which is also when a snapshot preserves it.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import Any, cast

from raftkv.commands.replies import Reply
from raftkv.machine.interface import Context
from raftkv.redis.admission.calls import QueuedCall
from raftkv.redis.copies.effects import apply_effects
from raftkv.redis.engine.database import Database, Keyspace
from raftkv.redis.engine.limits import Budget
from raftkv.redis.engine.overlay import Overlay
from raftkv.redis.engine.values import Collection
from raftkv.redis.handlers.costs import spending


def measure(keyspace: Keyspace, calls: list[QueuedCall], units_max: int) -> int | None:
    """Return the cost units of these commands, or None as soon as they exceed `units_max`."""
    view = _KeyspaceView(keyspace)
    budget = view.budget = Budget(units_max)
    try:
        for call in _relevant(calls):
            try:
                _execute(view.databases[call.database], call)
            except Exception as error:
                view.contain(call.argv, error)
            if budget.has_refused or budget.units > units_max:
                return None
        return budget.units
    finally:
        view.databases = view.with_hidden = []  # a reference cycle


def _relevant(calls: list[QueuedCall]) -> list[QueuedCall]:
    """Return the metered commands, and the writes on which they depend. Other keys need not be copied."""
    relevant: list[QueuedCall] = []
    needed: set[bytes] = set()
    needs_all = False
    for call in reversed(calls):
        is_needed = needs_all or call.keys is None or not needed.isdisjoint(call.keys)
        if call.is_metered or (call.writes and is_needed):
            relevant.append(call)
            needed.update(call.keys or ())
            needs_all = needs_all or call.keys is None
    return relevant[::-1]


def _execute(db: Database, call: QueuedCall) -> None:
    spec = call.spec
    if spec is None:
        apply_effects(db, call.argv[1], partial(_run, db))
    elif call.writes or (call.keys and spec.cost_use == "upper limit"):
        _run(db, call.argv)
    elif spec.cost is not None:  # a read whose cost follows from sizes
        needed = spec.cost(db, call.argv)
        db.keyspace.budget.spend(needed.units, needed.repeated)


def _run(db: Database, argv: list[bytes]) -> Reply:
    spec = db.keyspace.registry.commands[argv[0].lower()]
    return spending(spec, spec.handler)(db, argv)


class _KeyspaceView(Keyspace):
    __slots__ = ("_original",)

    def __init__(self, original: Keyspace) -> None:
        super().__init__(0, original.registry)
        self._original = original
        self.entry = Context(index=0, term=0, time_ms=original.log_time_ms, seed=0, version=original.version)
        self.is_scripting = True  # as in a script, reads must cost the same on all members
        self.log_time_ms = self.clock_ms = original.log_time_ms
        self.date_ahead_ms = original.date_ahead_ms
        self.stopped_clocks = original.stopped_clocks
        self.thresholds = original.thresholds
        self.extension_settings = original.extension_settings
        self.group = original.group
        self.elsewhere = original.elsewhere
        self.spread = original.spread
        self.host = original.host
        self.databases = [_DatabaseView(self, each) for each in original.databases]
        self.with_hidden = [*self.databases, self.hidden]

    def merge_later(self, collection: Collection) -> None:
        """A read may freeze a collection that the view shares with the original."""
        self._original.merge_later(collection)


class _Layer(Overlay[Any]):
    """An overlay that is never merged. owned: the keys whose values are not shared with `base`."""

    __slots__ = ("owned",)

    def __init__(self, base: Mapping[bytes, Any]) -> None:
        super().__init__(cast(dict[bytes, Any], base))
        self.readers = 1
        self.owned: set[bytes] = set()


class _DatabaseView(Database):
    __slots__ = ()

    def __init__(self, keyspace: Keyspace, original: Database) -> None:
        super().__init__(keyspace, original.number)
        self.values = _Layer(original.values)
        self.expires = _Layer(original.expires)
        self.overdue = original.overdue

    def update_has_observers(self) -> None:
        """Every write has to call `_preserve`."""
        self.has_observers = True

    def use_tables(self) -> None:
        """The layers have to stay."""

    def _preserve(self, key: bytes, *, is_change: bool = True) -> None:  # noqa: ARG002
        values = self.values
        if not isinstance(values, _Layer) or key in values.owned:  # a flush removes the layer
            return
        values.owned.add(key)
        value = values.get(key)
        if value is not None and not isinstance(value, bytes):
            values[key] = value.copy()
        if key in self.expires:
            self.deadlines.put(self.expires[key], key)
