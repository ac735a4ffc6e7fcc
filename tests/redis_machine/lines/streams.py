"""Streams and consumer groups."""

from hypothesis import strategies as st

from tests.redis_machine.words import Argv, integer_text, line, small_integer_text, value, words
from tests.redis_machine.words import key as any_key

key = st.sampled_from([True, True, False]).flatmap(lambda is_usual: st.just(b"a") if is_usual else any_key)
"""Mostly one key, and few IDs. Otherwise commands such as XACK and XDEL would seldom find an entry."""

field = st.sampled_from([b"f", b"g", b"field:3", b""])
pairs = st.lists(st.tuples(field, value), min_size=1, max_size=3).map(lambda drawn: [w for pair in drawn for w in pair])
same_fields = st.tuples(value, value).map(lambda drawn: [b"f", drawn[0], b"g", drawn[1]])
entry_id = st.sampled_from(b"1-0 1-1 1-2 1-3 1-5 2-0 2-1 3 0 12-0 2 1 1-2 1-1".split())
odd_id = st.sampled_from(
    [
        *b"0 0-0 0-1 5-* 5--1 -5 5- 05-007 +5 x 1-x 18446744073709551615-18446744073709551615".split(),
        *b"18446744073709551616 18446744073709551615 9223372036854775808-1 * $ > -".split(),
        b"",
    ]
)
any_id = st.sampled_from([entry_id] * 6 + [odd_id]).flatmap(lambda drawn: drawn)
next_id = st.just(b"1-*")
new_id = st.sampled_from(
    [next_id, st.sampled_from([b"2-*", b"3-*"]), any_id.filter(lambda drawn: drawn != b"*"), next_id]
).flatmap(lambda drawn: drawn)
"""Without ``*``, because two servers never share a clock."""
limit = st.one_of(st.sampled_from([b"-", b"+"]), any_id, entry_id.map(lambda drawn: b"(" + drawn))
count = words((b"COUNT", small_integer_text), most=1)
operator = st.sampled_from([[], [b"="], [b"~"]])
trimming = st.one_of(
    st.tuples(st.just(b"MAXLEN"), operator, small_integer_text, words((b"LIMIT", small_integer_text), most=1)),
    st.tuples(st.just(b"MINID"), operator, any_id, words((b"LIMIT", small_integer_text), most=1)),
).map(lambda drawn: [drawn[0], *drawn[1], drawn[2], *drawn[3]])
maybe_trimming: st.SearchStrategy[Argv] = st.one_of(st.just([]), st.just([]), trimming)
group = st.sampled_from([b"g1", b"g1", b"g1", b"g2"])
consumer = st.sampled_from([b"ann", b"bob", b"cat"])
streams = st.lists(st.tuples(key, any_id), min_size=1, max_size=2).map(
    lambda drawn: [b"STREAMS", *(name for name, _ in drawn), *(each for _, each in drawn)]
)
group_streams = st.lists(st.tuples(key, st.one_of(st.just(b">"), st.just(b">"), any_id)), min_size=1, max_size=2).map(
    lambda drawn: [b"STREAMS", *(name for name, _ in drawn), *(each for _, each in drawn)]
)
idle = st.sampled_from([b"0", b"0", b"0", b"-1", b"x", b"99999999"])
ids = st.lists(any_id, min_size=1, max_size=3)
claim_options = words(
    b"FORCE",
    b"JUSTID",
    (b"IDLE", st.sampled_from([b"100000000", b"x", b"-1"])),
    (b"TIME", st.sampled_from([b"1", b"-1", b"x", b"99999999999999"])),
    (b"RETRYCOUNT", small_integer_text),
    (b"LASTID", any_id),
    b"foo",
    most=2,
)
many_entries = st.integers(1, 3).map(lambda number: b"x" * (1500 * number))
references = st.sampled_from([[], [], [], [b"KEEPREF"], [b"DELREF"], [b"acked"], [b"ACKED"], [b"ACKED", b"DELREF"]])
counted_ids = st.tuples(st.sampled_from([0] * 12 + [1, -1]), ids).map(
    lambda drawn: [b"IDS", b"%d" % (len(drawn[1]) + drawn[0]), *drawn[1]]
)
claim = st.one_of(
    st.tuples(st.just(b"CLAIM"), idle).map(list),
    st.tuples(st.just(b"CLAIM"), st.just(b"999999999999"), st.just(b"COUNT"), small_integer_text).map(list),
)
"""COUNT is not for entries that were just delivered: which of them is the oldest depends on two clocks."""
whole_limit = words((b"MAXCOUNT", small_integer_text), (b"MAXSIZE", st.sampled_from(b"1 0 x 9999999".split())), most=2)
exact_size = st.integers(1, 250).map(lambda size: [b"MAXSIZE", b"%d" % size])
_IN_RESP2 = "eval", b"return redis.pcall(unpack(ARGV))", b"0"
"""Runs a line in RESP2. In RESP3, Redis counts other bytes for MAXSIZE."""
sender = words(
    (b"IDMP", st.sampled_from([b"p", b"q", b""]), field), (b"IDMPAUTO", st.sampled_from([b"p", b""])), most=2
)
_AHEAD = b"redis.pcall('xadd', KEYS[1], '9000000000000-0', 'f', 'v') return redis.pcall(unpack(ARGV))"
"""Runs a line on a stream whose last ID is in the future. There, ``*`` does not depend on the clock."""

