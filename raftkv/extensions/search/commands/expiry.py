"""Drops a TEMPORARY index and its documents when no member has used it for its idle time.

Each member sees only its own searches and the writes of its shard. So a member that finds the index idle puts a random
mark into the catalog, and a member that has used the index deletes the mark. The index has expired when one mark has
stayed for the idle time. No two clocks are compared, and a restart or an error only postpones the expiry. A use can be
reported even above `maxmemory`, because it adds nothing. An FT command deletes the mark itself (`catalog.look_up`).

One member deletes the keys. It replaces the mark before each batch, and another member takes over if that stops. It
watches a batch before it replaces the mark, so a late UNLINK cannot delete what was written for a recreated index.
"""

from typing import Final

from raftkv import ClientHandle, Refused, Steps
from raftkv.extensions.search.commands.arguments import error
from raftkv.extensions.search.commands.catalog import EXPIRED, IDLE, NamedIndex, note_use, remove_index
from raftkv.extensions.search.commands.shards import find_matches
from raftkv.extensions.search.model import SearchRequest

REPORT_MS: Final = 3000
"""Members get this long to report a use in the last moment."""
TAKEOVER_MS: Final = 60_000
KEYS_PER_BATCH: Final = 1000

_CHECKS_PER_IDLE_TIME: Final = 20
_TURN_MS: Final = 500
_REST_MS: Final = 250
"""All indexes of a member share one turn for deleting, because its reports of uses wait meanwhile."""
_TURN_END: Final = "end of the turn for deleting"
"""A key of `ClientHandle.local`."""
_SEARCH_TIMEOUT_MS: Final = 5000


class IndexExpiry:
    def __init__(self, index: NamedIndex) -> None:
        self.is_used = False
        self._index = index
        self._idle_ms = 1000 * index.definition.idle_s
        self._mark: bytes | None = None
        self._check_ms = 0
        self._due_ms = 0
        """When to delete keys if the catalog still has `_mark`."""

    def advance(self, client: ClientHandle) -> Steps[None]:
        is_idle = not self.is_used
        try:
            if not is_idle:
                yield from self._report_use(client)
            if client.now_ms >= self._check_ms:
                yield from self._check_mark(client, is_idle)
            if self._mark is not None and client.now_ms >= self._due_ms:
                yield from self._take_turn(client)
        except Refused:
            self._mark = None

    def _report_use(self, client: ClientHandle) -> Steps[None]:
        self.is_used = False
        try:
            yield from client.change_catalog(lambda entries: note_use(entries, self._index.name))
        except Refused:
            self.is_used = True
            raise

    def _check_mark(self, client: ClientHandle, is_idle: bool) -> Steps[None]:
        self._check_ms = client.now_ms + min(self._idle_ms // _CHECKS_PER_IDLE_TIME, TAKEOVER_MS)
        entries = yield from client.catalog()
        mark = entries.get(self._index.mark_entry)
        if mark is None and is_idle:
            mark = yield from self._replace_mark(client, None, IDLE)
        if mark is not None and mark != self._mark:
            self._due_ms = client.now_ms + (self._idle_ms + REPORT_MS if mark.startswith(IDLE) else TAKEOVER_MS)
        self._mark = mark

    def _take_turn(self, client: ClientHandle) -> Steps[None]:
        end_ms = client.local.get(_TURN_END, client.now_ms + _TURN_MS)
        if client.now_ms >= end_ms:
            return
        try:
            yield from self._delete_some(client, end_ms)
        finally:
            client.local[_TURN_END] = end_ms
            client.expire_local(_TURN_END, _REST_MS)

    def _delete_some(self, client: ClientHandle, end_ms: int) -> Steps[None]:
        """The search comes first, so that no index expires while a shard cannot report its uses."""
        request = SearchRequest(query=b"*", count=KEYS_PER_BATCH, counts_as_use=False)
        while client.now_ms < end_ms:
            matches = yield from find_matches(client, self._index, request, _SEARCH_TIMEOUT_MS)
            keys = [hit.key for hits in matches.hits(KEYS_PER_BATCH) for hit in hits]
            if not (yield from client.delete_unchanged(keys, self._mark_expired(client))):
                return
            if matches.total <= KEYS_PER_BATCH:
                yield from client.change_catalog(self._drop)
                self._mark = None
                return

    def _mark_expired(self, client: ClientHandle) -> Steps[None]:
        self._mark = yield from self._replace_mark(client, self._mark, EXPIRED)

    def _replace_mark(self, client: ClientHandle, old: bytes | None, state: bytes) -> Steps[bytes]:
        new = state + client.random.randbytes(8)

        def replace(entries: dict[bytes, bytes]) -> None:
            self._check_unchanged(entries, old)
            entries[self._index.mark_entry] = new

        yield from client.change_catalog(replace)
        return new

    def _drop(self, entries: dict[bytes, bytes]) -> None:
        self._check_unchanged(entries, self._mark)
        remove_index(entries, self._index)

    def _check_unchanged(self, entries: dict[bytes, bytes], mark: bytes | None) -> None:
        if entries.get(self._index.entry) != self._index.encoded or entries.get(self._index.mark_entry) != mark:
            raise error("The index was used or changed meanwhile")
