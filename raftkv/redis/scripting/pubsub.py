"""The replies of PUBLISH, SPUBLISH and PUBSUB in scripts and extensions.

`machine/subscribers.py` explains the two tables of counts. Before SUBSCRIBER_COUNTS_SINCE, the replicated one is empty.
"""

from functools import partial
from typing import Final

from raftkv.commands.glob import matching, must_search
from raftkv.commands.refusals import wrong_words
from raftkv.commands.replies import Reply, as_replies
from raftkv.machine.subscribers import NameKind, SubscriberTable
from raftkv.redis.engine.database import Database, Handler
from raftkv.redis.engine.versions import SUBSCRIBER_COUNTS_SINCE

_TRANSLATION_UNITS: Final = 4
"""The cost of translating one byte of a pattern."""

_COMPARED_BYTES_PER_UNIT: Final = 256


def _table(db: Database) -> SubscriberTable:
    keyspace = db.keyspace
    return keyspace.live_subscribers if keyspace.entry is None else keyspace.subscribers


def receivers(db: Database, channel: bytes, *, to_shard: bool) -> int:
    """Return the reply to PUBLISH or SPUBLISH: a client counts once for the channel, and once for each pattern. Raises
    Refused, so call this before the message is published."""
    table = _table(db)
    channels, patterns, shard_channels = table.of
    if to_shard:
        return shard_channels.get(channel, 0)
    if not patterns:
        return channels.get(channel, 0)
    db.keyspace.budget.spend(table.patterns.cost(channel))
    return channels.get(channel, 0) + sum(map(patterns.__getitem__, table.patterns.matching(channel)))


def _channels(kind: NameKind, db: Database, argv: list[bytes]) -> Reply:
    if db.keyspace.is_before(SUBSCRIBER_COUNTS_SINCE):
        return []
    if len(argv) > 3:
        return wrong_words("PUBSUB", argv[1])
    names, budget = _table(db).of[kind], db.keyspace.budget
    budget.spend(len(names))
    if len(argv) == 2:
        return [*names]
    pattern = argv[2]
    compared_bytes = sum(map(len, names)) * (len(pattern) if must_search(pattern) else 1)
    budget.spend(len(pattern) * _TRANSLATION_UNITS + compared_bytes // _COMPARED_BYTES_PER_UNIT)
    return as_replies(matching(pattern, names))


def _counts(kind: NameKind, db: Database, argv: list[bytes]) -> Reply:
    counts = _table(db).of[kind]
    return [each for channel in argv[2:] for each in (channel, counts.get(channel, 0))]


SUBCOMMANDS: Final[dict[str, tuple[Handler, int]]] = {
    "channels": (partial(_channels, NameKind.CHANNEL), -2),
    "numpat": (lambda db, _argv: len(_table(db).of[NameKind.PATTERN]), 2),
    "numsub": (partial(_counts, NameKind.CHANNEL), -2),
    "shardchannels": (partial(_channels, NameKind.SHARD_CHANNEL), -2),
    "shardnumsub": (partial(_counts, NameKind.SHARD_CHANNEL), -2),
}
"""Subcommand of PUBSUB -> handler and arity."""
