"""Glob patterns: known cases, and random ones compared with KEYS of a real redis-server."""

import random

import pytest

from raftkv.commands.glob import glob_matcher, matching, steady_matcher
from raftkv.commands.replies import Error
from tests.redis_machine.casework import MachineClient
from tests.support.redis_server import RespConnection, start_redis_server

MATCHES = [
    (b"h?llo", b"hello"),
    (b"h*llo", b"heeello"),
    (b"h*llo", b"hllo"),
    (b"h[ae]llo", b"hallo"),
    (b"h[^e]llo", b"hbllo"),
    (b"h[a-c]llo", b"hbllo"),
    (b"h[c-a]llo", b"hbllo"),
    (b"*", b"x"),
    (b"a**b", b"a\nb"),
    (b"\\*", b"*"),
    (b"\\", b"\\"),
    (b"[\\]]", b"]"),
    (b"[abc", b"c"),
    (b"[a-]", b"_"),
    (b"[^", b"x"),
    (b"[a-\xff]", b"\x20"),
    (b"*ab*ab", b"abxab"),
    (b"", b""),
]
MISSES = [
    (b"h?llo", b"hllo"),
    (b"h[^e]llo", b"hello"),
    (b"[", b"["),
    (b"[]", b"]"),
    (b"*", b""),
    (b"?", b""),
    (b"", b"x"),
    (b"abc", b"ABC"),
    (b"*ab*ab", b"aab"),
    (b"\\*", b"x"),
    (b"[a-\xff]", b"\x80"),
]


@pytest.mark.parametrize(("pattern", "key"), MATCHES)
def test_matches(pattern: bytes, key: bytes) -> None:
    assert glob_matcher(pattern)(key)


@pytest.mark.parametrize(("pattern", "key"), MISSES)
def test_misses(pattern: bytes, key: bytes) -> None:
    assert not glob_matcher(pattern)(key)


def test_many_stars_do_not_backtrack() -> None:
    # A simple matcher with backtracking would practically never finish here.
    assert not glob_matcher(b"a*" * 40 + b"b")(b"a" * 2000)


def test_very_long_patterns_are_refused() -> None:
    client = MachineClient()
    client.call(b"SET", b"a", b"1")
    for argv in ([b"KEYS", b"a" * 100_000], [b"SCAN", b"0", b"MATCH", b"a" * 100_000]):
        assert client.call(*argv) == Error("ERR pattern is too long")


@pytest.mark.slow
@pytest.mark.redis
def test_random_patterns_against_redis() -> None:
    chance = random.Random(7)
    keys = {bytes(chance.choices(b"aab]-^\\*\x80\xff", k=chance.randrange(1, 6))) for _ in range(150)}
    with start_redis_server() as port, RespConnection(port) as connection:
        connection.pipeline([[b"SET", key, b""] for key in keys])
        for _ in range(600):
            pattern = bytes(chance.choices(b"aab?**[[]]-^\\\x80\xff", k=chance.randrange(1, 9)))
            ours = sorted(matching(pattern, keys))
            assert ours == sorted(connection.call(b"KEYS", pattern)), pattern
            assert ours == sorted(filter(glob_matcher(pattern), keys)), pattern


@pytest.mark.slow
def test_the_matcher_for_channels_agrees() -> None:
    chance = random.Random(1)
    for _ in range(5000):
        pattern = bytes(chance.choices(b"ab*?", k=chance.randrange(7)))
        name = bytes(chance.choices(b"ab", k=chance.randrange(8)))
        assert steady_matcher(pattern)(name) == glob_matcher(pattern)(name), (pattern, name)
