"""The commands that `benchmarks.commands` measures, and the keys that they use.

The commands of one line are separated by `;`, and are sent together. `[e#]*3` stands for `e0 e1 e2`.
"""

import re
from collections.abc import Iterator
from random import Random
from typing import Final

SMALL: Final = """
GET a
SET a value
PING
ECHO text
APPEND ap x; DEL ap
DECR n
INCR n
INCRBY n 5
INCRBYFLOAT f 0.5
GETDEL d; SET d 1
GETEX a
GETRANGE long 10 20
GETSET a value
LCS a b
MGET a b n
MSET a 1 b 2
MSETNX a 1 b 2
PSETEX p 100000 x
SETEX p 100 x
SETNX a x
SETRANGE long 5 abc
STRLEN a
SUBSTR long 1 5
SET a value EX 100 GET
BITCOUNT bits1
BITCOUNT bits1 10 20
BITFIELD bits1 SET u8 100 7 GET i5 3 INCRBY u4 8 1
BITFIELD_RO bits1 GET u8 100
BITOP AND dest bits1 bits2
BITOP XOR dest bits1 bits2
BITOP NOT dest bits1
BITPOS bits1 1
GETBIT bits1 100
SETBIT bits1 100 1
PFADD hll1 e5
PFADD hll1 new; PFADD hll1 new2
PFCOUNT hll1
PFCOUNT hll1 hll2
PFMERGE dest hll1 hll2
COPY a copy REPLACE
DEL nothing
DUMP h
EXISTS a b
EXPIRE a 1000
EXPIREAT a 4102444800
EXPIRETIME a
KEYS nothing*
OBJECT ENCODING h
PERSIST a
PEXPIRE a 1000000
PTTL a
RANDOMKEY
RENAME a r; RENAME r a
SCAN 0
SCAN 0 MATCH x* COUNT 100
SORT l LIMIT 0 10 ALPHA
SORT_RO s1 ALPHA
TOUCH a b
TTL a
TYPE a
UNLINK nothing
HDEL h x; HSET h x 1
HEXISTS h f1
HGET h f1
HGETALL h
HINCRBY h f1 1
HINCRBYFLOAT h f2 1.5
HKEYS h
HLEN h
HMGET h f1 f2 f3
HMSET h f1 1 f2 2
HRANDFIELD h
HRANDFIELD h 5 WITHVALUES
HSCAN h 0
HSET h f1 1
HSETNX h f1 1
HSTRLEN h f1
HVALS h
LINDEX l 500
LINSERT l BEFORE e5 x; LREM l 1 x
LLEN l
LMOVE l l LEFT RIGHT
LMPOP 1 l LEFT COUNT 2; RPUSH l a b
LPOP l; LPUSH l e0
LPOS l e500
LPUSHX l x; LPOP l
LRANGE l 0 99
LRANGE l 0 599
LREM l 0 nothing
LSET l 5 x
LTRIM l 0 -1
RPOP l; RPUSH l x
RPOPLPUSH l l
SADD s1 e5
SADD s1 new; SREM s1 new
SCARD s1
SDIFF s1 s2
SDIFFSTORE dest s1 s2
SINTER s1 s2
SINTERCARD 2 s1 s2
SINTERSTORE dest s1 s2
SISMEMBER s1 e5
SMEMBERS s1
SMISMEMBER s1 e5 e6
SMOVE s1 s3 e5; SMOVE s3 s1 e5
SPOP big; SADD big x
SRANDMEMBER s1
SRANDMEMBER s1 5
SRANDMEMBER s1 -5
SSCAN s1 0
SUNION s1 s2
SUNIONSTORE dest s1 s2
ZADD z1 5 e5
ZADD z1 500 new; ZREM z1 new
ZCARD z1
ZCOUNT z1 10 50
ZDIFF 2 z1 z2
ZDIFFSTORE dest 2 z1 z2
ZINCRBY z1 1 e5
ZINTER 2 z1 z2
ZINTERCARD 2 z1 z2
ZINTERSTORE dest 2 z1 z2
ZLEXCOUNT z1 - +
ZMPOP 1 z1 MIN; ZADD z1 0 e0
ZMSCORE z1 e1 e2
ZPOPMAX z1; ZADD z1 1000 e199
ZPOPMIN z1; ZADD z1 0 e0
ZRANDMEMBER z1
ZRANDMEMBER z1 5 WITHSCORES
ZRANGE z1 0 20
ZRANGE z1 0 -1 WITHSCORES
ZRANGE z1 10 50 BYSCORE LIMIT 0 10
ZRANGEBYSCORE z1 10 50
ZRANGESTORE dest z1 0 20
ZRANK z1 e50
ZREMRANGEBYRANK z1 1000 2000
ZREMRANGEBYSCORE z1 5000 6000
ZREVRANGE z1 0 20
ZREVRANK z1 e50
ZSCAN z1 0
ZSCORE z1 e5
ZUNION 2 z1 z2
ZUNIONSTORE dest 2 z1 z2
GEOADD g 1.5 1.5 p5
GEODIST g p1 p2
GEOHASH g p1 p2
GEOPOS g p1 p2
GEOSEARCH g FROMLONLAT 5 5 BYRADIUS 200 km
GEOSEARCHSTORE dest g FROMMEMBER p50 BYBOX 300 300 km
XADD new * field value
XADD new MAXLEN ~ 1000 * field value
XADD new MAXLEN 1000 * field value
XLEN x
XRANGE x - + COUNT 100
XREVRANGE x + - COUNT 1
XREAD COUNT 100 STREAMS x 0
XREAD COUNT 1 STREAMS x 250
XGROUP SETID x group 200; XREADGROUP GROUP group bob NOACK COUNT 100 STREAMS x >
XREADGROUP GROUP group ann COUNT 10 STREAMS x 0
XACK x group 400-1
XPENDING x group
XPENDING x group - + 10
XCLAIM x group ann 0 5-1
XAUTOCLAIM x group bob 1000000 0 COUNT 10
XDEL x 1000-1
XTRIM x MAXLEN 500
XINFO STREAM x
MULTI; INCR n; GET a; EXEC
WATCH a; UNWATCH
SELECT 1; SELECT 0
DBSIZE
TIME
CLIENT ID
CLIENT GETNAME
CONFIG GET maxmemory
COMMAND COUNT
COMMAND INFO get
INFO server
INFO
""".strip().splitlines()

