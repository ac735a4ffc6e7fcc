"""A database's catalog: a small mapping for each extension, such as the definitions of its indexes.

In a sharded database, it is stored, locked and moved as if it were the key CATALOG_KEY. So it has one owner.
"""

import hashlib
from collections.abc import Mapping
from typing import Final

import msgspec

from raftkv.commands.refusals import Refused

CATALOG_KEY: Final = b""
CATALOG_BYTES_MAX: Final = 4 * 1024 * 1024
CATALOG_ENTRIES_MAX: Final = 10_000

CatalogEntries = dict[str, dict[bytes, bytes]]
"""Extension -> name -> definition."""

CatalogChanges = dict[bytes, bytes | None]
"""Name -> its new definition, or None to delete it."""


class Catalog:
    """The immutable catalog of one database. The empty one has an empty `digest`."""

    __slots__ = ("digest", "encoded", "entries")

    def __init__(self, entries: CatalogEntries) -> None:
        self.entries = entries
        self.encoded = msgspec.msgpack.encode(entries)
        self.digest = hashlib.sha256(self.encoded).digest() if entries else b""

    @classmethod
    def decode(cls, encoded: bytes) -> Catalog:
        return cls(msgspec.msgpack.decode(encoded, type=CatalogEntries))

    def of(self, extension: str) -> Mapping[bytes, bytes]:
        return self.entries.get(extension, {})

    def changed(self, extension: str, changes: CatalogChanges) -> Catalog:
        merged = {**self.of(extension), **changes}
        kept = {name: definition for name, definition in merged.items() if definition is not None}
        entries = self.entries | {extension: kept}
        if not kept:
            del entries[extension]
        return Catalog(entries)

    def check_size(self, message_bytes_max: int) -> None:
        """A catalog moves in one message. Raises Refused."""
        bytes_max = min(CATALOG_BYTES_MAX, message_bytes_max // 2)
        if len(self.encoded) > bytes_max or sum(map(len, self.entries.values())) > CATALOG_ENTRIES_MAX:
            raise Refused(
                f"ERR the catalog of a database is limited to {CATALOG_ENTRIES_MAX} definitions and {bytes_max} bytes;"
                " nothing was changed"
            )


EMPTY_CATALOG: Final = Catalog({})