_GROUP_LINES = (
    line(
        "xgroup",
        b"CREATE",
        key,
        group,
        st.one_of(any_id, st.just(b"$")),
        words(b"MKSTREAM", (b"ENTRIESREAD", integer_text), most=2),
    ),
    line("xgroup", b"CREATE", key, group, b"0", b"MKSTREAM"),
    line(
        "xgroup",
        b"SETID",
        key,
        group,
        st.one_of(any_id, st.just(b"$")),
        words((b"ENTRIESREAD", integer_text), b"MKSTREAM", most=1),
    ),
    line("xgroup", b"DESTROY", key, group),
    line("xgroup", b"CREATECONSUMER", key, group, consumer),
    line("xgroup", b"DELCONSUMER", key, group, consumer),
    line("xgroup", st.sampled_from([b"CREATE", b"SETID", b"foo", b"DESTROY"]), key),
)

LINES: dict[str, st.SearchStrategy[Argv]] = {
    "xadd": st.one_of(
        line("xadd", key, words(b"NOMKSTREAM", most=1), maybe_trimming, new_id, pairs),
        line("xadd", key, references, maybe_trimming, new_id, pairs),
        line("eval", _AHEAD, b"1", b"b", b"xadd", b"b", sender, st.sampled_from([b"*"] * 9 + [b"1-*"]), b"f", field),
    ),
    "xcfgset": line(
        "xcfgset",
        any_key,
        words((b"IDMP-MAXSIZE", small_integer_text), (b"IDMP-DURATION", st.sampled_from([b"0", b"99", b"100"])), b"x"),
    ),
    "xdelex": line("xdelex", key, references, counted_ids),
    "xackdel": line("xackdel", key, group, references, counted_ids),
    "xnack": line(
        "xnack",
        key,
        group,
        st.sampled_from([b"SILENT", b"FAIL", b"FATAL"] * 3 + [b"x"]),
        counted_ids,
        words(b"FORCE", (b"RETRYCOUNT", small_integer_text), most=2),
    ),
    "xlen": line("xlen", key),
    "xrange": line("xrange", key, limit, limit, count),
    "xrevrange": line("xrevrange", key, limit, limit, count),
    "xread": st.one_of(
        line("xread", count, streams | st.sampled_from([[b"STREAMS", b"a"], [b"STREAMS", b"a", b"+"]])),
        line("xread", count, whole_limit, streams),
        line(*_IN_RESP2, b"xread", count, exact_size, streams | st.just(b"STREAMS a b a 0 0 0".split())),
    ),
    "xdel": line("xdel", key, ids),
    "xtrim": st.one_of(
        line("xtrim", key, trimming, words((b"LIMIT", b"1"), (b"MINID", b"1"), b"foo", most=1)),
        line("xtrim", key, trimming, references),
    ),
    "xsetid": line(
        "xsetid", key, any_id, words((b"ENTRIESADDED", integer_text), (b"MAXDELETEDID", any_id), b"3", most=2)
    ),
    "xgroup": st.one_of(*_GROUP_LINES),
    "xreadgroup": st.one_of(
        line(
            "xreadgroup",
            b"GROUP",
            group,
            consumer,
            words(b"NOACK", (b"COUNT", small_integer_text), most=2),
            group_streams,
        ),
        line("xreadgroup", b"GROUP", group, consumer, words(b"NOACK", most=1), claim, group_streams),
        line("xreadgroup", b"GROUP", group, consumer, count, whole_limit, group_streams),
        line(*_IN_RESP2, b"xreadgroup", b"GROUP", group, consumer, exact_size, group_streams),
    ),
    "xack": line("xack", key, group, ids),
    "xpending": line(
        "xpending",
        key,
        group,
        st.one_of(
            st.just([]),
            st.tuples(limit, limit, small_integer_text).map(list),
            st.tuples(limit, limit, small_integer_text, consumer).map(list),
            st.tuples(st.just(b"IDLE"), idle, limit, limit, small_integer_text).map(list),
            st.tuples(limit, limit).map(list),
        ),
    ),
    "xclaim": line("xclaim", key, group, consumer, idle, ids, claim_options),
    "xautoclaim": line(
        "xautoclaim",
        key,
        group,
        consumer,
        idle,
        limit,
        words((b"COUNT", small_integer_text), b"JUSTID", b"foo", most=2),
    ),
    "xinfo": st.one_of(
        line(
            "xinfo",
            b"STREAM",
            key,
            st.sampled_from([[], [b"FULL"], [b"FULL", b"COUNT", b"2"], [b"FULL", b"COUNT"], [b"x"]]),
        ),
        line("xinfo", b"GROUPS", key),
        line("xinfo", b"CONSUMERS", key, group),
        line("xinfo", b"foo", key),
    ),
}

FILLING = [
    line("xadd", key, next_id, same_fields),
    line("xadd", key, next_id, same_fields),
    line("xadd", key, maybe_trimming, next_id, b"f", many_entries),
    line("xgroup", b"CREATE", key, group, b"0", b"MKSTREAM"),
    line("xgroup", b"CREATE", b"a", b"g1", b"0", b"MKSTREAM"),
    line("xreadgroup", b"GROUP", group, consumer, b"COUNT", b"2", b"STREAMS", key, b">"),
    line("xreadgroup", b"GROUP", b"g1", consumer, b"STREAMS", b"a", b">"),
]
