"""Executes the internal commands that read and change a catalog. They run no code of an extension."""

from typing import Final

import msgspec

from raftkv.commands.replies import Reply
from raftkv.machine.internal_commands import CHANGE_CATALOG
from raftkv.redis.engine.catalog import CatalogChanges
from raftkv.redis.engine.database import Database

_BYTES_PER_UNIT: Final = 256
_decode_changes: Final = msgspec.msgpack.Decoder(CatalogChanges).decode


def read_catalog(db: Database, argv: list[bytes]) -> Reply:
    return None if argv[1] == db.catalog.digest else db.catalog.encoded


def change_catalog(db: Database, argv: list[bytes]) -> Reply:
    _, digest, extension, changes = argv
    if digest != db.catalog.digest:
        return 0
    db.catalog = db.catalog.changed(extension.decode(), _decode_changes(changes))
    db.keyspace.budget.add(len(db.catalog.encoded) // _BYTES_PER_UNIT)
    return 1


def adds_to_catalog(argv: list[bytes]) -> bool:
    if len(argv) != 4 or argv[0] != CHANGE_CATALOG:
        return False
    return any(definition is not None for definition in _decode_changes(argv[3]).values())
