"""Hashes."""

from hypothesis import strategies as st

from tests.redis_machine.words import Argv, float_text, integer_text, key, line, pattern, value, words

field = st.sampled_from([b"f", b"g", b"field:3", b"", b"7"])
content = st.one_of(value, st.just(b"x" * 64), st.just(b"x" * 65))
fields = st.lists(field, min_size=1, max_size=3)
pairs = st.lists(st.tuples(field, content), min_size=1, max_size=3).map(
    lambda drawn: [w for pair in drawn for w in pair]
)
many = st.integers(505, 515).map(lambda count: [word for n in range(count) for word in (b"f%d" % n, b"%d" % n)])
sampled = st.sampled_from([[b"0"], [b"0", b"WITHVALUES"], [b"1", b"values"], [b"x"], [b"1", b"WITHVALUES", b"2"]])

named = fields.map(lambda drawn: [b"FIELDS", b"%d" % len(drawn), *drawn])
named_pairs = pairs.map(lambda drawn: [b"FIELDS", b"%d" % (len(drawn) // 2), *drawn])
condition = words(b"NX", b"XX", b"GT", b"LT", most=1)
TIMES = {
    b"EX": st.sampled_from([b"100000", b"0", b"-1", b"x"]),
    b"PX": st.sampled_from([b"200000000", b"0", b"9223372036854775807"]),
    b"EXAT": st.sampled_from([b"9999999999", b"9999999998", b"1"]),
    b"PXAT": st.sampled_from([b"9999999999000", b"9999999998001", b"1"]),
}
UNORDERED = words(b"NX", b"XX", most=1)
"""For times from now. With GT and LT, the reply would depend on whether a millisecond has passed."""

LINES: dict[str, st.SearchStrategy[Argv]] = {
    "hset": line("hset", key, pairs),
    "hsetnx": line("hsetnx", key, field, content),
    "hget": line("hget", key, field),
    "hmset": line("hmset", key, pairs),
    "hmget": line("hmget", key, fields),
    "hdel": line("hdel", key, fields),
    "hlen": line("hlen", key),
    "hstrlen": line("hstrlen", key, field),
    "hexists": line("hexists", key, field),
    "hkeys": line("hkeys", key),
    "hvals": line("hvals", key),
    "hgetall": line("hgetall", key),
    "hincrby": line("hincrby", key, field, integer_text),
    "hincrbyfloat": line("hincrbyfloat", key, field, float_text),
    "hexpire": line("hexpire", key, TIMES[b"EX"], UNORDERED, named),
    "hpexpire": line("hpexpire", key, TIMES[b"PX"], UNORDERED, named),
    "hexpireat": line("hexpireat", key, TIMES[b"EXAT"], condition, named),
    "hpexpireat": line("hpexpireat", key, TIMES[b"PXAT"], condition, named),
    **{
        name: line(name, key, named) for name in ("httl", "hpttl", "hexpiretime", "hpexpiretime", "hpersist", "hgetdel")
    },
    "hgetex": line("hgetex", key, words(*TIMES.items(), b"PERSIST", most=1), named),
    "hsetex": line(
        "hsetex",
        key,
        words(b"FNX", b"FXX", b"NX", b"XX", most=1),
        words(*TIMES.items(), b"KEEPTTL", most=1),
        named_pairs,
    ),
    "hrandfield": line("hrandfield", key, sampled),
    "hscan": line(
        "hscan",
        key,
        st.sampled_from([b"0"] * 8 + [b"x", b"18446744073709551616"]),
        st.sampled_from([[b"COUNT", b"1000"], [b"COUNT", b"0"], [b"COUNT"], [b"COUNT", b"x"]]),
        words((b"MATCH", pattern), (b"TYPE", b"hash"), b"NOVALUES", most=2),
    ),
}

FILLING = [LINES["hset"], LINES["hset"], LINES["hsetex"], LINES["hincrby"], line("hset", key, many)]
