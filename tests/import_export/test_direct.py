"""The direct way into a private member gives the same outcome as the way through its log."""

import inspect
import os
import struct
import subprocess
import sys
import textwrap
from collections import Counter
from itertools import permutations, product
from random import Random

import pytest
import trio

from raftkv.errors import InvalidRequest
from raftkv.import_export import direct, loading
from raftkv.import_export.applying import ImportWriter
from raftkv.import_export.carrier import Carrier, Position
from raftkv.import_export.loading import EXISTS, Loader
from raftkv.import_export.rdb_file import Key, RdbFile
from raftkv.redis.engine.thresholds import Thresholds
from raftkv.redis.engine.values import Packed
from raftkv.redis.rdb.fields import FieldReader
from raftkv.redis.types.hash import rdb as hash_rdb
from raftkv.redis.types.list import rdb as list_rdb
from raftkv.redis.types.set import rdb as set_rdb
from raftkv.redis.types.stream import rdb as stream_rdb
from raftkv.redis.types.zset import rdb as zset_rdb
from tests.import_export.files import key, rdb, store
from tests.import_export.random_files import Values, content_of, random_file
from tests.redis_machine.casework import START_MS
from tests.redis_machine.rdb.made import payload, strings, tampered
from tests.support.carrier import MachineCarrier

SEEDS = 300
LATE_MS = START_MS + 10**9


class Member(MachineCarrier):
    """Like a `Carrier`, it refuses a database that does not exist."""

    def __init__(self, *, is_direct, date_ahead_ms=0):
        super().__init__()
        self.direct = self._execute if is_direct else None
        self.client.date_ahead_ms = date_ahead_ms
        self.data = self.client.machine.keyspace

    async def _execute(self, request):
        return direct.decode_request(direct.encode_request(request)).execute(self.data)

    async def carry(self, steps):
        if any(step.database >= len(self.data.databases) for step in steps):
            raise InvalidRequest("no such database")
        return await super().carry(steps)

    async def finish(self):
        self.client.advance(0)

    def load(self, path, *, is_base):
        """Return the report. is_base: whether the file is the base of an AOF, whose deadlines sleep."""

        async def run():
            if not is_base:
                options = {"deadline_of": lambda date_ms: date_ms if date_ms > START_MS else None}
                return await Loader(file, self, replace=False, position=Position(), **options).load(lambda _: None)
            writer = ImportWriter(self, Position(source="files"))
            await writer.load(file, "files", 0, lambda _: None)
            await writer.finish()
            return writer.report

        with RdbFile(path) as file:
            file.verify(lambda _: None)
            return trio.run(run)

    def state(self):
        return {
            (database.number, name): (
                type(value),
                value[:] if isinstance(value, bytes) or value.type_name == "string" else list(value.pieces()),
                database.expires.get(name),
                value.size_bytes(0) if isinstance(value, Packed) else None,
            )
            for database in self.data.databases
            for name, value in database.values.items()
        }


def repeated_keys(path):
    with RdbFile(path) as file:
        file.verify(lambda _: None)
        counts = Counter((each.database, each.name) for each in file.records() if isinstance(each, Key))
    return {place for place, count in counts.items() if count > 1}


def outcome(member, path, is_base):
    try:
        report = member.load(path, is_base=is_base)
    except InvalidRequest as error:
        return str(error)
    if repeated := repeated_keys(path):  # either record may win
        others = {place: each for place, each in member.state().items() if place not in repeated}
        return report.slots, others
    deadlines = [(each.deadline_sum_ms, each.deadlines.pairs(0, len(each.expires))) for each in member.data.databases]
    samples = {reason: sorted(names) for reason, names in report.samples.items()}
    return dict(report.loaded), dict(report.skipped), samples, report.slots, deadlines, member.state()


def check_seed(seed, directory):
    """Import a file, and the same with changed bytes."""
    chance = Random(seed)
    content, model = random_file(chance)
    is_base, date_ahead_ms = chance.random() < 0.3, chance.choice([0, 0, 4321, -4321])
    thresholds = chance.choice([Thresholds(), Thresholds(3, 5, 3, 3, 5)])
    for data in (content, *(tampered(content, chance) for _ in range(3))):
        path, outcomes = store(directory, data), []
        for is_direct in (False, True):
            member = Member(is_direct=is_direct, date_ahead_ms=date_ahead_ms)
            member.data.configure_thresholds(thresholds)
            outcomes.append(outcome(member, path, is_base))
        assert outcomes[0] == outcomes[1], f"the ways differ with seed {seed}"
        for (number, name), (date_ms, expected) in model.items() if data is content else ():
            value = member.data.databases[number].peek(name)
            assert value is not None and content_of(value) == expected, f"a wrong value with seed {seed}"  # noqa: PT018
            assert member.call(number, "PEXPIRETIME", name) == (date_ms or -1), f"a wrong TTL with seed {seed}"


@pytest.fixture(autouse=True)
def small_batches(monkeypatch):
    monkeypatch.setattr(direct, "BATCH_KEYS_MAX", 5)
    monkeypatch.setattr(direct, "WOKEN_KEYS_MAX", 2)
    monkeypatch.setattr(loading, "SAMPLES_MAX", 1000)


