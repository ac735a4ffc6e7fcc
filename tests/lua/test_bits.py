"""The library `bit`, compared with redis-server."""

from collections.abc import Callable
from typing import Any

import pytest

from tests.lua.comparing import Case, check

CASES: list[Case] = [
    ("pcall(bit.tobit)", "false, \"bad argument #1 to '?' (number expected, got no value)\""),
    ("pcall(bit.tobit, 'x')", "false, \"bad argument #1 to '?' (number expected, got string)\""),
    ("bit.tobit(2^31), bit.tobit(2^32 + 5), bit.tobit(-1.5)", "-2147483648, 5, -2"),
    ("bit.tobit(1.5), bit.tobit(2.5), bit.tobit('0xff')", "2, 2, 255"),
    ("bit.tobit(1e15), bit.tobit(2^53), bit.tobit(1e300)", "-1530494976, 0, -2013235812"),
    ("bit.tobit(1/0), bit.tobit(0/0), bit.tobit(2^52 + 1), bit.tobit(-2^53 + 3)", "0, 0, 0, -12"),
    ("bit.tohex(255), bit.tohex(255, 4), bit.tohex(255, -4)", '"000000ff", "00ff", "00FF"'),
    ("bit.tohex(255, 0), bit.tohex(-1, 20), bit.tohex(-1, -20), bit.tohex(10, 1)", '"", "ffffffff", "FFFFFFFF", "a"'),
    ("pcall(bit.tohex, 1, 'x')", "false, \"bad argument #2 to '?' (number expected, got string)\""),
    ("pcall(bit.tohex, 1, nil)", "false, \"bad argument #2 to '?' (number expected, got nil)\""),
    ("pcall(bit.tohex)", "false, \"bad argument #1 to '?' (number expected, got no value)\""),
    (
        "bit.bnot(5), bit.band(7, 12), bit.bor(1, 2, 4), bit.bxor(1, 3, 5), bit.band(5), bit.bnot(0/0)",
        "-6, 4, 7, 7, 5, -1",
    ),
    ("pcall(bit.band)", "false, \"bad argument #1 to '?' (number expected, got no value)\""),
    ("pcall(bit.band, 1, 'x')", "false, \"bad argument #2 to '?' (number expected, got string)\""),
    ("pcall(bit.band, 1, nil)", "false, \"bad argument #2 to '?' (number expected, got nil)\""),
    (
        "bit.lshift(1, 31), bit.lshift(1, 32), bit.lshift(1, 33), bit.lshift(1, -1), bit.lshift(-1, 4)",
        "-2147483648, 1, 2, -2147483648, -16",
    ),
    (
        "bit.rshift(-1, 1), bit.rshift(-1, 0), bit.arshift(-8, 1), bit.arshift(-8, 33), bit.arshift(8, 1)",
        "2147483647, -1, -4, -4, 4",
    ),
    ("bit.rol(-2, 1), bit.ror(1, 1), bit.rol(5, 0)", "-3, -2147483648, 5"),
    ("bit.ror(5, 32), bit.rol(0x12345678, 12), bit.ror(0x12345678, 12)", "5, 1164411171, 1736516421"),
    (
        "bit.bswap(0x12345678), bit.bswap(0x78563412), bit.bswap(-1), bit.bswap(255)",
        "2018915346, 305419896, -1, -16777216",
    ),
    ("pcall(bit.lshift, 1)", "false, \"bad argument #2 to '?' (number expected, got no value)\""),
    ("pcall(bit.rshift)", "false, \"bad argument #1 to '?' (number expected, got no value)\""),
    (
        "pcall(function() return bit.band({}) end)",
        "false, \"user_script:1: bad argument #1 to 'band' (number expected, got table)\"",
    ),
]


@pytest.mark.slow
@pytest.mark.redis
def test_cases(redis_eval: Callable[..., Any]) -> None:
    check(CASES, redis_eval)
