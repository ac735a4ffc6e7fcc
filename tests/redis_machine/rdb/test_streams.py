"""Streams as older and newer versions of Redis write them. test_with_redis.py exchanges those of Redis 7.0."""

import struct
from collections.abc import Iterator
from typing import Any

import pytest

from raftkv.commands.replies import OK, Error
from raftkv.redis.engine.versions import NEWEST, SECOND_RELEASE
from raftkv.redis.machine import RedisMachine
from raftkv.redis.rdb import listpack
from raftkv.redis.rdb.payload import FOOTER_BYTES, with_footer
from tests.redis_machine.casework import START_MS, MachineClient, context
from tests.redis_machine.newer_servers import without_newer_fields
from tests.redis_machine.rdb.made import length, payload, string
from tests.support.redis_server import RespConnection, as_resp2, start_redis_server


def entry_id(milliseconds: int, sequence: int) -> bytes:
    return struct.pack(">QQ", milliseconds, sequence)


def date(milliseconds: int) -> bytes:
    return struct.pack("<q", milliseconds)


def stream(type_number: int) -> bytes:
    """Return a stream with two entries, 5-1 and 5-2. The first one is pending for the consumer "ann". In type 27, XNACK
    has taken the second one from its consumer."""
    is_old, is_new, has_unowned = type_number == 15, type_number >= 21, type_number == 27
    entries = (*(b"2", b"0", b"1", b"f", b"0"), *(b"2", b"0", b"0", b"x", b"4"), *(b"2", b"0", b"1", b"y", b"4"))
    parts = [length(1), string(entry_id(5, 1)), string(listpack.pack(list(entries))), length(2), length(5), length(2)]
    if not is_old:
        parts += [length(5), length(1), length(0), length(0), length(2)]
    parts += [length(1), string(b"g"), length(5), length(2 if has_unowned else 1)]
    if not is_old:
        parts.append(length(1))
    pending = [entry_id(5, 1), date(START_MS), length(3)]
    parts += [length(2), *pending, entry_id(5, 2), date(0), length(1)] if has_unowned else [length(1), *pending]
    parts += [length(1), string(b"ann"), date(START_MS)]
    if is_new:
        parts.append(date(START_MS))
    parts += [length(1), entry_id(5, 1)]
    if has_unowned:
        parts += [length(1), entry_id(5, 2)]
    if type_number >= 26:  # two producers
        parts += map(length, (100, 100, 2))
        parts += [string(b"first"), length(1), string(b"a"), length(5), length(1)]
        parts += [string(b"second"), length(0), length(1), length(0)]
    return payload(type_number, *parts, version={15: 9, 19: 10, 21: 11, 26: 13, 27: 14}[type_number])


def shown(client: Any) -> list[object]:
    lines = ("XRANGE s - +", "XINFO GROUPS s", "XPENDING s g", "XINFO STREAM s FULL")
    found = [without_newer_fields(as_resp2(client.call(*line.encode().split()))) for line in lines]
    del found[-1][5]  # radix-tree-nodes
    return found


@pytest.fixture(scope="module")
def redis() -> Iterator[RespConnection]:
    with start_redis_server() as port, RespConnection(port) as connection:
        yield connection


@pytest.mark.redis
@pytest.mark.parametrize("type_number", [15, 19])
def test_old_streams_are_read_as_by_redis(redis: RespConnection, type_number: int) -> None:
    client = MachineClient()
    for each in (client, redis):
        assert each.call(b"RESTORE", b"s", b"0", stream(type_number), b"REPLACE") == OK
    assert shown(client) == shown(redis)


def test_the_time_of_the_last_delivery_is_ignored() -> None:
    client, other = MachineClient(), MachineClient()
    assert client.call(b"RESTORE", b"s", b"0", stream(21)) == OK
    assert other.call(b"RESTORE", b"s", b"0", stream(19)) == OK
    assert shown(client) == shown(other)


def test_producers() -> None:
    client = MachineClient(time_ms=50)
    assert client.call(b"RESTORE", b"s", b"0", stream(26)) == OK
    assert client.call(*b"XADD s IDMP first a * f v".split()) == b"5-1"
    assert client.call(*b"XADD s IDMP second a * f v".split()) == b"50-0"


