"""Random Lua programs, and their results on our engine and on redis-server.

    python -m tests.lua.programs 2000 0       compares the programs 0 to 1999
    python -m tests.lua.programs 1 7          compares the program 7 only, and prints it

These programs try the language. Those of `library_programs.py` use all libraries, too.

Programs mostly use values of the right type. Sometimes they do not, so error texts and positions are compared, too.
"""

import re
import sys
from collections.abc import Callable, Iterable, Iterator
from random import Random
from typing import Any, Final

from raftkv.lua.engine import Engine
from raftkv.lua.values import RULES, LuaError, OutOfSteps, Rules, Runtime
from tests.support.redis_server import RespConnection, start_redis_server

_ADDRESS: Final = re.compile(rb"0x[0-9a-f]{6,}")
_TYPES: Final = ("number", "string", "boolean", "table", "function")
_KEYS: Final = ("a", "b", "c")
STEPS: Final = 1_000_000
"""How many steps each program may take."""

_HEAD: Final = """local fuel = 100
local function burn() fuel = fuel - 1 if fuel < 0 then error('no fuel', 0) end return true end
local function show(v, depth)
  if type(v) == 'function' then return 'function' end
  if type(v) ~= 'table' then return type(v) .. ':' .. tostring(v) end
  if depth > 3 then return '...' end
  local parts, holes = {'#' .. #v}, false
  for i = 1, 8 do holes = holes or rawget(v, i) == nil and rawget(v, i + 1) ~= nil end
  if holes then parts[1] = '#?' end  -- The operator # may stop before any hole.
  for i = 1, 8 do parts[#parts + 1] = show(rawget(v, i), depth + 1) end
  for i, k in ipairs({'a', 'b', 'c', true, false}) do parts[#parts + 1] = show(rawget(v, k), depth + 1) end
  return '{' .. table.concat(parts, ',') .. '}'
end
local log = {}
local function note(...)
  for i = 1, select('#', ...) do log[#log + 1] = show((select(i, ...)), 0) end
  log[#log + 1] = ';'
  return ...
end
local function program(...)
"""

_TAIL: Final = """
end
note(pcall(program, 1, 'two', {3}))
return table.concat(log, ' ')
"""


