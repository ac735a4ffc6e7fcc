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

HasTime = Callable[[], bool]


class OpenQuery(NamedTuple):
    steps: Steps[bytes]
    asked_ms: int


class LiveView:
    def __init__(self, view: View, db: Database, reader: KeyReader) -> None:
        self.view = view
        self.prefixes = tuple(view.prefixes)
        self.backlog: OrderedDict[bytes, None] = OrderedDict()
        """Keys that may have changed, the oldest first."""

        self.queries: dict[tuple[str, bytes], OpenQuery] = {}
        """By client and request."""

        self.is_filled = False
        self.is_updating = False
        """Whether a long update has yielded."""

        self.needs_maintenance = False
        self._steps: Iterator[None] | None = self._fill(db, reader)

    @property
    def is_current(self) -> bool:
        return self._steps is None and not self.backlog

    def catch_up(self, has_time: HasTime) -> None:
        """Take at least one step, unless the view is current. Raises what the view raises."""
        while not self.is_current:
            self.needs_maintenance = True
            self._steps = self._steps or self._update_backlog()
            for _ in self._steps:
                if not has_time():
                    return
            self._steps = None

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
                    if (steps := self.view.update(key)) is not None:
                        yield from self._finish_update(steps)
                    yield
            yield from self._update_backlog()
            yield
        reader.progress, self.is_filled = 1.0, True

    def _update_backlog(self) -> Iterator[None]:
        for position in range(len(self.backlog)):
            if position:
                yield
            key, _ = self.backlog.popitem(last=False)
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