LARGE: Final = """
GET string:100KB
SET dest [x]*100000
GETRANGE edited:2.5MB 0 99999
SETRANGE edited:2.5MB 5 [x]*10000
MGET [key:#]*100
MSET [key:# value]*100
EXISTS [key:#]*100
MSET [key:# value]*100; DEL [key:#]*100
KEYS key:99*
SCAN 0 COUNT 500
SCAN 0 COUNT 500 TYPE string
BITCOUNT bitmap:2.5MB
BITCOUNT edited:2.5MB
BITPOS zeros:2.5MB 1
BITOP AND dest bitmap:2.5MB edited:2.5MB
BITFIELD edited:2.5MB [INCRBY u8 1#00 1]*20
PFADD dense1 [a#]*100
PFADD dest [a#]*100; DEL dest
PFCOUNT dense1 dense2 dense3
PFMERGE dest dense1 dense2 dense3
HSET hash:5000 [f# value]*200
HSET hash:5000 [new# value]*200; HDEL hash:5000 [new#]*200
HMGET hash:5000 [f#]*200
HGETALL hash:5000
HVALS hash:5000
HSCAN hash:5000 0 COUNT 500
HRANDFIELD hash:5000 100 WITHVALUES
RPUSH list:5000 [e#]*200; LPOP list:5000 200
LPUSH list:5000 [e#]*200; LTRIM list:5000 0 4999
LRANGE list:5000 0 -1
LPOS list:5000 4999.25
SORT list:5000 LIMIT 0 10
SORT integers:500 BY key:* GET key:*
COPY list:5000 dest REPLACE
SADD set:5000 [e#]*200
SADD set:5000 [new#]*200; SREM set:5000 [new#]*200
SMISMEMBER set:5000 [e#]*200
SMEMBERS set:5000
SMEMBERS integers:500
SSCAN set:5000 0 COUNT 500
SRANDMEMBER set:5000 100
SINTER set:5000 set:1000
SDIFF set:5000 set:1000
SUNIONSTORE dest set:5000 set:1000
ZADD zset:1000 [#.14159265 e#]*200
ZADD zset:5000 [#.5 new#]*200; ZREM zset:5000 [new#]*200
ZADD zset:5000 [-#.5 new#]*200; ZPOPMIN zset:5000 200
ZINCRBY zset:5000 0.1 e5
ZMSCORE zset:5000 [e#]*200
ZRANGE zset:1000 0 -1 WITHSCORES
ZRANGE zset:5000 0 -1 WITHSCORES
ZRANGE times:1000 0 -1 WITHSCORES
ZRANGEBYSCORE zset:5000 10.5 110.5
ZRANGESTORE dest zset:5000 0 999
ZSCAN zset:5000 0 COUNT 500
ZUNIONSTORE dest 2 zset:1000 times:1000 WEIGHTS 0.5 2
ZINTERSTORE dest 2 zset:5000 set:1000
ZDIFF 2 zset:5000 zset:1000
DUMP zset:1000
GEOADD places:1000 [13.#1 52.#7 p#]*100
GEOPOS places:1000 [p#]*100
GEOSEARCH places:4 FROMLONLAT 13 52 BYRADIUS 200 km ASC WITHCOORD WITHDIST
GEOSEARCH places:1000 FROMLONLAT 13.5 52.5 BYRADIUS 10 km ASC WITHCOORD WITHDIST
XADD new MAXLEN ~ 1000 * [f# value]*50
XRANGE x - +
XPENDING x group - + 100
XCLAIM x group ann 0 [#-1]*100
""".strip().splitlines()
"""Large values, large collections and fractional scores."""

