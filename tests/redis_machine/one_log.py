"""Apply one random log, and print a digest of each reply and of the state. The log depends on the seed alone.

    python -m tests.redis_machine.one_log [SEED]

All Pythons must print the same, because members may have different ones. `.ci/try-pythons` compares them. The log has
all tables of cases, changed cases, absurd commands, transactions, random Lua programs, and calls of all Lua functions.
"""

import hashlib
import sys
from collections.abc import Iterator
from random import Random
from typing import Final

from raftkv.commands.command import Kind
from raftkv.lua.engine import Engine
from raftkv.lua.values import Runtime
from raftkv.machine.internal_commands import exec_command
from raftkv.redis.machine import RedisMachine
from raftkv.redis.registry import SPECS
from raftkv.wire.resp_encode import encode_together
from tests.hostile.extremes import PREPARATION, Extremes
from tests.lua.programs import generate
from tests.redis_machine.casework import MachineClient, words
from tests.redis_machine.changed_cases import changed
from tests.redis_machine.words import Argv
from tests.support.cases import CASES

PROGRAMS: Final = 150
ABSURD: Final = 1500
CALLS: Final = 400
"""Each script of this kind calls twenty functions."""

FUNCTIONS: Final = sorted(name for name in Engine({}, Runtime())._known if "." in name or name.startswith("to"))
NUMBERS: Final = """
0 -0 1 -1 2 7.5 0.1 0.2 0.3 -0.7 1/3 1e15 1e16 123456789012 2^31 -2^31 2^53 2^63 -1e300 1e-320 1/0 -1/0
""".split()  # noqa: SIM905
ARGUMENTS: Final = r"""
nil
true
''
'a'
'12'
' 0x1p4 '
'hello world'
'\0\255'
('ab1 '):rep(50)
'%d %5.3f'
'%s'
'%q'
'%.14g'
'(%a+) (%a+)'
'.-b'
'[%w_]*'
'%f[%w]%w+'
'>I4d'
'<i2bs'
{}
{3, 1, 2}
{'b', 'a'}
{a = 1, b = {2.5, 'x'}}
{0.1, 1e100, -0.0}
'[1, 2.5, {"a": null}]'
'[1e400, "\\u00e9"]'
'\147\1\202\63\128\0\0\161a'
deep(31)
deep(40)
cjson.encode(deep(20))
string.rep('[', 900)
function(a, b) return a < b end
function(a) return a end
""".strip().splitlines()
"""Half of the calls get numbers, and half get these."""

HEAD: Final = b"""
local function deep(n) local t = {1} for i = 2, n do t = {t, i} end return t end
local function show(v)
  if type(v) == 'number' then return string.format('%.17g', v) end
  if type(v) ~= 'table' then return type(v) == 'function' and 'function' or tostring(v) end
  local found = {}
  for i = 1, math.min(#v, 50) do found[i] = show(v[i]) end
  return '{' .. #v .. ':' .. table.concat(found, ',') .. ';' .. show(v.a) .. '}'
end
local found = {}
local function note(...) for i = 1, select('#', ...) do found[#found + 1] = show((select(i, ...))):sub(1, 2000) end end
"""
TAIL: Final = b"redis.call('SET', KEYS[1], table.concat(found, ' ')) return found"

NESTED: Final = (
    "return f() + 1",
    "return (pcall(f))",
    "return (('x'):gsub('x', f))",
    "return table.sort({1, 2, 3}, f)",
    "return setmetatable({}, {__index = f}).x",
    "return setmetatable({}, {__add = f}) + 1",
    "return tostring(setmetatable({}, {__tostring = f}))",
    "return loadstring('return ...')(f())",
    "for _ in f do end",
)
"""Bodies of a function `f` that calls itself without an end."""

REPEATED: Final = (
    ("return ", "(", "1", ")"),
    ("return ", "{", "1", "}"),
    ("return ", "#{", "1", "}"),
    ("return ", "not ", "1", ""),
    ("return ", "1 .. ", "1", ""),
    ("return 1", " + 1", "", ""),
    ("return 1", " and 1", "", ""),
    ("return ", "(function() return ", "1", " end)()"),
    ("return ", "tostring(", "1", ")"),
    ("local a = 1 ", "if a then ", "a = 2", " else a = 3 end "),
    ("local a = 1 ", "for i = 1, 1 do ", "a = a + 1", " end "),
    ("local a = 1 ", "while a do ", "a = nil", " end "),
    ("local a = 1 ", "repeat ", "a = a + 1", " until a "),
)


def scripts(chance: Random) -> Iterator[bytes]:
    for number in range(PROGRAMS):
        yield generate(number)
    for _ in range(CALLS):
        calls = []
        for _ in range(20):
            arguments = chance.choices(chance.choice((NUMBERS, ARGUMENTS)), k=chance.randrange(1, 6))
            calls.append(f"note(pcall({chance.choice(FUNCTIONS)}, {', '.join(arguments)}))")
        yield HEAD + "\n".join(calls).encode() + b"\n" + TAIL
    for body in NESTED:
        endless = f"local n = 0 local function f() n = n + 1 {body} end "
        yield (endless + "return {tostring(select(2, pcall(f))), n}").encode()
    for before, opening, middle, closing in REPEATED:
        for times in (10, 19, 20, 21, 50, 90, 99, 100, 101, 150, 190, 198, 199, 200, 201):
            yield (before + opening * times + middle + closing * times).encode()


def lines(chance: Random) -> Iterator[Argv]:
    for case in CASES:
        for line, _ in case.steps:
            if not line.startswith("@"):
                argv = words(line)
                yield argv
                if argv[0].lower() not in (b"setbit", b"setrange", b"bitfield"):  # these could make very long strings
                    yield changed(chance, argv)
        yield [b"FLUSHALL"]
    for text in scripts(chance):
        yield [b"EVAL", text, b"1", b"key", b"argument"]
    yield from PREPARATION
    extremes, specs = Extremes(chance, (1, 1, 2, 40)), [spec for spec in SPECS if spec.kind is Kind.WRITE]
    for _ in range(ABSURD):
        yield extremes.argv(chance.choice(specs))


def main(seed: int) -> None:
    chance = Random(seed)
    client = MachineClient(RedisMachine())
    transaction: list[Argv] = []
    for number, argv in enumerate(lines(chance)):
        if transaction or chance.random() < 0.05:
            transaction.append(argv)
            if chance.random() < 0.7:
                continue
            argv, transaction = exec_command(transaction, {}, []), []
        if chance.random() < 0.05:
            client.advance(chance.choice((1, 1000, 100_000)))
        reply = encode_together([client.call(*argv)], resp3=True)
        digest = hashlib.sha256(reply).hexdigest()[:8]
        print(number, digest, reply[:60], b" ".join(argv)[:300])
        if number % 500 == 0:
            print(number, "state", client.machine.state_hash().hex())
    print("snapshot", hashlib.sha256(b"".join(client.machine.snapshot())).hexdigest())


if __name__ == "__main__":
    main(int(sys.argv[1]) if len(sys.argv) > 1 else 1)
