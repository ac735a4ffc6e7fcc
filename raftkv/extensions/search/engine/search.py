"""One search, from the request to the encoded result.

A search reads a snapshot of the index, so its total, order and scores are those of one moment, however long it takes.
The values of the hits must be of that moment, too, but they are read from the keys. If a hit has changed before its
values are loaded, the search takes a new snapshot. Just before that, it loads all rows that were written meanwhile, and
each attempt loads more runners-up. So the next attempt finds its hits loaded, even if they change all the time.
"""

import math
from bisect import bisect_left
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from typing import Final

import numpy as np
from msgspec import Raw, Struct, msgpack

from raftkv import Refused, Steps
from raftkv.extensions.search.engine.columns import Mask
from raftkv.extensions.search.engine.index import SearchIndex
from raftkv.extensions.search.engine.loading import HitLoader
from raftkv.extensions.search.engine.matching import Matcher
from raftkv.extensions.search.engine.neighbors import VectorScan
from raftkv.extensions.search.engine.ranking import Ranking
from raftkv.extensions.search.engine.scoring import Scoring
from raftkv.extensions.search.engine.segment import IndexSegment, Snapshot
from raftkv.extensions.search.engine.sort_values import SortValues
from raftkv.extensions.search.engine.vectors import Floats
from raftkv.extensions.search.language.grammar import TOKENS_MAX, check_limit, shown
from raftkv.extensions.search.language.pace import SlicePace
from raftkv.extensions.search.language.parser import parse
from raftkv.extensions.search.language.tree import Query, depth_of
from raftkv.extensions.search.model import RESULT_TOO_LARGE, Hit, Reserve, Result, SearchRequest

IN_KEYS_MAX: Final = 100_000

_ALL: Final = 1 << 40
_CATCH_UP_PASSES: Final = 4
_SLICES_JOINED: Final = 10
"""Loading the new rows has to outrun the writers, so its slices are this much longer."""
_NUMBER_BYTES: Final = 8
_PAGE_BYTES: Final = 16 * 1024
_encode: Final = msgpack.Encoder().encode

_Reservation = Callable[[], AbstractContextManager[Reserve]]


def search(index: SearchIndex, request: SearchRequest, memory: _Reservation) -> Steps[bytes | list[bytes]]:
    check_limit(len(request.in_keys or ()), IN_KEYS_MAX, "keys in INKEYS")
    check_limit(len(request.load), TOKENS_MAX, "returned fields")
    pace = SlicePace()
    query = yield from parse(request, index.schema, pace)
    if request.sort_by is not None and request.sort_by not in query.distances:
        field = index.schema.fields.get(request.sort_by)
        if field is None:
            raise Refused(f"Property `{shown(request.sort_by)}` not loaded nor in schema")
        if field.kind in ("GEO", "VECTOR") and not field.sortable:
            raise Refused(f"Sorting by the {field.kind} field `{shown(field.name)}` is not supported")
    index.open_searches += 1
    try:
        with memory() as reserve:
            loader = HitLoader(index, request, query.distances, pace, reserve)
            sort_values = SortValues(
                index, None if request.sort_by in query.distances else request.sort_by, pace, reserve
            )
            return (yield from _Search(index, request, query, pace, loader, sort_values, memory).run())
    finally:
        index.open_searches -= 1


class _Measures(Struct):
    """What a search has computed in one segment. Scores and distances are those of `rows`, which ascend."""

    matches: int
    rows: Sequence[int]
    scores: Floats | None
    distances: dict[bytes, Floats]


class _Pages:
    """Encodes the hits of a `Result`."""

    def __init__(self, bytes_max: int, reserve: Reserve) -> None:
        self._bytes_max = bytes_max
        self._reserve = reserve
        self._pages: list[bytes] = []
        self._open: list[Raw] = []
        self._size = self._size_of_pages = 0

    def add(self, hit: Hit) -> None:
        encoded = _encode(hit)
        self._size += len(encoded)
        if self._size > self._bytes_max:
            raise Refused(
                f"{RESULT_TOO_LARGE} of {self._bytes_max >> 20} MiB for each shard: ask for fewer documents or fields,"
                " use a cursor, or raise client.query_result_bytes_max"
            )
        self._open.append(Raw(encoded))
        if self._size - self._size_of_pages >= _PAGE_BYTES:
            self._close_page()

    def finish(self, result: Result, *, in_parts: bool) -> bytes | list[bytes]:
        if self._open:
            self._close_page()
        if in_parts and len(self._pages) > 1:
            return [*self._pages, _encode(result)]
        result.pages += map(memoryview, self._pages)
        return _encode(result)

    def _close_page(self) -> None:
        self._reserve(self._size - self._size_of_pages)
        self._pages.append(_encode(self._open))
        self._open, self._size_of_pages = [], self._size


