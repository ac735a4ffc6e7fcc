"""Counts the keys that reads have found or missed: `keyspace_hits` and `keyspace_misses` in INFO.

GET must not become slower for this. So the frequent reads of one key are not counted one by one. The `Meter` knows how
often they were executed, and `count_missing` looks only at empty replies. All other reads have a handler that looks
up their keys once more (`counting`).
"""

from collections.abc import Mapping, Sequence
from itertools import compress, count
from operator import not_
from typing import Final

from raftkv.commands.command import Command, Kind
from raftkv.commands.keys import keys_of
from raftkv.commands.replies import Reply
from raftkv.machine.meter import Meter
from raftkv.redis.engine.database import Database, Handler, Keyspace

FREQUENT: Final = (
    *("get", "getrange", "strlen", "hget", "hexists", "hlen", "hstrlen", "hgetall", "hkeys", "hvals", "hrandfield"),
    *("llen", "lindex", "lrange", "scard", "sismember"),
    *("zcard", "zcount", "zscore", "zrank", "zrevrank", "zrange", "zrevrange", "zrangebyscore"),
)
"""Reads whose first argument is their only key, and whose reply is empty, 0 or null if this key is missing."""

_NAMES: Final = frozenset(map(str.encode, FREQUENT))
_GET: Final = frozenset({b"get", b"GET"})


def count_missing(
    keyspace: Keyspace, commands: Sequence[list[bytes]], replies: Sequence[Reply], databases: Mapping[int, int]
) -> None:
    """Count the keys that frequent reads have not found. Call this only if a reply is empty."""
    meter = keyspace.meter
    if not meter.others and not meter.counts(commands[0]):
        return
    missing = 0
    for position in compress(count(), map(not_, replies)):
        reply, argv = replies[position], commands[position]
        if meter.others and not meter.counts(argv):
            continue
        if argv[0] in _GET:
            missing += reply is None
        elif argv[0].lower() in _NAMES:
            missing += keyspace.databases[databases.get(position, 0)].peek_stored(argv[1]) is None
    meter.keys_missing += missing
    meter.keys_found -= missing  # `fields` adds all calls of these commands


def missing_key(db: Database, argv: list[bytes], reply: Reply) -> Reply:
    """Return the reply of a read whose key is missing. `count_missing` would overlook it, because it is not empty."""
    meter = db.keyspace.meter
    if argv[0].lower() in _NAMES and meter.counts(argv):
        meter.keys_missing += 1
        meter.keys_found -= 1
    return reply


def reads_one_key(spec: Command) -> bool:
    """Whether a command is a read whose first argument is its only key. All of FREQUENT are."""
    return spec.kind is Kind.READ and spec.keys == (1, 1, 1) and len(spec.key_specs) == 1


def counting(spec: Command, handler: Handler) -> Handler:
    """Return the handler of a command that also counts its keys, unless `count_missing` does that."""
    if spec.name == "object":
        return _counting_at(slice(2, 3), handler)  # all its subcommands have the key there, and HELP has none
    if spec.kind is not Kind.READ or spec.name in FREQUENT or spec.group == "scripting":
        return handler
    if not spec.key_specs:
        return handler

    types = [(key_spec["begin_search"]["type"], key_spec["find_keys"]["type"]) for key_spec in spec.key_specs]
    if types == [("index", "range")]:  # the keys of most reads are always at the same positions
        first, last, step = spec.keys
        return _counting_at(slice(first, last + 1 or None, step), handler)

    def read(db: Database, argv: list[bytes]) -> Reply:
        meter = db.keyspace.meter
        if not meter.counts(argv):
            return handler(db, argv)
        keys = keys_of(spec, argv) or []
        missing = sum(db.peek_stored(key) is None for key, _ in keys)
        meter.keys_missing += missing
        meter.keys_found += len(keys) - missing
        return handler(db, argv)

    return read


def _counting_at(positions: slice, handler: Handler) -> Handler:
    """Like `counting`, for a command whose keys are at these positions."""

    def read(db: Database, argv: list[bytes]) -> Reply:
        meter = db.keyspace.meter
        for key in argv[positions] if meter.counts(argv) else ():
            if db.peek_stored(key) is None:
                meter.keys_missing += 1
            else:
                meter.keys_found += 1
        return handler(db, argv)

    return read


def fields(meter: Meter) -> dict[str, str]:
    """Return the fields for INFO."""
    found = meter.calls_of(FREQUENT) + meter.keys_found
    return {"keyspace_hits": str(max(0, found)), "keyspace_misses": str(meter.keys_missing)}
