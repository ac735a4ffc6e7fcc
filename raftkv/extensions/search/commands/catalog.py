"""Index definitions and aliases, which are the only replicated state of search.

The catalog maps ``index:NAME`` to a definition in MessagePack, and ``alias:NAME`` to the name of an index. Snapshots
and backups contain it, so this layout must not change.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import lru_cache
from typing import Final, NamedTuple

import msgspec

import raftkv
from raftkv.extensions.search.commands.arguments import error, shown
from raftkv.extensions.search.model import INDEXES_MAX, IndexDefinition

NAME_BYTES_MAX: Final = 1024
DEFINITION_BYTES_MAX: Final = 256 * 1024

INDEX: Final = b"index:"
_ALIAS: Final = b"alias:"


class NamedIndex(NamedTuple):
    name: bytes
    encoded: bytes

    @property
    def entry(self) -> bytes:
        return INDEX + self.name

    @property
    def definition(self) -> IndexDefinition:
        return decode_definition(self.encoded)


@lru_cache(64)
def decode_definition(encoded: bytes) -> IndexDefinition:
    return msgspec.msgpack.decode(encoded, type=IndexDefinition)


def index_names(entries: Mapping[bytes, bytes]) -> list[bytes]:
    return sorted(entry.removeprefix(INDEX) for entry in entries if entry.startswith(INDEX))


def find(
    client: raftkv.ClientHandle, entries: Mapping[bytes, bytes], name: bytes, *, to_query: bool = False
) -> NamedIndex:
    """Return the index with this name or alias, if the user may read all its keys.

    Client libraries look for the two error texts, which differ between queries and other commands.
    """
    name = entries.get(_ALIAS + name, name)
    encoded = entries.get(INDEX + name)
    if encoded is None:
        raise error(f"No such index {shown(name)}" if to_query else "Unknown index name")
    index = NamedIndex(name, encoded)
    client.check_prefixes(index.definition.prefixes)
    return index


def find_again(client: raftkv.ClientHandle, entries: Mapping[bytes, bytes], earlier: NamedIndex) -> NamedIndex:
    """Return the current definition, which may have more fields, but must cover the same keys."""
    index = find(client, entries, earlier.name)
    before, after = earlier.definition, index.definition
    if (index.name, after.on, after.prefixes) != (earlier.name, before.on, before.prefixes):
        raise error("Another client has replaced the index meanwhile. The new definition was not changed")
    return index


def look_up(client: raftkv.ClientHandle, name: bytes, *, to_query: bool = False) -> raftkv.Steps[NamedIndex]:
    entries = yield from client.catalog()
    return find(client, entries, name, to_query=to_query)


def add_index(entries: dict[bytes, bytes], name: bytes, definition: IndexDefinition) -> None:
    _check_new_name(entries, name)
    if len(index_names(entries)) >= INDEXES_MAX:
        raise error(f"A database can have at most {INDEXES_MAX} indexes")
    store_index(entries, name, definition)


def store_index(entries: dict[bytes, bytes], name: bytes, definition: IndexDefinition) -> None:
    encoded = msgspec.msgpack.encode(definition)
    if len(encoded) > DEFINITION_BYTES_MAX:
        raise error(f"An index definition can have at most {DEFINITION_BYTES_MAX} bytes")
    entries[INDEX + name] = encoded


def remove_index(entries: dict[bytes, bytes], index: NamedIndex) -> None:
    aliases = [entry for entry, target in entries.items() if entry.startswith(_ALIAS) and target == index.name]
    for entry in (index.entry, *aliases):
        del entries[entry]


def is_alias(entries: Mapping[bytes, bytes], name: bytes) -> bool:
    return _ALIAS + name in entries


def add_alias(client: raftkv.ClientHandle, entries: dict[bytes, bytes], alias: bytes, name: bytes) -> None:
    if is_alias(entries, name):
        raise error("Unknown index name: an alias cannot refer to another alias")
    index = find(client, entries, name)
    _check_new_name(entries, alias)
    entries[_ALIAS + alias] = index.name


def remove_alias(client: raftkv.ClientHandle, entries: dict[bytes, bytes], alias: bytes) -> None:
    if not is_alias(entries, alias):
        raise error("Alias does not exist")
    find(client, entries, alias)  # checks the user's permissions
    del entries[_ALIAS + alias]


def _check_new_name(entries: Mapping[bytes, bytes], name: bytes) -> None:
    if len(name) > NAME_BYTES_MAX:
        raise error(f"The name of an index or alias can have at most {NAME_BYTES_MAX} bytes")
    if INDEX + name in entries:
        raise error("Index already exists")
    if is_alias(entries, name):
        raise error("Alias already exists")
