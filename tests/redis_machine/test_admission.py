"""A transaction is refused before its first write, or all its commands run."""

import json

import pytest

from raftkv import DatabaseHandle, Extension
from raftkv.commands.replies import OK, Error
from raftkv.machine.interface import DEFERRED, ReadContext
from raftkv.machine.internal_commands import exec_command
from raftkv.machine.undo import WRITES_UNDONE
from raftkv.redis.engine.limits import COMMAND_TOO_LATE, TRANSACTION_TOO_LONG
from raftkv.testing import Harness
from tests.redis_machine.casework import START_MS, MachineClient, context
from tests.support.limits import lower_transaction_limits

NUMBERS = " ".join(map(str, range(1000)))
SCORED = " ".join(f"{number} {number}" for number in range(1000))
ARRAY = f"[{NUMBERS.replace(' ', ',')}]"

costly = Extension("costly")


@costly.write
def count(db: DatabaseHandle, key: bytes) -> int:
    db.charge(10**9)
    return db.call("INCR", key)


@costly.write
def append(db: DatabaseHandle, key: bytes, text: bytes) -> None:
    db.charge(db.call("APPEND", key, text) // 32)


@pytest.fixture
def low_limits(monkeypatch):
    lower_transaction_limits(monkeypatch)


def transaction(*lines):
    return exec_command([line.encode().split() for line in lines], {}, [])


def execute(harness, *lines):
    return harness._write([transaction(*lines)])[0]


def errors_in(replies):
    assert isinstance(replies, list), replies
    return [reply for reply in replies if isinstance(reply, Error)]


@pytest.mark.long
def test_a_thousand_appends_to_a_document():
    harness = Harness()
    harness.call("JSON.SET", "d", "$", "[]")
    assert not errors_in(execute(harness, *[f'JSON.ARRAPPEND d $ "{"x" * 118}"'] * 1000))
    assert harness.call("JSON.ARRLEN", "d") == 1000


@pytest.mark.long
def test_a_hundred_edits_by_a_filter():
    harness = Harness()
    harness.call("JSON.SET", "d", "$", json.dumps({"items": [{"id": id_, "qty": 1} for id_ in range(5000)]}))
    edits = [f"JSON.NUMINCRBY d $.items[?(@.id=={id_})].qty -1" for id_ in range(100)]
    assert not errors_in(execute(harness, *edits, "SET done 1"))
    assert json.loads(harness.call("JSON.GET", "d", "$..qty")).count(0) == 100


HIDDEN_COSTS = {
    "new set": ([], [f"SADD k {NUMBERS}"], "SUNIONSTORE d k"),
    "mixed case": ([f"SADD k {NUMBERS}"], [], "SunionStore d k"),
    "renamed": ([f"SADD s {NUMBERS}"], ["RENAME s t", "RENAME t k"], "SUNIONSTORE d k"),
    "swapped": ([f"SADD k {NUMBERS}", "MOVE k 1"], ["SWAPDB 0 1"], "SUNIONSTORE d k"),
    "long members": ([f"ZADD k 1 {'x' * 200_000}"], [], "ZUNIONSTORE d 1 k"),
    "range": ([f"ZADD k {SCORED}"], [], "ZRANGESTORE d k 0 -1"),
    "extended string": ([], ["SETRANGE k 100000 x"], "BITOP NOT d k"),
    "option": (["SETRANGE k 1000000 x"], [], "DELEX k IFDEQ 0123456789abcdef"),
    "new scripts": ([], [], "EVAL return(N)--" + "x" * 50 + " 0"),
    "growing document": (["JSON.SET k $ []"], [], f'JSON.ARRAPPEND k $ "{"x" * 300}"'),
    "path": ([f"JSON.SET k $ {ARRAY}"], [], "JSON.TOGGLE k $[:400]"),
    "extension": ([], [], f"COSTLY.APPEND k {'x' * 600}"),
}
"""What precedes the transaction, how it begins, and the command that it repeats."""


@pytest.mark.long
@pytest.mark.usefixtures("low_limits")
@pytest.mark.parametrize("name", HIDDEN_COSTS)
def test_all_or_nothing_if_present_sizes_do_not_show_the_cost(name):
    before, first, repeated = HIDDEN_COSTS[name]
    harness = Harness(extensions=[costly])
    execute(harness, *before)
    lines = [repeated.replace("(N)", f"({number})") for number in range(150)]
    state = harness._machine.state_hash()
    assert execute(harness, "INCR n", *first, *lines) == TRANSACTION_TOO_LONG
    assert harness._machine.state_hash() == state
    assert not errors_in(execute(harness, *first, *lines[:45], "INCR n"))
    assert harness.call("GET", "n") == b"1"


def test_an_extension_that_exceeds_its_estimate_is_not_cut_short():
    assert execute(Harness(extensions=[costly]), *["COSTLY.COUNT n"] * 20) == list(range(1, 21))


@pytest.mark.usefixtures("low_limits")
def test_an_entry_of_version_13_is_cut_short():
    entry = context(1)
    entry.version = 13
    argv = transaction(f"SADD k {NUMBERS}", *["SUNIONSTORE d k"] * 45, "SET done 1")
    assert MachineClient().machine.handle_write(entry, [argv]) == [[*[1000] * 41, *[COMMAND_TOO_LATE] * 5, OK]]


@pytest.mark.usefixtures("low_limits")
def test_a_read_only_transaction_is_refused_whole():
    client = MachineClient()
    client.call(*f"HSET k {NUMBERS}".encode().split())
    argv = transaction(*["HGETALL k"] * 1000)
    assert client.machine.handle_read(ReadContext(START_MS), [argv]) == [TRANSACTION_TOO_LONG]


@pytest.mark.usefixtures("low_limits")
def test_too_large_replies_undo_the_writes():
    harness = Harness()
    assert "replies are too large" in execute(harness, f"HSET k {NUMBERS}", *["HGETALL k"] * 1000, "INCR n").text
    assert harness.call("DBSIZE") == 0


@pytest.mark.usefixtures("low_limits")
def test_work_on_the_data_of_a_script_has_a_limit():
    script = b"EVAL for\ti=1,1000\tdo\tredis.call('SADD','k',i)end 0".split(b" ")
    copying = [b"SUNIONSTORE", b"d", b"k"]
    assert not errors_in(MachineClient().call(*exec_command([script, *[copying] * 300], {}, [])))
    assert "too much work" in MachineClient().call(*exec_command([script, *[copying] * 400], {}, [])).text


@pytest.mark.usefixtures("low_limits")
def test_refused_transactions_count_as_work_of_their_entry():
    argv = transaction(f"SADD k {NUMBERS}", *["SINTERSTORE d k"] * 150)
    assert Harness()._write([argv] * 10)[-1] is DEFERRED


@pytest.mark.usefixtures("low_limits")
def test_work_that_chance_hides_from_the_dry_run_has_a_limit():
    """The large set becomes k only if SPOP has taken the member that SMOVE names."""
    outcomes = []
    for seed in range(12):
        lines = [f"SADD s {NUMBERS}", "SADD coin 0 1", "SPOP coin", f"SMOVE coin k {seed % 2}", "RENAMENX s k"]
        outcomes.append(execute(Harness(seed=seed), *lines, *["COPY k s"] * 1000))
    assert any(isinstance(each, Error) and each.text.endswith(WRITES_UNDONE) for each in outcomes)


@pytest.mark.parametrize("cost_bound", [lambda argv, _: argv[9], lambda *_: "3"], ids=["raises", "no number"])
def test_a_broken_cost_bound_leads_to_a_dry_run(cost_bound):
    broken = Extension("broken", cost_bound=cost_bound)

    @broken.write
    def work(db: DatabaseHandle, key: bytes, units: int) -> None:
        db.charge(units)

    harness = Harness(extensions=[broken])
    assert execute(harness, *["BROKEN.WORK k 1"] * 20) == [OK] * 20
    assert execute(harness, *["BROKEN.WORK k 1000000"] * 20) == TRANSACTION_TOO_LONG


@pytest.mark.parametrize(
    "line", ["SUNIONSTORE d s", "SUNION s", "HGETALL h", "EVAL return(1) 0", "EVAL_RO return(1) 0"]
)
def test_a_transaction_inherits_no_work_from_the_previous_one(line):
    client = MachineClient()
    keyspace = client.machine.keyspace
    client.call(*f"SADD s {NUMBERS}".encode().split())
    client.call(*f"HSET h {NUMBERS}".encode().split())
    assert not errors_in(client.call(*transaction(line)))
    assert keyspace.budget.units + keyspace.reading_budget.units > 0
    client.call(*transaction("SET k 1"))
    assert keyspace.budget.units + keyspace.reading_budget.units == 0
