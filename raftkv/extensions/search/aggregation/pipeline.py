"""Executes a plan: fetches the hits of all shards, makes rows of them, and passes those through the stages."""

from __future__ import annotations

from typing import Final

import raftkv
from raftkv.extensions.search.aggregation.cursors import Cursors, FinishedRows
from raftkv.extensions.search.aggregation.plan import Plan
from raftkv.extensions.search.aggregation.values import Memory, Row, loaded_number
from raftkv.extensions.search.commands.arguments import error, shown
from raftkv.extensions.search.commands.batches import Batches, Deadline
from raftkv.extensions.search.commands.catalog import NamedIndex
from raftkv.extensions.search.commands.options import check_field_list
from raftkv.extensions.search.commands.shards import Matches, find_matches
from raftkv.extensions.search.model import Hit, IndexDefinition, SearchRequest

_KEY: Final = b"__key"
_SCORE: Final = b"__score"
_BATCH_COST: Final = 1000
_HIT_COST: Final = 4


def aggregate(client: raftkv.ClientHandle, index: NamedIndex, query: bytes, plan: Plan) -> raftkv.Steps[object]:
    deadline = Deadline(client, plan.options.timeout_ms)
    source = _Source(plan, index.definition)
    matches = yield from find_matches(client, index, source.request(query), plan.options.timeout_ms)

    row_cost = source.cost + sum(stage.cost for stage in plan.stages)
    batch_size = max(_BATCH_COST // row_cost, 1)
    memory, output = Memory(), FinishedRows()
    rows = source.rows(matches, batch_size)
    for stage in plan.stages:
        rows = stage.run(rows, memory, batch_size)
    yield from deadline.consume(rows, lambda row: output.add(row, memory))
    output.total = plan.counter.total

    if not plan.has_cursor:
        return (yield from output.take(len(output.rows), client.resp3))
    cursors = Cursors(client, index)
    return (yield from cursors.read(cursors.open(output, plan.cursor_count, plan.cursor_idle_ms)))


class _Source:
    """Decides what the shards load, and which of these values are numbers."""

    def __init__(self, plan: Plan, definition: IndexDefinition) -> None:
        self._plan = plan
        self._definition = definition
        self._implicit = plan.implicit_properties()
        self._loaded = [*plan.loaded, *((name, name) for name in self._implicit)]
        check_field_list(self._loaded)
        self._key_names = [name for source, name in self._loaded if source == _KEY]
        self.cost = _HIT_COST + len(self._loaded)

    def request(self, query: bytes) -> SearchRequest:
        return SearchRequest(
            query=query,
            count=None,
            load_all=self._plan.loads_all,
            load=tuple((source, name) for source, name in self._loaded if source not in (_KEY, _SCORE)),
            with_scores=self._plan.adds_scores,
            # Higher dialects would load each JSON value as the text of an array, which no stage can compute with.
            **{**self._plan.options.request, "dialect": 2},
        )

    def rows(self, matches: Matches, batch_size: int) -> Batches[Row]:
        self._check_properties(matches.distances)
        numeric = self._numeric_properties(matches.distances)
        for hits in matches.hits(batch_size):
            yield [self._row(hit, numeric) for hit in hits]

    def _check_properties(self, distances: list[bytes]) -> None:
        if self._plan.loads_all and self._definition.on == "HASH":
            return
        known = {_KEY, *distances, *(field.name for field in self._definition.fields)}
        if self._plan.adds_scores:
            known.add(_SCORE)
        for name in self._implicit:
            if name not in known:
                raise error(f"Property `{shown(name)}` not loaded nor in schema")

    def _numeric_properties(self, distances: list[bytes]) -> set[bytes]:
        sources = set(distances)
        for field in self._definition.fields:
            if field.kind == "NUMERIC":
                sources |= {field.name, field.identifier}
        return {name for source, name in self._loaded if source in sources}

    def _row(self, hit: Hit, numeric: set[bytes]) -> Row:
        row: Row = dict.fromkeys(self._key_names, hit.key)
        if self._plan.adds_scores:
            row[_SCORE] = hit.score
        for name, text in hit.values.items():
            row.setdefault(name, loaded_number(text) if name in numeric else text)
        return row
