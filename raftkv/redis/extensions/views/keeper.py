"""Decides which views a member has, tells them of changed keys, and runs their background work.

A view exists while it is in its database's catalog or is queried, and for LINGER_MS afterwards. When a definition
changes, the old view can stay as the *predecessor* of the new one until that is built.
"""

from collections import deque
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Final

from msgspec.structs import replace

from raftkv.machine.extensions import ActiveVersions, ViewBuilds, Views, ViewTimer
from raftkv.redis.engine.catalog import Catalog
from raftkv.redis.engine.database import Database, Keyspace
from raftkv.redis.extensions.client_handle import ClientHandle
from raftkv.redis.extensions.procedure_host import ProcedureHost
from raftkv.redis.extensions.value_types import ValueType
from raftkv.redis.extensions.views.interface import KeyReader, Steps, ViewFactory
from raftkv.redis.extensions.views.live import HasTime, LiveView
from raftkv.redis.extensions.views.messages import ViewId

WORK_NS: Final = 4_000_000
"""The time for updates in one turn. Maintenance gets as much, so that it keeps up with steady writes."""

BACKLOG_KEYS_MAX: Final = 64
"""The leader delays writes while the views have more changed keys to see."""

LINGER_MS: Final = 5000
"""Some clients drop and create their index at each start. An abandoned query is kept for as long."""

MOVE_PAUSE_MS_MAX: Final = 2000
"""How long views may delay the next portion of a move."""

RETRY_MS_MAX: Final = 60_000


@dataclass(eq=False)
class ViewSlot:
    """The state of one view on this member.

    live: None until it is opened, after a failure, and if the catalog entry has no view.
    stopped: after a build that did not fit into memory, an empty view that answers partial queries.
    is_new: whether its catalog entry has just been made, so that no client can have seen the whole view.
    room_bytes: the room for views when the build began. After it has stopped, the room that the next one waits for.
    """

    id: ViewId
    database: _DatabaseViews
    wanted_ms: int
    is_new: bool
    live: LiveView | None = None
    is_opened: bool = False
    failures: int = 0
    retry_ms: int = 0
    stopped: LiveView | None = None
    room_bytes: float = 0


_PrefixTables = dict[int, dict[bytes, list[tuple[ViewSlot, LiveView]]]]
"""Length -> prefix -> its views. So a write does not visit every view."""


class _DatabaseViews:
    """The views of one database, until all its keys are replaced."""

    def __init__(self, db: Database, on_backlog: Callable[[ViewSlot], None]) -> None:
        self.db = db
        self.slots: dict[ViewId, ViewSlot] = {}
        self.changes = 0
        """Counts changes of the views' keys, and finished builds."""

        self._on_backlog = on_backlog
        self._by_prefix: _PrefixTables | None = None
        self._pause_end_ms: int | None = 0
        db.observe(self._on_change, self._on_handover)

    @property
    def is_valid(self) -> bool:
        return self.db.on_change == self._on_change

    def set_view(self, slot: ViewSlot, live: LiveView | None) -> None:
        slot.live, self._by_prefix = live, None

    def _on_change(self, key: bytes) -> None:
        """Add a changed key to the backlog of each view that covers it. This runs inside a log entry, for each change,
        so it calls no code of an extension."""
        if self._by_prefix is None:
            self._by_prefix = self._prefix_tables()
        for length, table in self._by_prefix.items():
            for slot, live in table.get(key[:length], ()):
                if not live.backlog:
                    self._on_backlog(slot)
                live.backlog[key] = None
                self.changes += 1

    def _on_handover(self, keys: list[bytes]) -> None:
        self._pause_end_ms = None
        self.changes += 1
        for slot in self.slots.values():
            if slot.live is not None:
                slot.live.moved.extend(keys)
                self._on_backlog(slot)

    def delays_move(self, now_ms: int) -> bool:
        if self._pause_end_ms is None:
            self._pause_end_ms = now_ms + MOVE_PAUSE_MS_MAX
        return now_ms < self._pause_end_ms and any(slot.live and slot.live.awaits_pause for slot in self.slots.values())

    def _prefix_tables(self) -> _PrefixTables:
        tables: _PrefixTables = {}
        for slot in self.slots.values():
            if (live := slot.live) is not None:
                for prefix in live.prefixes:
                    tables.setdefault(len(prefix), {}).setdefault(prefix, []).append((slot, live))
        return tables


