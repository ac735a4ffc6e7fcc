"""Random Lua programs of 50 to 300 lines, each of which uses all libraries, coroutines and `loadstring`.

    python -m tests.lua.library_programs 200 0    compares the programs 0 to 199 with redis-server
    python -m tests.lua.library_programs 1 7      compares the program 7 only, and prints it

They leave out what docs/reference/redis-compatibility.md lists as different, such as the order of fields.
"""

import re
import sys
from itertools import count
from typing import Final

from tests.lua.programs import Generator, main

_CALLS: Final = {
    "string": (
        "string.byte($text, $small, $small); string.char(65, $byte); string.len($text); string.lower($text); "
        "($text):upper(); string.reverse($text); string.rep($text, $small); ($text):sub($small, $small); "
        "string.find($text, $pattern, $small); string.find($text, $text, 1, true); string.match($text, $pattern); "
        "string.gsub($text, $pattern, $replacement); string.gmatch($text, $pattern)(); "
        "string.format('%5d|%-6s|%.3f|%q|%x|%g', $small, $text, $number, $text, $byte, $number)"
    ),
    "table": (
        "table.concat($list, $text); table.maxn($list); table.getn($list); table.remove($list, $small); "
        "unpack($list, $small, 4); table.foreachi($list, note); "
        "(function(t) table.insert(t, 1, $text) table.insert(t, $number) return t end)($list); "
        "(function(t) table.sort(t, function(a, b) return tostring(a) > tostring(b) end) return unpack(t) end)"
        "({$byte, $byte, 'x', $byte})"
    ),
    "math": (
        "math.abs($number); math.ceil($number); math.floor($number); math.fmod($number, $number); math.modf($number); "
        "math.max($number, $small); math.min($number, $small); math.sqrt($byte); math.frexp($number); "
        "math.ldexp($number, $small); math.pow($byte, $small); math.sin($number); math.cos($number); "
        "math.exp($small); math.log($byte); math.atan2($number, $small); math.deg($number); "
        "(function() math.randomseed($byte) return math.random(100), math.random() end)()"
    ),
    "bit": (
        "bit.band($number, $byte); bit.bor($number, $byte); bit.bxor($number, $small); bit.bnot($number); "
        "bit.lshift($number, $byte); bit.rshift($small, $byte); bit.arshift($small, $small); bit.rol($number, $byte); "
        "bit.ror($number, $byte); bit.bswap($number); bit.tobit($number); bit.tohex($number, $small)"
    ),
    "cjson": "cjson.encode($data); cjson.decode(cjson.encode($data)); cjson.decode(cjson.encode($data):sub(1, $small))",
    "cmsgpack": "cmsgpack.pack($data, $data); cmsgpack.unpack(cmsgpack.pack($data, $data))",
    "struct": (
        "struct.pack($layout, $byte, $small, $text); struct.size($layout); "
        "(function(f) return struct.unpack(f, struct.pack(f, $byte, $small, $text)) end)($layout)"
    ),
    "loadstring": (
        "loadstring('return ' .. $small .. ' * 2, ...')($data); loadstring($text); "
        "loadstring('local a, b = ... return a .. b', '=joined')($data, $text); "
        "loadstring('return ' .. string.format('%q', $text))(); load(($text):gmatch('.')); "
        "coroutine.wrap(loadstring('return coroutine.yield(...)'))($data, $data)"
    ),
}
"""Library -> calls, with semicolons between them. `$name` stands for a value."""

_VALUES: Final = {
    "small": ("-3", "-1", "0", "1", "2", "3", "5"),
    "byte": ("1", "7", "31", "97", "200", "255"),
    "number": ("$small", "$byte", "2.5", "-0.75", "1e3", "123456789", "($byte / 7)", "'12'"),
    "text": ("'one two'", "'k=1, b=22'", "'(a(b))c'", "''", "'return 7'", "'\\200\\n\"'", "($byte .. $text)"),
    "pattern": ("'%a+'", "'(%w)=(%d+)'", "'%b()'", "'^.-e'", "'()o'", "'[^%s,]*$'", "'(b'", "'%f[%w]%w'", "'['"),
    "replacement": ("'x'", "'<%0>'", "'%1%1'", "{one = 1, k = false}", "string.upper", "'%2'"),
    "list": ("{}", "{$number, $text}", "{$text, $byte, $number, $text}"),
    "data": ("$number", "$text", "$list", "true", "{a = $data}", "{$data, $data}"),
    "layout": ("'>I2i4s'", "'<Bbc0'", "'!4Hd'", "'>Lfs'", "'i3xh'"),
}


class _WithLibraries(Generator):
    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self._coroutines = 0

    def program(self) -> bytes:
        parts = [*_CALLS, *_CALLS, "coroutine"]
        self._random.shuffle(parts)
        for part in parts:
            if part == "coroutine":
                self._coroutine()
            else:
                self._call(part)
            if self._random.random() < 0.2:
                self._protected()
        return super().program()

    def _statement(self) -> None:
        chance = self._random.random()
        if chance < 0.15:
            self._call(self._random.choice([*_CALLS]))
        elif chance < 0.2 and self._indent < 4:
            self._coroutine()
        elif chance < 0.45 and self._coroutines:  # also in inner functions, and where Lua refuses it
            self._line(f"note(coroutine.yield({self._any(1)}, {self._any(1)}))")
        else:
            super()._statement()

    def _call(self, library: str) -> None:
        call = self._filled(self._random.choice(_CALLS[library].split("; ")))
        self._line(f"note(pcall(function() return {call} end))")

    def _filled(self, text: str) -> str:
        return re.sub(r"\$(\w+)", lambda found: self._filled(self._random.choice(_VALUES[found[1]])), text)

    def _coroutine(self) -> None:
        self._names += 1
        name = f"c{self._names}"
        is_wrapped = self._random.random() < 0.3
        self._coroutines += 1
        self._function_body(f"local {name} = coroutine.{'wrap' if is_wrapped else 'create'}(function", "end)")
        self._coroutines -= 1
        for _ in range(self._random.randint(2, 4)):
            values = self._filled("$data, $data")
            if is_wrapped:
                self._line(f"note(pcall({name}, {values}))")
            else:
                self._line(f"note(coroutine.resume({name}, {values})) note(coroutine.status({name}))")


def generate(seed: int) -> bytes:
    """Return the program with this number."""
    programs = (_WithLibraries(attempt).program() for attempt in count(1000 * seed))
    return next(text for text in programs if 50 <= text.count(b"\n") <= 300)


if __name__ == "__main__":
    main(sys.argv[1:], generate)
