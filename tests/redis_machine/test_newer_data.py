"""Commands and options on strings, bitmaps, lists, sets, sorted sets and places that are newer than Redis 7.0."""

from random import Random

import pytest
from xxhash import xxh3_64_hexdigest

from raftkv.commands.refusals import WRONG_TYPE
from raftkv.commands.replies import NULL_ARRAY, OK, Error, Pairs, SpelledDouble
from raftkv.redis.math import geohash
from tests.redis_machine.casework import (
    NOT_INTEGER,
    SYNTAX,
    Case,
    MachineClient,
    Near,
    arity,
    cases,
    error,
    run_on_machine,
)

HELLO = "b6acb9d84a38ff74"
"""The digest of "Hello world"."""

RETURN_1 = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db"
"""The SHA-1 of the script "return 1"."""

NOT_A_DIGEST = error("must be exactly 16 hexadecimal characters")
TRIANGLE = "BYPOLYGON 3 0 0 3 0 3 3.5"
TOO_FEW_CORNERS = error("GEOSEARCH BYPOLYGON must have at least 3 vertices")


def doubles(*texts: str) -> list[SpelledDouble]:
    return [SpelledDouble(text.encode()) for text in texts]


CASES = cases(
    {
        "SET IFEQ": [
            ("SET k a IFEQ a", None),
            ("SET k a EX 100", OK),
            ("SET k b IFEQ x", None),
            ("SET k b IFEQ x GET", b"a"),
            ("SET k b ifeq a KEEPTTL", OK),
            ("TTL k", Near(100, 5)),
            ("SET k c IFEQ b GET", b"b"),
            ("TTL k", -1),
            ("SET k d IFEQ c NX", SYNTAX),
            ("SET k d IFEQ", SYNTAX),
            ("RPUSH l a", 1),
            ("SET l a IFEQ a", WRONG_TYPE),
        ],
        "SET IFNE, IFDEQ and IFDNE": [
            ("SET k a IFDEQ short", None),
            ('SET k "Hello world" IFNE a', OK),
            ('SET k b IFNE "Hello world"', None),
            ("DIGEST k", HELLO.encode()),
            ("SET k b IFDEQ short", NOT_A_DIGEST),
            (f"SET k b IFDNE {HELLO}", None),
            (f"SET k b IFDEQ {HELLO.upper()}", OK),
            (f"SET k c IFDNE {HELLO}", OK),
            ("SET k d IFEQ c IFNE a", SYNTAX),
            ("DIGEST nothing", None),
        ],
        "DELIFEQ": [
            ("DELIFEQ k a", 0),
            ("SET k a", OK),
            ("DELIFEQ k b", 0),
            ("DELIFEQ k a", 1),
            ("RPUSH k a", 1),
            ("DELIFEQ k a", WRONG_TYPE),
        ],
        "DELEX": [
            ("DELEX k IFNE a", 0),
            ("DELEX k IFEQ", arity("delex")),
            ('SET k "Hello world"', OK),
            ("DELEX k IF a", error("Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE")),
            ("DELEX k IFEQ a", 0),
            ("DELEX k IFDNE a", NOT_A_DIGEST),
            (f"DELEX k IFDEQ {HELLO}", 1),
            ("RPUSH k a", 1),
            ("DIGEST k", WRONG_TYPE),
            ("DELEX k IFNE a", error("Key should be of string type if conditions are specified")),
            ("DELEX k", 1),
        ],
        "MSETEX": [
            ("MSETEX 2 a 1 b 2 XX", 0),
            ("MSETEX 2 a 1 b 2 NX EX 100", 1),
            ("MSETEX 2 b 3 c 4 NX", 0),
            ("MSETEX 1 a 5 KEEPTTL", 1),
            ("MSETEX 1 b 6", 1),
            ("MGET a b c", [b"5", b"6", None]),
            ("TTL a", Near(100, 5)),
            ("TTL b", -1),
            ("MSETEX 1 a 1 EX 0", error("invalid expire time in 'msetex' command")),
            ("MSETEX 1 a 1 GET", SYNTAX),
            ("MSETEX 0 a 1", error("invalid numkeys value")),
            ("MSETEX 2 a 1 b", error("wrong number of key-value pairs")),
        ],
        "INCREX as a rate limit": [
            ("INCREX n UBOUND 0 EX 100", [0, 0]),
            ("EXISTS n", 0),
            ("INCREX n BYINT 2 UBOUND 5 EX 100 ENX", [2, 2]),
            ("INCREX n BYINT 2 UBOUND 5 EX 900 ENX", [4, 2]),
            ("INCREX n BYINT 2 UBOUND 5 EX 900", [4, 0]),
            ("INCREX n BYINT 2 UBOUND 5 SATURATE", [5, 1]),
            ("TTL n", Near(100, 5)),
            ("INCREX n BYINT -9 LBOUND 0 SATURATE PERSIST", [0, -5]),
            ("TTL n", -1),
            ("INCREX n PXAT 1", [1, 1]),
            ("INCREX n PXAT 1", [1, 1]),
            ("EXISTS n", 0),
            ("INCREX n ENX", error("ENX flag requires an expiration")),
            ("INCREX n LBOUND 2 UBOUND 1", error("LBOUND can't be greater than UBOUND")),
            ("INCREX n BYINT x", error("Increment is not an integer or out of range")),
            ("INCREX n BYINT 1 BYFLOAT 1", SYNTAX),
            ("SET n 9223372036854775807", OK),
            ("INCREX n", [2**63 - 1, 0]),
            ("INCREX n UBOUND -5 SATURATE", error("applied increment would overflow")),
        ],
        "INCREX BYFLOAT": [
            ("INCREX n BYFLOAT 1.5", doubles("1.5", "1.5")),
            ("INCREX n BYFLOAT 1 UBOUND 2", doubles("1.5", "0")),
            ("INCREX n BYFLOAT 1 UBOUND 2.25 SATURATE", doubles("2.25", "0.75")),
            ("INCREX n", NOT_INTEGER),
            ("INCREX n BYFLOAT inf", error("BYFLOAT increment cannot be Infinity")),
            ("INCREX n BYFLOAT 1 LBOUND inf UBOUND inf SATURATE", error("applied increment would be Infinity")),
            ("SET n inf", OK),
            ("INCREX n BYFLOAT 1", error("value cannot be Infinity")),
        ],
        "BITOP DIFF, DIFF1, ANDOR and ONE": [
            (r"MSET x \xf0\x01 y \xcc z \x0a", OK),
            ("BITOP DIFF d x y z", 2),
            ("GET d", b"\x30\x01"),
            ("BITOP DIFF1 d x y z", 2),
            ("GET d", b"\x0e\x00"),
            ("BITOP ANDOR d x y z", 2),
            ("GET d", b"\xc0\x00"),
            ("BITOP ONE d x y z", 2),
            ("GET d", b"\x36\x01"),
            ("BITOP ONE d x x x", 2),
            ("GET d", b"\x00\x00"),
            ("BITOP diff d x", error("BITOP DIFF must be called with at least two source keys.")),
        ],
        "XX tells a missing key from an empty reply": [
            ("SISMEMBER s a XX", -1),
            ("ZRANGE z 0 -1 XX", NULL_ARRAY),
            ("ZREVRANGE z 0 -1 xx WITHSCORES", NULL_ARRAY),
            ("ZRANGEBYSCORE z 1 2 LIMIT 0 1 XX", NULL_ARRAY),
            ("ZREVRANGEBYLEX z + - XX", NULL_ARRAY),
            ("SADD s a", 1),
            ("ZADD z 5 a", 1),
            ("SISMEMBER s a xx", 1),
            ("SISMEMBER s b XX", 0),
            ("SISMEMBER s a XX XX", SYNTAX),
            ("ZRANGE z 0 -1 XX", [b"a"]),
            ("ZREVRANGEBYSCORE z 2 1 XX", []),
            ("ZRANGEBYLEX z [b + XX", []),
            ("ZRANGESTORE d z 0 -1 XX", SYNTAX),
        ],
        "MOVE REPLACE": [
            ("RPUSH a old", 1),
            ("EXPIRE a 100", 1),
            ("MOVE a 1 REPLACE", 1),
            ("MOVE a 1 REPLACE", 0),
            ("SET a new", OK),
            ("MOVE a 1 NX", SYNTAX),
            ("MOVE a 1 replace", 1),
            ("EXISTS a", 0),
            ("@select 1", None),
            ("GET a", b"new"),
            ("TTL a", -1),
        ],
        "BITRANGEINTARRAY": [
            ("BITRANGEINTARRAY k 0 -1 ZEROS", []),
            ("SET k \\xa1\\x00\\xfe", OK),
            ("BITRANGEINTARRAY k 0 1", [0, 2, 7]),
            ("BITRANGEINTARRAY k 1 -7 BIT", [2, 7, 16, 17]),
            ("BITRANGEINTARRAY k -1 99 ZEROS", [23]),
            ("BITRANGEINTARRAY k 6 9 zeros bit", [6, 8, 9]),
            ("BITRANGEINTARRAY k 0 -1 LIMIT 2", [0, 2, 7]),
            ("BITRANGEINTARRAY k 0 -1 LIMIT 2 BIT", [0, 2]),
            ("BITRANGEINTARRAY k 0 -1 LIMIT 0", []),
            ("BITRANGEINTARRAY k -8 -9", []),
            ("BITRANGEINTARRAY k 0 -1 LIMIT -1", error("LIMIT can't be negative")),
            ("BITRANGEINTARRAY k 0 -1 LIMIT", SYNTAX),
            ("SETBIT k 3000000 1", 0),
            ("BITRANGEINTARRAY k 22 -1 BIT", [22, 3000000]),
        ],
        "ZRANK WITHSCORE": [
            ("ZADD z 1 a 2.5 b", 2),
            ("ZRANK z b WITHSCORE", [1, 2.5]),
            ("ZREVRANK z b withscore", [0, 2.5]),
            ("ZRANK z c WITHSCORE", NULL_ARRAY),
            ("ZRANK z b WITHSCORES", SYNTAX),
            ("ZREVRANK z b WITHSCORE WITHSCORE", arity("zrevrank")),
        ],
        "HSCAN NOVALUES": [
            ("HSET h a 1 novalues 2", 2),
            ("HSCAN h 0 NOVALUES MATCH a", [b"0", [b"a"]]),
            ("HSCAN h 0 MATCH novalues", [b"0", [b"novalues", b"2"]]),
            ("SCAN 0 NOVALUES", error("NOVALUES option can only be used in HSCAN")),
        ],
        "ZSCAN NOSCORES": [("ZADD z 1 a", 1), ("ZSCAN z 0 COUNT 5 NOSCORES", [b"0", [b"a"]])],
        "AGGREGATE COUNT": [
            ("ZADD z 5 a 7 b", 2),
            ("SADD s b c", 2),
            ("ZUNION 2 z s AGGREGATE COUNT WITHSCORES", Pairs([(b"a", 1.0), (b"c", 1.0), (b"b", 2.0)])),
            ("ZINTERSTORE d 2 z s WEIGHTS 2 3 AGGREGATE COUNT", 1),
            ("ZSCORE d b", 5.0),
        ],
        "SUNIONCARD and SDIFFCARD": [
            ("SADD s a b c", 3),
            ("SADD t c d", 2),
            ("SUNIONCARD 3 s t nothing", 4),
            ("SUNIONCARD 2 s t APPROX LIMIT 3", 3),
            ("SDIFFCARD 2 s t LIMIT 0", 2),
            ("SDIFFCARD 2 s t LIMIT 1", 1),
            ("SDIFFCARD 2 nothing t", 0),
            ("SDIFFCARD 2 s t APPROX", SYNTAX),
            ("SET k a", OK),
            ("SUNIONCARD 2 s k", WRONG_TYPE),
        ],
        "LMOVEM": [
            ("RPUSH l 1 2 3 4 5 6 7 8 9", 9),
            ("LMOVEM l m LEFT LEFT", [b"1"]),
            ("LMOVEM l m LEFT LEFT COUNT 2 OBO", [b"3", b"2"]),
            ("LMOVEM l m LEFT LEFT COUNT 2 BULK", [b"4", b"5"]),
            ("LMOVEM l m RIGHT RIGHT EXACTLY 2 OBO", [b"9", b"8"]),
            ("LMOVEM l m RIGHT RIGHT EXACTLY 3 BULK", NULL_ARRAY),
            ("BLMOVEM l m RIGHT RIGHT 0 COUNT 3 BULK", [b"6", b"7"]),
            ("LRANGE m 0 -1", b"4 5 3 2 1 9 8 6 7".split()),
            ("EXISTS l", 0),
            ("LMOVEM l m LEFT LEFT", NULL_ARRAY),
            ("LMOVEM m m LEFT RIGHT COUNT 99 BULK", b"4 5 3 2 1 9 8 6 7".split()),
            ("LMOVEM m l LEFT LEFT COUNT 2", SYNTAX),
            ("LMOVEM m l LEFT LEFT COUNT 0 x", error("count should be greater than 0")),
            ("BLMOVEM m l LEFT LEFT -1 COUNT 0 OBO", error("timeout is negative")),
            ("SET k a", OK),
            ("LMOVEM m k LEFT LEFT COUNT 2 OBO", WRONG_TYPE),
            ("LLEN m", 9),
        ],
        "BYPOLYGON": [
            ("GEOADD g 1 1 a 2 2 b 1.5 1.2 c 1 2 outside", 4),
            (
                f"GEOSEARCH g {TRIANGLE} WITHDIST ASC",
                [[b"c", b"55665.4117"], [b"b", b"92667.0287"], [b"a", b"112687.3342"]],
            ),
            (f"GEOSEARCHSTORE d g {TRIANGLE} COUNT 2 STOREDIST", 2),
            ("ZRANGE d 0 -1", [b"c", b"b"]),
            ("GEOSEARCH g BYPOLYGON 2 0 0 3 0", TOO_FEW_CORNERS),
            ("GEOSEARCH g BYPOLYGON 3 0 0 3 0 3", TOO_FEW_CORNERS),
            ("GEOSEARCH g BYPOLYGON x 0 0 3 0", error("invalid number of vertices")),
            (f"GEOSEARCH g {TRIANGLE} FROMLONLAT 1 1", SYNTAX),
            (f"GEOSEARCH g BYRADIUS 1 km {TRIANGLE}", SYNTAX),
        ],
        "SCRIPT SHOW": [
            ('SCRIPT LOAD "return 1"', RETURN_1.encode()),
            (f"SCRIPT SHOW {RETURN_1}", b"return 1"),
            ("SCRIPT SHOW 1", Error("NOSCRIPT No matching script.")),
        ],
        "a script compares and counts": [
            ("@only redis8", None),
            ("SET k a", OK),
            ("EVAL \"return redis.call('set', 'k', 'b', 'ifeq', 'a', 'get')\" 0", b"a"),
            ("EVAL \"return redis.call('increx', 'n', 'byfloat', '0.5')\" 0", [b"0.5", b"0.5"]),
            ("EVAL \"return redis.call('delex', 'k', 'ifeq', 'b')\" 0", 1),
        ],
    }
)


