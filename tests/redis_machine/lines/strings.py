"""Strings."""

from hypothesis import strategies as st
from xxhash import xxh3_64_hexdigest

from tests.redis_machine.words import (
    Argv,
    float_text,
    integer_text,
    key,
    keys,
    line,
    pairs,
    relative_ms,
    relative_s,
    small_integer_text,
    units,
    value,
    words,
)

_FEW = [b"1", b"Hello", b""]
few = st.sampled_from(_FEW)
digest = st.sampled_from([*(xxh3_64_hexdigest(each).encode() for each in _FEW), b"38E23BF5A2A77616", b"0" * 16])
comparisons = ((b"IFEQ", few), (b"ifne", few), (b"IFDEQ", digest), (b"IFDNE", digest), (b"IFEQ", b"ex"))
short_digest = (b"IFDEQ", b"abc")
set_options = (b"NX", b"xx", b"KEEPTTL", b"foo", *units)
counted_pairs = st.tuples(pairs, st.sampled_from([0] * 6 + [1, -1])).map(
    lambda drawn: [b"%d" % (len(drawn[0]) // 2 + drawn[1]), *drawn[0]]
)
bound = st.one_of(small_integer_text, integer_text)
limits = (b"SATURATE", b"saturate", b"ENX", b"PERSIST", *units)
float_bound = st.one_of(float_text, st.sampled_from([b"-inf", b"-1e4932"]))

LINES: dict[str, st.SearchStrategy[Argv]] = {
    "set": line("set", key, value, words(b"GET", *set_options)),
    "delex": line("delex", key, words(*comparisons, short_digest, (b"foo", few), b"IFEQ", most=1)),
    "delifeq": line("delifeq", key, few),
    "digest": line("digest", key),
    "msetex": line("msetex", counted_pairs, words(*set_options, most=2)),
    "increx": st.one_of(
        line("increx", key, words((b"BYINT", bound), (b"LBOUND", bound), (b"ubound", bound), *limits, most=4)),
        line("increx", key, words((b"BYINT", bound), most=1), b"UBOUND", bound, words(*limits, most=2)),
        line(
            "increx",
            key,
            b"BYFLOAT",
            float_bound,
            words((b"LBOUND", float_bound), (b"UBOUND", float_bound)),
            words(*limits, most=2),
        ),
    ),
    "get": line("get", key),
    "getset": line("getset", key, value),
    "getdel": line("getdel", key),
    "getex": line("getex", key, words(b"PERSIST", *units, most=2)),
    "mget": line("mget", keys),
    "mset": line("mset", pairs),
    "msetnx": line("msetnx", pairs),
    "setnx": line("setnx", key, value),
    "setex": line("setex", key, relative_s, value),
    "psetex": line("psetex", key, relative_ms, value),
    "append": line("append", key, value),
    "strlen": line("strlen", key),
    "setrange": line("setrange", key, small_integer_text, value),
    "getrange": line("getrange", key, integer_text, integer_text),
    "substr": line("substr", key, integer_text, integer_text),
    "incr": line("incr", key),
    "decr": line("decr", key),
    "incrby": line("incrby", key, integer_text),
    "decrby": line("decrby", key, integer_text),
    "incrbyfloat": line("incrbyfloat", key, float_text),
    "lcs": line("lcs", key, key, words(b"LEN", b"IDX", b"WITHMATCHLEN", (b"MINMATCHLEN", integer_text))),
}

LINES["set"] |= st.one_of(
    line("set", key, few),
    line("set", key, few, words(*comparisons, most=1), words(b"GET", *comparisons, *set_options, most=2)),
    line("set", key, few, *short_digest),  # with GET, Redis 8.8 sends two replies
)

FILLING = [LINES["set"], LINES["mset"], LINES["append"], line("set", key, value), line("mset", pairs)]
