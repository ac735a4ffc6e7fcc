"""Each command with a cost function, on large keys: a small request is cheap, and a large one is charged."""

import json

import pytest

from raftkv.commands.replies import Error
from raftkv.redis.engine.versions import NEWEST
from raftkv.redis.extensions.defaults import default_extensions
from raftkv.redis.machine import with_extensions
from raftkv.redis.registry import SPECS
from tests.redis_machine.casework import context

pytestmark = pytest.mark.long

MEMBERS = 8000
CHEAP_UNITS_MAX = 300
KEYS = ("set", "zset", "geo", "hash", "list", "string", "stream", "doc")
NEAR = "FROMLONLAT 0 0 BYRADIUS 1 km"

SMALL_REQUESTS = f"""
SINTER few set | SINTERSTORE d set few | SINTERCARD 2 few set | SINTERCARD 1 set LIMIT 1 | SINTER set missing
SDIFF few set | SDIFFSTORE d few set | SDIFFCARD 2 few set | SRANDMEMBER set 2 | SSCAN set 0 COUNT 2
ZINTER 2 few zset | ZINTERSTORE d 2 zset few | ZINTERCARD 2 few zset | ZINTERCARD 2 zset set LIMIT 1
ZDIFF 2 few zset | ZDIFFSTORE d 2 few zset | ZRANGESTORE d zset 0 9 | ZRANDMEMBER zset 2 | ZSCAN zset 0 COUNT 2
ZMOVE zset e MIN COUNT 2 | ZMOVE zset e BYSCORE 1 5 | BZMOVE zset e MAX 0 | BITRANGEINTARRAY string 0 -1 ZEROS LIMIT 9
GEOSEARCH geo {NEAR} | GEOSEARCHSTORE d geo {NEAR} | GEOSEARCH geo FROMLONLAT 0 0 BYRADIUS 5000 km COUNT 1 ANY
GEORADIUS geo 0 0 1 km | GEORADIUS_RO geo 0 0 1 km | GEORADIUSBYMEMBER geo 1 1 km | GEORADIUSBYMEMBER_RO geo 1 1 km
HRANDFIELD hash 2 | HSCAN hash 0 COUNT 2 | MEMORY USAGE hash SAMPLES 5 | SCAN 0 COUNT 2 | RANDOMKEY
LREM list 1 3 | LREM list -1 {MEMBERS} | LINSERT list AFTER 3 x | LPOS list 3 | LPOS list x MAXLEN 10
LPOS list {MEMBERS} RANK -1 | LMOVEM list e LEFT LEFT COUNT 2 BULK | BLMOVEM list e LEFT LEFT 0 COUNT 2 BULK
SORT list BY nosort LIMIT 0 10 GET k* | SORT_RO zset BY nosort LIMIT 10 10
GETRANGE string 0 0 | SUBSTR string -9 -1 | BITCOUNT string 0 9 | BITCOUNT string 0 99999 BIT | BITPOS string 0
BITPOS string 1 0 9 | SETBIT string 9 1 | SETRANGE string 9 x | BITFIELD string SET u8 0 1
XRANGE stream - + COUNT 1 | XREVRANGE stream 5 5 | XREAD STREAMS stream {MEMBERS - 1} | XINFO STREAM stream FULL
XREADGROUP GROUP g c STREAMS stream > | XREADGROUP GROUP g other STREAMS stream 0 | XINFO GROUPS stream
XREADGROUP GROUP g c CLAIM 9999 STREAMS stream > | XPENDING stream g 5 5 1 | XPENDING stream g - + 9999 other
XAUTOCLAIM stream g c 0 {MEMBERS} COUNT 9999 | XCLAIM stream g c 0 5 | XNACK stream g FAIL IDS 1 5
JSON.SET doc $ 1 | JSON.SET doc $ 1 NX | JSON.MSET doc $ 1 | JSON.DEL doc | JSON.FORGET doc $
"""

LARGE_REQUESTS = f"""
SUNION few set | SUNIONSTORE d few set | SUNIONCARD 1 set | SINTER set | SDIFF set few | SINTERCARD 1 set
ZMOVE zset e BYSCORE -inf inf | BZMOVE zset e MIN 0 COUNT 9999 | BITRANGEINTARRAY string 0 9999 ZEROS
ZUNION 1 zset | ZUNIONSTORE d 1 zset | ZINTERCARD 2 zset set | ZDIFF 2 zset few | COPY hash e | DUMP hash
LREM list 1 x | LREM list 0 3 | LREM list -1 1 | LINSERT list AFTER x y | LPOS list 3 COUNT 2 | LPOS list 3 RANK 2
SORT list LIMIT 0 1 | SORT set BY nosort LIMIT 0 1 | GEOSEARCH geo FROMLONLAT 0 0 BYRADIUS 5000 km COUNT 9999 ANY
GETRANGE string 0 -1 | BITCOUNT string | BITPOS string 1 | BITOP NOT d string | DIGEST string | LCS missing string LEN
XRANGE stream - + | XREAD STREAMS stream 0 | XREADGROUP GROUP g c STREAMS stream 0 | XINFO STREAM stream FULL COUNT 0
XREADGROUP GROUP new c STREAMS stream > | XREADGROUP GROUP g c CLAIM 0 STREAMS stream >
XPENDING stream g IDLE 9999 - + 1 | XAUTOCLAIM stream g c 9999 0 COUNT {MEMBERS}
"""

