"""Random steps for clients that wait for entries of streams. See waiting.py.

All new entries have IDs with the same time, because two servers never have the same clock. Two things never happen
here, because raftkv treats them differently (`differences.py`): a transaction that adds an entry and
deletes it, and an XGROUP SETID that goes back.
"""

from random import Random

from tests.redis_machine.waiting import Step

KEYS = (b"a", b"b", b"c")
GROUPS = (b"g", b"g", b"h")


def draw_group_step(random: Random) -> Step:
    """Return the next step of a client. Clients wait for new entries of consumer groups."""
    if random.random() < 0.5:
        return [_draw_xreadgroup(random)]
    step = [_draw_change(random) for _ in range(random.choice((1, 1, 1, 2, 3)))]
    return step[:1] if any(command[0] in (b"XDEL", b"XTRIM") for command in step) else step


def draw_stream_step(random: Random) -> Step:
    """Return the next step, as `draw_group_step` does, but other clients also wait with XREAD. Only the member that
    such a client is connected to knows that it waits."""
    if random.random() < 0.25:
        streams = _some_keys(random)
        after = [random.choice((b"$", b"$", b"0", b"5-3", b"5-9")) for _ in streams]
        return [[b"XREAD", *_count(random), b"BLOCK", b"0", b"STREAMS", *streams, *after]]
    return draw_group_step(random)


def _some_keys(random: Random) -> list[bytes]:
    return random.sample(KEYS, random.choice((1, 1, 2)))


def _count(random: Random) -> list[bytes]:
    return random.choice(([], [b"COUNT", b"%d" % random.randint(1, 3)]))


def _draw_xreadgroup(random: Random) -> list[bytes]:
    streams = _some_keys(random)
    after = [random.choice((b">",) * 15 + (b"0",)) for _ in streams]
    no_ack = random.choice(([], [], [b"NOACK"]))
    consumer = [b"GROUP", random.choice(GROUPS), random.choice((b"ann", b"bob"))]
    return [b"XREADGROUP", *consumer, *_count(random), *no_ack, b"BLOCK", b"0", b"STREAMS", *streams, *after]


def _draw_change(random: Random) -> list[bytes]:
    key, other, group = random.choice(KEYS), random.choice(KEYS), random.choice(GROUPS)
    script = b"redis.call('xadd', KEYS[1], '5-*', 's', '1') return redis.call('xadd', KEYS[1], '5-*', 's', '2')"
    create = [b"XGROUP", b"CREATE", key, group, random.choice((b"$", b"0")), b"MKSTREAM"]
    add = [b"XADD", key, b"5-*", b"f", b"%d" % random.randrange(100)]
    others = (
        [b"DEL", key],
        [b"SET", key, b"x"],
        [b"RENAME", key, other],
        [b"COPY", key, other, b"REPLACE"],
        [b"XGROUP", b"DESTROY", key, group],
        [b"XGROUP", b"SETID", key, group, b"$"],
        [b"XGROUP", b"DELCONSUMER", key, group, b"ann"],
        [b"XDEL", key, b"5-%d" % random.randrange(9)],
        [b"XTRIM", key, b"MAXLEN", b"2"],
        [b"XACK", key, group, b"5-1", b"5-2"],
        [b"XPENDING", key, group],
        [b"XINFO", b"GROUPS", key],
        [b"XLEN", key],
        [b"EVAL", script, b"1", key],
    )
    return random.choice(
        (create, create, create, add, add, add, add, add, random.choice(others), random.choice(others))
    )
