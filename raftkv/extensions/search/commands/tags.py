"""FT.TAGVALS. It reads the documents, because the vocabulary of an index also has the tags of deleted ones."""

from collections.abc import Iterator
from typing import Final

import msgspec

import raftkv
from raftkv.extensions.search.aggregation.values import LIST_ITEMS_MAX, size_of
from raftkv.extensions.search.commands.arguments import error
from raftkv.extensions.search.commands.batches import Batches, Deadline
from raftkv.extensions.search.commands.catalog import NamedIndex
from raftkv.extensions.search.commands.shards import Matches, find_matches
from raftkv.extensions.search.language.words import indexed_tags
from raftkv.extensions.search.model import ARRAY_DIALECT, Field, SearchRequest

_BATCH_SIZE: Final = 200


def distinct_tags(client: raftkv.ClientHandle, index: NamedIndex, name: bytes) -> raftkv.Steps[set[bytes]]:
    field = next((each for each in index.definition.fields if each.name == name), None)
    if field is None:
        raise error("No such field")
    if field.kind != "TAG":
        raise error("Not a tag field")
    tags: set[bytes] = set()
    if field.no_index:
        return tags
    request = SearchRequest(
        b"*", count=None, load=((name, name),), dialect=ARRAY_DIALECT, result_bytes_max=client.result_bytes_max
    )
    deadline = Deadline(client)
    matches = yield from find_matches(client, index, request, deadline.remaining_ms())
    with client.query_memory() as reserve:

        def add(tag: bytes) -> None:
            if tag not in tags:
                reserve(size_of([tag]))
                tags.add(tag)
            if len(tags) > LIST_ITEMS_MAX:
                raise error(f"FT.TAGVALS can return at most {LIST_ITEMS_MAX} tags. Use FT.AGGREGATE with GROUPBY")

        reserve(matches.size_bytes)
        yield from deadline.consume(_tags_in(matches, field, index.definition.on == "JSON"), add)
    return tags


def _tags_in(matches: Matches, field: Field, is_json: bool) -> Batches[bytes]:
    for hits in matches.hits(_BATCH_SIZE):
        yield []
        for text in (hit.values[field.name] for hit in hits if hit.values):
            for value in _strings_in(text) if is_json else [text]:
                yield from indexed_tags(value, field)


def _strings_in(matches: bytes) -> Iterator[bytes]:
    for match in msgspec.json.decode(matches):
        for item in match if isinstance(match, list) else [match]:
            if item is not None:
                yield item.encode() if isinstance(item, str) else msgspec.json.encode(item)
