"""One view of a member, with the keys that it has yet to see and its unfinished queries."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Iterator
from itertools import islice
from typing import Final, NamedTuple

from raftkv.redis.engine.database import Database
from raftkv.redis.extensions.views.interface import KeyReader, Steps, View

PAGE_KEYS: Final = 256
"""While a view is filled, this many existing keys alternate with the backlog."""

MOVED_KEYS_MIN: Final = 1024
"""Writes wait for a smaller handover. That paces a move of many portions, so that queries can run between them."""

HasTime = Callable[[], bool]


class OpenQuery(NamedTuple):
    steps: Steps[bytes]
    asked_ms: int


def owner_version_of(db: Database) -> int:
    """A number that changes when keys move to or from this shard."""
    owner = db.keyspace.spread.get(db.number)
    return -1 if owner is None else owner.version


class LiveView:
    def __init__(self, view: View, db: Database, reader: KeyReader) -> None:
        self.view = view
        self.reader = reader
        self.prefixes = tuple(view.prefixes)
        self.backlog: OrderedDict[bytes, None] = OrderedDict()
        """Keys that may have changed, the oldest first."""

        self.moved: OrderedDict[bytes, None] = OrderedDict()
        """The keys of a large handover between shards. Queries wait for them, but writes do not."""

        self.queries: dict[tuple[str, bytes], OpenQuery] = {}
        """By client and request."""

        self.is_filled = False
        self.is_updating = False
        """Whether a long update has yielded."""

        self.needs_maintenance = False
        self.has_keys = False
        self._db = db
        self._owner_version = owner_version_of(db)
        self._steps: Iterator[None] | None = self._fill(db, reader)

    @property
    def is_current(self) -> bool:
        return self._steps is None and not self.backlog and not self.moved

    @property
    def is_loading(self) -> bool:
        return not self.is_filled or bool(self.moved)

    def catch_up(self, has_time: HasTime) -> None:
        """Take at least one step, unless the view is current. Raises what the view raises."""
        self._set_moved_keys_aside()
        while not self.is_current:
            self.needs_maintenance = True
            self._steps = self._steps or self._update_changed()
            for _ in self._steps:
                if not has_time():
                    return
            self._steps = None

    def _set_moved_keys_aside(self) -> None:
        version = owner_version_of(self._db)
        if version != self._owner_version and len(self.backlog) >= MOVED_KEYS_MIN and not self.moved:
            self.moved, self.backlog = self.backlog, self.moved
        self._owner_version = version

    def maintain(self, has_time: HasTime) -> None:
        while self.needs_maintenance and not self.is_updating:
            self.needs_maintenance = self.view.maintain()
            if not has_time():
                return

    def _fill(self, db: Database, reader: KeyReader) -> Iterator[None]:
        names, total, seen = db.key_names(), len(db.values), 0
        while page := list(islice(names, PAGE_KEYS)):
            reader.progress = seen / total
            seen += len(page)
            for key in page:
                if key.startswith(self.prefixes):
                    self.has_keys = True
                    if (steps := self.view.update(key)) is not None:
                        yield from self._finish_update(steps)
                    yield
            yield from self._update_changed()
            yield
        reader.progress, self.is_filled = 1.0, True

    def _update_changed(self) -> Iterator[None]:
        """Written and moved keys take turns."""
        for position in range(max(len(self.backlog), len(self.moved))):
            if position:
                yield
            for keys in (self.backlog, self.moved):
                if not keys:
                    continue
                key, _ = keys.popitem(last=False)
                if (steps := self.view.update(key)) is not None:
                    yield from self._finish_update(steps)

    def _finish_update(self, steps: Steps[None]) -> Iterator[None]:
        self.is_updating = True
        yield from steps
        self.is_updating = False

    def forget_queries(self, before_ms: int) -> None:
        self.queries = {name: each for name, each in self.queries.items() if each.asked_ms >= before_ms}

    def closing(self) -> Iterator[None]:
        self._steps = None
        self.queries.clear()
        yield from self.view.close() or ()