def test_entries_without_a_consumer() -> None:
    """XNACK of Redis 8.8 takes them from their consumer. Others must still get them."""
    client = MachineClient()
    assert client.call(b"RESTORE", b"s", b"0", stream(27)) == OK
    assert client.call(*b"XPENDING s g".split()) == [2, b"5-1", b"5-2", [[b"ann", b"1"]]]
    assert client.call(*b"XAUTOCLAIM s g ben 60000 0 JUSTID".split())[1] == [b"5-2"]
    assert client.call(*b"XACK s g 5-1 5-2".split()) == 2


@pytest.mark.parametrize("type_number", [26, 27])
def test_members_of_an_older_version_refuse_newer_streams(type_number: int) -> None:
    """Also if somebody gives them an older footer."""
    whole = stream(type_number)
    for data, reply in (
        (whole, Error("ERR DUMP payload version or checksum are wrong")),
        (payload(type_number, whole[1:-10]), Error("ERR Bad data format")),
    ):
        entry = context(1)
        entry.version = 10
        assert RedisMachine().handle_write(entry, [[b"RESTORE", b"s", b"0", data]]) == [reply]


HIGHEST = ("XADD s 5-18446744073709551615 f v", "XGROUP CREATE s g 0", "XGROUP SETID s g 18446744073709551615")
"""Commands that make a stream with the highest IDs."""

WIDE = ("XADD s 1 f v", "XADD s 18446744073709551615-5 f v")
"""Commands that make a stream whose times are too far apart for 63 bits."""


@pytest.mark.redis
@pytest.mark.parametrize("lines", [HIGHEST, WIDE])
def test_the_highest_ids_are_read_as_by_redis(redis: RespConnection, lines: tuple[str, ...]) -> None:
    client = MachineClient()
    dumped = set()
    for each in (client, redis):
        each.call(b"DEL", b"s")
        for line in lines:
            each.call(*line.encode().split())
        dumped.add(each.call(b"DUMP", b"s"))
        assert each.call(b"RESTORE", b"s", b"0", each.call(b"DUMP", b"s"), b"REPLACE") == OK
    assert shown(client) == shown(redis)
    assert len(dumped) == 1 or lines == HIGHEST


@pytest.mark.parametrize("lines", [HIGHEST, WIDE])
def test_version_10_reads_the_highest_ids(lines: tuple[str, ...]) -> None:
    client = MachineClient()
    for line in lines:
        client.call(*line.encode().split())
    entry = context(1)
    entry.version = 10
    assert RedisMachine().handle_write(entry, [[b"RESTORE", b"s", b"0", client.call(b"DUMP", b"s")]]) == [OK]


def emptied_streams(redis: RespConnection) -> Iterator[bytes]:
    """Yield streams without entries, as Redis 7.0 writes them."""
    for line in ("XADD s 1 f v", "XADD s 2 f v", "XADD s 3 f v", "XDEL s 3", "XTRIM s MINID 3"):
        redis.call(*line.encode().split())
    yield redis.call(b"DUMP", b"s")  # the deleted entry 3 has kept its node
    of_redis_6 = payload(15, *map(length, (0, 0, 5, 0, 0)), version=9)
    assert redis.call(b"RESTORE", b"s", b"0", of_redis_6, b"REPLACE") == OK
    yield redis.call(b"DUMP", b"s")  # has an impossible first ID


@pytest.mark.redis
def test_emptied_streams_are_read_since_version_10(redis: RespConnection) -> None:
    redis.call(b"DEL", b"s")
    for whole in emptied_streams(redis):
        client = MachineClient()
        assert client.call(b"RESTORE", b"s", b"0", whole) == OK
        assert client.call(b"XLEN", b"s") == 0
        assert client.call(b"XADD", b"s", b"6-1", b"f", b"v") == b"6-1"
        assert client.call(*b"XRANGE s - +".split()) == [[b"6-1", [b"f", b"v"]]]
        entry = context(1)
        entry.version = 10
        assert RedisMachine().handle_write(entry, [[b"RESTORE", b"s", b"0", whole]]) == [OK]


