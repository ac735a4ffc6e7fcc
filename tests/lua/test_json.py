"""The library `cjson`, compared with redis-server."""

import random
from collections.abc import Callable
from typing import Any

import pytest

from raftkv.lua.engine import Engine
from raftkv.lua.json_reader import decode
from raftkv.lua.json_writer import JsonSettings, encode
from raftkv.lua.values import LuaError, Runtime
from tests.lua.comparing import Case, check

CASES: list[Case] = [
    ("cjson.encode({1, 2, 3}), cjson.encode({}), cjson.encode({a = 1})", '"[1,2,3]", "{}", "{"a":1}"'),
    ("cjson.encode(true), cjson.encode(nil), cjson.encode(cjson.null)", '"true", "null", "null"'),
    ("cjson.encode('x/y\"\\\\\\n\\1\\127\\200\\b\\f')", '""x\\/y\\"\\\\\\n\\u0001\\u007fÈ\\b\\f""'),
    ("cjson.encode(1.5), cjson.encode(1e100), cjson.encode(2^53)", '"1.5", "1e+100", "9.007199254741e+15"'),
    ("cjson.encode(0.1), cjson.encode(-0.5), cjson.encode(100)", '"0.1", "-0.5", "100"'),
    ("cjson.encode({1, nil, 3}), cjson.encode({[5] = 1})", '"[1,null,3]", "[null,null,null,null,1]"'),
    ("cjson.encode({[10] = 1})", '"[null,null,null,null,null,null,null,null,null,1]"'),
    ("cjson.encode({1, 2, 3, 4, 5, [11] = 1})", '"[1,2,3,4,5,null,null,null,null,null,1]"'),
    ("pcall(cjson.encode, {[11] = 1})", 'false, "Cannot serialise table: excessively sparse array"'),
    ("pcall(cjson.encode, {1, 2, 3, 4, 5, [13] = 1})", 'false, "Cannot serialise table: excessively sparse array"'),
    ("cjson.encode({[0] = 1}), cjson.encode({[1.5] = 1})", '"{"0":1}", "{"1.5":1}"'),
    ("cjson.encode({[-1] = 1}), cjson.encode({[2^40] = 1})", '"{"-1":1}", "{"1099511627776":1}"'),
    ("pcall(cjson.encode, {[true] = 1})", 'false, "Cannot serialise boolean: table key must be a number or string"'),
    ("pcall(cjson.encode, {{type}})", 'false, "Cannot serialise function: type not supported"'),
    ("pcall(cjson.encode, 0/0)", 'false, "Cannot serialise number: must not be NaN or Inf"'),
    ("pcall(cjson.encode, {[1/0] = 1})", 'false, "Cannot serialise number: must not be NaN or Inf"'),
    ("pcall(cjson.encode)", "false, \"bad argument #1 to '?' (expected 1 argument)\""),
    ("pcall(cjson.encode, 1, 2)", "false, \"bad argument #1 to '?' (expected 1 argument)\""),
    ("local t = {} t.t = t return pcall(cjson.encode, t)", 'false, "Cannot serialise, excessive nesting (1001)"'),
    ("local t = {} for i = 1, 999 do t = {t} end return #cjson.encode(t)", "2000"),
    # Decoding
    (
        'cjson.decode(\'{"a": [1, 2.5, -3e2, true, false, null], "b": {}}\')',
        "{a={1=1, 2=2.5, 3=-300, 4=true, 5=false, 6=userdata: (nil)}, b={}}",
    ),
    (
        "cjson.decode('\"\\\\u0041\\\\u00e9\\\\u20ac\\\\ud83d\\\\ude00\\\\u0000\\\\n\\\\/\"')",
        '"AÃ©â\x82¬ð\x9f\x98\x80\x00\n/"',
    ),
    ("cjson.decode('\"a\\nb\\1\\200\"')", '"a\nb\x01È"'),
    ("cjson.decode('[1,null,3]')[2] == cjson.null", "true"),
    # cjson.decode('[1,null,3]'), cjson.decode('{"a":1,"a":2}').a
    ("cjson.decode('0x10'), cjson.decode('-0x1p3'), cjson.decode('nan')", "16, -8, nan"),
    ("cjson.decode('-inf'), cjson.decode('Infinity'), cjson.decode('01')", "-inf, inf, 1"),
    ("cjson.decode('1.'), cjson.decode('+1'), cjson.decode('-.5')", "1, 1, -0.5"),
    ("cjson.decode('1e999'), cjson.decode('-0'), cjson.decode('11\\0x'), cjson.decode(5)", "inf, -0, 11, 5"),
    (
        "cjson.decode('12345678901234567890'), cjson.decode('nan(12)'), cjson.decode(' [ ] ')",
        "1.2345678901235e+19, nan, {}",
    ),
    ("pcall(cjson.decode)", "false, \"bad argument #1 to '?' (expected 1 argument)\""),
    ("pcall(cjson.decode, {})", "false, \"bad argument #1 to '?' (string expected, got table)\""),
    ("pcall(cjson.decode, '')", 'false, "Expected value but found T_END at character 1"'),
    ("pcall(cjson.decode, '1\\0')", 'false, "JSON parser does not support UTF-16 or UTF-32"'),
    ("pcall(cjson.decode, '[1,2')", 'false, "Expected comma or array end but found T_END at character 5"'),
    ("pcall(cjson.decode, '[1,2,]')", 'false, "Expected value but found T_ARR_END at character 6"'),
    ("pcall(cjson.decode, '[1 2]')", 'false, "Expected comma or array end but found T_NUMBER at character 4"'),
    ("pcall(cjson.decode, '{\"a\":1')", 'false, "Expected comma or object end but found T_END at character 7"'),
    ("pcall(cjson.decode, '{\"a\" 1}')", 'false, "Expected colon but found T_NUMBER at character 6"'),
    ("pcall(cjson.decode, '{a:1}')", 'false, "Expected object key string but found invalid token at character 2"'),
    ("pcall(cjson.decode, '{1:1}')", 'false, "Expected object key string but found T_NUMBER at character 2"'),
    ("pcall(cjson.decode, '{\"a\":1,}')", 'false, "Expected object key string but found T_OBJ_END at character 8"'),
    ("pcall(cjson.decode, '[1]]')", 'false, "Expected the end but found T_ARR_END at character 4"'),
    ("pcall(cjson.decode, 'truex')", 'false, "Expected the end but found invalid token at character 5"'),
    ("pcall(cjson.decode, 'tru')", 'false, "Expected value but found invalid token at character 1"'),
    ("pcall(cjson.decode, '.5')", 'false, "Expected value but found invalid token at character 1"'),
    ("pcall(cjson.decode, '+')", 'false, "Expected value but found invalid number at character 1"'),
    ("pcall(cjson.decode, '-x')", 'false, "Expected value but found invalid number at character 1"'),
    ("pcall(cjson.decode, '1e')", 'false, "Expected the end but found invalid token at character 2"'),
    ("pcall(cjson.decode, '\"abc')", 'false, "Expected value but found unexpected end of string at character 5"'),
    ("pcall(cjson.decode, '\"a\\0b\"')", 'false, "Expected value but found unexpected end of string at character 3"'),
    ("pcall(cjson.decode, '\"a\\\\qbc\"')", 'false, "Expected value but found invalid escape code at character 3"'),
    (
        "pcall(cjson.decode, '\"a\\\\u12\"')",
        'false, "Expected value but found invalid unicode escape code at character 3"',
    ),
    (
        "pcall(cjson.decode, '\"\\\\ud83d\"')",
        'false, "Expected value but found invalid unicode escape code at character 2"',
    ),
    (
        "pcall(cjson.decode, '\"\\\\ude00\"')",
        'false, "Expected value but found invalid unicode escape code at character 2"',
    ),
    (
        "pcall(cjson.decode, '\"\\\\ud83d\\\\u0041\"')",
        'false, "Expected value but found invalid unicode escape code at character 2"',
    ),
    (
        "pcall(cjson.decode, '{\"a\":' .. string.rep('[', 1000))",
        'false, "Found too many nested data structures (1001) at character 1005"',
    ),
    # cjson.encode(cjson.decode(string.rep('[', 999) .. string.rep(']', 999)))
    # JsonSettings. redis-server keeps them for the next script, so each case restores them
    ("cjson.encode_max_depth(2), pcall(cjson.encode, {{{}}}), cjson.encode_max_depth(1000)", "2, false, 1000"),
    ("cjson.encode_max_depth()", "1000"),
    ("cjson.decode_max_depth(1), pcall(cjson.decode, '[[]]'), cjson.decode_max_depth(1000)", "1, false, 1000"),
    (
        "pcall(cjson.encode_max_depth, 0)",
        "false, \"bad argument #1 to '?' (expected integer between 1 and 2147483647)\"",
    ),
    ("pcall(cjson.encode_max_depth, 5, 6)", "false, \"bad argument #2 to '?' (found too many arguments)\""),
    ("cjson.encode_number_precision(3), cjson.encode(1.23456), cjson.encode_number_precision(14)", '3, "1.23", 14'),
    (
        "pcall(cjson.encode_number_precision, 17)",
        "false, \"bad argument #1 to '?' (expected integer between 1 and 14)\"",
    ),
    (
        "cjson.encode_keep_buffer(), cjson.encode_keep_buffer('off'), cjson.encode_keep_buffer(true)",
        "true, false, true",
    ),
    (
        "cjson.encode_invalid_numbers('null'), cjson.encode({1/0}), cjson.encode_invalid_numbers('off')",
        '"null", "[null]", false',
    ),
    ("cjson.encode_invalid_numbers()", "false"),
    (
        ("cjson.encode_invalid_numbers(true), cjson.encode({1/0, 0/0, -1/0}), cjson.encode_invalid_numbers(false)"),
        'true, "[inf,nan,-inf]", false',
    ),
    ("pcall(cjson.encode_invalid_numbers, 5)", "false, \"bad argument #1 to '?' (invalid option '5')\""),
    (
        ("cjson.decode_invalid_numbers(false), pcall(cjson.decode, '[nan]'), cjson.decode_invalid_numbers(true)"),
        "false, false, true",
    ),
    (
        ("cjson.decode_invalid_numbers(false), pcall(cjson.decode, '[01]'), cjson.decode_invalid_numbers(true)"),
        "false, false, true",
    ),
    ("cjson.encode_sparse_array()", "false, 2, 10"),
    (
        ("cjson.encode_sparse_array(true, 2, 3), cjson.encode({[5] = 1}), cjson.encode_sparse_array(false, 2, 10)"),
        'true, "{"5":1}", false, 2, 10',
    ),
    (
        "pcall(cjson.encode_sparse_array, false, -1, 10)",
        "false, \"bad argument #1 to '?' (expected integer between 0 and 2147483647)\"",
    ),
    (
        ("local own = cjson.new() own.encode_max_depth(1) return pcall(own.encode, {{}}), cjson.encode({{}})"),
        'false, "[{}]"',
    ),
    ("cjson.new().null == cjson.null", "true"),
    ("cjson._NAME, cjson._VERSION", '"cjson", "2.1.0"'),
    ('cjson.decode(\'{"a": inf, "b\\\\ud83d\\\\ude00": {"c": [-0x1p9999]}}\')', "{a=inf, bð\x9f\x98\x80={c={1=-inf}}}"),
    (
        "local t = {a = 1, b = 2} t.b = nil return cjson.encode(t), #cjson.encode(string.rep('x', 100))",
        '"{"a":1}", 102',
    ),
]


