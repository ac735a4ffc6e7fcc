"""Sends a request to the index of every shard, and merges the results.

The index of a shard has only that shard's keys, so the best hits of FT.SEARCH may be in any shard. Each shard returns
its own best hits in order, and the member that has the client merges these lists.
"""

import heapq
from collections.abc import Callable, Iterator
from itertools import count, islice, repeat
from typing import Any, Final

import msgspec
from msgspec.structs import replace

import raftkv
from raftkv.extensions.search.commands.batches import Batches, Deadline, batched, best, sort_key, window
from raftkv.extensions.search.commands.catalog import NamedIndex
from raftkv.extensions.search.model import Hit, Result, SearchRequest, Statistics

_decode_result: Final = msgspec.msgpack.Decoder(Result).decode
_SPARE_RANKS: Final = 16
"""So many hits around a page are loaded, too, because writes shift the page between two searches."""
_BATCH_SIZE: Final = 200
_VALUE_BYTES: Final = 256
"""In a batch, so many bytes count as one more value."""


class Matches:
    def __init__(self, request: SearchRequest, results: list[Result]) -> None:
        self._request = request
        self._results = results
        self.size_bytes = sum(len(page) for result in results for page in result.pages)
        self._nearest = results[0].nearest
        self.distances = results[0].distances
        """The names of the query's vector distances."""
        self.total = sum(result.total for result in results)
        if self._nearest is not None:
            self.total = min(self.total, self._nearest)

    def hits(self, batch_size: int) -> Batches[Hit]:
        """Yield the best hits of all shards in the order of the request. This works only once."""
        wanted = self._request.count
        if self._nearest is None:
            return batched(islice(self._merged(self._rank), wanted), batch_size, _count_values)
        by_distance = self._merged(lambda hit: (*sort_key(hit.distance, False), *_key_order(hit.key)))
        nearest = islice(by_distance, self._nearest)
        if self._request.sort_by is None:
            return batched(islice(nearest, wanted), batch_size, _count_values)
        return best(batched(nearest, batch_size, _count_values), self._rank, wanted)

    def missing_ranks(self, places: range, deadline: Deadline) -> raftkv.Steps[list[range]]:
        """If a hit at these places lacks its values, return the ranks that each shard contributes to them."""
        if self._nearest is not None or len(self._results) == 1:
            return []
        runs = [
            zip(map(self._rank, result.hits()), repeat(shard), count(), strict=False)
            for shard, result in enumerate(self._results)
        ]
        page = window(batched(islice(heapq.merge(*runs), places.stop), _BATCH_SIZE), places)
        ranks: dict[int, range] = {}
        is_complete = True

        def note(entry: tuple[object, int, int]) -> None:
            nonlocal is_complete
            _, shard, rank = entry
            ranks[shard] = range(ranks[shard].start if shard in ranks else rank, rank + 1)
            is_complete = is_complete and self._request.loads_rank(rank)

        yield from deadline.consume(page, note)
        return [] if is_complete else list(ranks.values())

    def _merged(self, key: Callable[[Hit], tuple[Any, ...]]) -> Iterator[Hit]:
        return iter(heapq.merge(*(result.take_hits() for result in self._results), key=key))

    def _rank(self, hit: Hit) -> tuple[Any, ...]:
        if self._request.sort_by is None:
            return -hit.score, *_key_order(hit.key)
        descending = self._request.descending
        return *sort_key(hit.sort_value, descending), *_key_order(hit.key, descending)


def _key_order(key: bytes, descending: bool = False) -> tuple[int, object]:
    """Break ties like `engine/key_order.py`."""
    return (-len(key), sort_key(key, descending)) if descending else (len(key), key)


def _count_values(hit: Hit) -> int:
    return len(hit.values) + sum(map(len, hit.values.values())) // _VALUE_BYTES


def find_matches(
    client: raftkv.ClientHandle, index: NamedIndex, request: SearchRequest, timeout_ms: int
) -> raftkv.Steps[Matches]:
    encoded = msgspec.msgpack.encode(replace(request, accepts_parts=True))
    shards = yield from client.query_parts(index.entry, index.encoded, encoded, timeout_ms=timeout_ms)
    results: list[Result] = []
    for *pages, last in shards:
        if results:
            yield
        results.append(_decode_result(last))
        results[-1].pages += map(memoryview, pages)
    return Matches(request, results)


def find_page(
    client: raftkv.ClientHandle, index: NamedIndex, request: SearchRequest, places: range, deadline: Deadline
) -> raftkv.Steps[Matches]:
    """Search, and load values for little more than the hits at these places.

    With several shards, the first search only shows which ranks of each shard are needed. The last one alone makes the
    reply, so its order and values are consistent.
    """
    request = replace(request, count=places.stop if places else 0)
    if places.start <= _SPARE_RANKS or not (request.load or request.load_all):
        return (yield from find_matches(client, index, request, deadline.remaining_ms()))
    ranks, spare = [places], 0
    while ranks:
        request = replace(request, loaded_ranks=tuple((each.start - spare, each.stop + spare) for each in ranks))
        matches = yield from find_matches(client, index, request, deadline.remaining_ms())
        with client.query_memory() as reserve:
            reserve(matches.size_bytes)
            ranks = yield from matches.missing_ranks(places, deadline)
        spare = 4 * spare + _SPARE_RANKS
    return matches


def statistics(client: raftkv.ClientHandle, index: NamedIndex) -> raftkv.Steps[list[Statistics]]:
    parts = yield from client.query(index.entry, index.encoded, b"", partial=True)
    return [msgspec.msgpack.decode(part, type=Statistics) for part in parts]