@pytest.mark.parametrize(
    "seeds",
    [pytest.param(range(10), marks=pytest.mark.slow), pytest.param(range(10, SEEDS), marks=pytest.mark.long)],
    ids=["few", "many"],
)
def test_random_files(tmp_path, seeds):
    for seed in seeds:
        check_seed(seed, tmp_path)


@pytest.mark.long
def test_random_files_without_compiled_code():
    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", f"{__file__}::test_random_files"]
    done = subprocess.run(command, env=os.environ | {"RAFTKV_PURE": "1"}, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout[-5000:]


BUGS = {
    "string: sign": (FieldReader.string, "signed=True", "signed=False"),
    "string: TTL of the key before": (RdbFile.take_run, "deadlines_ms[len(names)]", "deadlines_ms[0]"),
    "string: KeyDB's TTL": (RdbFile.take_run, "== _AUXILIARY", "== 256"),
    "string: reserved name": (RdbFile.take_run, "name in stop_before or ", ""),
    "hash: last field": (hash_rdb._pieces_of, "*elements]", "*elements[:16]]"),
    "hash: no fields": (hash_rdb.pieces_of_listpack, 'raise Malformed("an empty listpack")', "pass"),
    "hash: encoding": (hash_rdb.pieces_of_listpack, "sees_lengths=False", "sees_lengths=True"),
    "list: order": (list_rdb._node, "listpack.unpack, content)", "listpack.unpack, content)[::-1]"),
    "set: sign": (set_rdb._set_of_integers, "% member for", "% abs(member) for"),
    "zset: precision": (zset_rdb._compact, "text[:_SCORE_TEXT_MAX]", "text[:16]"),
    "stream: deleted entries": (stream_rdb._alike_entries, "count == flags ==", "count =="),
    "stream: long nodes": (direct.ValueReader.content_of, "value.cut_long_nodes()", "pass"),
    "stream: dates": (direct.StoreKeys.execute, "True), shift_ms)", "True), 0)"),
    "thresholds": (direct.GetThresholds.execute, "keyspace.thresholds", "Thresholds()"),
    "waking": (direct.WakeKeys.execute, "passed if names else None", "None"),
}
"""Name -> (function, a part of its source, what takes its place)."""


@pytest.mark.long
@pytest.mark.parametrize("name", BUGS)
def test_a_planted_bug_is_found(tmp_path, monkeypatch, name):
    function, right, wrong = BUGS[name]
    source, made = textwrap.dedent(inspect.getsource(function)), {}
    assert source.count(right) == 1
    exec(source.replace(right, wrong), function.__globals__, made)
    monkeypatch.setattr(function, "__code__", made[function.__name__].__code__)
    with pytest.raises(AssertionError, match="with seed"):
        [check_seed(seed, tmp_path) for seed in range(SEEDS)]


@pytest.mark.parametrize("is_base", [False, True])
def test_small_keys_are_in_no_command(tmp_path, is_base):
    values = Values(Random(1))
    kinds = [values.string, values.hash, values.list, values.set, values.zset, values.stream] * 3
    dates = [b"", b"\xfc" + struct.pack("<q", LATE_MS) + b"\xf9\x07"]
    keys = [dates[at // 6 % 2] + key(b"small %d" % at, kind()[0]) for at, kind in enumerate(kinds)]
    member = Member(is_direct=True)
    report = member.load(store(tmp_path, rdb(11, *keys, b"\xfe\5", *keys)), is_base=is_base)
    assert report.loaded.total() == len(member.state()) == 2 * len(keys)
    assert {step.args[0] for step in member.steps} <= {b"EXISTS", b"FUNCTION", b"FLUSHALL"}


def test_a_stream_of_changes_needs_the_log():
    carrier = Carrier([":1"], "", None, direct=Member(is_direct=True).direct)
    found = []
    for carrier.stream in (None, b"changes", b""):
        found.append(carrier.direct is not None)
    assert found == [False, False, True]


RECORDS = {
    "string": (payload(0, b"\1a"), b"a"),
    "other string": (payload(0, b"\1b"), b"b"),
    "set": (payload(2, strings(b"c")), {b"c"}),
    "large set": (payload(2, strings(b"d" * 300_000)), {b"d" * 300_000}),
}


@pytest.mark.slow
@pytest.mark.parametrize("is_base", [False, True])
@pytest.mark.parametrize("between", [0, 9], ids=["in one batch", "apart"])
def test_a_key_that_comes_twice_has_the_value_and_the_ttl_of_one_record(tmp_path, is_base, between):
    values = Values(Random(1))
    others = [key(b"%d" % at, RECORDS["set"][0]) for at in range(between)]
    for pair, dates in product(permutations(RECORDS.values(), 2), permutations((LATE_MS, LATE_MS + 1, -1), 2)):
        first, second = (
            (b"\xfc" + struct.pack("<q", date_ms) if date_ms > 0 else b"") + values.record(b"twice", data)
            for (data, _), date_ms in zip(pair, dates, strict=True)
        )
        member = Member(is_direct=True)
        report = member.load(store(tmp_path, rdb(10, first, *others, second)), is_base=is_base)
        found = content_of(member.data.databases[0].peek(b"twice")), member.call(0, "PEXPIRETIME", "twice")
        assert found in [(content, date_ms) for (_, content), date_ms in zip(pair, dates, strict=True)]
        assert (report.loaded.total() - between, report.skipped) == ((2, {}) if is_base else (1, {EXISTS: 1}))
