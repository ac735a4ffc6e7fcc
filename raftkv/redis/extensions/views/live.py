"""One view of a member, with the keys that it has yet to see and its unfinished queries."""

from collections import OrderedDict, deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import islice
from typing import Final

from raftkv.redis.engine.database import Database
from raftkv.redis.extensions.views.interface import KeyReader, Steps, View
from raftkv.redis.extensions.views.transfer import ResultTransfer

PAGE_KEYS: Final = 256
"""While a view is filled, this many existing keys alternate with the backlog."""

MOVED_KEYS_MAX: Final = 1024
"""With more moved keys to see, a view counts as loading."""

HasTime = Callable[[], bool]


@dataclass
class OpenQuery:
    """A query that has begun, and that later reads continue.

    owner_version: when its steps began. is_restarted: a handover has interrupted it before.
    """

    steps: Steps[bytes | list[bytes]]
    asked_ms: int
    owner_version: int
    is_restarted: bool
    transfer: ResultTransfer | None = None


def owner_version_of(db: Database) -> int:
    """A number that changes when keys move to or from this shard."""
    owner = db.keyspace.sharded.get(db.number)
    return -1 if owner is None else owner.version


class LiveView:
    def __init__(self, view: View, db: Database, reader: KeyReader) -> None:
        self.view = view
        self.reader = reader
        self.prefixes = tuple(view.prefixes)
        self.backlog: OrderedDict[bytes, None] = OrderedDict()
        """Keys that may have changed, the oldest first."""

        self.moved: deque[bytes] = deque()
        """Keys that have moved between shards, with any prefix. Queries wait for them, but writes do not."""

        self.queries: dict[tuple[str, bytes], OpenQuery] = {}
        """By client and request."""

        self.is_filled = False
        self.is_updating = False
        """Whether a long update has yielded."""

        self.needs_maintenance = False
        self.has_keys = False
        self._db = db
        self._steps: Iterator[None] | None = self._fill(db, reader)

    @property
    def is_current(self) -> bool:
        return self._steps is None and not self.backlog and not self.moved

    @property
    def is_loading(self) -> bool:
        return not self.is_filled or len(self.moved) > MOVED_KEYS_MAX

    @property
    def awaits_pause(self) -> bool:
        """Whether queries could only finish if the next handover waits."""
        if self.is_loading:
            return False
        version = owner_version_of(self._db)
        is_interrupted = any(each.is_restarted or each.owner_version != version for each in self.queries.values())
        return is_interrupted or bool(self.moved)

    def catch_up(self, has_time: HasTime) -> None:
        """Take at least one step, unless the view is current. Raises what the view raises."""
        while not self.is_current:
            self.needs_maintenance = True
            self._steps = self._steps or self._update_changed()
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
            if self.backlog:
                key, _ = self.backlog.popitem(last=False)
                if (steps := self.view.update(key)) is not None:
                    yield from self._finish_update(steps)
            if self.moved:
                key = self.moved.popleft()
                if key.startswith(self.prefixes) and (steps := self.view.update(key)) is not None:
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