class Generator:
    def __init__(self, seed: int) -> None:
        self._random = Random(seed)
        self._lines: list[str] = []
        self._variables: list[tuple[str, str]] = []
        self._indent = 1
        self._loops = 0
        self._functions = 0
        self._names = 0
        self._has_varargs = [True]

    def program(self) -> bytes:
        for _ in range(self._random.randint(4, 14)):
            self._statement()
        self._line("return " + ", ".join(self._any(2) for _ in range(self._random.randint(0, 3))))
        return (_HEAD + "\n".join(self._lines) + _TAIL).encode()

    # ---- statements

    def _line(self, text: str) -> None:
        self._lines.append("  " * self._indent + text)

    def _block(self, size: int = 3, *, may_stop: bool = True) -> None:
        known = len(self._variables)
        self._indent += 1
        for _ in range(self._random.randint(1, size)):
            self._statement()
        if may_stop and self._random.random() < 0.15:
            if self._loops and self._random.random() < 0.6:
                self._line("break")
            else:
                self._line("return " + ", ".join(self._any(1) for _ in range(self._random.randint(0, 3))))
        self._indent -= 1
        del self._variables[known:]

    def _new(self, kind: str) -> str:
        self._names += 1
        # Sometimes a variable hides another one.
        name = f"{kind[0]}{self._names if self._random.random() < 0.9 else 1}"
        self._variables.append((name, kind))
        return name

    def _statement(self) -> None:
        deep = self._indent > 4
        choices: list[tuple[int, Callable[[], None]]] = [
            (6, self._local),
            (5, self._assign),
            (3, self._set_field),
            (2, self._several),
            (2, self._note),
            (0 if deep else 3, self._if),
            (0 if deep else 2, self._numeric_for),
            (0 if deep else 1, self._generic_for),
            (0 if deep else 1, self._while),
            (0 if deep else 1, self._repeat),
            (0 if deep else 2, self._function),
            (0 if deep else 1, self._closures),
            (0 if deep else 1, self._protected),
            (0 if deep else 1, self._metatable),
        ]
        self._random.choices([choice for _, choice in choices], [weight for weight, _ in choices])[0]()

    def _local(self) -> None:
        if self._random.random() < 0.2:
            values = ", ".join(self._any(1) for _ in range(self._random.randint(1, 3)))
            names = [self._new(self._random.choice(_TYPES)) for _ in range(self._random.randint(1, 4))]
            self._line(f"local {', '.join(names)} = {values}")
            return
        kind = self._random.choice(_TYPES)
        value = self._value(kind, 3)
        self._line(f"local {self._new(kind)} = {value}")

    def _assign(self) -> None:
        if self._variables:
            name, kind = self._random.choice(self._variables)
            self._line(f"{name} = {self._value(kind, 3)}")

    def _set_field(self) -> None:
        table = self._variable("table")
        if table:
            self._line(f"{table}{self._key()} = {self._any(2)}")

    def _several(self) -> None:
        names = [name for name, _ in self._variables]
        if names:
            targets = [self._random.choice(names) for _ in range(self._random.randint(2, 3))]
            table = self._variable("table")
            if table and self._random.random() < 0.5:
                targets.append(table + self._key())
            self._line(f"{', '.join(targets)} = {', '.join(self._any(1) for _ in range(self._random.randint(1, 4)))}")

    def _note(self) -> None:
        self._line(f"note({', '.join(self._any(2) for _ in range(self._random.randint(1, 3)))})")

    def _if(self) -> None:
        self._line(f"if {self._condition()} then")
        self._block()
        for _ in range(self._random.choice((0, 0, 1, 2))):
            self._line(f"elseif {self._condition()} then")
            self._block()
        if self._random.random() < 0.5:
            self._line("else")
            self._block()
        self._line("end")

    def _loop(self, head: str, variables: list[tuple[str, str]]) -> None:
        self._line(head)
        self._variables += variables
        self._loops += 1
        self._indent += 1
        self._line("burn()")
        self._indent -= 1
        self._block()
        self._loops -= 1
        del self._variables[len(self._variables) - len(variables) :]

    def _numeric_for(self) -> None:
        self._names += 1
        bounds = self._random.choice(("1, 3", "3, 1, -1", "0, 1, 0.25", "1, #{1, 2}", "'1', 2", "2, 1", "1.5, 3"))
        if self._random.random() < 0.1:
            bounds = f"{self._value('number', 1)}, {self._value('number', 1)}"
        self._loop(f"for i{self._names} = {bounds} do", [(f"i{self._names}", "number")])
        self._line("end")

    def _generic_for(self) -> None:
        self._names += 1
        head = f"for k{self._names}, v{self._names} in "
        walked = self._random.choice(("ipairs({1, 'x', {}})", "pairs({5, 6, 7})", "pairs({b = 'x'})", "next, {2, 3}"))
        if self._random.random() < 0.3:
            walked = f"ipairs({self._value('table', 1)})"
        self._loop(head + walked + " do", [(f"k{self._names}", "number"), (f"v{self._names}", "number")])
        self._line("end")

    def _while(self) -> None:
        self._loop(f"while burn() and {self._condition()} do", [])
        self._line("end")

    def _repeat(self) -> None:
        self._line("repeat")
        known = len(self._variables)
        self._loops += 1
        self._indent += 1
        self._line("burn()")
        for _ in range(self._random.randint(1, 3)):
            self._statement()
        self._indent -= 1
        self._loops -= 1
        self._line(f"until {self._condition()}")
        del self._variables[known:]

    def _function(self) -> None:
        name = f"f{self._names + 1}"
        self._names += 1
        is_local = self._random.random() < 0.7
        if is_local:
            self._variables.append((name, "function"))
        self._function_body(f"local function {name}" if is_local else f"local {name} = function")
        if not is_local:
            self._variables.append((name, "function"))

    def _function_body(self, head: str, end: str = "end") -> None:
        parameters = [
            (f"p{self._names + place}", self._random.choice(_TYPES)) for place in range(self._random.randint(0, 3))
        ]
        self._names += 3
        has_varargs = self._random.random() < 0.3
        names = [name for name, _ in parameters] + ["..."] * has_varargs
        self._line(f"{head}({', '.join(names)})")
        self._variables += parameters
        loops, self._loops = self._loops, 0
        self._has_varargs.append(has_varargs)
        self._indent += 1
        self._line("burn()")
        self._indent -= 1
        self._block(may_stop=False)
        self._indent += 1
        self._line("return " + ", ".join(self._any(1) for _ in range(self._random.choice((0, 1, 1, 2)))))
        self._indent -= 1
        self._has_varargs.pop()
        self._loops = loops
        del self._variables[len(self._variables) - len(parameters) :]
        self._line(end)

    def _closures(self) -> None:
        """A loop whose functions share its variables: each iteration has new ones."""
        table = self._new("table")
        self._names += 1
        local, index = f"x{self._names}", f"i{self._names}"
        self._line(f"local {table} = {{}}")
        self._line(self._random.choice((f"for {index} = 1, 3 do", f"for {index}, y in ipairs({{1, 2, 3}}) do")))
        self._indent += 1
        self._line(f"local {local} = {index}")
        self._line(f"{table}[{index}] = function(n)")
        self._line(f"  {local} = {local} + (n or 1) {index} = {index} * 2 return {local}, {index}")
        self._line("end")
        if self._random.random() < 0.5:
            then = self._random.choice(("break", f"return {table}[1]()", f"{local} = 9"))
            self._line(f"if {index} == 2 then {then} end")
        self._indent -= 1
        self._line("end")
        self._line(f"note({table}[1](), {table}[1](5), {table}[2] and {table}[2]())")

    def _protected(self) -> None:
        self._function_body("note(pcall(function", "end))")

    def _metatable(self) -> None:
        table = self._new("table")
        events = self._random.sample(
            [
                "__index = function(t, k) return k end",
                "__index = {a = 1, b = 'x'}",
                "__newindex = function(t, k, v) rawset(t, k, v) rawset(t, 'c', k) end",
                "__call = function(self, ...) return select('#', ...), ... end",
                "__add = function(a, b) return type(a) .. type(b) end",
                "__concat = function(a, b) return type(a) .. type(b) end",
                "__eq = function(a, b) return true end",
                "__lt = function(a, b) return rawequal(a, b) end",
                "__le = function(a, b) return 1 end",
                "__unm = function(a) return 5 end",
                "__tostring = function(a) return 'T' end",
            ],
            4,
        )
        self._line(f"local {table} = setmetatable({{}}, {{{', '.join(events)}}})")

    # ---- expressions

    def _variable(self, kind: str) -> str | None:
        names = [name for name, each in self._variables if each == kind]
        return self._random.choice(names) if names else None

    def _key(self) -> str:
        return self._random.choice(
            [
                f".{self._random.choice(_KEYS)}",
                f"[{self._random.randint(1, 4)}]",
                f"[{self._value('number', 0)}]",
                "[true]",
            ]
        )

    def _condition(self) -> str:
        return self._value("boolean", 2) if self._random.random() < 0.8 else self._any(1)

    def _any(self, depth: int) -> str:
        if self._has_varargs[-1] and self._random.random() < 0.05:
            return self._random.choice(("...", "(...)", "select('#', ...)", "select(2, ...)"))
        return self._value(self._random.choice(_TYPES), depth)

    def _value(self, kind: str, depth: int) -> str:
        """Return an expression that usually has this type."""
        if self._random.random() < 0.015:
            kind = self._random.choice(_TYPES)
            if self._random.random() < 0.3:
                return "nil"
        variable = self._variable(kind)
        if variable and self._random.random() < (0.4 if depth else 0.8):
            return variable
        if kind == "function":
            return self._function_name()
        writers = {"number": self._number, "string": self._string, "boolean": self._boolean, "table": self._table}
        return writers[kind](depth)

    def _number(self, depth: int) -> str:
        if not depth or self._random.random() < 0.3:
            return self._random.choice(("#''", "1", "2", "3", "-1", "10", "0.5", "'7'", "1e3", "0x10"))
        left, right = self._value("number", depth - 1), self._value("number", depth - 1)
        operator = self._random.choice("+++---**/%^")
        table, function = self._variable("table"), self._variable("function")
        choices = [
            f"{left} {operator} {right}",
            f"{left} {operator} {right}",
            f"({left} {operator} {right})",
            f"- {left}",
            f"#{self._value('string', depth - 1)}",
            f"#{self._value('table', depth - 1)}",
            f"({self._value('boolean', depth - 1)} and {left} or {right})",
            f"tonumber({self._value('string', depth - 1)})",
        ]
        if table:
            choices.append(f"{table}{self._key()}")
        if function:
            choices.append(f"{function}({self._any(depth - 1)})")
        return self._random.choice(choices)

    def _string(self, depth: int) -> str:
        if not depth or self._random.random() < 0.3:
            return self._random.choice(("'a'", "'xyz'", "''", "'10'", "'b\\n'"))
        return self._random.choice(
            (
                f"{self._value('string', depth - 1)} .. {self._value('string', depth - 1)}",
                f"{self._value('string', depth - 1)} .. {self._value('number', 0)} .. {self._value('string', 0)}",
                f"tostring({self._value('boolean', depth - 1)})",
                f"type({self._any(depth - 1)})",
                f"({self._value('string', depth - 1)} or {self._any(depth - 1)})",
            )
        )

    def _boolean(self, depth: int) -> str:
        if not depth or self._random.random() < 0.2:
            return self._random.choice(("true", "false", "nil"))
        kind = self._random.choice(("number", "number", "string"))
        left, right = self._value(kind, depth - 1), self._value(kind, depth - 1)
        return self._random.choice(
            (
                f"{left} {self._random.choice(('<', '<=', '>', '>=', '==', '~='))} {right}",
                f"({left} {self._random.choice(('<', '<=', '>', '>=', '==', '~='))} {right})",
                f"not {self._any(depth - 1)}",
                f"({self._value('boolean', depth - 1)} and {self._value('boolean', depth - 1)})",
                f"({self._value('boolean', depth - 1)} or {self._value('boolean', depth - 1)})",
                f"{self._any(depth - 1)} == {self._any(depth - 1)}",
            )
        )

    def _table(self, depth: int) -> str:
        if not depth:
            return self._random.choice(("{}", "{1, 2}", "{a = 1}"))
        fields = []
        for _ in range(self._random.randint(0, 3)):
            value = self._any(depth - 1)
            fields.append(
                self._random.choice((value, value, f"{self._random.choice(_KEYS)} = {value}", f"[2] = {value}"))
            )
        return "{" + ", ".join(fields) + "}"

    def _function_name(self) -> str:
        return self._random.choice(("type", "tostring", "note", "function(x, y) return y, x end", "function() end"))