@pytest.mark.slow
@pytest.mark.redis
def test_cases(redis_eval: Callable[..., Any]) -> None:
    check(CASES, redis_eval)


def test_settings_last_until_the_script_ends() -> None:
    engine = Engine({}, Runtime())
    for text, expected in ((b"return cjson.encode_max_depth(5)", 5.0), (b"return cjson.encode_max_depth()", 1000.0)):
        program = engine.load(text, b"user_script")
        assert engine.run(program, [], [], 1000, 1) == expected


TOKENS = (
    b"[",
    b"]",
    b"{",
    b"}",
    b",",
    b":",
    b'"a"',
    b"1",
    b"-0",
    b"2.5e3",
    b"true",
    b"null",
    b" ",
    b'"\\u00e9\xc3\xa9"',
)


def test_both_readers_agree() -> None:
    """`msgspec` reads most texts. The other reader must give the same result for all that `msgspec` accepts."""
    chance = random.Random(1)
    runtime = Runtime()
    runtime.begin(10**9, 1)
    accepted = 0
    for _ in range(3000):
        text = b"".join(chance.choices(TOKENS, k=chance.randrange(1, 8)))
        # With a small limit of the depth, `decode` does not use `msgspec`.
        steps = [runtime.steps_left()]
        shown = []
        for depth_max in (1000, 20):
            shown.append(_shown(runtime, text, depth_max))
            steps.append(runtime.steps_left())
        assert shown[0] == shown[1], text
        assert steps[0] - steps[1] == steps[1] - steps[2], text
        accepted += not shown[0].startswith(b"error")
    assert accepted > 100


@pytest.mark.parametrize("text", [b"9a1c52de-0b3f-4e71-8c55-0e1234567890", b"9a1c52de-0e12-4e71", b"worker-0"])
def test_identifiers_do_not_need_the_slow_reader(text: bytes, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr("raftkv.lua.json_reader._Reader")
    runtime = Runtime()
    runtime.begin(1000, 1)
    assert decode(runtime, b'"%b"' % text, 1000, allow_invalid_numbers=True) == text


def _shown(runtime: Runtime, text: bytes, depth_max: int) -> bytes:
    """Return the decoded text as JSON again."""
    try:
        return encode(runtime, JsonSettings(), decode(runtime, text, depth_max, allow_invalid_numbers=True))
    except LuaError as error:
        return b"error: %b" % error.value
