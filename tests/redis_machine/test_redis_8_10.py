"""The commands of Redis 8.10 with random arguments, beside a script that does the same with older commands on a real
redis-server. So `make test` needs no Redis 8.10. To compare with one: `make differential AGAINST=/path/to/it`."""

from collections.abc import Callable, Iterator
from random import Random

import pytest

from raftkv.commands.replies import NULL_ARRAY, Error, KeyedReplies
from tests.redis_machine.casework import MachineClient, words
from tests.support.redis_server import RespConnection, start_redis_server

pytestmark = pytest.mark.redis

MOVE = b"""
local from, to, how, count, order = ARGV[1], ARGV[2], ARGV[3], tonumber(ARGV[4] or 1), ARGV[5]
if redis.call('LLEN', KEYS[1]) < (how == 'EXACTLY' and count or 1) then return false end
redis.call('LLEN', KEYS[2])
local popped = redis.call(from:sub(1, 1) .. 'POP', KEYS[1], count)
for i = 1, #popped do
    redis.call(to:sub(1, 1) .. 'PUSH', KEYS[2], popped[order == 'BULK' and from == to and #popped + 1 - i or i])
end
if to == 'LEFT' then return redis.call('LRANGE', KEYS[2], 0, #popped - 1) end
return redis.call('LRANGE', KEYS[2], -#popped, -1)
"""
COUNT = b"""
local count, limit = #redis.call(ARGV[1], unpack(KEYS)), tonumber(ARGV[2])
return limit > 0 and math.min(count, limit) or count
"""
READ = b"""
local left, found = tonumber(ARGV[1]), {}
for _, key in ipairs(KEYS) do
    local read = left > 0 and redis.call('XREAD', 'COUNT', math.min(left, ARGV[2]), 'STREAMS', key, ARGV[3])
    if read then found[#found + 1], left = read[1], left - #read[1][2] end
end
return #found > 0 and found
"""

Drawn = tuple[str, bytes, list[str], str]
"""(the line; the script, its keys and its arguments)"""


def move(chance: Random) -> Drawn:
    keys, sides = chance.choices("abcw", (9, 9, 9, 1), k=2), " ".join(chance.choices(["LEFT", "RIGHT"], k=2))
    batch = f"{chance.choice(['COUNT', 'EXACTLY'])} {chance.randint(1, 6)} {chance.choice(['OBO', 'BULK'])}"
    name, timeout = chance.choice([("LMOVEM", ""), ("BLMOVEM", 1)])
    batch = chance.choice(["", batch, batch])
    return f"{name} {' '.join(keys)} {sides} {timeout} {batch}", MOVE, keys, f"{sides} {batch}"


def count(chance: Random) -> Drawn:
    keys = chance.choices("abcwz", (9, 9, 9, 1, 3), k=chance.randint(1, 4))
    name, limit = chance.choice(["SUNION", "SDIFF"]), chance.choice([0, 0, 1, 5, 50])
    return f"{name}CARD {len(keys)} {' '.join(keys)} LIMIT {limit}", COUNT, keys, f"{name} {limit}"


def read(chance: Random) -> Drawn:
    keys, each, after = chance.sample("abcz", chance.randint(1, 4)), chance.randint(1, 4), chance.randrange(300)
    most = each + chance.randrange(8)
    line = f"XREAD COUNT {each} MAXCOUNT {most} STREAMS {' '.join(keys)}" + f" {after}" * len(keys)
    return line, READ, keys, f"{most} {each} {after}"


@pytest.fixture(scope="module")
def theirs() -> Iterator[RespConnection]:
    with start_redis_server() as port, RespConnection(port) as connection:
        yield connection


@pytest.mark.slow
@pytest.mark.parametrize(
    ("draw", "adding"),
    [(move, "RPUSH {key} {number}"), (count, "SADD {key} {small}"), (read, "XADD {key} {number} f {small}")],
)
def test_the_same_as_a_script(theirs: RespConnection, draw: Callable[[Random], Drawn], adding: str) -> None:
    chance, ours = Random(1), MachineClient()
    for side in (ours, theirs):
        side.call(b"FLUSHALL")
        side.call(b"SET", b"w", b"another type")
    for number in range(1, 400):
        added = words(adding.format(key=chance.choice("abc"), number=number, small=chance.randrange(300)))
        assert ours.call(*added) == theirs.call(*added)
        line, script, keys, arguments = draw(chance)
        reply = ours.call(*words(line))
        reply = list(map(list, reply.items)) if isinstance(reply, KeyedReplies) else reply
        wanted = theirs.call(b"EVAL", script, *words(f"{len(keys)} {' '.join(keys)} {arguments}"))
        if isinstance(wanted, Error):
            assert wanted.text.startswith(reply.text), line
        else:
            assert reply == (NULL_ARRAY if wanted is None else wanted), line
    for key in (b"a", b"b", b"c") if draw is move else ():
        assert ours.call(b"LRANGE", key, b"0", b"-1") == theirs.call(b"LRANGE", key, b"0", b"-1")