def generate(seed: int) -> bytes:
    """Return the program with this number."""
    return Generator(seed).program()


def run(engine: Engine, text: bytes, rules: Rules = RULES) -> bytes:
    """Return the result of a program on our engine. An error is its text."""
    try:
        result = engine.run(engine.load(text, b"user_script"), [], [], STEPS, 0, rules)
    except LuaError as error:
        return b"error: %b" % error.value
    except OutOfSteps:
        return b"out of steps"
    assert isinstance(result, bytes)
    return result


def comparable(result: Any) -> bytes:
    """Return a result without the sign of NaN, which is always - on our engine, and without addresses."""
    text = result if isinstance(result, bytes) else b"error: %b" % str(result).encode()
    return _ADDRESS.sub(b"0x", text.replace(b"-nan", b"nan"))


def differences(
    redis_eval: Callable[[bytes], Any], seeds: Iterable[int], generate: Callable[[int], bytes] = generate
) -> Iterator[tuple[int, bytes, bytes]]:
    """Yield (seed, our result, redis-server's result) where they differ."""
    engine = Engine({}, Runtime())
    for seed in seeds:
        text = generate(seed)
        ours, theirs = comparable(run(engine, text)), comparable(redis_eval(text))
        if ours != theirs:
            yield seed, ours, theirs


def main(arguments: list[str], generate: Callable[[int], bytes] = generate) -> None:
    count, first = map(int, arguments)
    seeds = range(first, first + count)
    with start_redis_server() as port, RespConnection(port, protocol=2) as connection:
        found = 0
        for seed, ours, theirs in differences(lambda text: connection.call(b"EVAL", text, b"0"), seeds, generate):
            found += 1
            place = next((place for place, (a, b) in enumerate(zip(ours, theirs, strict=False)) if a != b), 0)
            start = max(0, place - 60)
            print(f"{seed}: ours  {ours[start : place + 140]!r}")
            print(f"{' ' * len(str(seed))}  redis {theirs[start : place + 140]!r}")
            if found >= 20:
                break
        if len(seeds) == 1:
            print(generate(seeds[0]).decode())
        print(f"{len(seeds)} programs, {found} differences")
    sys.exit(found > 0)


if __name__ == "__main__":
    main(sys.argv[1:])
