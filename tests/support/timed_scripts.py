"""Scripts that depend on TIME, and a random mix of requests with them. After `moving.SPREAD`, {b} is in shard 1, and
{a} in shard 2."""

LIMIT = 20
LIMITER = b"""local now = redis.call('TIME')
if redis.call('ZCARD', KEYS[1]) >= 20 then return 0 end
redis.call('ZADD', KEYS[1], now[1], now[1] .. now[2])
return 1"""

_NOW = b"local time = redis.call('TIME') local now = time[1] * 1e6 + time[2] "
READ = _NOW + b"return now"
NOTE = _NOW + b"for _, key in ipairs(KEYS) do redis.call('RPUSH', key, now) end return now"

LIBRARY = b"""#!lua name=timed
redis.register_function('limit', function(KEYS) %b end)
redis.register_function('note', function(KEYS) %b end)
redis.register_function{function_name='read', callback=function() %b end, flags={'no-writes'}}
""" % (LIMITER, NOTE, READ)

KEYS = (b"{a}times", b"{b}times")
_CALLS = (
    *[(b"EVAL", NOTE)] * 3,
    (b"FCALL", b"note"),
    (b"EVAL", _NOW + b"error('after TIME')"),
    (b"EVAL", READ),
    (b"EVAL", b"#!lua flags=no-writes\n" + READ),
    (b"EVAL_RO", READ),
    (b"FCALL", b"read"),
    (b"FCALL_RO", b"read"),
)


def random_request(chance):
    """Return a pipeline, a transaction, or one that is refused. Those that write append their times to KEYS."""
    commands = []
    for _ in range(chance.randint(1, 6)):
        keys = chance.sample(KEYS, chance.choice((1, 1, 2)))
        commands.append([*chance.choice(_CALLS), b"%d" % len(keys), *keys])
    transaction = [[b"MULTI"], *commands, [b"EXEC"]]
    watched = chance.choice((b"{a}watched", b"{b}watched"))
    return chance.choice((commands, commands, transaction, [[b"WATCH", watched], [b"INCR", watched], *transaction]))
