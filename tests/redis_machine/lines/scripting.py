"""Scripts and functions. Most of them call another line, so that each command also runs inside a script.

EVAL_RO has scripts of its own: Redis remembers them for EVALSHA, but here a read cannot change the state. Each library
has only one function, because Redis lists functions in no particular order.
"""

import hashlib

from hypothesis import strategies as st

from tests.redis_machine.lines import hashes, lists, strings, zsets
from tests.redis_machine.words import Argv, flush_mode, key, keys, line, small_integer_text, value, words

SCRIPTS = [
    b"return redis.pcall(unpack(ARGV))",
    b"return redis.call(unpack(ARGV))",
    b"redis.setresp(3) return redis.pcall(unpack(ARGV))",
    b"redis.setresp(3) return redis.call(unpack(ARGV)) == nil",
    b"#!lua flags=no-writes\nreturn redis.call(unpack(ARGV))",
    b"local reply = redis.pcall(unpack(ARGV)) return {type(reply), type(reply) == 'table' and #reply}",
]
"""Run the line in ARGV."""

ON_KEYS = [
    b"redis.call('set', KEYS[1], ARGV[1]) return redis.call('incr', KEYS[1])",
    b"if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end",
    b"local n = redis.call('incr', KEYS[1]) if n == 1 then redis.call('pexpire', KEYS[1], 100000000) end return n",
    b"for i = 1, 3 do redis.call('rpush', KEYS[1], i, ARGV[1]) end return redis.call('lrange', KEYS[1], 0, -1)",
    b"redis.call('select', 1) redis.call('append', KEYS[1], 'x') return redis.call('strlen', KEYS[1])",
    b"redis.call('hset', KEYS[1], 'f', ARGV[1]) return redis.call('hincrby', KEYS[1], 'f', 1)",
    b"return {KEYS, ARGV, #KEYS, 1.9, true, false, 'never seen'}",
    b"return redis.error_reply(ARGV[1])",
    b"return (",
]
"""Use one key and one value."""

READING = [
    b"return redis.pcall('get', KEYS[1])",
    b"return {redis.call('type', KEYS[1]), redis.call('exists', KEYS[1])}",
    b"return redis.call('set', KEYS[1], ARGV[1])",
    b"#!lua\nreturn 1",
]
_REGISTER = b"redis.register_function"
LIBRARIES = [
    b"#!lua name=one\n%b('run', function(keys, args) return redis.pcall(unpack(args)) end)" % _REGISTER,
    b"#!lua name=two\n%b{function_name='read', flags={'no-writes'}, callback=function(k, a) return %b end}"
    % (_REGISTER, b"redis.call(unpack(a))"),
    b"#!lua name=three\n%b('RUN', function(keys, args) return #keys end)" % _REGISTER,
    b"#!lua name=four\nreturn 1",
]

SAFE = (
    *[
        "get",
        "mget",
        "set",
        "setnx",
        "append",
        "incr",
        "incrby",
        "getrange",
        "setrange",
        "strlen",
        "getdel",
        "lpush",
        "rpush",
        "lpop",
        "lrange",
        "llen",
    ],
)
"""Commands whose replies are the same on two servers."""

_INSIDE = {**strings.LINES, **lists.LINES, **hashes.LINES, **zsets.LINES}
inside: st.SearchStrategy[Argv] = st.one_of(
    [_INSIDE[name] for name in (*SAFE, "hset", "hget", "hincrby", "zadd", "zscore", "zrange", "zincrby", "zcard")]
)
counted = keys.map(lambda drawn: [b"%d" % len(drawn), *drawn])
no_keys = st.just([b"0"])
function = st.sampled_from([b"run", b"RUN", b"read", b"nosuch"])


def _sha(text: bytes) -> bytes:
    return hashlib.sha1(text).hexdigest().encode()


def _scripts(name: str, change: object = None) -> st.SearchStrategy[Argv]:
    """Return lines that run a script with fitting arguments."""
    running, on_keys = st.sampled_from(SCRIPTS), st.sampled_from(ON_KEYS)
    if change is not None:
        running, on_keys = running.map(_sha), on_keys.map(_sha)
    return (
        line(name, running, no_keys, inside)
        | line(name, on_keys, b"1", key, value)
        | line(name, on_keys, small_integer_text, keys)
    )


LINES: dict[str, st.SearchStrategy[Argv]] = {
    "eval": _scripts("eval"),
    "evalsha": _scripts("evalsha", _sha) | line("evalsha", st.sampled_from([b"x", b"0" * 40]), b"0"),
    "eval_ro": line("eval_ro", st.sampled_from(READING), b"1", key, value),
    "evalsha_ro": line("evalsha_ro", st.sampled_from(ON_KEYS[1:2]).map(_sha), b"1", key, value),
    "script": line("script", b"load", st.sampled_from(SCRIPTS + ON_KEYS))
    | line("script", b"exists", st.lists(st.sampled_from(SCRIPTS + ON_KEYS).map(_sha), max_size=3))
    | line("script", b"FLUSH", flush_mode)
    | line("script", st.sampled_from([b"kill", b"foo"])),
    "fcall": line("fcall", function, counted | no_keys, inside) | line("fcall", function, small_integer_text, keys),
    "fcall_ro": line("fcall_ro", function, no_keys, inside),
    "function": line("function", b"load", words(b"REPLACE", most=1), st.sampled_from(LIBRARIES))
    | line("function", b"delete", st.sampled_from([b"one", b"two", b"five"]))
    | line("function", b"list", b"libraryname", st.sampled_from([b"one", b"t?o"]), words(b"WITHCODE", most=1))
    | line("function", b"flush", flush_mode)
    | line("function", st.sampled_from([b"stats", b"kill", b"foo"])),
}
FILLING = [*strings.FILLING, LINES["eval"], line("function", b"load", st.sampled_from(LIBRARIES))]
