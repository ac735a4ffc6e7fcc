"""Sets. SPOP removes all members or none here. Otherwise the two servers would remove different ones, and their states
would differ."""

from hypothesis import strategies as st

from tests.redis_machine.lines.hashes import TIMES, UNORDERED, condition
from tests.redis_machine.words import Argv, key, keys, line, pattern, value, words

number = st.integers(-3, 12).map(lambda n: b"%d" % n)
member = st.one_of(number, number, number, value)
members = st.lists(member, min_size=1, max_size=5)
many = st.integers(505, 515).map(lambda count: [b"%d" % n for n in range(count)])
numkeys = st.sampled_from([b"1", b"2", b"2", b"3", b"0", b"-1", b"x", b"9"])
counted_keys = st.one_of(st.tuples(numkeys, keys), keys.map(lambda names: (b"%d" % len(names), names))).map(
    lambda drawn: [drawn[0], *drawn[1]]
)
limit = (b"LIMIT", st.sampled_from([b"0", b"1", b"2", b"-1", b"x"]))
counts = st.sampled_from([b"0", b"100000", b"-1", b"x", b"01"])
named = members.map(lambda drawn: [b"MEMBERS", b"%d" % len(drawn), *drawn])
_DATES = [(unit, TIMES[unit]) for unit in (b"EXAT", b"PXAT")]
"""With a time from now, the reply of SADDEX would depend on whether a millisecond has passed."""

LINES: dict[str, st.SearchStrategy[Argv]] = {
    "sadd": line("sadd", key, members),
    "srem": line("srem", key, members),
    "saddex": line("saddex", key, words(b"MNX", b"MXX", most=1), words(*_DATES, b"KEEPTTL", most=1), named),
    "sexpire": line("sexpire", key, TIMES[b"EX"], UNORDERED, named),
    "spexpire": line("spexpire", key, TIMES[b"PX"], UNORDERED, named),
    "sexpireat": line("sexpireat", key, TIMES[b"EXAT"], condition, named),
    "spexpireat": line("spexpireat", key, TIMES[b"PXAT"], condition, named),
    **{name: line(name, key, named) for name in ("sttl", "spttl", "sexpiretime", "spexpiretime", "spersist")},
    "smembers": line("smembers", key),
    "sismember": line("sismember", key, member, words(b"XX", most=1)),
    "smismember": line("smismember", key, members),
    "scard": line("scard", key),
    "spop": line("spop", key, st.sampled_from([[b"0"], [b"0"], [b"0"], [b"-1"], [b"x"], [b"1", b"2"], [b"100000"]])),
    "srandmember": line("srandmember", key, st.one_of(counts.map(lambda n: [n] if n != b"-1" else [n, b"x"]))),
    "smove": line("smove", key, key, member),
    "sscan": line(
        "sscan",
        key,
        st.sampled_from([b"0"] * 8 + [b"x"]),
        st.sampled_from([[b"COUNT", b"1000"], [b"COUNT", b"0"], [b"COUNT"]]),
        words((b"MATCH", pattern), most=1),
    ),
    "sinter": line("sinter", keys),
    "sintercard": line("sintercard", counted_keys, words(limit, b"LIMIT", most=1)),
    "sunioncard": line("sunioncard", counted_keys, words(limit, b"LIMIT", b"APPROX", most=2)),
    "sdiffcard": line("sdiffcard", counted_keys, words(limit, b"LIMIT", b"APPROX", most=2)),
    "sinterstore": line("sinterstore", key, keys),
    "sunion": line("sunion", keys),
    "sunionstore": line("sunionstore", key, keys),
    "sdiff": line("sdiff", keys),
    "sdiffstore": line("sdiffstore", key, keys),
}

FILLING = [LINES["sadd"], LINES["sadd"], LINES["sadd"], LINES["sadd"], LINES["saddex"], line("sadd", key, many)]
