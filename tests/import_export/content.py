"""Fill a server with keys of all types, and compare two servers key by key."""

import time
from collections.abc import Iterator
from random import Random
from typing import Any

import hiredis

from tests.integration.cluster import Client

DAY_MS = 24 * 3600 * 1000
CORRECTION_MS_MAX = 5000
PIPELINE = 500
DATABASES = 16
READERS: dict[bytes, tuple[Any, ...]] = {
    b"string": ("GET",),
    b"list": ("LRANGE", 0, -1),
    b"set": ("SMEMBERS",),
    b"hash": ("HGETALL",),
    b"zset": ("ZRANGE", 0, -1, "WITHSCORES"),
    b"stream": ("XRANGE", "-", "+"),
}
Content = dict[tuple[int, bytes], Any]
"""(database, key) -> all that can be known about it"""


def ask_all(client: Client, commands: list[tuple[Any, ...]]) -> list[Any]:
    replies = []
    for at in range(0, len(commands), PIPELINE):
        piece = commands[at : at + PIPELINE]
        client.sock.sendall(b"".join(map(hiredis.pack_command, piece)))
        replies += [client.receive() for _ in piece]
    return replies


def commands_of(number: int) -> list[tuple[Any, ...]]:
    """Commands that make one key. Its type depends on `number`."""
    name, count = f"key:{number}", number % 11 + 1
    made: list[tuple[Any, ...]]
    match number % 7:
        case 0:
            made = [("SET", name, f"value {number} " * count)]
        case 1:
            made = [("HSET", name, *(word for n in range(count) for word in (f"field {n}", f"value {n * number}")))]
        case 2:
            made = [("RPUSH", name, *(f"element {n * number}" for n in range(count)))]
        case 3:
            made = [("SADD", name, *(n * number if number % 2 else f"member {n}" for n in range(count)))]
        case 4:
            made = [("ZADD", name, *(word for n in range(count) for word in (n * number / 4, f"member {n}")))]
        case 5:
            made = [("XADD", name, f"{n + 1}-{number}", "field", n, "text", "word") for n in range(count)]
            made += [("XGROUP", "CREATE", name, "group", 0), ("XGROUP", "CREATE", name, "idle", "$")]
            made.append(("XREADGROUP", "GROUP", "group", "me", "COUNT", 2, "STREAMS", name, ">"))
        case _:
            made = [("INCRBY", name, number), ("PFADD", f"hll:{number}", *range(count))]
    if number % 5 == 0:
        made.append(("PEXPIRE", name, DAY_MS + number))
    return made


LARGE = 6000
"""How many members a large key has. They do not fit into one command."""


def fill(client: Client, keys: int) -> None:
    """Make many small keys in two databases, a large key of each type, and a function library."""
    ask_all(client, [command for number in range(keys) for command in commands_of(number)])
    many = [f"{n} is a number" * 4 for n in range(LARGE)]
    ask_all(
        client,
        [
            ("RPUSH", "large list", *many),
            ("SADD", "large set", *many),
            ("HSET", "large hash", *many),
            ("PEXPIREAT", "large hash", int(time.time() * 1000) + DAY_MS),
            ("ZADD", "large zset", *(word for n, text in enumerate(many) for word in (n / 8, text))),
            ("SET", "large string", "0123456789" * 50_000),
            *(("XADD", "large stream", f"{n + 1}-0", "text", text) for n, text in enumerate(many)),
            ("XGROUP", "CREATE", "large stream", "group", 0),
            ("XREADGROUP", "GROUP", "group", "me", "COUNT", 300, "STREAMS", "large stream", ">"),
            ("FUNCTION", "LOAD", "#!lua name=lib\nredis.register_function('f', function() return 1 end)"),
            ("SELECT", 3),
            *commands_of(5),
            ("SELECT", 0),
        ],
    )


def content(client: Client) -> Content:
    """Return everything that a server has."""
    found: Content = {}
    for database in range(DATABASES):
        for names in names_in(client, database):
            found |= about_keys(client, database, names)
    return found


def names_in(client: Client, database: int) -> Iterator[list[bytes]]:
    """Yield the names of all keys of a database. One may come twice."""
    cursor = b"0"
    while True:
        _, [cursor, names] = ask_all(client, [("SELECT", database), ("SCAN", cursor, "COUNT", PIPELINE)])
        yield names
        if cursor == b"0":
            return


def about_keys(client: Client, database: int, names: list[bytes]) -> Content:
    """Return all that can be known about these keys."""
    client("SELECT", database)
    types = ask_all(client, [("TYPE", name) for name in names])
    deadlines = ask_all(client, [("PEXPIRETIME", name) for name in names])
    encodings = ask_all(client, [("OBJECT", "ENCODING", name) for name in names])
    readers = [READERS[type_name] for type_name in types]
    values = ask_all(client, [(reader[0], name, *reader[1:]) for reader, name in zip(readers, names, strict=True)])
    groups = _groups(client, [name for name, type_name in zip(names, types, strict=True) if type_name == b"stream"])
    for at, type_name in enumerate(types):
        if type_name == b"string":
            encodings[at] = None  # it depends on the last command
        elif type_name == b"set":
            encodings[at] = None  # a set that has only integers left gets a new encoding when it is loaded
            values[at] = sorted(values[at])
        elif type_name == b"hash":
            values[at] = sorted(zip(values[at][::2], values[at][1::2], strict=True))
        elif type_name == b"stream":
            values[at] = [values[at], groups[names[at]]]
    client("SELECT", 0)
    every = zip(names, types, deadlines, encodings, values, strict=True)
    return {(database, name): about for name, *about in every}


