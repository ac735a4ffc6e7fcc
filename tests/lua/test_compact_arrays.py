"""Scripts cannot tell `CompactFields` from a dict. Old log entries rely on that, because no version selects them."""

from math import inf
from random import Random

import pytest

from raftkv.lua import operations, tables
from raftkv.lua.engine import Engine
from raftkv.lua.list_fields import COMPACT_LENGTH, CompactFields
from raftkv.lua.values import RULES, RULES_OF_VERSION_10, RULES_OF_VERSION_11, Runtime, first

SHORT_LENGTH = 6.0
OPERATIONS = (
    "t[#t + 1] = N",
    "for i = 1, N do t[#t + 1] = i end",
    "for i = 1, 20 * N do table.insert(t, i) end",
    "t[N] = false",
    "t[N] = nil",
    "t[#t] = nil",
    "t[#t + 2] = N",
    "t[N + 0.5] = N",
    "t.name = N",
    "t[true] = N",
    "rawset(t, #t + 1, N)",
    "for i = 1, 4 * N do t[i] = nil end note(next(t))",
    "table.insert(t, N, 'in')",
    "table.insert(t, #t - N, 'in')",
    "note(table.remove(t, N))",
    "note(table.remove(t, #t - N))",
    "note(table.remove(t))",
    "note(unpack(t))",
    "note(t[N], t[true], t[0], t[-1], t[1 / 0], table.maxn(t))",
    "note(t[#(function() t[#t + 1] = 1 t[#t + 1] = 2 t[1] = 'new' return 'x' end)()])",
    "note(table.concat(t, ','))",
    "note(cjson.encode(t))",
    "note(cmsgpack.pack(t))",
    "table.sort(t)",
    "for k in pairs(t) do t[k] = N t[#t + 1] = N end",
    "for _, v in ipairs(t) do note(v) end",
    "for k, v in next, t, next(t) do note(k, v) end",
)
PROGRAM = """
local t, notes = {}, {}
local function note(...) for i = 1, select('#', ...) do notes[#notes + 1] = tostring((select(i, ...))) end end
%s
for k, v in pairs(t) do note(k, v) end
return #t .. ' ' .. table.concat(notes, ' ')
"""


def program_of(seed: int) -> bytes:
    random = Random(seed)
    chosen = [*random.choices(OPERATIONS[:8], k=2), OPERATIONS[seed % 2 + 1], *random.choices(OPERATIONS, k=8)]
    lines = (f"note(pcall(function() {each.replace('N', str(random.randint(1, 9)))} end))" for each in chosen)
    return (PROGRAM % "\n".join(lines)).encode()


def compact_from(monkeypatch, length: float) -> None:
    for module in (operations, tables):
        monkeypatch.setattr(module, "COMPACT_LENGTH", length)


def check_like_a_dict(monkeypatch, text: bytes) -> None:
    engine = Engine({}, Runtime())
    program, runtime = engine.load(text, b"user_script"), engine.runtime
    for rules in (RULES, RULES_OF_VERSION_11, RULES_OF_VERSION_10):
        outcomes = []
        for length in (inf, SHORT_LENGTH):
            compact_from(monkeypatch, length)
            result = engine.run(program, [], [], 10**7, 1, rules)
            outcomes.append((result, runtime.steps_used(), runtime.bytes_left))
        assert outcomes[0] == outcomes[1], text.decode()


@pytest.mark.slow
@pytest.mark.parametrize("length", [5, pytest.param(300, marks=pytest.mark.long)])
def test_each_operation_is_as_in_a_dict(monkeypatch, length: int) -> None:
    for operation in OPERATIONS:
        text = f"for i = 1, {length} do t[i] = i end note(pcall(function() {operation.replace('N', '5')} end))"
        check_like_a_dict(monkeypatch, (PROGRAM % text).encode())


@pytest.mark.long
def test_random_programs_are_as_with_a_dict(monkeypatch) -> None:
    for seed in range(200):
        check_like_a_dict(monkeypatch, program_of(seed))


@pytest.mark.slow
@pytest.mark.parametrize("append", ["t[#t + 1] = i", "table.insert(t, i)"])
def test_a_long_array_becomes_compact(append: str) -> None:
    engine = Engine({}, Runtime())
    program = engine.load(f"local t = {{}} for i = 1, {COMPACT_LENGTH + 1} do {append} end return t".encode(), b"s")
    table = first(engine.run(program, [], [], 10**7, 1, RULES))
    assert isinstance(table.hash, CompactFields)
    assert table.hash.elements == [*range(1, int(COMPACT_LENGTH) + 2)]
