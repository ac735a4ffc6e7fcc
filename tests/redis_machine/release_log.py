"""The entries with which `test_against_releases.py` compares today's code and a release.

An entry is a command with fields of its `Context`. None asks for a snapshot.
"""

from itertools import chain
from random import Random

from raftkv.commands.command import Kind
from raftkv.machine.internal_commands import configure_command, exec_command
from raftkv.redis.engine import versions
from raftkv.server.machine_loading import make_machine
from raftkv.settings import Settings
from tests.documents.test_commands import CASES as JSON_CASES
from tests.documents.test_commands import DOCUMENT
from tests.redis_machine.casework import START_MS, words
from tests.redis_machine.changed_cases import changed
from tests.redis_machine.one_log import scripts
from tests.support.cases import CASES

FLUSHALL = [b"FLUSHALL"]
MAY_MAKE_LONG_STRINGS = (b"setbit", b"setrange", b"bitfield")

DEEP_JSON = b"""
local t = {}
for i = 1, 1100 do t = {t} end
cjson.encode_max_depth(2000)
return #cjson.encode(t)
"""

ON_LARGE_COLLECTIONS = """
LRANGE list 0 -1, LPOS list 1999, LINSERT list BEFORE 1500 x, LREM list 0 7, SORT list ALPHA STORE to, LTRIM list 9 -9,
SMEMBERS set, SINTERSTORE to set set, SUNIONSTORE to set, SRANDMEMBER set -500, SPOP set 700, HGETALL hash,
HRANDFIELD hash 900, ZRANGE zset 0 -1, ZUNIONSTORE to 2 zset set, ZRANGESTORE to zset 5 900, ZPOPMIN zset 300,
ZREMRANGEBYRANK zset 0 500, COPY hash to REPLACE, GEOSEARCH geo FROMLONLAT 5 5 BYBOX 900 900 km ASC,
GEOSEARCHSTORE to geo FROMLONLAT 5 5 BYRADIUS 500 km, KEYS *, DEL list set hash zset
"""


def in_script(argv):
    return [b"EVAL", b"return redis.pcall(unpack(ARGV))", b"0", *argv]


def tables_of_cases():
    for case in CASES:
        yield [words(line) for line, _ in case.steps if not line.startswith("@")]
    for case in JSON_CASES:
        yield [f"JSON.{line}".encode().split() for line in (f"SET k $ {DOCUMENT}", *case)]


def large_collections():
    numbers = [b"%d" % number for number in range(2000)]
    pairs = [*chain.from_iterable(zip(numbers, numbers, strict=True))]
    places = [word for n in range(2000) for word in (b"%d" % (n % 40), b"%d" % (n // 40), b"%d" % n)]
    yield from ([b"RPUSH", b"list", *numbers], [b"SADD", b"set", *numbers], [b"GEOADD", b"geo", *places])
    yield from ([b"HSET", b"hash", *pairs], [b"ZADD", b"zset", *pairs])
    yield from (line.encode().split() for line in ON_LARGE_COLLECTIONS.split(","))


class Log:
    """Has only entries that a leader with this machine version could have written."""

    def __init__(self, version):
        self.entries = []
        self._version, self._chance, self._time_ms = version, Random(1), START_MS
        self._specs = make_machine(Settings()).commands
        tables = list(tables_of_cases())
        for commands in tables:
            self._add_plain_and_changed(commands)
            self._add_transaction(commands)
        self._add_each(large_collections())
        if version >= versions.SECOND_RELEASE:
            self._add_each([b"EVAL", text, b"1", b"key", b"argument"] for text in (*scripts(self._chance), DEEP_JSON))
        if version >= versions.SCRIPTS_CHECK_MEMORY_SINCE:
            for commands in tables[::4]:
                self._add_each(map(in_script, commands), full_share=0.5)
        if version >= versions.CHANGE_STREAM_SINCE:
            self._add(configure_command({"notify_stream": b"changes *"}))
            for commands in tables[::4]:
                self._add_each(commands)

    def _spec_of(self, argv):
        """None: this version lacks the command."""
        spec = self._specs.get(argv[0].lower()) if argv else None
        if spec is None or (spec.name.startswith("json.") and self._version < versions.EXTENSIONS_SINCE):
            return None
        return spec if spec.version_for(argv) <= self._version else None

    def _add(self, argv, **fields):
        self._time_ms += self._chance.choices((1, 1000, 100_000), (200, 2, 1))[0]
        self.entries.append((argv, {"time_ms": self._time_ms, **fields}))

    def _add_each(self, commands, full_share=0.0):
        """Add an entry for each command, and then compare and empty the state. Only scripts bring reads into a log."""
        for argv in commands:
            spec = self._spec_of(argv)
            if spec is not None and spec.kind is Kind.WRITE:
                self._add(argv, memory_is_full=self._chance.random() < full_share)
            elif argv and self._version >= versions.SECOND_RELEASE:
                self._add(in_script(argv))
        self._end_case()

    def _add_plain_and_changed(self, commands):
        varied = []
        for argv in commands:
            is_in_script = self._version >= versions.SECOND_RELEASE and self._chance.random() < 0.3
            varied.append(in_script(argv) if is_in_script else argv)
            if argv and argv[0].lower() not in MAY_MAKE_LONG_STRINGS and self._chance.random() < 0.5:
                varied.append(changed(self._chance, argv))
        self._add_each(varied)

    def _add_transaction(self, commands):
        if self._version >= versions.SECOND_RELEASE:
            self._add(exec_command([argv for argv in commands if self._spec_of(argv)], {}, []))
            self._end_case()

    def _end_case(self):
        self.entries.append(None)
        self._add(FLUSHALL)


def payments():
    """Entries for the `Machine` of `tests/support/released_ledger.py`, some with wrong arguments."""
    chance = Random(1)
    for number in range(300):
        arguments = [b"owner%d" % chance.randrange(20), chance.choice((b"5", b"-70", b"%d" % 2**62, b"1.5", b"x"))]
        yield [b"PAY", *arguments], {"time_ms": START_MS + number}
    yield None