@pytest.mark.parametrize("case", CASES, ids=lambda case: case.name)
def test_case(case: Case) -> None:
    run_on_machine(case)


def test_the_digest_of_a_long_edited_string_is_that_of_its_bytes_and_counts_as_work() -> None:
    client = MachineClient()
    client.call(b"SETRANGE", b"k", b"1023999", b"x")
    digest = xxh3_64_hexdigest(bytes(1_023_999) + b"x").encode()
    assert (client.call(b"DIGEST", b"k"), client.machine.keyspace.budget.units) == (digest, 1000)
    assert (client.call(b"SET", b"k", b"v", b"IFDEQ", digest), client.machine.keyspace.budget.units) == (OK, 1000)


def test_bitop_one_of_long_strings() -> None:
    client = MachineClient()
    for name, offsets in ((b"x", (5, 9_000_000)), (b"y", (5, 7))):
        for offset in offsets:
            client.call(b"SETBIT", name, b"%d" % offset, b"1")
    client.call(*b"BITOP ONE d x y".split())
    assert [client.call(*line.split()) for line in (b"BITCOUNT d", b"BITPOS d 1", b"GETBIT d 9000000")] == [2, 7, 1]


def test_a_long_pattern_after_novalues_counts_as_work() -> None:
    assert MachineClient().machine.steps_of([*b"HSCAN h 0 NOVALUES MATCH".split(), b"?" * 1000], 0) >= 16_000


