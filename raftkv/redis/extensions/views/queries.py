"""Executes the internal read QUERYVIEW: one slice of a query. `messages.py` has the protocol."""

from __future__ import annotations

from typing import Final

import msgspec

from raftkv.commands.refusals import Refused
from raftkv.commands.replies import Reply, printable
from raftkv.redis.engine.database import Database
from raftkv.redis.engine.locks import EVERYTHING
from raftkv.redis.extensions.views.keeper import ViewKeeper
from raftkv.redis.extensions.views.live import HasTime, LiveView, OpenQuery, owner_version_of
from raftkv.redis.extensions.views.messages import QueryState, ShardAnswer, ShardProgress, ViewQuery, decode_query

SLICE_NS: Final = 8_000_000
ROUND_NS: Final = 30_000_000
"""The time for one query, and for all queries of a read round together with the updates that they wait for."""


class ViewQueries:
    def __init__(self, keeper: ViewKeeper) -> None:
        self._keeper = keeper
        self._round: object = None
        self._round_has_time: HasTime = lambda: True
        self._has_run = False
        """Whether a query has used up a full slice in this round."""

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
        else:
            answer = ShardAnswer(keyspace.group, ShardProgress(owner_version, transactions, outcome))
        return msgspec.msgpack.encode(answer)

    def _advance(self, db: Database, query: ViewQuery) -> bytes | QueryState:
        keeper = self._keeper
        if db.keyspace.budget is not self._round:  # each round has its own
            self._round, self._round_has_time, self._has_run = db.keyspace.budget, keeper.timer(ROUND_NS), False
        elif not self._round_has_time():
            return "running"
        slot = keeper.slot_of(db, query.view)
        is_loaded = slot.live is not None and not slot.live.is_loading
        keeper.advance(slot, self._round_has_time if is_loaded else keeper.timer(SLICE_NS))
        if slot.stopped is not None:
            if query.is_partial:
                return self._run_slice(db, slot.stopped, query)
            raise Refused(
                f"OOM '{printable(query.view.name)}' was not built, because it does not fit into 'maxmemory'."
                " Drop it, delete keys, or raise the limit"
            )
        if slot.retry_ms > keeper.now_ms:
            raise _failed(query)
        if (live := slot.live) is None:
            if slot.is_opened:
                raise Refused(f"ERR the catalog entry '{printable(query.view.name)}' has no view")
            return "loading"
        may_run = live.is_current or (query.is_partial and live.is_loading and not live.is_updating)
        if may_run:
            return self._run_slice(db, live, query)
        return "loading" if live.is_loading else "running"

    def _run_slice(self, db: Database, live: LiveView, query: ViewQuery) -> bytes | QueryState:
        """Only the first unfinished query of a round gets a full slice, so that short ones need not wait for long."""
        name = query.client, query.request
        has_time = self._keeper.timer(SLICE_NS // 8 if self._has_run else SLICE_NS)
        refusal = None
        with db.keyspace.meter.contained(f"a query of the extension {query.view.extension}"):
            try:
                steps = live.queries.pop(name).steps if name in live.queries else live.view.query(query.request)
                next(steps)
                while has_time():
                    next(steps)
            except StopIteration as end:
                if type(end.value) is not bytes:
                    raise TypeError(f"{type(live.view).__name__}.query must return bytes") from None
                return end.value
            except Refused as refused:
                refusal = refused.reply
            else:
                live.queries[name], self._has_run = OpenQuery(steps, self._keeper.now_ms), True
                return "running"
        raise _failed(query) if refusal is None else Refused(refusal)


def _failed(query: ViewQuery) -> Refused:
    return Refused(
        f"ERR internal error in the view '{printable(query.view.name)}' of the extension {query.view.extension!r}."
        " The log of the member that has executed the query has the details"
    )
