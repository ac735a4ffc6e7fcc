"""Payloads that were changed at random. If RESTORE accepts one, commands can use the value, and a member that gets it
with a snapshot does the same with it."""

from collections import Counter
from random import Random

import pytest

from raftkv.commands.replies import OK, Reply
from raftkv.machine.interface import IN_DATABASE_0, ReadContext
from raftkv.redis.engine.values import type_name
from raftkv.redis.machine import RedisMachine
from raftkv.redis.rdb import listpack
from tests.redis_machine.casework import START_MS, context
from tests.redis_machine.rdb.made import OLD_FORMS, length, payload, string, tampered
from tests.redis_machine.rdb.test_streams import entry_id, stream

pytestmark = pytest.mark.long

INPUTS = 6000

READS = {
    "string": ["GETRANGE k 1 -2", "BITCOUNT k", "PFCOUNT k"],
    "list": ["LRANGE k 0 -1", "LINDEX k -1", "SORT_RO k ALPHA"],
    "set": ["SMEMBERS k", "SSCAN k 0", "SRANDMEMBER k -5"],
    "hash": ["HGETALL k", "HSCAN k 0", "HRANDFIELD k -5 WITHVALUES"],
    "zset": ["ZRANGE k 0 -1 WITHSCORES", "ZRANGEBYSCORE k -inf inf", "ZRANGEBYLEX k - +", "ZSCAN k 0"],
    "stream": ["XRANGE k - +", "XREVRANGE k + - COUNT 1", "XINFO STREAM k FULL", "XPENDING k g - + 9"],
}
WRITES = {
    "string": ["APPEND k x", "SETRANGE k 3 ab", "PFADD k a b", "INCR k"],
    "list": ["LPUSH k a", "LREM k 0 1", "LTRIM k 1 -2", "RPOP k"],
    "set": ["SADD k 1 word", "SPOP k 2", "SINTERSTORE d k k"],
    "hash": ["HSET k f 1", "HINCRBY k f 1", "HDEL k g"],
    "zset": ["ZADD k 1 a", "ZINCRBY k inf a", "ZPOPMIN k", "ZRANGESTORE d k 0 5"],
    "stream": ["XDEL k 5-1", "XADD k * f v", "XREADGROUP GROUP g bob STREAMS k >", "XTRIM k MAXLEN 2"],
}


def random_stream(chance: Random) -> bytes:
    """Return a stream with one node, in which some entries are deleted and some have no fields."""
    names = chance.choice([[], [b"f"], [b"f", b"g"]])
    flags = [chance.choice([0, 1, 2, 3]) for _ in range(chance.randrange(1, 5))]
    deleted = sum(each & 1 for each in flags)
    words = [b"%d" % (len(flags) - deleted), b"%d" % deleted, b"%d" % len(names), *names, b"0"]
    for number, each in enumerate(flags, 1):
        content = [b"value"] * len(names) if each & 2 else chance.choice([[b"0"], [b"1", b"h", b"value"]])
        words += [b"%d" % each, b"0", b"%d" % number, *content, b"%d" % (len(content) + 3)]
    living = [number for number, each in enumerate(flags, 1) if not each & 1]
    first = (5, living[0]) if living else (0, 0)
    numbers = [len(living), 5, len(flags), *first, 0, 0, len(flags), 0]
    return payload(19, length(1), string(entry_id(5, 0)), string(listpack.pack(words)), *map(length, numbers))


def write(machine: RedisMachine, index: int, command: list[bytes]) -> Reply:
    entry = context(index)
    [reply] = machine.handle_write(entry, [command])
    assert not entry.exceptions, command
    return reply


@pytest.mark.deep
def test_odd_values_do_no_harm() -> None:
    chance, accepted = Random(1), Counter[str]()
    originals = [*OLD_FORMS.values(), *map(stream, (15, 19, 21))]
    for index in range(1, INPUTS):
        whole = random_stream(chance) if index % 10 == 0 else tampered(chance.choice(originals), chance)
        machine = RedisMachine()
        if write(machine, index, [b"RESTORE", b"k", b"0", whole]) != OK:
            continue
        kind = type_name(machine.keyspace.databases[0].values[b"k"])
        accepted[kind] += 1
        copy = RedisMachine()
        copy.restore(machine.snapshot())
        reads = [line.encode().split() for line in (*READS[kind], "DUMP k", "MEMORY USAGE k")]
        for line in ("EXISTS k", *chance.sample(WRITES[kind], 3)):
            for each in (machine, copy):
                write(each, index, line.encode().split())
                each.handle_read(ReadContext(START_MS, IN_DATABASE_0, 0), reads)
        assert copy.state_hash() == machine.state_hash(), whole
    assert accepted.keys() == READS.keys()
