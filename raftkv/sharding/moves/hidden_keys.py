"""Keys leave a database, or come into it, when their slots move (`sharding/entries.py`).

Both happen through the hidden database, which no command, deadline or eviction reaches. Clients hear of no change:
for them the keys are the same. These functions run inside an entry, so they follow the rules of handlers.
"""

from collections.abc import Iterable

from raftkv.commands.shares import Share
from raftkv.machine.interface import Context
from raftkv.redis.engine.catalog import CATALOG_KEY, EMPTY_CATALOG
from raftkv.redis.engine.database import Database, Keyspace
from raftkv.redis.engine.versions import FORGOTTEN_PURGES_SINCE


def give_up(keyspace: Keyspace, number: int, leaving: Share, names: Iterable[bytes] | None) -> None:
    """Hide the keys that are `leaving`. `names`: at least these keys. None: the database has no others.

    Their watches end, and it is not known any more that they are unchanged: nobody here will see their changes.
    """
    database = keyspace.databases[number]
    keyspace.watches.drop(database.watched, [key for key in database.watched if key in leaving])
    keyspace.deliveries.purge_all(number, leaving)
    database.forget_unchanged()
    keyspace.hidden.clear()
    if CATALOG_KEY in leaving:
        keyspace.hidden.catalog, database.catalog = database.catalog, EMPTY_CATALOG
    if names is None:
        database.exchange(keyspace.hidden)
    else:
        _carry(names, database, keyspace.hidden)


def take_over(keyspace: Keyspace, context: Context, number: int, watch_version: int) -> None:
    """Show the hidden keys. They come from a group with this `Watches.version`. A stamp of that group must not fit a
    watch that begins here."""
    database, hidden = keyspace.databases[number], keyspace.hidden
    keyspace.watches.version = max(keyspace.watches.version, watch_version)
    database.lost_watches.clear()  # nobody here has seen what happened to the keys elsewhere
    if context.version >= FORGOTTEN_PURGES_SINCE:
        keyspace.deliveries.forget_purges(number)
    if hidden.catalog.entries:
        database.catalog = hidden.catalog
    if database.values:
        _carry(hidden.values, hidden, database)
    else:
        database.exchange(hidden)
    hidden.clear()


def drop(keyspace: Keyspace, number: int, gone: Share) -> None:
    """Remove keys that another group has. This reads all keys of the database."""
    database = keyspace.databases[number]
    keyspace.watches.drop(database.watched, [key for key in database.watched if key in gone])
    database.forget_unchanged()
    if CATALOG_KEY in gone:
        database.catalog = EMPTY_CATALOG
    keys = [key for key in database.values if key in gone]
    with database.handover(keys):
        for key in keys:
            database.take_out(key)


def _carry(names: Iterable[bytes], source: Database, target: Database) -> None:
    keys = list(names)
    protected = [*filter(source.protected.discard, keys)] if source.protected else []
    with source.handover(keys), target.handover(keys):
        target.put_all_in(*source.take_all_out(keys))
    target.protected.put_all(protected)
