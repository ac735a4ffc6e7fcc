"""Rushes: pipelines of commands that are each allowed to take long, sent by several clients at once.

A rush is a function that sends everything as one client. It uses the keys of `Extremes`, and databases of its own. The
members need `--redis-databases` of DATABASES.
"""

import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import chain
from typing import Final
from uuid import uuid4

from raftkv.redis.engine.thresholds import Thresholds
from tests.integration.cluster import Client, ReplyError
from tests.redis_machine.rdb import made

DATABASES: Final = 10_000
LARGE: Final = b"{k}large"
MEMBERS: Final = 100_000
LIBRARY: Final = "#!lua name=%s\nredis.register_function('%s', function() end)"
PIPELINES: Final[dict[str, list[tuple[object, ...]]]] = {
    "20 SUNIONSTORE of 100,000 members": [("SUNIONSTORE", "{k}copy", LARGE)] * 20,
    "10 SORT ... STORE of 100,000 members": [("SORT", LARGE, "ALPHA", "STORE", "{k}copy")] * 10,
    "5 DUMP of 100,000 members": [("DUMP", LARGE)] * 5,
    "20 BITOP of 5 MB that the same pipeline makes": [
        ("SETBIT", "{k}bits", 40_000_000, 1),
        *[("BITOP", "NOT", "{k}copy", "{k}bits")] * 20,
        ("DEL", "{k}bits", "{k}copy"),
    ],
    "1,000 SWAPDB": [("SWAPDB", 7, 8)] * 1000,
    "1,000 FLUSHDB": [("SELECT", 9), *[("FLUSHDB",)] * 1000],
    "1,000 FUNCTION LOAD": [("FUNCTION", "LOAD", "REPLACE", LIBRARY % ("rush", "rush"))] * 1000,
    "10,000 RAFT.SESSION OPEN": [("RAFT.SESSION", "OPEN", "TTL", 86_400_000)] * 10_000,
}
OF_SCRIPTS: Final = "scripts without end"
"""These words are in the name of each rush of scripts."""
SCRIPTS: Final = {
    "errors": "while true do pcall(error, 'x') end",
    "recursion in cjson": "cjson.encode_max_depth(2^31 - 1) local t = {} t[1] = t return cjson.encode(t)",
    "gsub": "return ('a'):rep(1e6):gsub('a-', '%0%0%0%0%0%0%0%0%0')",
    "commands": "while true do redis.call('SUNIONSTORE', '{k}copy', '{k}set') end",
}
_READ: Final = "local t, s = redis.call('SMEMBERS', '{k}large'), 'x' for i = 1, math.huge do %s end"
EARNING_SCRIPTS: Final = {
    "counting after a large read": _READ % "",
    "rereading": _READ % "redis.call('SMEMBERS', '{k}large')",
    "appending": _READ % "t[#t + 1] = s:rep(5000)",
    "a doubling string": _READ % "s = s .. s",
    "reading its own data": "local s = ('x'):rep(1e4) while true do redis.call('RPUSH', '{k}own', s)"
    " redis.call('LPOP', '{k}own') end",
}
"""They try to earn steps and memory."""
THRESHOLDS: Final = tuple(name.replace("_", "-") for name in Thresholds.__struct_fields__)
GROWING: Final[dict[str, tuple[Callable[[int], tuple[object, ...]], list[tuple[object, ...]]]]] = {
    "ZADD": (lambda number: (-number, number), [*[("ZSCAN", 0)] * 20, ("ZREMRANGEBYRANK", 0, -2)]),
    "HSET": (lambda number: (number, "value"), [("HSCAN", 0)] * 20),
    "SADD": (lambda number: (number * 7919 % MEMBERS,), [("SSCAN", 0)] * 20),
    "PFADD": (lambda number: (number,), [("PFCOUNT",)] * 20),
}
"""A command that adds -> (its arguments for one member, the commands that follow, without their key)."""


def compressed(size: int) -> bytes:
    """A string of `size` bytes or a few more, as Redis compresses it in payloads."""
    repeats = size // 264
    packed = b"\x00a" + b"\xe0\xff\x00" * repeats
    return b"\xc3" + made.length(len(packed)) + made.length(1 + 264 * repeats) + packed