def test_moved_elements_count_as_work() -> None:
    client = MachineClient()
    client.call(b"RPUSH", b"l", *[b"x"] * 3000)
    client.call(*b"LMOVEM l l LEFT RIGHT COUNT 9000 BULK".split())
    assert client.machine.keyspace.budget.units == 1000


@pytest.mark.slow
def test_a_polygon_with_many_corners_around_many_places_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    client = MachineClient()
    client.call(b"GEOADD", b"g", *(arg for number in range(5000) for arg in (b"1", b"1", b"%d" % number)))
    corners = b"0 0 3 0 3 3 0 3".split() * 1000
    monkeypatch.setattr("raftkv.redis.types.zset.geo_search.Search.shape", None)  # to make the polygon is much work
    reply = client.call(b"GEOSEARCH", b"g", b"BYPOLYGON", b"4000", *corners)
    assert reply.text.startswith("ERR 4000 corners are too many for the 5000 places around the polygon")


@pytest.mark.slow
def test_a_search_finds_each_place_in_a_polygon_once() -> None:
    """Also in polygons around half of the earth, whose middle on the sphere is outside of them."""
    random, client = Random(1), MachineClient()

    def place() -> tuple[float, float]:
        return random.uniform(-180, 180), random.choice([random.uniform(-85, 85), random.uniform(80, 85)])

    scores = {b"%d" % number: geohash.encode(*place()) for number in range(300)}
    client.call(b"ZADD", b"g", *(arg for name, score in scores.items() for arg in (b"%d" % score, name)))
    for _ in range(200):
        corners = [place() for _ in range(3)]
        polygon = geohash.Polygon(corners, geohash.NEVER)
        found = client.call(b"GEOSEARCH", b"g", b"BYPOLYGON", b"3", *(b"%r" % each for at in corners for each in at))
        assert sorted(found) == sorted(name for name in scores if polygon.contains(*geohash.decode(scores[name])))


def test_a_polygon_does_not_cross_the_date_line() -> None:
    client = MachineClient()
    client.call(*b"GEOADD g 0 5 middle 179 5 outside".split())
    assert client.call(*b"GEOSEARCH g BYPOLYGON 4 -170 0 170 0 170 10 -170 10".split()) == [b"middle"]
