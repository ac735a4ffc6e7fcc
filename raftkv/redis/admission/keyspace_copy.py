"""A lazy copy of the keyspace, for dry runs.

It has no watches, listeners or statistics, so a dry run leaves no trace. It copies a collection when a write first
fetches it, which is also when a snapshot preserves it.
"""

from collections.abc import Mapping
from copy import copy
from functools import partial
from math import inf
from typing import Any, Final, cast

from raftkv.commands.replies import Reply
from raftkv.machine.interface import Context
from raftkv.redis.admission.calls import QueuedCall
from raftkv.redis.copies.effects import apply_effects
from raftkv.redis.engine.database import Database, Keyspace
from raftkv.redis.engine.limits import Budget
from raftkv.redis.engine.notifier import Notifier
from raftkv.redis.engine.overlay import Layer
from raftkv.redis.engine.values import Collection, Stored, type_name
from raftkv.redis.handlers.costs import spending
from raftkv.redis.sharing import Libraries
from raftkv.redis.types.dict_collection import DictCollection
from raftkv.redis.types.set.expiring import ExpiringSet

COPIED_MEMBERS_MAX: Final = 1024


def is_slow_to_copy(value: Stored | None) -> bool:
    """The copies of other types share most of their memory with the original."""
    return value is not None and type_name(value) in ("hash", "set", "zset") and len(value) > COPIED_MEMBERS_MAX


def _run(db: Database, argv: list[bytes]) -> Reply:
    spec = db.keyspace.registry.commands[argv[0].lower()]
    return spending(spec, spec.handler)(db, argv)


class KeyspaceCopy(Keyspace):
    """The keyspace of a dry run, whose writes leave the original unchanged.

    edits_in_place: whether the running command may change a collection, instead of reading or replacing it.
    """

    __slots__ = ("_original", "edits_in_place")

    def __init__(self, original: Keyspace) -> None:
        super().__init__(0, original.registry)
        self._original = original
        self.edits_in_place = True
        self.entry = Context(index=0, term=0, time_ms=original.log_time_ms, seed=0, version=original.version)
        self.is_scripting = True  # as in a script, reads must cost the same on all members
        self.log_time_ms = self.clock_ms = original.log_time_ms
        self.date_ahead_ms, self.date_lag_ms = original.date_ahead_ms, original.date_lag_ms
        self.dates, self.stopped_clocks = original.dates, original.stopped_clocks
        self.cluster_version = original.cluster_version
        self.thresholds = original.thresholds
        self.extension_settings = original.extension_settings
        self.group = original.group
        self.elsewhere = original.elsewhere
        self.sharded = original.sharded
        self.host, self.finished_scripts = original.host, original.finished_scripts
        self.subscribers = original.subscribers
        self.databases = [_DatabaseView(self, each) for each in original.databases]
        self.with_hidden = [*self.databases, self.hidden]

    def execute(self, call: QueuedCall) -> None:
        """Execute a command, whose cost is added to `budget`."""
        db = self.databases[call.database]
        self.edits_in_place = call.edits_in_place
        try:
            if call.spec is None:
                apply_effects(db, call.argv[1], partial(_run, db))
            else:
                _run(db, call.argv)
        except Exception as error:
            self.contain(call.argv, error)

    def close(self) -> None:
        self.databases = self.with_hidden = []  # a reference cycle

    def merge_later(self, collection: Collection) -> None:
        """A read may freeze a collection that the copy shares with the original."""
        if not (isinstance(collection, DictCollection) and type(collection.members) is Layer):
            self._original.merge_later(collection)


class CommitCopy(KeyspaceCopy):
    """A copy that executes whole transactions with their scripts, as the commit of a cross-shard transaction does.
    `libraries`: those of the commit. None: the present ones."""

    __slots__ = ()

    def __init__(self, original: Keyspace, libraries: Libraries | None) -> None:
        super().__init__(original)
        assert self.entry is not None
        assert original.entry is not None
        self.entry.index = original.entry.index
        self.is_scripting, self.is_committing = False, True
        self.budget = self.entry_budget = Budget(inf)
        self.script_time_us = original.script_time_us
        self.meter.on_script_progress = original.meter.on_script_progress
        self.meter.run_read = original.meter.run_read
        scripts = self.scripts = copy(original.scripts)
        scripts.evaled, scripts.unconfirmed = dict(scripts.evaled), {}
        scripts.loaded = cast(dict[bytes, bytes], Layer(scripts.loaded))
        scripts.libraries, scripts.functions = libraries or (scripts.libraries, scripts.functions)
        self.stream_setting, self.stream_database = original.stream_setting, original.stream_database
        if self.stream_setting.text:  # its entries take steps of a script
            self.notifier = Notifier("", lambda _channel, _message: None)
            self.notifier.unrecorded = []

    @property
    def can_undo(self) -> bool:
        return True


class _Layer(Layer[Any]):
    """The values of a database in a dry run.

    fetched: the keys that a write has used. owned: those whose values are not shared with `base`.
    """

    __slots__ = ("fetched", "owned")

    def __init__(self, base: Mapping[bytes, Any]) -> None:
        super().__init__(base)
        self.fetched: set[bytes] = set()
        self.owned: set[bytes] = set()


class _DatabaseView(Database):
    __slots__ = ()

    def __init__(self, keyspace: Keyspace, original: Database) -> None:
        super().__init__(keyspace, original.number)
        self.values = _Layer(original.values)
        self.expires = _Layer(original.expires)
        self.overdue = original.overdue
        if original.protected.members:
            self.protected = original.protected.layered_copy()

    def update_has_observers(self) -> None:
        """Every write has to call `_preserve`."""
        self.has_observers = True

    def use_tables(self) -> None:
        """The layers have to stay."""

    def _preserve(self, key: bytes, *, is_change: bool = True) -> None:  # noqa: ARG002
        values = self.values
        if not isinstance(values, _Layer) or key in values.owned:  # a flush removes the layer
            return
        if key not in values.fetched and key in self.expires:
            self.deadlines.put(self.expires[key], key)
        values.fetched.add(key)
        value = values.get(key)
        loses_members = self.overdue and type(value) is ExpiringSet  # see `remove_expired_members`
        if is_slow_to_copy(value) and not (loses_members or cast(KeyspaceCopy, self.keyspace).edits_in_place):
            return
        values.owned.add(key)
        if isinstance(value, DictCollection) and is_slow_to_copy(value):
            values[key] = value.layered_copy()
        elif value is not None and not isinstance(value, bytes):
            values[key] = value.copy()
