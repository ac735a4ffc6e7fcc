"""Releases ended watches from the replicated table (`redis/engine/watches.py`), where they would evict live ones.

A transaction that writes releases its watches itself. This part collects the others: after UNWATCH, DISCARD, RESET, a
disconnect, or a transaction that only reads or is refused. It releases them in batches, each an EXEC without commands,
for which no client waits.

A transaction also leaves its watches to this part if the keys are watched again and again. The next WATCH takes them
out of the batch, and needs only a new stamp, which the leader gives without a log entry (REWATCH).

A batch is never retried. A watch that is released twice would abort another client's transaction, whereas one that is
not released only stays until it times out.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from typing import Final, Protocol

from raftkv.commands.command import WRITE, Kind
from raftkv.frontend.part import FrontendPart
from raftkv.group.request import INTERNAL, NOBODY, Request
from raftkv.machine.envelope import Envelope
from raftkv.machine.interface import IN_DATABASE_0
from raftkv.machine.internal_commands import WatchStamp, exec_command, watch_command
from raftkv.redis.engine.versions import KEPT_WATCHES_SINCE
from raftkv.runtime.member import Member

BATCH_KEYS: Final = 128
BATCH_BYTES: Final = 128 * 1024
"""A member holds back less than 1% of the table's capacity."""

IDLE_MS: Final = 1000
"""After this long without a WATCH, the batch is released, because any watch slows down writes."""


class WatchingClient(Protocol):
    def unwatch(self) -> None: ...


class EndedWatches(FrontendPart[WatchingClient]):
    def __init__(self, member: Member) -> None:
        super().__init__(member)
        self._batch: list[WatchStamp] = []
        self._batch_bytes = 0
        self._recent: dict[int, bool] = {}
        """The hash of each (database, key) that was watched lately, oldest first -> whether this was a repeat."""

        self._idle_since_ms: int | None = None

    def begin_watch(self, database: int, keys: list[bytes]) -> tuple[list[bytes], list[WatchStamp]]:
        """Return the internal command for a WATCH, and the ended watches that it may reuse. The caller owns these."""
        self._idle_since_ms = None
        if not self._note_recent(database, keys) or not self._can_keep:
            return watch_command(keys), []
        newest = {key: stamp for number, key, stamp in self._batch if number == database}
        if not all(key in newest for key in keys):
            return Envelope(watch_command(keys), held_stamp=0).encode(), []
        reused = [(database, key, newest[key]) for key in keys]
        for each in reused:
            self._batch.remove(each)
        self._batch_bytes -= sum(map(len, keys))
        return Envelope(watch_command(keys), held_stamp=min(newest[key] for key in keys)).encode(), reused

    def _note_recent(self, database: int, keys: list[bytes]) -> bool:
        """Return whether all of these keys were watched lately."""
        if len(keys) >= BATCH_KEYS:
            return False
        recent = self._recent
        hashes = [hash((database, key)) for key in keys]
        is_repeat = all(each in recent for each in hashes)
        for each in hashes:
            recent.pop(each, None)
            recent[each] = is_repeat
        while len(recent) > BATCH_KEYS:
            del recent[next(iter(recent))]
        return is_repeat

    def on_tick(self, now_ms: int) -> bool:
        if self._idle_since_ms is None:
            self._idle_since_ms = now_ms
        elif now_ms - self._idle_since_ms >= IDLE_MS:
            self._recent.clear()
            if self._batch:
                self._submit_batch()
        return False

    def on_closed(self, client: WatchingClient) -> None:
        client.unwatch()

    def should_release(self, kind: Kind, watched: list[WatchStamp]) -> bool:
        """Whether a transaction should keep its watches, and leave their release to this part.

        It does if they may be reused, or if nobody would know which are released: a read may or may not go through the
        log, and a cross-shard transaction that aborts does not reach all groups.
        """
        if not self._can_keep:
            return False
        if any(self._recent.get(hash((database, key))) for database, key, _ in watched):
            return True
        return kind is not WRITE or len({self._group_of(database, key) for database, key, _ in watched}) > 1

    @property
    def _can_keep(self) -> bool:
        replica = self.member.replica
        return replica.machine_view.can_have_groups and replica.groups.all_have_version(KEPT_WATCHES_SINCE)

    def _group_of(self, database: int, key: bytes) -> int:
        return self.member.replica.groups.owner_of(database).group_of(key)

    def release(self, watched: Iterable[WatchStamp]) -> None:
        for database, key, stamp in watched:
            self._batch.append((database, key, stamp))
            self._batch_bytes += len(key)
            if len(self._batch) >= BATCH_KEYS or self._batch_bytes >= BATCH_BYTES:
                self._submit_batch()

    def _submit_batch(self) -> None:
        """Each database and group gets its own command, so that none needs two-phase commit."""
        replica = self.member.replica
        by_owner = defaultdict[tuple[int, int], list[WatchStamp]](list)
        for database, key, stamp in self._batch:
            by_owner[database, self._group_of(database, key)].append((database, key, stamp))
        self._batch = []
        self._batch_bytes = 0
        for watched in by_owner.values():
            argv = exec_command([], {}, watched)
            replica.router.submit(Request(WRITE, [argv], IN_DATABASE_0, len(argv[1]), NOBODY, INTERNAL))