LINES: Final = SMALL + LARGE

_PAIRS: Final = """
ZMOVE z1 z2 MIN; ZMOVE z2 z1 MIN = LMOVE l list:5000 LEFT LEFT; LMOVE list:5000 l LEFT LEFT
BZMOVE z1 z2 MIN 1; BZMOVE z2 z1 MIN 1 = BLMOVE l list:5000 LEFT LEFT 1; BLMOVE list:5000 l LEFT LEFT 1
ZMOVE zset:5000 dest MIN COUNT 200; ZMOVE dest zset:5000 BYSCORE -inf +inf = \
    ZADD dest [#.5 e#]*200; ZPOPMIN dest 200; ZADD zset:5000 [-#.5 new#]*200; ZPOPMIN zset:5000 200
ZMOVEMEMBER z1 z2 MEMBERS 1 e150; ZMOVEMEMBER z2 z1 MEMBERS 1 e150 = SMOVE s1 s2 e70; SMOVE s2 s1 e70
ZMOVEMEMBER zset:5000 dest MEMBERS 200 [e#]*200; ZMOVEMEMBER dest zset:5000 MEMBERS 200 [e#]*200 = \
    ZADD dest [#.5 e#]*200; ZREM dest [e#]*200; ZADD zset:5000 [#.5 new#]*200; ZREM zset:5000 [new#]*200
SEXPIRE s1 1000 MEMBERS 1 e5; SPERSIST s1 MEMBERS 1 e5 = HEXPIRE h 1000 FIELDS 1 f5; HPERSIST h FIELDS 1 f5
SPEXPIRE set:5000 1000000 MEMBERS 200 [e#]*200 = HPEXPIRE hash:5000 1000000 FIELDS 200 [f#]*200
SEXPIREAT s1 4102444800 MEMBERS 1 e5 = HEXPIREAT h 4102444800 FIELDS 1 f5
SPEXPIREAT set:5000 4102444800000 MEMBERS 200 [e#]*200; SPERSIST set:5000 MEMBERS 200 [e#]*200 = \
    HPEXPIREAT hash:5000 4102444800000 FIELDS 200 [f#]*200; HPERSIST hash:5000 FIELDS 200 [f#]*200
STTL dated:set MEMBERS 1 e5; SEXPIRETIME dated:set MEMBERS 1 e5 = \
    HTTL dated:hash FIELDS 1 e5; HEXPIRETIME dated:hash FIELDS 1 e5
SPTTL dated:set MEMBERS 200 [e#]*200; SPEXPIRETIME dated:set MEMBERS 200 [e#]*200 = \
    HPTTL dated:hash FIELDS 200 [e#]*200; HPEXPIRETIME dated:hash FIELDS 200 [e#]*200
SADDEX s1 EX 1000 MEMBERS 1 e5 = HSETEX h EX 1000 FIELDS 1 f5 5
SADDEX set:5000 EX 1000 MEMBERS 200 [e#]*200 = HSETEX hash:5000 EX 1000 FIELDS 200 [f# value]*200
MULTI; SET a value; EXEC IFEQ a value IFEQ b other = WATCH c d; MULTI; SET a value; EXEC
BLESS SET a NO-EVICT; BLESS CLEAR a NO-EVICT = EXPIRE a 1000; PERSIST a
BLESS SET hash:5000 NO-EVICT; BLESS CLEAR hash:5000 NO-EVICT = EXPIRE hash:5000 1000; PERSIST hash:5000
BLESS GET a = OBJECT ENCODING a
BLESS SCAN 0 NO-EVICT COUNT 500 = SCAN 0 COUNT 500
BITRANGEINTARRAY bits1 9990 9999 = BITPOS bits1 1 9990 9999
BITRANGEINTARRAY zeros:2.5MB 0 -1 = BITPOS zeros:2.5MB 1
BITRANGEINTARRAY bitmap:2.5MB 0 -1 LIMIT 200 = BITFIELD_RO bitmap:2.5MB [GET u1 #]*200
SISMEMBER s1 e5 XX = SISMEMBER s1 e5
ZRANGE z1 0 9 XX = ZRANGE z1 0 9
ZRANGE zset:1000 0 -1 XX = ZRANGE zset:1000 0 -1
COPY a copy; MOVE copy 1 REPLACE = COPY a copy; RENAME copy dest
"""
RELATIVES: Final = {
    line.strip(): relative.strip() for line, _, relative in (row.partition("=") for row in _PAIRS.strip().splitlines())
}
"""A line that only Redis 8.12 or only Valkey 9.2 has -> the nearest line with older commands."""

