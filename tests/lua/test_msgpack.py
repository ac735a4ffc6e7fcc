"""The library `cmsgpack`, compared with redis-server."""

from collections.abc import Callable
from typing import Any

import pytest

from raftkv.lua.engine import Engine
from raftkv.lua.values import Runtime
from tests.lua.comparing import Case, check, run

CASES: list[Case] = [
    ("cmsgpack.pack(nil), cmsgpack.pack(true, false)", '"À", "ÃÂ"'),
    ("cmsgpack.pack(cjson.null), cmsgpack.pack(type)", '"À", "À"'),
    ("cmsgpack.pack(0, 1, 127, 128, 255, 256, 65535)", '"\x00\x01\x7fÌ\x80ÌÿÍ\x01\x00Íÿÿ"'),
    (
        "cmsgpack.pack(65536, 2^32 - 1, 2^32, 2^53)",
        '"Î\x00\x01\x00\x00ÎÿÿÿÿÏ\x00\x00\x00\x01\x00\x00\x00\x00Ï\x00 \x00\x00\x00\x00\x00\x00"',
    ),
    (
        "cmsgpack.pack(-1, -32, -33, -128, -129, -32768, -32769, -2^31, -2^31 - 1, -2^63)",
        '"ÿàÐßÐ\x80Ñÿ\x7fÑ\x80\x00Òÿÿ\x7fÿÒ\x80\x00\x00\x00Óÿÿÿÿ\x7fÿÿÿÓ\x80\x00\x00\x00\x00\x00\x00\x00"',
    ),
    (
        "cmsgpack.pack(1.5), cmsgpack.pack(1.1), cmsgpack.pack(1/0)",
        '"Ê?À\x00\x00", "Ë?ñ\x99\x99\x99\x99\x99\x9a", "Ê\x7f\x80\x00\x00"',
    ),
    ("cmsgpack.pack(-1/0), cmsgpack.pack(0/0)", '"Êÿ\x80\x00\x00", "Ëÿø\x00\x00\x00\x00\x00\x00"'),
    ("cmsgpack.pack(1e300), cmsgpack.pack(2^63)", '"Ë~7ä<\x88\x00u\x9c", "Ê_\x00\x00\x00"'),
    ("cmsgpack.pack(''), cmsgpack.pack('x')", '"\xa0", "¡x"'),
    (
        "cmsgpack.pack(string.rep('x', 31)), cmsgpack.pack(string.rep('x', 32))",
        '"¿xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx", "Ù xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx"',
    ),
    ("cmsgpack.pack(string.rep('x', 256)):sub(1, 5)", '"Ú\x01\x00xx"'),
    ("cmsgpack.pack(string.rep('x', 65536)):sub(1, 6)", '"Û\x00\x01\x00\x00x"'),
    ("cmsgpack.pack({}), cmsgpack.pack({1, 2})", '"\x90", "\x92\x01\x02"'),
    (
        "cmsgpack.pack({a = 1}), cmsgpack.pack({1, nil, 3}), cmsgpack.pack({[2] = 1})",
        '"\x81¡a\x01", "\x82\x01\x01\x03\x03", "\x81\x02\x01"',
    ),
    (
        "cmsgpack.pack({[0] = 1}), cmsgpack.pack({[1.5] = 1}), cmsgpack.pack({[true] = false})",
        '"\x81\x00\x01", "\x81Ê?À\x00\x00\x01", "\x81ÃÂ"',
    ),
    (
        "local t = {} for i = 1, 16 do t[i] = i end return cmsgpack.pack(t)",
        '"Ü\x00\x10\x01\x02\x03\x04\x05\x06\x07\x08\t\n\x0b\x0c\r\x0e\x0f\x10"',
    ),
    ("local t = {} for i = 1, 16 do t['a' .. i + 9] = i end return cmsgpack.pack(t):sub(1, 4)", '"Þ\x00\x10£"'),
    (
        "local t = {} t[1] = t return cmsgpack.pack(t)",
        '"\x91\x91\x91\x91\x91\x91\x91\x91\x91\x91\x91\x91\x91\x91\x91\x91À"',
    ),
    ("pcall(cmsgpack.pack)", "false, \"bad argument #0 to '?' (MessagePack pack needs input.)\""),
    # Reading
    (
        "cmsgpack.unpack(cmsgpack.pack({1, 2.5, {a = 'b'}, {}, true}, 'x', nil, 0.1))",
        '{1=1, 2=2.5, 3={a="b"}, 4={}, 5=true}, "x", nil, 0.1',
    ),
    ("cmsgpack.unpack('')", ""),
    (
        "cmsgpack.unpack('\\207\\255\\255\\255\\255\\255\\255\\255\\255\\211\\255\\255\\255\\255\\255\\255\\255\\255\\206\\255\\255\\255\\255\\210\\255\\255\\255\\255\\208\\255\\209\\255\\1\\255')",
        "-1, -1, 4294967295, -1, -1, -255, -1",
    ),
    ("cmsgpack.unpack('\\202\\63\\128\\0\\0\\203\\63\\240\\0\\0\\0\\0\\0\\0')", "1, 1"),
    ("cmsgpack.unpack('\\217\\1a\\218\\0\\1b\\219\\0\\0\\0\\1c\\161d')", '"a", "b", "c", "d"'),
    ("cmsgpack.unpack('\\147\\1\\192\\3'), cmsgpack.unpack('\\130\\1\\192\\2\\3')", "{1=1, 3=3}, {2=3}"),
    ("cmsgpack.unpack('\\221\\0\\0\\0\\1\\5'), cmsgpack.unpack('\\222\\0\\1\\1\\5')", "{1=5}, {1=5}"),
    ("pcall(cmsgpack.unpack, '\\193')", 'false, "Bad data format in input."'),
    ("pcall(cmsgpack.unpack, '\\196\\1a')", 'false, "Bad data format in input."'),
    ("pcall(cmsgpack.unpack, '\\162a')", 'false, "Missing bytes in input."'),
    ("pcall(cmsgpack.unpack, '\\146\\1')", 'false, "Missing bytes in input."'),
    ("pcall(cmsgpack.unpack, '\\129\\192\\1')", 'false, "table index is nil"'),
    ("pcall(cmsgpack.unpack, '\\129\\203\\127\\248\\0\\0\\0\\0\\0\\0\\1')", 'false, "table index is NaN"'),
    ("pcall(cmsgpack.unpack, '\\221\\255\\255\\255\\255\\1')", 'false, "Missing bytes in input."'),
    ("pcall(cmsgpack.unpack)", "false, \"bad argument #1 to '?' (string expected, got no value)\""),
    (
        "pcall(cmsgpack.unpack, string.rep('\\145', 4000) .. '\\1')",
        'false, "stack overflow (in function mp_decode_to_lua_array)"',
    ),
    (
        "pcall(cmsgpack.unpack, string.rep('\\1', 8100))",
        ('false, "stack overflow (too many return values at once; use unpack_one or unpack_limit instead.)"'),
    ),
    ("cmsgpack.unpack_one('\\1\\2\\3')", "1, 1"),
    ("cmsgpack.unpack_one('\\1\\2\\3', 1)", "2, 2"),
    ("cmsgpack.unpack_one('\\1\\2\\3', 2)", "-1, 3"),
    ("cmsgpack.unpack_one('\\1\\2\\3', 3)", "-1"),
    ("pcall(cmsgpack.unpack_one, '\\1\\2\\3', 4)", 'false, "Start offset 4 greater than input length 3."'),
    (
        "pcall(cmsgpack.unpack_one, '\\1\\2\\3', -1)",
        'false, "Invalid request to unpack with offset of -1 and limit of 3."',
    ),
    ("cmsgpack.unpack_limit('\\1\\2\\3', 2)", "2, 1, 2"),
    ("cmsgpack.unpack_limit('\\1\\2\\3', 0)", "1, 2, 3"),
    ("cmsgpack.unpack_limit('\\1\\2\\3', 0, 1)", "1"),
    ("cmsgpack.unpack_limit('\\1\\2\\3', 9, 1)", "-1, 2, 3"),
    (
        "pcall(cmsgpack.unpack_limit, '\\1\\2\\3', -1)",
        'false, "Invalid request to unpack with offset of 0 and limit of 3."',
    ),
    ("pcall(cmsgpack.unpack_limit, '\\1\\2\\3')", "false, \"bad argument #2 to '?' (number expected, got no value)\""),
    ("cmsgpack._NAME, cmsgpack._VERSION", '"cmsgpack", "lua-cmsgpack 0.4.0"'),
    (
        "cmsgpack._COPYRIGHT, cmsgpack._DESCRIPTION",
        '"Copyright (C) 2012, Salvatore Sanfilippo", "MessagePack C implementation for Lua"',
    ),
    ("local t = {} for i = 1, 40 do t = {t} end return #cmsgpack.pack(t)", "17"),
    ("cmsgpack.unpack(string.rep('\\145', 40) .. '\\5') ~= nil", "true"),
]


@pytest.mark.slow
@pytest.mark.redis
def test_cases(redis_eval: Callable[..., Any]) -> None:
    check(CASES, redis_eval)


def test_a_small_text_cannot_make_a_large_table() -> None:
    """The text says that 4 billion elements follow."""
    assert run(b"return (pcall(cmsgpack.unpack, '\\221\\255\\255\\255\\255\\192'))", steps=100) is False


def test_both_readers_take_the_same_steps() -> None:
    """`unpack` uses `msgspec` for this text, and `unpack_one` does not."""
    engine = Engine({}, Runtime())
    packed = "cmsgpack.pack({a = {1, 2.5, true}, b = string.rep('x', 200), c = {}, [string.rep('k', 70)] = 'y'})"
    left = []
    for function in ("unpack", "unpack_one"):
        program = engine.load(f"local text = {packed} cmsgpack.{function}(text)".encode(), b"user_script")
        engine.run(program, [], [], 1000, 1)
        left.append(engine.runtime.steps_left())
    assert left[0] == left[1] < 1000