def numbered(
    type_number: int = 19,
    entries: int = 2,
    in_node: tuple[bytes, bytes] = (b"2", b"0"),
    first: tuple[int, int] = (5, 1),
    last: tuple[int, int] = (5, 2),
) -> bytes:
    """Return a stream with the entries 5-1 and 5-2, and with these numbers. in_node: entries, deleted entries."""
    words = (*in_node, b"1", b"f", b"0", *(b"2", b"0", b"0", b"x", b"4"), *(b"2", b"0", b"1", b"y", b"4"))
    numbers = [entries, *last] if type_number == 15 else [entries, *last, *first, 0, 0, 2]
    nodes = (length(1), string(entry_id(5, 1)), string(listpack.pack(list(words))))
    return payload(type_number, *nodes, *map(length, numbers), length(0), version=9 if type_number == 15 else 10)


WRONG_NUMBERS = {
    "too many entries": numbered(entries=3),
    "too few entries": numbered(entries=1),
    "too many entries, of Redis 5": numbered(15, entries=3),
    "too many entries in a node": numbered(in_node=(b"3", b"0")),
    "no entries in a node": numbered(in_node=(b"0", b"0")),
    "a deleted entry that is not there": numbered(in_node=(b"2", b"1")),
    "another first ID": numbered(first=(4, 0)),
    "a low last ID": numbered(last=(5, 1)),
}


@pytest.mark.redis
@pytest.mark.parametrize("name", WRONG_NUMBERS)
def test_wrong_numbers_do_no_harm_since_version_11(redis: RespConnection, name: str) -> None:
    """Redis 5.0 RC1 did not count down at XDEL, and later versions have passed such streams on."""
    client = MachineClient()
    for each in (client, redis):
        assert each.call(b"RESTORE", b"s", b"0", WRONG_NUMBERS[name], b"REPLACE") == OK
        assert each.call(*b"XRANGE s - +".split()) == [[b"5-1", [b"f", b"x"]], [b"5-2", [b"f", b"y"]]]
    assert client.call(b"XLEN", b"s") == 2
    assert client.call(b"XADD", b"s", b"5-*", b"f", b"z") == b"5-3"
    entry = context(1)
    entry.version = 10
    restore = [b"RESTORE", b"s", b"0", WRONG_NUMBERS[name]]
    assert RedisMachine().handle_write(entry, [restore]) == [Error("ERR Bad data format")]


def test_entries_without_fields() -> None:
    """Redis reads them, too. They once made every later snapshot fail."""
    first = (b"3", b"0", b"0", b"0")
    words = (*first, *(b"2", b"0", b"0", b"3"), *(b"2", b"1", b"0", b"3"), *(b"0", b"2", b"0", b"1", b"f", b"v", b"6"))
    numbers = map(length, (3, 7, 0, 5, 0, 0, 0, 3, 0))
    whole = payload(19, length(1), string(entry_id(5, 0)), string(listpack.pack(list(words))), *numbers)
    client, restored = MachineClient(), MachineClient()
    assert client.call(b"RESTORE", b"s", b"0", whole) == OK
    assert client.call(b"XDEL", b"s", b"5-0") == 1
    restored.machine.restore(client.machine.snapshot())
    for each in (client, restored):
        assert each.call(*b"XRANGE s - +".split()) == [[b"6-0", []], [b"7-0", [b"f", b"v"]]]


@pytest.mark.long
@pytest.mark.parametrize("type_number", [15, 19, 21])
def test_incomplete_streams_do_no_harm(type_number: int) -> None:
    """Some are accepted, as in Redis, which reads on into the version and the checksum."""
    whole = stream(type_number)
    for stop in range(1, len(whole) - 10):
        client = MachineClient()
        if client.call(b"RESTORE", b"s", b"0", payload(type_number, whole[1:stop])) == OK:
            client.call(*b"XRANGE s - +".split())
            client.call(*b"XINFO STREAM s FULL".split())
            assert client.call(*b"XADD s 6-1 f v".split()) == b"6-1"


@pytest.mark.parametrize(("version", "inactive_ms"), [(SECOND_RELEASE, 0), (NEWEST, -1)])
def test_only_new_entries_read_the_time_of_the_last_delivery(version: int, inactive_ms: int) -> None:
    never = with_footer(stream(21)[:-FOOTER_BYTES].replace(2 * date(START_MS), date(START_MS) + date(-1)))
    client, entry = MachineClient(), context(1)
    entry.version = version
    assert client.machine.handle_write(entry, [[b"RESTORE", b"s", b"0", never]]) == [OK]
    assert client.call(b"XINFO", b"CONSUMERS", b"s", b"g")[0][b"inactive"] == inactive_ms
