"""Executes the internal read QUERYVIEW: one slice of a query. `messages.py` has the protocol."""

from typing import Final

import msgspec

from raftkv.commands.failures import VIEW_TOO_LARGE
from raftkv.commands.refusals import Refused
from raftkv.commands.replies import Reply, printable
from raftkv.redis.engine.database import Database
from raftkv.redis.engine.locks import EVERYTHING
from raftkv.redis.extensions.views.keeper import ViewKeeper, ViewSlot
from raftkv.redis.extensions.views.live import HasTime, LiveView, OpenQuery, owner_version_of
from raftkv.redis.extensions.views.messages import QueryState, ShardAnswer, ShardProgress, ViewQuery, decode_query
from raftkv.redis.extensions.views.transfer import ResultTransfer

SLICE_NS: Final = 8_000_000
ROUND_NS: Final = 30_000_000
"""The time for one query, and for all queries of a read round together with the updates that they wait for."""

ACTIVE_MS: Final = 500
"""A query that nobody has asked for since then may be abandoned, so others do not wait for it."""

_Outcome = bytes | ShardAnswer | QueryState


class ViewQueries:
    def __init__(self, keeper: ViewKeeper) -> None:
        self._keeper = keeper
        self._round: object = None
        self._round_has_time: HasTime = lambda: True
        self._has_run = False
        """Whether a query has used up a full slice in this round."""

        self._built_in: object = None
        """The last round in which a query has spent a slice on a build. The others go on to another member or view."""

    def execute(self, db: Database, argv: list[bytes]) -> Reply:
        keyspace, query = db.keyspace, decode_query(argv[1])
        owner_version = owner_version_of(db)
        known = query.progress.get(keyspace.group)
        if known is not None and known.state == "done" and known.owner_version == owner_version:
            return msgspec.msgpack.encode(ShardAnswer(keyspace.group, known))
        prepared = [
            each for each, number in keyspace.prepared_writes.items() if number in (db.number, EVERYTHING.database)
        ]
        transactions = [each for each in (prepared if known is None else known.transactions) if each in prepared]
        must_wait = bool(transactions) or db.overdue
        outcome = "waiting" if must_wait else self._advance(db, query)
        if isinstance(outcome, bytes):
            answer = ShardAnswer(keyspace.group, ShardProgress(owner_version, [], "done"), outcome)
        elif isinstance(outcome, ShardAnswer):
            answer = outcome
        else:
            received = (0, 0) if known is None else (known.parts_sent, known.parts_digest)
            answer = ShardAnswer(keyspace.group, ShardProgress(owner_version, transactions, outcome, *received))
        return msgspec.msgpack.encode(answer)

    def _advance(self, db: Database, query: ViewQuery) -> _Outcome:
        keeper = self._keeper
        if db.keyspace.budget is not self._round:  # each round has its own
            self._round, self._round_has_time, self._has_run = db.keyspace.budget, keeper.timer(ROUND_NS), False
        elif not self._round_has_time():
            return "running"
        slot = keeper.slot_of(db, query.view)
        progress = 0.0 if slot.live is None else slot.live.reader.progress
        if query.accepts_predecessor:
            slot = self._predecessor_for(db, slot, query) or slot
        is_loaded = slot.live is not None and not slot.live.is_loading
        helps_to_build = query.accepts_predecessor or not slot.is_opened  # otherwise it will try other members first
        if is_loaded:
            keeper.advance(slot, self._round_has_time)
        elif helps_to_build and self._built_in is not self._round:
            self._built_in = self._round
            keeper.advance(slot, keeper.timer(SLICE_NS))
        if slot.stopped is not None:
            if query.is_partial:
                return self._run_slice(db, slot.stopped, query)
            if query.tries_others:
                return "loading"
            raise Refused(VIEW_TOO_LARGE.format(name=printable(query.view.name)))
        if slot.retry_ms > keeper.now_ms:
            raise _failed(query)
        if (live := slot.live) is None:
            if slot.is_opened:
                raise Refused(f"ERR the catalog entry '{printable(query.view.name)}' has no view")
            return "loading"
        if live.is_filled:
            live.reader.progress = 1.0 if slot.id == query.view else progress
        may_run = live.is_current or (query.is_partial and slot.is_new and live.is_loading and not live.is_updating)
        if may_run:
            return self._run_slice(db, live, query)
        return "loading" if live.is_loading else "running"

    def _predecessor_for(self, db: Database, slot: ViewSlot, query: ViewQuery) -> ViewSlot | None:
        old = self._keeper.predecessor_of(slot)
        with db.keyspace.meter.contained(f"a query of the extension {query.view.extension}"):
            if old and old.live and old.live.view.can_answer_for(query.view.definition, query.request):
                return old
        return None

    def _run_slice(self, db: Database, live: LiveView, query: ViewQuery) -> _Outcome:
        name = query.client, query.request
        if name not in live.queries and not query.is_partial and self._must_queue(live):
            return "waiting"
        refusal = None
        with db.keyspace.meter.contained(f"a query of the extension {query.view.extension}"):
            try:
                running = self._resumed(db, live, query)
                outcome = self._compute(running) if running.transfer is None else "running"
            except Refused as refused:
                refusal = refused.reply
            else:
                if running.transfer is not None:
                    outcome = _next_parts(db, running.transfer)
                if outcome == "running" or (running.transfer is not None and running.transfer.parts):
                    live.queries[name] = running
                return outcome
        raise _failed(query) if refusal is None else Refused(refusal)

    def _must_queue(self, live: LiveView) -> bool:
        """Queries share one thread, so running more at once would only make them fail for lack of memory."""
        recent_ms = self._keeper.now_ms - ACTIVE_MS
        return any(each.asked_ms >= recent_ms for each in live.queries.values()) and self._keeper.memory.is_scarce()

    def _resumed(self, db: Database, live: LiveView, query: ViewQuery) -> OpenQuery:
        """Start again after a handover, because the query may have seen keys that another shard now reports, too."""
        running = live.queries.pop((query.client, query.request), None)
        version, known = owner_version_of(db), query.progress.get(db.keyspace.group)
        is_interrupted = running is not None and running.owner_version != version
        if running is None or is_interrupted or _has_lost_parts(running.transfer, known):
            return OpenQuery(live.view.query(query.request), self._keeper.now_ms, version, is_interrupted)
        running.asked_ms = self._keeper.now_ms
        return running

    def _compute(self, running: OpenQuery) -> _Outcome:
        """Run a query for one slice. Only the first unfinished query of a round gets a full slice, so that short ones
        need not wait for long."""
        has_time = self._keeper.timer(SLICE_NS // 8 if self._has_run else SLICE_NS)
        try:
            next(running.steps)
            while has_time():
                next(running.steps)
        except StopIteration as end:
            if type(end.value) is bytes:
                return end.value
            if type(end.value) is not list or not {bytes}.issuperset(map(type, end.value)):
                raise TypeError("View.query must return bytes, or a list of bytes") from None
            running.transfer = ResultTransfer(end.value or [b""], self._keeper.memory)
        self._has_run = True
        return "running"


def _has_lost_parts(transfer: ResultTransfer | None, known: ShardProgress | None) -> bool:
    return transfer is not None and (known is None or known.parts_digest != transfer.digest)


def _next_parts(db: Database, transfer: ResultTransfer) -> ShardAnswer:
    parts = transfer.take()
    state: QueryState = "running" if transfer.parts else "done"
    progress = ShardProgress(owner_version_of(db), [], state, transfer.sent, transfer.digest)
    return ShardAnswer(db.keyspace.group, progress, parts=parts)


def _failed(query: ViewQuery) -> Refused:
    return Refused(
        f"ERR internal error in the view '{printable(query.view.name)}' of the extension {query.view.extension!r}."
        " The log of the member that has executed the query has the details"
    )
