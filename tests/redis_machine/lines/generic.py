"""Keys of any type, and databases."""

from hypothesis import strategies as st

from tests.redis_machine.words import (
    Argv,
    absolute_ms,
    absolute_s,
    conditions,
    database,
    flush_mode,
    key,
    keys,
    line,
    pattern,
    relative_conditions,
    relative_ms,
    relative_s,
    words,
)

_FLAG = st.sampled_from([b"NO-EVICT"] * 8 + [b"no-evict", b"foo"])

LINES: dict[str, st.SearchStrategy[Argv]] = {
    "del": line("del", keys),
    "unlink": line("unlink", keys),
    "exists": line("exists", keys),
    "type": line("type", key),
    "touch": line("touch", keys),
    "keys": line("keys", pattern),
    "scan": line(
        "scan",
        st.sampled_from(
            [b"0"] * 8 + [b"x", b"-", b"18446744073709551616"]
        ),  # any other cursor stands for another place on each server
        st.sampled_from([[b"COUNT", b"1000"], [b"COUNT", b"0"], [b"COUNT"], [b"COUNT", b"x"]]),
        words((b"MATCH", pattern), (b"TYPE", st.sampled_from([b"string", b"hash", b"x"]))),
    ),
    "dbsize": line("dbsize"),
    "randomkey": line("randomkey"),
    "rename": line("rename", key, key),
    "renamenx": line("renamenx", key, key),
    "copy": line("copy", key, key, words((b"DB", database), b"REPLACE", b"foo", most=2)),
    "expire": line("expire", key, relative_s, relative_conditions),
    "pexpire": line("pexpire", key, relative_ms, relative_conditions),
    "expireat": line("expireat", key, absolute_s, conditions),
    "pexpireat": line("pexpireat", key, absolute_ms, conditions),
    "ttl": line("ttl", key),
    "pttl": line("pttl", key),
    "expiretime": line("expiretime", key),
    "pexpiretime": line("pexpiretime", key),
    "persist": line("persist", key),
    "bless": st.one_of(
        line("bless", st.sampled_from([b"SET", b"set", b"set", b"CLEAR"]), key, _FLAG),
        line("bless", b"GET", key),
        line("bless", b"SCAN", b"0", _FLAG, st.sampled_from([[], [b"COUNT", b"1000"], [b"COUNT", b"0"], [b"COUNT"]])),
    ),
    "flushdb": line("flushdb", flush_mode),
    "flushall": line("flushall", flush_mode),
    "move": line("move", key, database, words(b"REPLACE", most=1)),
    "swapdb": line("swapdb", database, database),
}

SELDOM = {"flushdb", "flushall", "swapdb", "del", "unlink"}
"""They empty what the others fill."""
