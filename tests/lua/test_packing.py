"""The library `struct`, compared with redis-server."""

from collections.abc import Callable
from typing import Any

import pytest

from tests.lua.comparing import Case, check, run

CASES: list[Case] = [
    (
        "struct.pack('bBhHlLiI', -1, 255, -2, 65535, -3, 4, -5, 6)",
        '"ÿÿþÿÿÿýÿÿÿÿÿÿÿ\x04\x00\x00\x00\x00\x00\x00\x00ûÿÿÿ\x06\x00\x00\x00"',
    ),
    (
        "struct.pack('>bBhHlLiI', -1, 255, -2, 65535, -3, 4, -5, 6)",
        '"ÿÿÿþÿÿÿÿÿÿÿÿÿý\x00\x00\x00\x00\x00\x00\x00\x04ÿÿÿû\x00\x00\x00\x06"',
    ),
    ("struct.pack('i1i2i3i8I8', -1, -2, -3, -4, 2^63)", '"ÿþÿýÿÿüÿÿÿÿÿÿÿ\x00\x00\x00\x00\x00\x00\x00\x80"'),
    ("struct.pack('>i5', 2^39 + 1)", '"\x80\x00\x00\x00\x01"'),
    ("struct.pack('i10', -5), struct.pack('i0', 5)", '"ûÿÿÿÿÿÿÿ\x00\x00", ""'),
    ("pcall(struct.pack, 'i64', 5)", 'false, "integral size 64 is larger than limit of 32"'),
    ("pcall(struct.pack, 'i2147483648', 5)", 'false, "integral size overflow"'),
    ("struct.pack('b', 300), struct.pack('b', -1.9)", '",", "ÿ"'),
    ("struct.pack('l', 1e300)", '"\x00\x00\x00\x00\x00\x00\x00\x00"'),
    (
        "struct.pack('l', -1e300), struct.pack('L', 1.5 * 2^63)",
        '"\x00\x00\x00\x00\x00\x00\x00\x80", "\x00\x00\x00\x00\x00\x00\x00À"',
    ),
    ("struct.pack('fd', 1.1, 1.1)", '"ÍÌ\x8c?\x9a\x99\x99\x99\x99\x99ñ?"'),
    ("struct.pack('>fd', 1.1, 1.1)", '"?\x8cÌÍ?ñ\x99\x99\x99\x99\x99\x9a"'),
    ("struct.pack('f', 1e300), struct.pack('f', -1/0)", '"\x00\x00\x80\x7f", "\x00\x00\x80ÿ"'),
    ("struct.pack('s', 'hello'), struct.pack('c0', 'hello')", '"hello\x00", "hello"'),
    (
        "struct.pack('c3', 'hello'), struct.pack('sb', 'he\\0llo', 5), struct.pack('s', 1.5)",
        '"hel", "he\x00llo\x00\x05", "1.5\x00"',
    ),
    ("pcall(struct.pack, 'c9', 'hello')", "false, \"bad argument #3 to '?' (string too short)\""),
    (
        "struct.pack('!bi', 1, 2), struct.pack('!4bd', 1, 2)",
        '"\x01\x00\x00\x00\x02\x00\x00\x00", "\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00@"',
    ),
    ("struct.pack('! b s i', 1, 'a', 2)", '"\x01a\x00\x00\x02\x00\x00\x00"'),
    (
        "struct.pack('!bc4', 1, 'abcd'), struct.pack('!bxi6', 1, 2)",
        '"\x01abcd", "\x01\x00\x00\x00\x00\x00\x02\x00\x00\x00\x00\x00"',
    ),
    ("pcall(struct.pack, '!3', 1)", 'false, "alignment 3 is not a power of 2"'),
    ("pcall(struct.pack, 'z', 5)", "false, \"bad argument #1 to '?' (invalid format option 'z')\""),
    ("pcall(struct.pack, 'bb', 1)", "false, \"bad argument #3 to '?' (number expected, got nil)\""),
    ("pcall(struct.pack, 's')", "false, \"bad argument #2 to '?' (string expected, got nil)\""),
    ("pcall(struct.pack)", "false, \"bad argument #1 to '?' (string expected, got no value)\""),
    ("pcall(struct.pack, 'b', 'x')", "false, \"bad argument #2 to '?' (number expected, got string)\""),
    # Reading
    (
        "struct.unpack('bBhHlLiI', struct.pack('bBhHlLiI', -1, 255, -2, 65535, -3, 4, -5, 6))",
        "-1, 255, -2, 65535, -3, 4, -5, 6, 31",
    ),
    ("struct.unpack('>I2<I2', '\\1\\2\\1\\2')", "258, 513, 5"),
    ("struct.unpack('fd', struct.pack('fd', 1.5, 0.1))", "1.5, 0.1, 13"),
    ("struct.unpack('!bi', struct.pack('!bi', 1, 2))", "1, 2, 9"),
    ("struct.unpack('i9', '\\1\\2\\3\\4\\5\\6\\7\\8\\9')", "-127, 10"),
    ("struct.unpack('>I9', '\\1\\2\\3\\4\\5\\6\\7\\8\\9'), struct.unpack('i0', '')", "1.4496403262846e+17, 0, 1"),
    ("struct.unpack('ss', 'abc\\0d\\0'), struct.unpack('c', 'abc')", '"abc", "a", 2'),
    ("struct.unpack('bxc0', '\\2xabcd'), struct.unpack('sc0', '2\\0abcdef')", '"ab", "ab", 5'),
    ("struct.unpack('', 'abc', 3), struct.unpack('b', 'abc', 3), struct.unpack('b\\0b', 'abc')", "3, 99, 97, 2"),
    ("pcall(struct.unpack, 'b', '')", "false, \"bad argument #2 to '?' (data string too short)\""),
    ("pcall(struct.unpack, 'b', 'abc', 0)", "false, \"bad argument #3 to '?' (offset must be 1 or greater)\""),
    ("pcall(struct.unpack, 'b', 'abc', -1)", "false, \"bad argument #2 to '?' (data string too short)\""),
    ("pcall(struct.unpack, 's', 'abc')", 'false, "unfinished string in data"'),
    ("pcall(struct.unpack, 'c0', 'abc')", "false, \"format 'c0' needs a previous size\""),
    ("pcall(struct.unpack, 'bc0', '\\9abcd')", "false, \"bad argument #2 to '?' (data string too short)\""),
    ("pcall(struct.unpack, 'z', 'abc')", "false, \"bad argument #1 to '?' (invalid format option 'z')\""),
    (
        ("pcall(function() return select('#', struct.unpack(string.rep('b', 7998), string.rep('x', 9000))) end)"),
        'false, "user_script:1: stack overflow (too many results)"',
    ),
    # Sizes
    ("struct.size('bhi'), struct.size('!bhi>d'), struct.size('c5x'), struct.size('')", "7, 16, 6, 0"),
    ("pcall(struct.size, 's')", "false, \"bad argument #1 to '?' (option 's' has no fixed size)\""),
    ("pcall(struct.size, 'c0')", "false, \"bad argument #1 to '?' (option 'c0' has no fixed size)\""),
    ("pcall(struct.size, '?')", "false, \"bad argument #1 to '?' (invalid format option '?')\""),
    ("struct.unpack('dc0', struct.pack('d', 1e300) .. 'abc')", '"", 9'),
]


@pytest.mark.slow
@pytest.mark.redis
def test_cases(redis_eval: Callable[..., Any]) -> None:
    check(CASES, redis_eval)


def test_nan_has_the_same_bytes_everywhere() -> None:
    assert run(b"return struct.pack('>fd', 0/0, -(0/0))") == b"\xff\xc0\0\0\xff\xf8\0\0\0\0\0\0"
