"""FT.SEARCH, and the search by which FT.DROPINDEX DD finds its keys."""

import math
from typing import Final

import raftkv
from raftkv.extensions.search.aggregation.values import VALUE_OVERHEAD_BYTES
from raftkv.extensions.search.commands.arguments import Arguments, error, parse_number, shown
from raftkv.extensions.search.commands.batches import Deadline, window
from raftkv.extensions.search.commands.catalog import NamedIndex
from raftkv.extensions.search.commands.options import (
    TIMEOUT_MS_MAX,
    QueryOptions,
    check_field_list,
    read_field_list,
    read_limit,
)
from raftkv.extensions.search.commands.replies import results_reply
from raftkv.extensions.search.commands.shards import find_matches, find_page
from raftkv.extensions.search.model import (
    METERS_PER_UNIT,
    GeoFilter,
    Hit,
    NumericFilter,
    SearchRequest,
)

FILTERS_MAX: Final = 128
_BATCH_SIZE: Final = 200
_HIT_OVERHEAD_BYTES: Final = 300
_KEYS_PER_UNLINK: Final = 1000
_SPARE_UNLINKS: Final = 10


class SearchCall:
    """One call of FT.SEARCH."""

    def __init__(self, query: bytes, arguments: Arguments) -> None:
        self._query = query
        self._options = QueryOptions()
        self._places = range(10)
        self._with_content = True
        self._with_scores = False
        self._returned: list[tuple[bytes, bytes]] = []
        self._numeric_filters: list[NumericFilter] = []
        self._geo_filters: list[GeoFilter] = []
        while arguments:
            self._read_option(arguments)
        check_field_list(self._returned)
        if len(self._numeric_filters) + len(self._geo_filters) > FILTERS_MAX:
            raise error(f"A search can have at most {FILTERS_MAX} FILTER and GEOFILTER options")

    def _read_option(self, arguments: Arguments) -> None:
        match option := arguments.keyword():
            case "LIMIT":
                self._places = read_limit(arguments)
            case "SORTBY":
                if "sort_by" in self._options.request:
                    raise error("FT.SEARCH sorts by one field. To sort by several, use FT.AGGREGATE")
                field = arguments.word(option).removeprefix(b"@")
                self._options.request.update(sort_by=field, descending=arguments.is_descending())
            case "RETURN":
                read_field_list(arguments, option, self._returned)
                if not self._returned:
                    self._with_content = False
            case "NOCONTENT":
                self._with_content = False
            case "WITHSCORES":
                self._with_scores = True
            case "FILTER":
                self._numeric_filters.append(_read_numeric_filter(arguments))
            case "GEOFILTER":
                self._geo_filters.append(_read_geo_filter(arguments))
            case _:
                self._options.read(option, arguments)

    def run(self, client: raftkv.ClientHandle, index: NamedIndex) -> raftkv.Steps[object]:
        self._options.choose_dialect(client, index.definition)
        request = SearchRequest(
            query=self._query,
            result_bytes_max=client.result_bytes_max,
            load_all=self._with_content and not self._returned,
            load=tuple(self._returned) if self._with_content else (),
            with_scores=self._with_scores,
            numeric_filters=tuple(self._numeric_filters),
            geo_filters=tuple(self._geo_filters),
            **self._options.request,
        )
        deadline = Deadline(client, self._options.timeout_ms)
        matches = yield from find_page(client, index, request, self._places, deadline)
        hits = window(matches.hits(_BATCH_SIZE), self._places)
        results: list[object] = []
        with client.query_memory() as reserve:

            def add(hit: Hit) -> None:
                reserve(_HIT_OVERHEAD_BYTES + VALUE_OVERHEAD_BYTES * len(hit.values))  # the values replace their page
                results.extend(self._reply_items(hit, client.resp3))

            reserve(matches.size_bytes)
            yield from deadline.consume(hits, add)
        return results_reply(matches.total, results, client.resp3)

    def _reply_items(self, hit: Hit, resp3: bool) -> list[object]:
        result: dict[bytes, object] = {b"id": hit.key}
        if self._with_scores:
            result[b"score"] = hit.score
        if self._with_content:
            result[b"extra_attributes"] = hit.values
        return [{**result, b"values": []}] if resp3 else list(result.values())


def _read_numeric_filter(arguments: Arguments) -> NumericFilter:
    field = arguments.word("FILTER")
    low, excludes_low = _read_bound(arguments)
    high, excludes_high = _read_bound(arguments)
    return NumericFilter(field, low, high, excludes_low, excludes_high)


def _read_bound(arguments: Arguments) -> tuple[float, bool]:
    word = arguments.word("FILTER")
    bound = parse_number(word.removeprefix(b"("))
    if bound is None:
        raise error(f"Bad argument for FILTER: `{shown(word)}` is not a number")
    return bound, word.startswith(b"(")


def _read_geo_filter(arguments: Arguments) -> GeoFilter:
    field = arguments.word("GEOFILTER")
    longitude = arguments.number("the longitude", -180, 180)
    latitude = arguments.number("the latitude", -90, 90)
    radius = arguments.number("the radius", 0, math.inf)
    unit = arguments.choice("the unit", [unit.decode() for unit in METERS_PER_UNIT])
    return GeoFilter(field, longitude, latitude, radius * METERS_PER_UNIT[unit.encode()])


def delete_documents(client: raftkv.ClientHandle, index: NamedIndex) -> raftkv.Steps[None]:
    """Delete the indexed keys with ordinary writes, because the index itself is not replicated."""
    request = SearchRequest(query=b"*", count=_KEYS_PER_UNLINK)
    matches = yield from find_matches(client, index, request, TIMEOUT_MS_MAX)
    for _ in range(2 * matches.total // _KEYS_PER_UNLINK + _SPARE_UNLINKS):
        for hits in matches.hits(_KEYS_PER_UNLINK):
            yield from client.call("UNLINK", *(hit.key for hit in hits))
        if matches.total <= _KEYS_PER_UNLINK:
            return
        matches = yield from find_matches(client, index, request, TIMEOUT_MS_MAX)
    raise error(
        "Documents were deleted, but the index was not dropped, because clients keep adding more. Stop them first"
    )
