"""Replies that are too large to be listed at once. They are read step by step while writes go on, and still show the
state at the time of the command.

Two machines get the same writes. One of them is also read all the time: its replies and a hash are taken late, step by
step, or never to the end. Its state must stay equal to that of the other machine, including the order of members.
"""

import gc
from collections.abc import Iterator
from itertools import islice
from random import Random
from typing import Any

import pytest

from raftkv.commands.replies import LazyItems, MapReply, Pairs, SetReply
from raftkv.redis.engine import lazy_free
from raftkv.redis.engine.overlay import Overlay
from raftkv.redis.engine.values import LISTED_MAX, Collection
from raftkv.redis.types.dict_collection import DictCollection
from raftkv.wire.resp_encode import encode, encode_in_pieces
from tests.redis_machine.casework import MachineClient

MANY = 20_000
NAMES = [b"%d" % (number * 7919 % 100_003) for number in range(MANY)]

READS = [
    b"SMEMBERS s",
    b"SRANDMEMBER s 99999",
    b"HGETALL h",
    b"HKEYS h",
    b"HVALS h",
    b"HRANDFIELD h 99999",
    b"HRANDFIELD h 99999 WITHVALUES",
    b"LRANGE l 0 -1",
    b"LRANGE l 1000 -900",
    b"ZRANGE z 0 -1",
    b"ZRANGE z 700 -300 REV WITHSCORES",
    b"ZREVRANGE z 0 -1",
    b"ZRANGEBYSCORE z 100 99000 WITHSCORES LIMIT 5 20000",
    b"ZREVRANGEBYSCORE z +inf -inf",
    b"ZRANDMEMBER z 99999",
    b"ZRANDMEMBER z 99999 WITHSCORES",
]


def filled() -> MachineClient:
    client = MachineClient()
    client.call(b"SADD", b"s", *NAMES)
    client.call(b"RPUSH", b"l", *NAMES)
    client.call(b"HSET", b"h", *(arg for name in NAMES for arg in (name, b"v" + name)))
    client.call(b"ZADD", b"z", *(arg for name in NAMES for arg in (name, b"n" + name)))
    return client


def is_lazy(reply: Any) -> int:
    items = reply.items if isinstance(reply, SetReply | MapReply | Pairs) else reply
    return isinstance(items, LazyItems)


def order_of(client: MachineClient, key: bytes) -> list[bytes]:
    value = client.machine.keyspace.databases[0].peek(key)
    assert isinstance(value, Collection)
    return list(value.pieces())


@pytest.fixture(scope="module", autouse=True)
def free_everything() -> Iterator[None]:
    """Free everything at the end, because tests elsewhere count what waits to be freed."""
    yield
    gc.collect()
    while lazy_free.members_waiting():
        lazy_free.free_some()


@pytest.fixture(scope="module")
def client() -> MachineClient:
    return filled()