class _Search:
    def __init__(
        self,
        index: SearchIndex,
        request: SearchRequest,
        query: Query,
        pace: SlicePace,
        loader: HitLoader,
        sort_values: SortValues,
        memory: _Reservation,
    ) -> None:
        self._index = index
        self._request = request
        self._query = query
        self._pace = pace
        self._loader = loader
        self._sort_values = sort_values
        self._memory = memory
        self._in_keys = None if request.in_keys is None else frozenset(request.in_keys)
        self._count = _ALL if request.count is None else request.count
        self._order_by = request.sort_by
        self._descending = request.descending and request.sort_by is not None
        if query.nearest is not None:
            self._count, self._order_by, self._descending = query.nearest.count, query.nearest.distance_name, False

    def run(self) -> Steps[bytes | list[bytes]]:
        runners_up = 0
        while True:
            with self._index.snapshot() as snapshot, self._memory() as reserve:
                result = yield from self._attempt(snapshot, runners_up, reserve)
            if result is not None:
                yield from self._loader.forget()
                return result
            yield from self._catch_up({segment.number: len(alive) for segment, alive in snapshot.items()})
            runners_up = min(4 * runners_up + 64, _ALL)

    def _attempt(self, snapshot: Snapshot, runners_up: int, reserve: Reserve) -> Steps[bytes | list[bytes] | None]:
        reserve(sum(map(len, snapshot.values())))
        self._sort_values.has_lost = False
        ranking = Ranking(self._count + runners_up, self._descending, self._sort_values)
        measures = yield from self._rank_all(snapshot, ranking, runners_up, reserve)
        total = sum(each.matches for each in measures.values())
        count = min(total, self._count)

        pages = _Pages(self._request.result_bytes_max, reserve)
        is_complete = not self._sort_values.has_lost
        for rank, (segment, row) in enumerate(ranking.merged()):
            if rank >= count and (is_complete or not self._loader.has_room):
                break
            sort_value = yield from self._sort_values.of(segment, row)
            is_complete = is_complete and not self._sort_values.has_lost
            if not is_complete:
                if not (yield from self._loader.prefetch(segment, row)):
                    break
            elif self._query.nearest is None and not self._request.loads_rank(rank):
                pages.add(self._hit(segment, row, measures[segment], self._loader.blank(), sort_value))
            elif (values := (yield from self._loader.values(segment, row))) is None:
                is_complete = False
            else:
                pages.add(self._hit(segment, row, measures[segment], values, sort_value))
            if self._pace.spend(5 + len(self._loader.distances)):
                yield
        if not is_complete:
            return None
        result = Result(total, [], distances=list(self._query.distances))
        if self._query.nearest is not None:
            result.total, result.nearest = count, self._count
        return pages.finish(result, in_parts=self._request.accepts_parts)

    def _vector_scans(self, runners_up: int) -> dict[bytes, VectorScan]:
        nearest = self._query.nearest
        counts = {} if nearest is None else {nearest.distance_name: nearest.count + runners_up}
        return {name: VectorScan(each, self._pace, counts.get(name, 0)) for name, each in self._query.distances.items()}

    def _rank_all(
        self, snapshot: Snapshot, ranking: Ranking, runners_up: int, reserve: Reserve
    ) -> Steps[dict[IndexSegment, _Measures]]:
        """Each level of the query holds a mask and scores, for one segment at a time."""
        is_scored = bool(self._count) and (self._request.with_scores or self._order_by is None)
        distance_bytes = _NUMBER_BYTES * len(self._query.distances)
        matched_row_bytes = depth_of(self._query.root) * (1 + _NUMBER_BYTES * is_scored) + distance_bytes
        ranked_row_bytes = 4 * _NUMBER_BYTES + distance_bytes
        with self._memory() as reserve_meanwhile:
            reserve_meanwhile(matched_row_bytes * max(map(len, snapshot.values()), default=0))
            scoring = None
            if is_scored:
                scoring = Scoring(self._request.scorer, self._index.schema.definition.score)
                yield from scoring.count(snapshot, self._query.words, self._pace, reserve_meanwhile)
            scans = self._vector_scans(runners_up)
            measures = {}
            for segment, alive in snapshot.items():
                matcher = Matcher(segment, scoring, self._pace)
                measures[segment] = yield from self._rank(matcher, alive, scans, ranking)
                reserve(ranked_row_bytes * len(measures[segment].rows))
        return measures

    def _rank(
        self, matcher: Matcher, alive: Mask, scans: dict[bytes, VectorScan], ranking: Ranking
    ) -> Steps[_Measures]:
        segment, order_by = matcher.segment, self._order_by
        if self._in_keys is not None:
            alive = alive & np.fromiter(map(self._in_keys.__contains__, segment.keys), np.bool_, len(alive))
            if self._pace.spend(len(alive) / 10):
                yield
        found, scores = yield from matcher.match(self._query.root, alive)
        distances = {}
        for name, scan in scans.items():
            distances[name] = yield from scan.distances(segment, found)
        if self._query.nearest is not None:
            found = found & ~np.isnan(distances[self._query.nearest.distance_name])
        rows = found.nonzero()[0]
        if not len(rows) or not self._count:
            return _Measures(len(rows), (), None, {})

        if order_by in distances:
            has_value = ~np.isnan(distances[order_by][rows])
            ranking.add_without_value(segment, rows[~has_value])
            ranking.add_numbers(segment, rows[has_value], distances[order_by][rows[has_value]])
        elif order_by is not None:
            yield from ranking.add_by_field(segment, rows, order_by, self._pace)
        else:
            ranking.add_numbers(segment, rows, np.zeros(len(rows)) if scores is None else -scores[rows])
        if self._pace.spend(20 + len(rows) / 30):
            yield
        ranked = ranking.take_rows()
        distances = {name: each[ranked] for name, each in distances.items()}
        return _Measures(len(rows), ranked.data, None if scores is None else scores[ranked], distances)

    def _hit(
        self,
        segment: IndexSegment,
        row: int,
        measures: _Measures,
        values: dict[bytes, bytes],
        sort_value: float | bytes | None,
    ) -> Hit:
        at = bisect_left(measures.rows, row)
        distances = {name: each.item(at) for name, each in measures.distances.items() if not math.isnan(each[at])}
        for name, source in self._loader.distances.items():
            if source in distances:
                values[name] = b"%.12g" % distances[source]
            else:
                del values[name]
        sort_by, nearest = self._request.sort_by, self._query.nearest
        return Hit(
            key=segment.keys[row],
            row=0,
            score=0.0 if measures.scores is None else measures.scores.item(at),
            sort_value=None if sort_by is None else distances.get(sort_by, sort_value),
            distance=None if nearest is None else distances[nearest.distance_name],
            values=values,
        )

    def _catch_up(self, seen_rows: dict[int, int]) -> Steps[None]:
        """Load the new rows, until that has needed no pause."""
        for _ in range(_CATCH_UP_PASSES):
            slices = 0
            for slices, _ in enumerate(self._load_new_rows(seen_rows), 1):
                if slices % _SLICES_JOINED == 0:
                    yield
            if slices < _SLICES_JOINED:
                return

    def _load_new_rows(self, seen_rows: dict[int, int]) -> Steps[None]:
        for segment in list(self._index.segments.values()):
            row = seen_rows.get(segment.number, 0) - 1
            stop = seen_rows[segment.number] = len(segment.alive)
            while self._loader.has_room and (row := segment.alive.find(True, row + 1, stop)) >= 0:
                yield from self._sort_values.of(segment, row)
                if not (yield from self._loader.prefetch(segment, row)):
                    return