JSON_PATHS = """
JSON.GET doc .n | JSON.MGET doc .n | JSON.TYPE doc .n | JSON.STRLEN doc .s | JSON.OBJLEN doc | JSON.OBJKEYS doc
JSON.ARRLEN doc .a | JSON.ARRINDEX doc .a 1 | JSON.SET doc .n 2 | JSON.MERGE doc .n 2 | JSON.CLEAR doc .a
JSON.TOGGLE doc .b | JSON.NUMINCRBY doc .n 1 | JSON.NUMMULTBY doc .n 2 | JSON.STRAPPEND doc .s "x" | JSON.DEL doc .n
JSON.ARRAPPEND doc .a 1 | JSON.ARRINSERT doc .a 0 1 | JSON.ARRPOP doc .a | JSON.ARRTRIM doc .a 0 0
"""
DOCUMENT = json.dumps({"n": 1, "s": "", "b": True, "a": [1, 2], "rest": "x" * 100_000}, separators=(",", ":"))

INDEPENDENT_OF_VALUES = """
eval eval_ro evalsha evalsha_ro fcall fcall_ro function script flushall flushdb swapdb keys restore pfcount pfmerge
json.debug json.resp bless
"""


def lines_in(table):
    return [line for row in table.strip().splitlines() for line in row.split(" | ")]


class LargeKeys:
    """Database 1 keeps the originals, and each command gets fresh copies."""

    def __init__(self):
        self.machine, self._index = with_extensions(default_extensions()), 0
        numbers = range(1, MEMBERS + 1)
        names, pairs = " ".join(map(str, numbers)), " ".join(f"{n} {n}" for n in numbers)
        self.run(f"SADD set {names}", f"RPUSH list {names}", f"ZADD zset {pairs}", f"HSET hash {pairs}", "SADD few 1 x")
        self.run("GEOADD geo " + " ".join(f"{n % 100 / 10} {n // 100 / 10} {n}" for n in numbers))
        self.run("SETRANGE string 1000000 x", f"JSON.SET doc $ {DOCUMENT}", *[f"XADD stream {n} f v" for n in numbers])
        self.run("XGROUP CREATE stream g 0", "XGROUP CREATE stream new 0", "XREADGROUP GROUP g c STREAMS stream >")
        self.run(*[f"COPY {key} {key} DB 1" for key in KEYS])

    def run(self, *lines, version=NEWEST, database=0):
        """Return the cost units of these commands."""
        self._index += 1
        entry = context(self._index, databases=dict.fromkeys(range(len(lines)), database))
        entry.version = version
        replies = self.machine.handle_write(entry, [line.encode().split(b" ") for line in lines])
        assert not [reply for reply in replies if isinstance(reply, Error)], lines[0]
        return self.machine.keyspace.budget.units + self.machine.keyspace.reading_budget.units

    def cost(self, line, version=NEWEST, *, in_script=False):
        self.run("DEL d e")
        self.run(*[f"COPY {key} {key} DB 0 REPLACE" for key in KEYS if key in line.split()], database=1)
        if not in_script:
            return self.run(line, version=version)
        script = "EVAL redis.call(unpack(ARGV)) 0"
        self.run(f"{script} PING")  # translates it
        return self.run(f"{script} {line}", version=version)


@pytest.fixture(scope="module")
def keys():
    return LargeKeys()


def test_each_command_with_a_cost_function_is_listed(keys):
    lines = [line for table in (SMALL_REQUESTS, LARGE_REQUESTS, JSON_PATHS) for line in lines_in(table)]
    listed = {line.split()[0].lower() for line in lines} | set(INDEPENDENT_OF_VALUES.split())
    assert listed == {spec.name for spec in keys.machine.keyspace.registry.specs if spec.cost is not None}


@pytest.mark.parametrize("in_script", [False, True])
def test_a_small_request_is_cheap(keys, in_script):
    costs = {line: keys.cost(line, in_script=in_script) for line in lines_in(SMALL_REQUESTS)}
    assert {line: units for line, units in costs.items() if units > CHEAP_UNITS_MAX} == {}


def test_a_large_request_is_charged(keys):
    assert [line for line in lines_in(LARGE_REQUESTS) if keys.cost(line) <= CHEAP_UNITS_MAX] == []


def test_a_json_path_is_charged_for_decoding_and_encoding_the_document(keys):
    one_pass = len(DOCUMENT) // 64
    for line in lines_in(JSON_PATHS):
        assert 0.99 < keys.cost(line) / one_pass < 4.1, line


@pytest.mark.parametrize("line", ["LINDEX {} -1", "LSET {} 0 x", "LRANGE {} 0 0"])
def test_a_script_does_not_pay_for_the_length_of_a_list_at_its_ends(keys, line):
    keys.run("DEL long", "RPUSH long" + " 1" * 50_000)
    assert keys.cost(line.format("long"), in_script=True) == keys.cost(line.format("list"), in_script=True)


def costs_of_version_14(keys):
    newer = tuple(f"{spec.name.upper()} " for spec in SPECS if spec.version > 14)
    tables = [
        [line for line in lines_in(table) if not line.startswith(newer)]
        for table in (SMALL_REQUESTS, LARGE_REQUESTS, JSON_PATHS)
    ]
    return [sum(keys.cost(line, 14, in_script=each) for line in lines) for lines in tables for each in (False, True)]


def test_older_entries_keep_their_costs(keys):
    """raftkv 0.6.0 has counted these sums."""
    assert costs_of_version_14(keys) == [307259, 312858, 789371, 1166907, 69130, 69287]