@pytest.mark.long
@pytest.mark.parametrize("line", READS, ids=bytes.decode)
def test_a_lazy_reply_equals_a_complete_one(
    line: bytes, client: MachineClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    walked = client.call(*line.split())
    assert is_lazy(walked)
    for module in ("set.commands", "hash.commands", "list.commands", "zset.ranges"):
        monkeypatch.setattr(f"raftkv.redis.types.{module}.LISTED_MAX", 1 << 30)
    listed = client.call(*line.split())
    assert not is_lazy(listed)
    expected = listed if b"RAND" not in line else walked
    for resp3 in (False, True):
        assert encode(walked, resp3) == encode(expected, resp3) == b"".join(encode_in_pieces([walked], resp3))
    assert len(encode(walked, True)) == len(encode(listed, True))


class Reader:
    """Reads one reply, some pieces at a time."""

    def __init__(self, reply: Any) -> None:
        self.pieces: Iterator[bytes] = encode_in_pieces([reply], True)
        self.expected = encode(reply, True)
        self.read: list[bytes] = []

    def go_on(self, pieces: int) -> bool:
        """Read some more pieces. Return whether this was the end."""
        before = len(self.read)
        self.read += islice(self.pieces, pieces)
        if len(self.read) - before == pieces:
            return False
        assert b"".join(self.read) == self.expected
        return True


def write(chance: Random) -> list[bytes]:
    """Return a random write, mostly on a few members of the large collections."""
    name, other = (b"%d" % chance.randrange(100_003) for _ in range(2))
    index = b"%d" % chance.randrange(-MANY, MANY)
    lines = [
        (b"SADD s", name),
        (b"SREM s", name, other),
        (b"SPOP s",),
        (b"HSET h", name, b"new", other, b"too"),
        (b"HDEL h", name, other),
        (b"ZADD z", index, name),
        (b"ZADD z", index, b"n" + name),
        (b"ZREM z", b"n" + name, b"n" + other),
        (b"ZPOPMIN z 3",),
        (b"ZREMRANGEBYRANK z 5 9",),
        (b"LSET l", index, name),
        (b"LPUSH l", name),
        (b"RPUSH l", name),
        (b"LPOP l 3",),
        (b"LREM l 1", name),
        (b"LTRIM l 2 -2",),
    ]
    first, *rest = chance.choice(lines)
    return [*first.split(), *rest]


RARE = [
    b"RENAME s s2",
    b"RENAME s2 s",
    b"COPY h h2 REPLACE",
    b"COPY z z2 REPLACE",
    b"SPOP s2 99999",
    b"LPOP l 17000",
    b"RPOP l 17000",
    b"DEL h2 z2",
    b"SUNIONSTORE s s h",
    b"SDIFFSTORE s3 s s2",
    b"ZRANGESTORE z3 z 0 -1 REV",
    b"ZREMRANGEBYRANK z 100 400",
    b"ZREMRANGEBYRANK z 0 -200",
    b"ZPOPMAX z 300",
    b"ZMPOP 1 z MIN COUNT 1200",
    b"ZPOPMIN z2 99999",
]


@pytest.mark.long
@pytest.mark.parametrize("seed", range(4))
def test_reading_changes_nothing_and_sees_no_later_changes(seed: int) -> None:
    chance = Random(seed)
    read, alone = filled(), filled()
    readers: list[Reader] = []
    snapshot: Iterator[int] | None = None
    before, total = 0, 0
    for step in range(250):
        argv = chance.choice(RARE).split() if chance.random() < 0.05 else write(chance)
        assert encode(read.call(*argv), True) == encode(alone.call(*argv), True), argv
        if step % 20 == 0:
            readers.append(Reader(read.call(*chance.choice(READS).split())))
        if readers and chance.random() < 0.3:
            reader = chance.choice(readers)
            if reader.go_on(1) or chance.random() < 0.05:
                readers.remove(reader)
            del reader
        if step == 100:
            before = sum(alone.machine.digests())
            snapshot, total = read.machine.digests(), 0
        for part in islice(snapshot or (), 2):
            total += part
    while readers:
        readers.pop().go_on(1 << 30)
    total += sum(snapshot or ())
    assert total % (1 << 256) == before % (1 << 256), "the hash must have the state at its beginning"
    for _ in range(50):
        read.advance(0)
    values = read.machine.keyspace.databases[0].values
    assert not any(
        isinstance(value, DictCollection) and isinstance(value.members, Overlay)
        for key, value in values.items()
        if key[:1] in b"shz"
    )
    assert sum(read.machine.digests()) == sum(alone.machine.digests())
    assert {key: order_of(read, key) for key in values} == {key: order_of(alone, key) for key in values}


def test_an_iterator_keeps_a_deleted_list_alive() -> None:
    client = filled()
    reply = client.call(b"LRANGE", b"l", b"0", b"-1")
    client.call(b"DEL", b"l")
    lazy_items = iter(reply)
    del reply
    while lazy_free.members_waiting():
        client.advance(0)
    assert list(lazy_items) == NAMES


@pytest.mark.slow
def test_keys_are_listed_while_they_change_and_a_hash_begins() -> None:
    client = MachineClient()
    client.call(b"MSET", *(arg for name in NAMES for arg in (name, b"1")))
    replies = [client.call(b"KEYS", b"*")]
    client.call(b"DEL", *NAMES[:5000])
    client.call(b"MSET", b"new", b"1", NAMES[0], b"2")
    replies.append(client.call(b"KEYS", b"*"))
    assert [list(reply) for reply in replies] == [NAMES, [*NAMES[5000:], b"new", NAMES[0]]]
    digest = sum(client.machine.digests())
    lazy_items = client.machine.digests()
    total = next(lazy_items)
    assert not isinstance(client.call(b"KEYS", b"*"), LazyItems)
    client.call(b"FLUSHALL")
    assert (total + sum(lazy_items)) % (1 << 256) == digest % (1 << 256)
    assert [len(list(reply)) for reply in replies] == [len(NAMES), len(NAMES) - 5000 + 2]
    replies.clear()
    client.call(b"SET", b"a", b"1")
    assert type(client.machine.keyspace.databases[0].values) is dict


@pytest.mark.slow
def test_a_deleted_set_is_freed_in_steps_after_its_last_reader() -> None:
    client = filled()
    reply = client.call(b"SMEMBERS", b"s")
    expected = encode(reply, True)
    client.call(b"DEL", b"s")
    while lazy_free.members_waiting():
        client.advance(0)
    assert encode(reply, True) == expected
    del reply
    client.advance(0)
    assert lazy_free.members_waiting() > LISTED_MAX // 2
    while lazy_free.members_waiting():
        client.advance(0)


@pytest.mark.slow
def test_large_collections_in_a_deleted_database_are_freed_in_steps() -> None:
    client = MachineClient()
    for number in range(lazy_free.LARGE_MEMBERS + 2):
        client.call(b"SADD", b"s%d" % number, b"a")
    client.call(b"SADD", b"s1", *NAMES)  # one of the last that are freed
    client.call(b"FLUSHALL")
    left = []
    while lazy_free.free_some():
        left.append(lazy_free.members_waiting())
    assert max(left) > MANY - lazy_free.FREED_MEMBERS_MAX  # and not freed at once, together with the last keys
