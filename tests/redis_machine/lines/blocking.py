"""Commands that wait for an element. Here they wait at most a millisecond, because one client sends all lines.
tests/redis_machine/waiting.py has sequences with several clients."""

from hypothesis import strategies as st

from tests.redis_machine.lines import lists, zsets
from tests.redis_machine.words import Argv, key, keys, line, small_integer_text, words

timeout = st.sampled_from([b"0.001"] * 12 + [b"0x1p-10", b"1e-9", b"-1", b"-0.5", b"x", b"nan", b"inf", b"-inf", b""])
number = st.sampled_from([b"1", b"1", b"2", b"2", b"3", b"0", b"x"])
count = words((b"COUNT", small_integer_text), b"foo", most=1)

LINES: dict[str, st.SearchStrategy[Argv]] = {
    "blpop": line("blpop", keys, timeout),
    "brpop": line("brpop", keys, timeout),
    "blmove": line("blmove", key, key, lists.side, lists.side, timeout),
    "blmovem": line("blmovem", key, key, lists.side, lists.side, timeout, lists.batch),
    "brpoplpush": line("brpoplpush", key, key, timeout),
    "blmpop": line("blmpop", timeout, number, keys, lists.side, count),
    "bzpopmin": line("bzpopmin", keys, timeout),
    "bzpopmax": line("bzpopmax", keys, timeout),
    "bzmove": line("bzmove", key, key, zsets.end, timeout, count),
    "bzmpop": line("bzmpop", timeout, number, keys, st.sampled_from([b"MIN", b"max", b"foo"]), count),
}

FILLING = [*lists.FILLING, *zsets.FILLING[:2]]