def _groups(client: Client, names: list[bytes]) -> dict[bytes, list[Any]]:
    """Return the groups of each stream, and the pending entries of its group "group"."""
    replies = ask_all(client, [("XINFO", "GROUPS", name) for name in names])
    # A replica does not know how many entries a group has read, also one of Redis 7.0.
    found = {name: [group[:8] for group in groups] for name, groups in zip(names, replies, strict=True)}
    asked = [name for name, groups in found.items() if any(group[1] == b"group" for group in groups)]
    replies = ask_all(client, [("XPENDING", name, "group", "-", "+", 1000) for name in asked])
    for name, pending in zip(asked, replies, strict=True):
        # Nobody compares how long ago they were delivered.
        found[name] += [[entry_id, consumer, deliveries] for entry_id, consumer, _, deliveries in pending]
    return found


def _is_same(first: Any, second: Any) -> bool:
    """Dates of deadlines may differ a little: raftkv corrects its date when another member becomes the leader."""
    if first is None or second is None or abs(first[1] - second[1]) > CORRECTION_MS_MAX:
        return False
    return bool(first[0] == second[0] and first[2:] == second[2:])


def assert_equal(expected: Content, found: Content) -> None:
    different = [key for key in expected.keys() | found.keys() if not _is_same(expected.get(key), found.get(key))]
    shown = "\n".join(
        f"{key}: {str(expected.get(key))[:300]}\n     {str(found.get(key))[:300]}" for key in different[:5]
    )
    assert not different, f"{len(different)} keys differ:\n{shown}"


def assert_same_data(first: Client, second: Client) -> int:
    """Compare two servers without holding all their data in memory. Return how many keys they have."""
    count = 0
    for database in range(DATABASES):
        names, others = ({name for page in names_in(client, database) for name in page} for client in (first, second))
        assert names == others, f"only one server has {list(names ^ others)[:5]}"
        every = list(names)
        for at in range(0, len(every), PIPELINE):
            piece = every[at : at + PIPELINE]
            assert_equal(about_keys(first, database, piece), about_keys(second, database, piece))
        count += len(every)
    return count


SHORT_LIVED_S = 2
"""`changes` makes keys that live for days, and keys that live for a moment. After this time, the latter are gone."""


def changes(random: Random, keys: int) -> list[tuple[Any, ...]]:
    """Return commands that change some of the keys in one of many ways. Some have no effect. Keys often expire."""
    key, value, ways = random.randrange(keys), random.randrange(1000), random.randrange(16)
    string, hash_, list_, set_, zset, stream = (
        f"{kind}:{key}" for kind in ("string", "hash", "list", "set", "zset", "x")
    )
    match ways:
        case 0:
            return [("SET", string, value, "PX", random.choice([30, 500, DAY_MS])), ("EXPIRE", string, 9999, "GT")]
        case 1:
            return [("INCRBYFLOAT", string, value / 7), ("INCR", "count")]
        case 2:
            return [("HSET", hash_, f"field {value % 10}", value), ("HINCRBY", hash_, "sum", value), ("INCR", "count")]
        case 3:
            return [("PEXPIRE", hash_, random.choice([20, 500])), ("PERSIST", hash_)]
        case 4:
            return [("LPUSH", list_, value, value + 1), ("LPOP", list_), ("LMOVE", list_, "all", "LEFT", "RIGHT")]
        case 5:
            return [("SADD", set_, value, f"x{value}"), ("SPOP", set_), ("SUNIONSTORE", f"union:{key}", set_, "set:1")]
        case 6:
            return [("ZINCRBY", zset, value / 3, f"member {value % 20}"), ("ZPOPMIN", zset), ("INCR", "count")]
        case 7:
            return [("XADD", stream, "MAXLEN", 30, "*", "a", value), ("XGROUP", "CREATE", stream, "group", 0)]
        case 8:
            read = ("XREADGROUP", "GROUP", "group", "me", "COUNT", 2, "STREAMS", stream, ">")
            # For a trimmed entry, Redis 7.0 sends XCLAIM without creating the consumer. raftkv would create it.
            create = ("XGROUP", "CREATECONSUMER", stream, "group", "you")
            return [read, create, ("XAUTOCLAIM", stream, "group", "you", 0, 0, "COUNT", 1)]
        case 9:
            return [("MULTI",), ("INCR", "count"), ("SET", string, value), ("EXEC",)]
        case 10:
            script = "redis.call('INCR', KEYS[1]) redis.call('SET', KEYS[2], redis.call('TIME')[2])"
            return [("EVAL", script, 2, "count", f"time:{key}")]
        case 11:
            return [
                ("SETBIT", f"bits:{key}", value, 1),
                ("APPEND", f"bits:{key}", value),
                ("PFADD", f"hll:{key}", value),
            ]
        case 12:
            return [("COPY", hash_, f"copy:{key}", "REPLACE"), ("RENAME", f"union:{key}", f"renamed:{key}")]
        case 13:
            return [("SELECT", 2), ("INCR", string), ("SELECT", 0)]
        case 14:
            return [("DEL", list_, set_, zset), ("GETEX", string, "EX", 1), ("SORT", "all", "ALPHA", "STORE", "sorted")]
        case _:
            return [
                ("SWAPDB", 0, 2),
                ("SWAPDB", 0, 2),
                ("PUBLISH", "channel", value),
                ("SET", string, value, "KEEPTTL"),
            ]
