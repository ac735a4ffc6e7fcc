"""Work that is proportional to a transaction and its data is admitted, and admission is cheap on large keys."""

import pytest

from raftkv import DatabaseHandle, Extension
from raftkv.machine.interface import ReadContext
from raftkv.redis.engine.limits import TRANSACTION_TOO_LONG
from raftkv.redis.types.set.value import Set
from raftkv.redis.types.zset.value import SortedSet
from raftkv.testing import Harness
from tests.redis_machine.casework import START_MS, context
from tests.redis_machine.test_admission import ARRAY, NUMBERS, SCORED, errors_in, execute, transaction
from tests.support.limits import lower_transaction_limits

LARGE = " ".join(map(str, range(2000)))


@pytest.fixture(autouse=True)
def low_limits(monkeypatch):
    lower_transaction_limits(monkeypatch)


@pytest.fixture
def harness():
    harness = Harness()
    places = " ".join(f"{number / 100} 0 {number}" for number in range(2000))
    execute(harness, f"SADD s {LARGE}", f"RPUSH l {LARGE}", f"GEOADD z {places}", "SADD few 1 x")
    return harness


@pytest.mark.long
@pytest.mark.parametrize(
    ("stored", "line", "count"),
    [
        (f"ZADD k {SCORED}", "ZUNIONSTORE d 1 {}", 200),
        (f"SADD k {NUMBERS}", "SUNIONSTORE {0} {0}", 400),
        (f"RPUSH k {NUMBERS}", "SORT {} BY w* STORE d", 100),
        (f"JSON.SET k $ {ARRAY}", "JSON.TOGGLE {} $[:400]", 400),
        ("SETRANGE k 100000 x", "BITOP NOT d {}", 400),
        ("SETRANGE k 100000 x", "SETBIT k 1 1", 20_000),
        ("PFADD k 1", "PFMERGE d k", 500),
        ("XGROUP CREATE k g 0 MKSTREAM", "XCLAIM k g c 0 1 2 3 4 5", 1000),
        ("SET k 1", "JSON.SET new $ [1,2,3]", 10_000),
    ],
    ids=lambda value: str(value)[:12],
)
def test_linear_work_finishes_beyond_every_fixed_limit(stored, line, count):
    harness = Harness()
    execute(harness, stored)
    if "{" in line:
        for number in range(count):
            harness.call("COPY", "k", number)
    assert not errors_in(execute(harness, *map(line.format, range(count))))


def test_other_commands_buy_no_quadratic_work(harness):
    assert execute(harness, *["SETBIT b 1 1"] * 3000, *["SUNIONSTORE d s"] * 70) == TRANSACTION_TOO_LONG


@pytest.mark.parametrize("line", ["LREM l 1 {}", "SINTERSTORE d few s", "SINTER few s"])
def test_an_estimate_refuses_only_in_older_entries(harness, line):
    argv = transaction(*map(line.format, range(1000)))
    entry = context(1000)
    entry.version = 14
    assert harness._machine.handle_write(entry, [argv]) == [TRANSACTION_TOO_LONG]
    assert not errors_in(harness._write([argv])[0])


def test_an_estimate_does_not_refuse_a_read_only_transaction(harness):
    assert harness._machine.handle_read(ReadContext(START_MS), [transaction(*["LPOS l 0"] * 1000)]) == [[0] * 1000]


@pytest.mark.parametrize(
    "lines",
    [
        ("GEOADD z 0 0 x", "GEOSEARCH z FROMLONLAT 0 0 BYRADIUS 1 km"),
        ("GEOADD z 0 0 x", "GEORADIUS z 0 0 1 km"),
        ("SADD s x", "SRANDMEMBER s"),
        ("SADD s x", "EXPIRE s 100", "SINTERSTORE d few s"),
        ("ZINCRBY z 1 x", "ZRANGESTORE top z 0 9"),
    ],
)
def test_cheap_commands_cause_no_copy_of_a_large_key(harness, monkeypatch, lines):
    copied = []
    for kind in (Set, SortedSet):
        monkeypatch.setattr(kind, "copy", lambda self, copy=kind.copy: copied.append(len(self)) or copy(self))
    assert not errors_in(execute(harness, *lines * 20))
    assert max(copied, default=0) < 100


def test_edits_that_the_first_dry_run_skips_still_decide(harness):
    state = harness._machine.state_hash()
    added = " ".join(map(str, range(2000, 8000)))
    assert execute(harness, "EXPIRE s 9", f"SADD s {added}", *["SUNIONSTORE d s"] * 20) == TRANSACTION_TOO_LONG
    assert harness._machine.state_hash() == state
    assert not errors_in(execute(harness, f"SREM s {LARGE}", *["SUNIONSTORE d s"] * 100))


@pytest.mark.parametrize("line", ["SUNIONSTORE d s", "COPY s d{}", "SORT l STORE d", "SETRANGE d{} 500000000 x"])
def test_work_that_is_certain_is_refused_without_a_dry_run(harness, line):
    assert execute(harness, *map(line.format, range(1000))) == TRANSACTION_TOO_LONG
    assert harness._machine.keyspace.budget.units == 1000


@pytest.mark.parametrize("shrinking", ["SINTERSTORE s s few", "COPY few s REPLACE", "FLUSHDB"])
def test_the_size_of_a_key_is_not_certain_after_a_write(harness, shrinking):
    assert not errors_in(execute(harness, *[shrinking] * 100, *["SUNIONSTORE d s"] * 100))


def test_a_member_that_does_not_reply_runs_no_read_of_a_users_extension():
    extension, calls = Extension("x", cost_bound=lambda *_: None), []

    @extension.read
    def look(db: DatabaseHandle, key: bytes) -> None:
        calls.append(key)

    entry = context(1000)
    entry.wants_replies = False
    argv = transaction("SADD s a", *["SUNIONSTORE d s", "X.LOOK d"] * 9)
    assert Harness(extensions=[extension])._machine.handle_write(entry, [argv]) == [[1, *[1, None] * 9]]
    assert calls == []


def test_reads_have_a_limit_of_their_own(harness):
    assert execute(harness, *["SUNIONCARD 1 s"] * 150, "INCR n")[-2:] == [2000, 1]
    assert "too much work" in execute(harness, *["SUNIONCARD 1 s"] * 170, "INCR n").text
    assert harness.call("GET", "n") == b"1"