_MANY_KEYS: Final = "MSET [key:# #]*1000"
_KEYS: Final = {
    "a": "SET a value",
    "b": "SET b other",
    "n": "SET n 100",
    "f": "SET f 1.5",
    "long": "SET long [x]*10000",
    "bits1": "SETRANGE bits1 9999 x",
    "bits2": "SETRANGE bits2 9999 y",
    "hll1": "PFADD hll1 [e#]*1000",
    "hll2": "PFADD hll2 [f#]*1000",
    "h": "HSET h [f# #]*100",
    "l": "RPUSH l [e#]*1000",
    "s1": "SADD s1 [e#]*100",
    "s2": "SADD s2 [e#]*50 [f#]*50",
    "big": "SADD big [e#]*5000",
    "z1": "ZADD z1 [# e#]*200",
    "z2": "ZADD z2 [# e#]*100 [# f#]*100",
    "g": "GEOADD g [#e-1 #e-1 p#]*200",
    "x": "[XADD x #-1 field value;]*500 XGROUP CREATE x group 0; XREADGROUP GROUP group ann COUNT 100 STREAMS x >",
    "string:100KB": "SET string:100KB [x]*100000",
    "bitmap:2.5MB": "SET bitmap:2.5MB RANDOM",
    "edited:2.5MB": "SET edited:2.5MB RANDOM; APPEND edited:2.5MB x",  # an edit turns a string into a rope
    "zeros:2.5MB": "SETBIT zeros:2.5MB 20000000 1",
    "dense1": "PFADD dense1 [a#]*20000",
    "dense2": "PFADD dense2 [b#]*20000",
    "dense3": "PFADD dense3 [c#]*20000",
    "hash:5000": "HSET hash:5000 [f# value#]*5000",
    "list:5000": "RPUSH list:5000 [#.25]*5000",
    "set:1000": "SADD set:1000 [e#]*1000",
    "set:5000": "SADD set:5000 [e#]*5000",
    "dated:set": "SADDEX dated:set EX 1000 MEMBERS 5000 [e#]*5000",
    "dated:hash": "HSETEX dated:hash EX 1000 FIELDS 5000 [e# value]*5000",
    "integers:500": "SADD integers:500 [#]*500",
    "zset:1000": "ZADD zset:1000 [#.14159265 e#]*1000",
    "zset:5000": "ZADD zset:5000 [#.14159265 e#]*5000",
    "times:1000": "ZADD times:1000 [1700000#.1234567 e#]*1000",
    "places:4": "GEOADD places:4 [13.#1 52.#7 p#]*4",
    "places:1000": "GEOADD places:1000 [13.#1 52.#7 p#]*1000",
    **dict.fromkeys(("key:0", "key:*", "KEYS", "SCAN", "RANDOMKEY"), _MANY_KEYS),
    "NO-EVICT": f"[SET key:# #; BLESS SET key:# NO-EVICT;]*1000 {_MANY_KEYS}",
}
"""A word of a line -> the commands that create what it needs. RANDOM stands for `_RANDOM_BYTES` random bytes."""

_RANDOM_BYTES: Final = 2_500_000
_REPEATED: Final = re.compile(r"\[(.*?)\]\*(\d+)")


def commands_in(line: str) -> list[list[bytes]]:
    return [command.encode().split() for command in _REPEATED.sub(_repeated, line).split(";")]


def _repeated(match: re.Match[str]) -> str:
    """Without a `#`, the repetitions form one word."""
    text, count = match[1], int(match[2])
    return " ".join(text.replace("#", str(number)) for number in range(count)) if "#" in text else text * count


def preparation(line: str) -> Iterator[list[bytes]]:
    """Yield the commands after which a server has exactly the keys that this line needs."""
    yield [b"FLUSHALL"]
    words = {word.decode() for command in commands_in(line) for word in command}
    for word in sorted(words & _KEYS.keys()):
        for command in commands_in(_KEYS[word]):
            yield [Random(word).randbytes(_RANDOM_BYTES) if each == b"RANDOM" else each for each in command]