def sent(commands: Sequence[Sequence[object]]) -> Callable[[Client], None]:
    def send(client: Client) -> None:
        client.send_all(commands)
        for _ in commands:
            with suppress(ReplyError):  # a refusal is a good answer
                client.receive()

    return send


def restore(client: Client) -> None:
    payload = made.payload(0, compressed(106_000_000))
    sent([("RESTORE", "{k}restored", 0, payload, "REPLACE")] * 5 + [("DEL", "{k}restored")])(client)


def restore_functions(client: Client) -> None:
    sent([("FUNCTION", "RESTORE", made.payload(0xF5, *[compressed(1_000_000)] * 1000))] * 2)(client)


def turn_long(client: Client) -> None:
    """Run a script that has always been short, and then let it run without end."""
    script = "for i = 1, tonumber(ARGV[1]) do pcall(error, 'x') end"
    sent([("EVAL", script, 0, 1)] * 50)(client)
    sent([("EVAL", script, 0, 10**9)] * 3)(client)


def fill_memory(client: Client) -> None:
    """Have keys deleted, with a sample of all keys, and then let nothing have room."""
    sent([("SET", b"{k}%d" % number, "x" * 100, "EX", 1000) for number in range(60_000)])(client)
    used = re.search(rb"used_memory:(\d+)", client("INFO", "memory"))
    assert used is not None
    options = ("maxmemory-policy", "volatile-lru", "maxmemory-samples", 2**31 - 1)
    for bytes_max in (int(used[1]) - 1_000_000, 1):
        client("CONFIG", "SET", "maxmemory", bytes_max, *options)
        sent([("GET", "{k}0")] * 1000)(client)
    client("CONFIG", "SET", "maxmemory", 0, "maxmemory-policy", "allkeys-lfu")
    client("CONFIG", "SET", "maxmemory-policy", "noeviction", "maxmemory-samples", 5)


def raise_thresholds(client: Client) -> None:
    """Ask for compact encodings at any size. The settings stay, also for the restart at the end of a campaign."""
    for name in THRESHOLDS:
        client("CONFIG", "SET", name, 2**31 - 1)


def grow_collection(adding: str, client: Client) -> None:
    raise_thresholds(client)
    key = f"{{k}}grown:{uuid4()}"
    arguments_of, following = GROWING[adding]
    for first in range(0, MEMBERS, 1000):
        client(adding, key, *chain.from_iterable(map(arguments_of, range(first, first + 1000))))
    sent([(name, key, *arguments) for name, *arguments in following])(client)
    client("DEL", key)


def grow_stream(client: Client) -> None:
    raise_thresholds(client)
    key = f"{{k}}grown:{uuid4()}"
    ids = range(1, 30_001)
    sent([("XADD", key, number, "field", "value") for number in ids])(client)
    sent([("XDEL", key, number) for number in ids[::150]])(client)
    client("DEL", key)


def rushes() -> Iterator[tuple[str, Callable[[Client], None]]]:
    """Yield (what the clients send, the function that sends it)."""
    for name, commands in PIPELINES.items():
        yield name, sent(commands)
    for name, script in SCRIPTS.items():
        yield f"2 {OF_SCRIPTS}: {name}", sent([("EVAL", script, 0)] * 2)
    for name, script in EARNING_SCRIPTS.items():
        yield f"{OF_SCRIPTS}: {name}", sent([("EVAL", script, 0)])
    yield f"3 {OF_SCRIPTS} that have always been short", turn_long
    yield "5 RESTORE of 1.2 MB that unpack to 106 MB", restore
    yield "2 FUNCTION RESTORE of 12 MB that unpack to 1 GB", restore_functions
    yield "60,000 keys, and then no memory for them", fill_memory
    for adding in GROWING:
        yield f"raised thresholds: {adding} of 100,000 members, and commands on them", partial(grow_collection, adding)
    yield "raised thresholds: 30,000 XADD, and 200 XDEL", grow_stream


def prepare(client: Client) -> None:
    """Write the large set that some rushes read."""
    client("SADD", LARGE, *range(MEMBERS))
