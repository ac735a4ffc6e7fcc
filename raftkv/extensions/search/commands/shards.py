"""Sends a request to the index of every shard, and merges the results."""

from __future__ import annotations

import heapq
from collections.abc import Callable, Iterator
from itertools import islice
from typing import Any, Final

import msgspec

import raftkv
from raftkv.extensions.search.commands.batches import Batches, batched, best, sort_key
from raftkv.extensions.search.commands.catalog import NamedIndex
from raftkv.extensions.search.model import Hit, Result, SearchRequest, Statistics

_decode_result: Final = msgspec.msgpack.Decoder(Result).decode


class Matches:
    def __init__(self, request: SearchRequest, results: list[Result]) -> None:
        self._request = request
        self._results = results
        self._nearest = results[0].nearest
        self.distances = results[0].distances
        """The names of the query's vector distances."""
        self.total = sum(result.total for result in results)
        if self._nearest is not None:
            self.total = min(self.total, self._nearest)

    def hits(self, batch_size: int) -> Batches[Hit]:
        """Yield the best hits of all shards in the order of the request."""
        count = self._request.count
        if self._nearest is None:
            return batched(islice(self._merged(self._rank), count), batch_size, _count_values)
        by_distance = self._merged(lambda hit: (*sort_key(hit.distance, False), hit.row))
        nearest = islice(by_distance, self._nearest)
        if self._request.sort_by is None:
            return batched(islice(nearest, count), batch_size, _count_values)
        return best(batched(nearest, batch_size, _count_values), self._rank, count)

    def _merged(self, key: Callable[[Hit], tuple[Any, ...]]) -> Iterator[Hit]:
        return iter(heapq.merge(*(result.hits() for result in self._results), key=key))

    def _rank(self, hit: Hit) -> tuple[Any, ...]:
        if self._request.sort_by is None:
            return -hit.score, hit.row
        descending = self._request.descending
        return *sort_key(hit.sort_value, descending), -hit.row if descending else hit.row


def _count_values(hit: Hit) -> int:
    return len(hit.values)


def find_matches(
    client: raftkv.ClientHandle, index: NamedIndex, request: SearchRequest, timeout_ms: int
) -> raftkv.Steps[Matches]:
    encoded = msgspec.msgpack.encode(request)
    first, *others = yield from client.query(index.entry, index.encoded, encoded, timeout_ms=timeout_ms)
    results = [_decode_result(first)]
    for part in others:
        yield
        results.append(_decode_result(part))
    return Matches(request, results)


def statistics(client: raftkv.ClientHandle, index: NamedIndex) -> raftkv.Steps[list[Statistics]]:
    parts = yield from client.query(index.entry, index.encoded, b"", partial=True)
    return [msgspec.msgpack.decode(part, type=Statistics) for part in parts]
