"""FT.ALTER, and which requests the old index answers while the new one is being built."""

import re
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from msgspec.structs import replace

import raftkv
from raftkv.extensions.search.commands import catalog, schema
from raftkv.extensions.search.commands.shards import find_matches
from raftkv.extensions.search.model import Field, IndexDefinition, SearchRequest

BUILD_WAIT_MS: Final = 1000
"""FT.ALTER waits this long for the new index, so that a small one is complete for the client's next search."""

_SCANNED_BYTES_MAX: Final = 64 * 1024
_FIELD_START: Final = re.compile(rb"[@|]\s*(\w*)")


def add_fields(client: raftkv.ClientHandle, index: catalog.NamedIndex, fields: list[Field]) -> raftkv.Steps[None]:
    def edit(entries: dict[bytes, bytes]) -> None:
        old = catalog.find_again(client, entries, index).definition
        new = replace(schema.with_fields(old, fields), created_fields=_created_fields(old))
        catalog.store_index(entries, index.name, new)

    yield from client.change_catalog(edit)
    with suppress(raftkv.Refused):
        altered = yield from catalog.look_up(client, index.name)
        for_new_index = SearchRequest(b"*", count=0, in_fields=tuple(field.name for field in fields))
        yield from find_matches(client, altered, for_new_index, BUILD_WAIT_MS)


def _created_fields(definition: IndexDefinition) -> int:
    return definition.created_fields or len(definition.fields)


def is_altered_from(new: IndexDefinition, old: IndexDefinition) -> bool:
    """Whether `new` is `old` with fields added by FT.ALTER.

    False for an index that was dropped and created with more fields, which never had the old meaning.
    """
    return replace(new, fields=new.fields[: len(old.fields)]) == replace(old, created_fields=_created_fields(old))


def may_use(request: SearchRequest, fields: Sequence[Field]) -> bool:
    """Whether the result of a search may depend on these fields. A word without a field means all TEXT fields.

    The query is not parsed, so an e-mail address can be taken for a field. Such a search only waits."""
    if len(request.query) > _SCANNED_BYTES_MAX or any(field.kind == "TEXT" for field in fields):
        return True
    in_options = {request.sort_by, *(request.in_fields or ()), *(source for source, _ in request.load)}
    in_options |= {each.field for each in request.numeric_filters} | {each.field for each in request.geo_filters}
    in_query = _field_starts(request.query)
    return any(field.name in in_options or _field_starts(b"@" + field.name) & in_query for field in fields)


def _field_starts(text: bytes) -> set[bytes]:
    return set(_FIELD_START.findall(text.replace(b"\\", b"")))
