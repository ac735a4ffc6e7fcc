"""Executes a plan: fetches the hits of all shards, makes rows of them, and passes those through the stages.

Values that no stage reads are only needed for the rows of the reply. If they are large, the stages first run without
them and select keys. A second search, restricted to the keys of one page, then loads whole rows.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from msgspec.structs import replace

import raftkv
from raftkv.extensions.search.aggregation.cursors import PAGE_KEYS_MAX, Cursors, FinishedRows, PendingRows
from raftkv.extensions.search.aggregation.plan import Plan
from raftkv.extensions.search.aggregation.stages import Apply, Count, Filter, GroupBy, Limit, Stage
from raftkv.extensions.search.aggregation.values import Memory, Row, Scalar, first_match, loaded_number, size_of
from raftkv.extensions.search.commands.arguments import error, shown
from raftkv.extensions.search.commands.batches import Batches, Deadline, window
from raftkv.extensions.search.commands.catalog import NamedIndex
from raftkv.extensions.search.commands.options import check_field_list
from raftkv.extensions.search.commands.shards import Matches, find_matches, find_page
from raftkv.extensions.search.language.words import lowered
from raftkv.extensions.search.model import ARRAY_DIALECT, RESULT_TOO_LARGE, Hit, IndexDefinition, Reserve, SearchRequest

_KEY: Final = b"__key"
_SCORE: Final = b"__score"
_BATCH_COST: Final = 1000
_HIT_COST: Final = 4
_ROW_KEY: Final = b"\0key"
"""A hidden property, by which a row is loaded again."""
_ONE_PASS_BYTES_MAX: Final = 1 << 20
_ONE_PASS_CURSOR_BYTES_MAX: Final = 32 << 20
_ONE_PASS_SHARE: Final = 8
"""Values that may not be needed get one part in this many of the available memory."""
_SELECTION_ATTEMPTS: Final = 2

_Conversions = dict[bytes, Callable[[bytes], Scalar]]
"""By property. The others stay as they were loaded."""


def aggregate(client: raftkv.ClientHandle, index: NamedIndex, query: bytes, plan: Plan) -> raftkv.Steps[object]:
    with client.query_memory() as reserve:
        output = yield from _Aggregation(client, index, query, plan, reserve).run()
        if not plan.has_cursor:
            return (yield from output.page(client, index, len(output.rows)))
        cursors = Cursors(client, index)
        return (yield from cursors.read(cursors.open(output, plan.cursor_count, plan.cursor_idle_ms)))


def _load_page(
    query: bytes, plan: Plan, client: raftkv.ClientHandle, index: NamedIndex, keys: list[bytes]
) -> raftkv.Steps[FinishedRows]:
    with client.query_memory() as reserve:
        aggregation = _Aggregation(client, index, query, plan, reserve)
        rows = yield from aggregation.load(keys)
        return (yield from aggregation.finish_loaded(rows))


class _BudgetedMemory(Memory):
    def __init__(self, reserve: Reserve) -> None:
        super().__init__()
        self._reserve = reserve

    def reserve(self, size: int) -> None:
        super().reserve(size)
        self._reserve(size)

    def release(self, size: int) -> None:
        super().release(size)
        self._reserve(-size)


class _Aggregation:
    def __init__(
        self, client: raftkv.ClientHandle, index: NamedIndex, query: bytes, plan: Plan, reserve: Reserve
    ) -> None:
        self._client = client
        self._index = index
        self._query = query
        self._plan = plan
        self._reserve = reserve
        self._memory = _BudgetedMemory(reserve)
        self._deadline = Deadline(client, plan.options.timeout_ms)
        self._whole = _Source(plan, index.definition)
        self._inputs = _Source(plan, index.definition, only_inputs=True, with_key=True)

    def run(self) -> raftkv.Steps[FinishedRows]:
        plan = self._plan
        if any(isinstance(stage, GroupBy) for stage in plan.stages):
            return (yield from self._in_one_pass(self._inputs))
        match plan.stages:
            case [Count(), Limit(places=places)] if plan.loads_all and not plan.has_cursor:
                # Without LOAD *, a search for a page would leave out the vector distances.
                return (yield from self._page(places))
        loads_more = self._request(self._whole) != self._request(self._inputs)
        drops_rows = not all(isinstance(stage, Apply | Count) for stage in plan.stages)
        if not loads_more or not (drops_rows or plan.has_cursor):
            return (yield from self._in_one_pass(self._whole))
        if (matches := (yield from self._find_if_small())) is not None:
            return (yield from self._finish(self._rows(self._whole, matches, plan.stages)))
        return (yield from self._select_for_cursor() if plan.has_cursor else self._select_and_load())

    def _in_one_pass(self, source: _Source) -> raftkv.Steps[FinishedRows]:
        matches = yield from self._find(self._request(source))
        return (yield from self._finish(self._rows(source, matches, self._plan.stages)))

    def _page(self, places: range) -> raftkv.Steps[FinishedRows]:
        request = self._request(self._whole)
        matches = yield from find_page(self._client, self._index, request, places, self._deadline)
        output = yield from self._finish(self._rows(self._whole, matches, self._plan.stages))
        output.total = matches.total
        return output

    def _find_if_small(self) -> raftkv.Steps[Matches | None]:
        bytes_max = _ONE_PASS_CURSOR_BYTES_MAX if self._plan.has_cursor else _ONE_PASS_BYTES_MAX
        bytes_max = int(
            min(bytes_max, self._client.result_bytes_max, self._client.available_memory() / _ONE_PASS_SHARE)
        )
        try:
            return (yield from self._find(replace(self._request(self._whole), result_bytes_max=bytes_max)))
        except raftkv.Refused as refused:
            if not refused.reply.text.startswith((RESULT_TOO_LARGE, "OOM")):
                raise
        return None

    def _select(self) -> raftkv.Steps[Batches[Row]]:
        matches = yield from self._find(self._request(self._inputs))
        return self._rows(self._inputs, matches, self._plan.stages)

    def _select_for_cursor(self) -> raftkv.Steps[FinishedRows]:
        output = PendingRows(partial(_load_page, self._query, self._plan))
        rows = yield from self._select()
        yield from self._deadline.consume(rows, lambda row: output.add_key(_key_of(row), self._memory))
        output.total = self._plan.counter.total
        return output

    def _select_and_load(self) -> raftkv.Steps[FinishedRows]:
        """If a write changes a selected row before it is loaded, the selection is void."""
        for _ in range(_SELECTION_ATTEMPTS):
            selection = yield from self._select()
            selected = yield from self._collect(window(selection, range(PAGE_KEYS_MAX + 1)))
            if len(selected) > PAGE_KEYS_MAX:
                break
            rows = yield from self.load(list(selected))
            if len(rows) == len(selected) and all(selected[_key_of(row)].items() <= row.items() for row in rows):
                return (yield from self.finish_loaded(rows))
        return (yield from self._in_one_pass(self._whole))

    def load(self, keys: list[bytes]) -> raftkv.Steps[list[Row]]:
        """Return the whole rows of those keys that still match, in the same order."""
        if not keys:
            return []
        source = _Source(self._plan, self._index.definition, with_key=True)
        matches = yield from self._find(replace(self._request(source), in_keys=tuple(keys)))
        stages = [stage for stage in self._plan.stages if isinstance(stage, Apply | Filter)]
        rows = yield from self._collect(self._rows(source, matches, stages))
        return [rows[key] for key in keys if key in rows]

    def finish_loaded(self, rows: list[Row]) -> raftkv.Steps[FinishedRows]:
        for row in rows:
            del row[_ROW_KEY]
        return self._finish([row] for row in rows)

    def _request(self, source: _Source) -> SearchRequest:
        return replace(source.request(self._query), result_bytes_max=self._client.result_bytes_max)

    def _find(self, request: SearchRequest) -> raftkv.Steps[Matches]:
        return find_matches(self._client, self._index, request, self._deadline.remaining_ms())

    def _rows(self, source: _Source, matches: Matches, stages: Sequence[Stage]) -> Batches[Row]:
        if self._plan.counter in stages:
            self._plan.counter.total = 0
        row_cost = source.cost + sum(stage.cost for stage in stages)
        batch_size = max(_BATCH_COST // row_cost, 1)
        rows = source.rows(matches, batch_size)
        for stage in stages:
            rows = stage.run(rows, self._memory, batch_size)
        self._reserve(matches.size_bytes)
        yield from rows
        self._reserve(-matches.size_bytes)

    def _collect(self, rows: Batches[Row]) -> raftkv.Steps[dict[bytes, Row]]:
        by_key = {}

        def add(row: Row) -> None:
            self._memory.reserve(size_of(row.values()))
            by_key[_key_of(row)] = row

        yield from self._deadline.consume(rows, add)
        return by_key

    def _finish(self, rows: Batches[Row]) -> raftkv.Steps[FinishedRows]:
        output = FinishedRows()
        yield from self._deadline.consume(rows, lambda row: output.add(row, self._memory))
        output.total = self._plan.counter.total
        return output


def _key_of(row: Row) -> bytes:
    key = row[_ROW_KEY]
    if not isinstance(key, bytes):
        raise error(f"The property `{shown(_ROW_KEY)}` is reserved")
    return key


class _Source:
    """Decides what the shards load, and which types these values have."""

    def __init__(
        self, plan: Plan, definition: IndexDefinition, *, only_inputs: bool = False, with_key: bool = False
    ) -> None:
        """only_inputs: load only what the stages read. with_key: add the hidden key to each row."""
        self._plan = plan
        self._definition = definition
        self._implicit = plan.implicit_properties()
        self._loaded = [*plan.loaded, *((name, name) for name in self._implicit)]
        check_field_list(self._loaded)
        self._loads_all = plan.loads_all and not only_inputs
        if only_inputs:
            inputs = {name for stage in plan.stages for name in stage.inputs}
            self._loaded = [(source, name) for source, name in self._loaded if name in inputs]
        if with_key:
            self._loaded.append((_KEY, _ROW_KEY))
        self._key_names = [name for source, name in self._loaded if source == _KEY]
        self.cost = _HIT_COST + len(self._loaded)

    def request(self, query: bytes) -> SearchRequest:
        return SearchRequest(
            query=query,
            count=None,
            load_all=self._loads_all,
            load=tuple((source, name) for source, name in self._loaded if source not in (_KEY, _SCORE)),
            with_scores=self._plan.adds_scores,
            **{**self._plan.options.request, "dialect": ARRAY_DIALECT},  # so that JSON values keep their types
        )

    def rows(self, matches: Matches, batch_size: int) -> Batches[Row]:
        self._check_properties(matches.distances)
        conversions = self._conversions(matches.distances)
        for hits in matches.hits(batch_size):
            yield [self._row(hit, conversions) for hit in hits]

    def _check_properties(self, distances: list[bytes]) -> None:
        if self._plan.loads_all and self._definition.on == "HASH":
            return
        known = {_KEY, *distances, *(field.name for field in self._definition.fields)}
        if self._plan.adds_scores:
            known.add(_SCORE)
        for name in self._implicit:
            if name not in known:
                raise error(f"Property `{shown(name)}` not loaded nor in schema")

    def _conversions(self, distances: list[bytes]) -> _Conversions:
        numeric = set(distances)
        if self._definition.on == "JSON":
            conversions = self._json_conversions()
        else:
            conversions = {}
            for field in self._definition.fields:
                if field.kind == "NUMERIC":
                    numeric |= {field.name, field.identifier}
                elif field.is_normalized and field.name in self._implicit and not self._plan.loads_all:
                    conversions[field.name] = lowered
        sources = {name: name for name in distances} | {name: source for source, name in self._loaded}
        return conversions | {name: loaded_number for name, source in sources.items() if source in numeric}

    def _json_conversions(self) -> _Conversions:
        """Stages compute with a path's first match, in every dialect."""
        names = {b"$", *(name for _, name in self._loaded)}
        if self._plan.options.request["dialect"] >= ARRAY_DIALECT:
            names &= {name for stage in self._plan.stages for name in stage.inputs}
        return dict.fromkeys(names, first_match)

    def _row(self, hit: Hit, conversions: _Conversions) -> Row:
        row: Row = dict.fromkeys(self._key_names, hit.key)
        if self._plan.adds_scores:
            row[_SCORE] = hit.score
        for name, text in hit.values.items():
            value = conversions[name](text) if name in conversions else text
            if value is not None:
                row.setdefault(name, value)
        return row