class ViewKeeper(Views):
    """The views of all databases on this member.

    factories: by extension and version. types: those of all extensions.
    """

    def __init__(
        self,
        keyspace: Callable[[], Keyspace],
        active: Callable[[], ActiveVersions],
        factories: Mapping[tuple[str, int], ViewFactory],
        types: Mapping[type, ValueType],
    ) -> None:
        super().__init__()
        self._active = active
        self.now_ms = 0
        self._keyspace = keyspace
        self._factories = factories
        self._types = types
        self._databases: dict[int, _DatabaseViews] = {}
        self._busy: dict[ViewSlot, None] = {}
        """Views with updates or maintenance to do. They take turns."""

        self._loading: dict[ViewSlot, None] = {}
        """Views to open and fill. They go one at a time, because each holds a list of all keys meanwhile."""

        self._closing: deque[tuple[Iterator[None], int]] = deque()
        """The steps that free a view, and its size."""

        self._followed: list[object] = []
        """`_contents_of` each database at the last tick, if the member had its catalogs then."""

    # ---- which views exist

    def on_tick(self, now_ms: int) -> None:
        self.now_ms = now_ms
        keyspace = self._keyspace()
        for db in keyspace.databases:
            if db.catalog.entries or db.number in keyspace.catalog_copies or db.number in self._databases:
                self._follow_catalog(db)
        if self.has_catalogs():
            self._followed = [*map(_contents_of, keyspace.databases)]

    def _follow_catalog(self, db: Database) -> None:
        catalog = db.keyspace.catalog_copies.get(db.number, db.catalog)
        wanted = {(each.extension, each.name): self.slot_of(db, each) for each in self._ids_in(catalog)}
        if (views := self._databases.get(db.number)) is None:
            return
        expired_ms = self.now_ms - LINGER_MS
        for slot in list(views.slots.values()):
            if slot.live is not None:
                slot.live.forget_queries(expired_ms)
            current = wanted.get((slot.id.extension, slot.id.name), slot)
            is_replaced = current is not slot
            if is_replaced and self.predecessor_of(current) is slot:
                slot.wanted_ms = self.now_ms
                continue
            is_queried = slot.live is not None and bool(slot.live.queries)
            if slot.wanted_ms < expired_ms or (is_replaced and not is_queried):
                self._close(views.slots.pop(slot.id))
        if not (views.slots and views.is_valid):
            self._discard(views)

    def _ids_in(self, catalog: Catalog) -> Iterator[ViewId]:
        for extension, (version, _) in self._active().items():
            if (extension, version) in self._factories:
                yield from (ViewId(extension, version, *entry) for entry in catalog.of(extension).items())

    def slot_of(self, db: Database, view_id: ViewId) -> ViewSlot:
        """This view is wanted now."""
        if db.number in self._databases and not self._databases[db.number].is_valid:
            self._discard(self._databases[db.number])
        if (views := self._databases.get(db.number)) is None:
            views = self._databases[db.number] = _DatabaseViews(db, self._schedule)
        if (slot := views.slots.get(view_id)) is None:
            is_new = bool(self._followed) and self._followed[db.number] is _contents_of(db)
            slot = views.slots[view_id] = ViewSlot(view_id, views, self.now_ms, is_new)
        slot.wanted_ms = self.now_ms
        if not slot.is_opened and self._may_open(slot):
            self._loading[slot] = None
            self.wake()
        return slot

    def predecessor_of(self, slot: ViewSlot) -> ViewSlot | None:
        if slot not in self._loading:
            return None
        for old in reversed(slot.database.slots.values()):
            if old.id.name != slot.id.name or old.live is None or not old.live.is_filled:
                continue
            with self._keyspace().meter.contained(f"a view of the extension {slot.id.extension}"):
                if replace(old.id, definition=slot.id.definition) == slot.id and old.live.view.precedes(
                    slot.id.definition
                ):
                    return old
        return None

    def _may_open(self, slot: ViewSlot) -> bool:
        if slot.retry_ms > self.now_ms:
            return False
        return slot.stopped is None or self.memory.room_for_views() > slot.room_bytes

    def _discard(self, views: _DatabaseViews) -> None:
        del self._databases[views.db.number]
        views.db.observe(None)
        while views.slots:
            self._close(views.slots.popitem()[1])

    def _close(self, slot: ViewSlot) -> None:
        self._busy.pop(slot, None)
        self._loading.pop(slot, None)
        if (live := slot.live or slot.stopped) is not None:
            self._closing.append((live.closing(), self._size_of(slot)))
            self.wake()
        slot.database.set_view(slot, None)
        slot.is_opened = False
        slot.stopped = None

    # ---- their work

    def _schedule(self, slot: ViewSlot) -> None:
        self._busy[slot] = None
        self.wake()

    def timer(self, duration_ns: int) -> HasTime:
        clock = self._keyspace().meter.begin_long
        end_ns = clock() + duration_ns
        return lambda: clock() < end_ns

    def work(self) -> bool:
        has_time = self.timer(WORK_NS)
        for views in [each for each in self._databases.values() if not each.is_valid]:
            self._discard(views)
        if self._closing:
            self._free_some()
        for slot in dict.fromkeys([*self._busy, *self._loading]):
            self._busy.pop(slot, None)
            self.advance(slot, has_time, maintains=True)
            if not has_time():
                break
        return bool(self._busy or self._closing)

    def _free_some(self) -> None:
        """Take a step for each closed view, so that freeing keeps up with clients that create and drop many."""
        has_time = self.timer(WORK_NS)
        for _ in range(len(self._closing)):
            steps, size_bytes = self._closing.popleft()
            with self._keyspace().meter.contained("closing a view"):
                for _step in steps:
                    self._closing.appendleft((steps, size_bytes))
                    break
            if not has_time():
                break

    def advance(self, slot: ViewSlot, has_time: HasTime, *, maintains: bool = False) -> None:
        """Open a view and update it, as far as there is time. If it raises an exception, it is rebuilt: at once the
        first time, and then with exponential backoff."""
        if not self._may_open(slot):
            self._loading.pop(slot, None)
            return
        with self._keyspace().meter.contained(f"a view of the extension {slot.id.extension}"):
            if not slot.is_opened:
                self._open(slot)
            if (live := slot.live) is not None:
                live.catch_up(has_time)
                if not live.is_filled and live.has_keys and not self._make_room(slot):
                    self._stop_build(slot, live)
                    return
                if maintains:
                    live.maintain(self.timer(WORK_NS))
                if live.needs_maintenance or not live.is_current:
                    self._schedule(slot)
            if slot in self._loading and slot.is_opened and (live is None or live.is_filled):
                del self._loading[slot]
                slot.is_new = False
                slot.database.changes += 1
            return
        self._retry_later(slot)

    def _make_room(self, slot: ViewSlot) -> bool:
        """Return whether a build may go on. Its predecessor goes before the two would cause eviction."""
        room_bytes = self.memory.room_for_views()
        if room_bytes < 2 * self.memory.allowance_bytes and (old := self.predecessor_of(slot)) is not None:
            self._close(slot.database.slots.pop(old.id))
            slot.is_new = False
            return True
        return room_bytes >= 0

    def _stop_build(self, slot: ViewSlot, live: LiveView) -> None:
        """The next build needs clearly more room, unless this view was too small to have caused the shortage."""
        slot.room_bytes = max(0, min(1.25 * slot.room_bytes, 4 * self._size_of(slot)))
        self._retry_later(slot)
        slot.stopped = self._new_view(slot)
        if slot.stopped is not None:
            slot.stopped.reader.is_out_of_memory = True
            slot.stopped.reader.progress = live.reader.progress

    def _retry_later(self, slot: ViewSlot) -> None:
        self._close(slot)
        slot.retry_ms = self.now_ms + min(1000 * (2**slot.failures - 1), RETRY_MS_MAX)
        slot.failures += 1

    def _open(self, slot: ViewSlot) -> None:
        if not self.load_modules(self._factories[slot.id.extension, slot.id.version].imports):
            return
        if slot.stopped is not None:
            self._close(slot)
        self._loading[slot] = None
        slot.room_bytes = self.memory.room_for_views()
        slot.database.set_view(slot, self._new_view(slot))
        slot.is_opened = True

    def _new_view(self, slot: ViewSlot) -> LiveView | None:
        factory, db = self._factories[slot.id.extension, slot.id.version], slot.database.db
        reader = KeyReader(db, self._types, self.memory)
        view = factory.open(reader, slot.id.name, slot.id.definition)
        if view is None:
            return None
        if not all(type(prefix) is bytes for prefix in view.prefixes):
            raise TypeError(f"{type(view).__name__}.prefixes must be a tuple of bytes")
        return LiveView(view, db, reader)

    # ---- what the member asks

    @property
    def has_work(self) -> bool:
        return bool(self._busy or self._loading or self._closing)

    @property
    def is_behind(self) -> bool:
        return sum(len(slot.live.backlog) for slot in self._busy if slot.live is not None) > BACKLOG_KEYS_MAX

    def delays_move(self) -> bool:
        return any(views.delays_move(self.now_ms) for views in self._databases.values())

    def version(self, database: int) -> object:
        views, catalog = self._databases.get(database), self._keyspace().databases[database].catalog
        return catalog.digest, views and (views, views.is_valid, views.changes)

    def are_loaded(self) -> bool:
        self.on_tick(self.now_ms)
        return all(slot.failures for slot in self._loading)

    def timers(self) -> list[ViewTimer]:
        slots = (slot for slot in self._slots() if slot.live is not None and slot.live.view.on_timer is not None)
        return [ViewTimer(slot.database.db.number, partial(_run_timer, slot)) for slot in slots]

    def builds(self) -> ViewBuilds:
        progress = [0 if slot.live is None else slot.live.reader.progress for slot in self._loading]
        percent = int(100 * sum(progress) / len(progress)) if progress else 100
        return ViewBuilds(len(progress), percent, sum(slot.stopped is not None for slot in self._slots()))

    def size_bytes(self) -> int:
        return sum(self._size_of(slot) for slot in self._slots() if slot not in self._loading)

    def unfinished_bytes(self) -> int:
        return sum(map(self._size_of, self._loading)) + sum(size_bytes for _, size_bytes in self._closing)

    def _slots(self) -> Iterator[ViewSlot]:
        return (slot for views in self._databases.values() for slot in views.slots.values())

    def _size_of(self, slot: ViewSlot) -> int:
        with self._keyspace().meter.contained("the size of a view"):
            return 0 if slot.live is None else slot.live.view.size_bytes()
        return 0


def _contents_of(db: Database) -> object:
    """Return an object that is replaced when all keys are, as by a snapshot, SWAPDB or a move."""
    return db.expiring


def _run_timer(slot: ViewSlot, host: ProcedureHost) -> Steps[None]:
    """The view may have been closed while other timers ran."""
    if slot.live is not None and (on_timer := slot.live.view.on_timer) is not None:
        yield from on_timer(ClientHandle(host, slot.id.extension, slot.id.version, True))
