"""Scripts that find and delete keys. The base of the allowance is a hundredth of the real one here."""

import pytest

from raftkv.commands.replies import Error
from raftkv.lua.list_fields import COMPACT_LENGTH, CompactFields
from raftkv.lua.values import ELEMENT_STEPS, FIELD_BYTES, TABLE_BYTES, Runtime
from raftkv.machine.interface import Context
from raftkv.machine.internal_commands import configure_command
from raftkv.redis.engine.versions import CLEANUP_SCRIPTS_SINCE
from raftkv.redis.machine import RedisMachine
from raftkv.redis.scripting import earnings
from raftkv.redis.scripting.conversions import lua_value
from tests.redis_machine.backlogs import BASE, COUNT, use_small_base

OLDER = CLEANUP_SCRIPTS_SINCE - 1
PREFIX = "session:0b0e7dbe-6f0c-4b3c-9a55-3c1f6a1f0d42:"
SCAN_AND_DELETE = f"""
local cursor, deleted = '0', 0
repeat
    local page = call('SCAN', cursor, 'MATCH', '{PREFIX}*')
    cursor = page[1]
    for _, key in ipairs(page[2]) do deleted = deleted + call('DEL', key) end
until cursor == '0'
return deleted
"""
WARM_UP = "for _ = 1, 2000 do end "
"""After this, a script has accounts."""


class Machine:
    """Has COUNT keys with numbers as names, and 20 with PREFIX."""

    def __init__(self, version: int = CLEANUP_SCRIPTS_SINCE) -> None:
        self._machine, self._version, self._index = RedisMachine(), version, 0
        names = [*map(str, range(COUNT)), *(f"{PREFIX}{number}" for number in range(20))]
        self.call(b"MSET", *(part for name in names for part in (name.encode(), b"v")))
        self.runtime = self._machine.keyspace.host.runner.runtime

    def call(self, *argv: bytes):
        self._index += 1
        entry = Context(index=self._index, term=1, time_ms=1, seed=1, version=self._version)
        return self._machine.handle_write(entry, [list(argv)])[0]

    def run(self, text: str):
        return self.call(*script(text))

    def steps_of(self, text: str) -> int:
        assert not isinstance(self.run(text), Error)
        return self.runtime.steps_used()


def script(text: str) -> list[bytes]:
    return [b"EVAL", f"local call = redis.call {text}".encode(), b"0"]


@pytest.fixture(autouse=True)
def small_base(monkeypatch) -> None:
    use_small_base(monkeypatch)


def test_a_scan_loop_with_a_long_pattern_finishes() -> None:
    assert Machine().run(SCAN_AND_DELETE) == 20


def test_older_entries_abort_it_as_their_release_does() -> None:
    machine = Machine(OLDER)
    assert "after 78784 steps" in (text := machine.run(SCAN_AND_DELETE).text)
    assert "limit with CONFIG SET. Script" in text


def test_the_error_has_the_command_that_raises_the_limit() -> None:
    assert "with CONFIG SET script-steps-max 1000000000." in Machine().run("while true do end").text


@pytest.mark.parametrize(
    ("between", "is_paid_again"),
    [("", False), ("call('SCAN', 0)", False), ("call('SCAN', 0, 'MATCH', '?')", True), ("call('KEYS', '?')", True)],
)
def test_only_the_last_pattern_is_paid_for(between: str, is_paid_again: bool) -> None:
    scan, machine = f"call('SCAN', 0, 'MATCH', '{PREFIX}?') ", Machine()
    machine.call(*configure_command({"script_steps_max": BASE}))  # without an allowance, no work is free
    steps = machine.steps_of(scan + between + scan) - machine.steps_of(scan + between)
    assert (steps > 16 * len(PREFIX)) == is_paid_again


def test_each_script_pays_for_its_pattern() -> None:
    """Otherwise a member that has begun with a snapshot would count other steps."""
    machine, scan = Machine(), f"call('SCAN', 0, 'MATCH', '{PREFIX}?')"
    first = machine.steps_of(scan)
    machine.call(b"SCAN", b"0", b"MATCH", f"{PREFIX}?".encode())
    assert machine.steps_of(scan) == first


@pytest.mark.parametrize(
    "body",
    [
        "call('DEL', i)",
        "call('UNLINK', i, i, i)",
        "call('DEL', i) call('DEL', i, 'missing')",
        "call('EXISTS', i) call('DEL', i)",
        "call('DEL', i) call('SET', i, 1) call('DEL', i)",
    ],
)
def test_a_deleted_key_earns_once(body: str) -> None:
    limits = []
    for count in (800, 1000):
        machine = Machine()
        machine.run(f"{WARM_UP} for i = 1, {count} do {body} end while true do end")
        limits.append(machine.runtime.steps_max)
    assert limits[1] - limits[0] == 200 * earnings.KEY_STEPS


@pytest.mark.parametrize(("version", "accounts"), [(OLDER, COUNT), (CLEANUP_SCRIPTS_SINCE, 0)])
def test_a_deleted_key_needs_no_account(monkeypatch, version: int, accounts: int) -> None:
    opened, open_account = [], earnings._opened
    monkeypatch.setattr(earnings, "_opened", lambda value: opened.append(value) or open_account(value))
    Machine(version).run(f"{WARM_UP} for i = 0, {COUNT} do call('DEL', i) end")
    assert len(opened) == accounts


@pytest.mark.slow
@pytest.mark.parametrize("resp3", [False, True])
def test_a_long_reply_is_compact_and_counts_like_any_other(resp3: bool) -> None:
    runtime, count = Runtime(), int(COMPACT_LENGTH)
    runtime.begin(10**7, 0)
    unreported = runtime.unreported_steps
    table = lua_value([b"a", 1] * (count // 2), resp3, runtime)
    assert isinstance(table.hash, CompactFields)
    assert (table.length, table.get(1.0), table.get(COMPACT_LENGTH)) == (count, b"a", 1.0)
    assert (runtime.steps_used(), runtime.bytes_max - runtime.bytes_left) == (count, TABLE_BYTES + count * FIELD_BYTES)
    assert unreported - runtime.unreported_steps == count * ELEMENT_STEPS
