"""Ordinary scripts that are much work. The first argument of each tells how much. This runs them with the default
limits, shows their steps, and compares their results with redis-server::

    python -m tests.redis_machine.long_scripts
"""

import sys
from typing import NamedTuple

from tests.redis_machine.casework import MachineClient
from tests.support.redis_server import RespConnection, start_redis_server


class LongScript(NamedTuple):
    """fill: makes the data from number ARGV[1] to number ARGV[2]. size: what the default limits must allow."""

    text: str
    size: int
    fill: str = ""


_MD5 = """
local text = string.rep('0123456789abcdef', tonumber(ARGV[1]) / 16)
local function bitwise(rule)  -- without the library `bit`, as in plain Lua 5.1
  return function(a, b)
    local result, weight = 0, 1
    for _ = 1, 32 do
      local x, y = a % 2, b % 2
      result, weight, a, b = result + rule[x + y + 1] * weight, weight * 2, (a - x) / 2, (b - y) / 2
    end
    return result
  end
end
local both, either, one = bitwise({0, 0, 1}), bitwise({0, 1, 1}), bitwise({0, 1, 0})
local WORD = 2 ^ 32
local function inverse(a) return WORD - 1 - a end
local function word(number)
  local bytes = {}
  for i = 1, 4 do bytes[i], number = number % 256, math.floor(number / 256) end
  return string.char(unpack(bytes))
end
local turns = {7, 12, 17, 22, 5, 9, 14, 20, 4, 11, 16, 23, 6, 10, 15, 21}
text = text .. '\\128' .. string.rep('\\0', (55 - #text) % 64) .. word(#text * 8) .. word(0)
local state = {0x67452301, 0xefcdab89, 0x98badcfe, 0x10325476}
for start = 1, #text, 64 do
  local a, b, c, d = unpack(state)
  for i = 0, 63 do
    local round, mixed, at = math.floor(i / 16)
    if round == 0 then mixed, at = either(both(b, c), both(inverse(b), d)), i
    elseif round == 1 then mixed, at = either(both(d, b), both(inverse(d), c)), 5 * i + 1
    elseif round == 2 then mixed, at = one(one(b, c), d), 3 * i + 5
    else mixed, at = one(c, either(b, inverse(d))), 7 * i end
    local p, q, r, s = text:byte(start + at % 16 * 4, start + at % 16 * 4 + 3)
    local constant = math.floor(math.abs(math.sin(i + 1)) * WORD)
    local sum = (a + mixed + constant + p + 256 * (q + 256 * (r + 256 * s))) % WORD
    local turned = sum * 2 ^ turns[round * 4 + i % 4 + 1]
    a, d, c, b = d, c, b, (b + turned % WORD + math.floor(turned / WORD)) % WORD
  end
  for i, each in ipairs({a, b, c, d}) do state[i] = (state[i] + each) % WORD end
end
local digest = word(state[1]) .. word(state[2]) .. word(state[3]) .. word(state[4])
return (digest:gsub('.', function(letter) return string.format('%02x', letter:byte()) end))
"""

LONG_SCRIPTS = {
    "delete keys in a SCAN loop": LongScript(
        "local cursor, count = '0', 0 repeat local page = redis.call('SCAN', cursor, 'MATCH', 'cache:*')"
        " for _, key in ipairs(page[2]) do count = count + redis.call('DEL', key) end cursor = page[1]"
        " until cursor == '0' return {count, redis.call('DBSIZE')}",
        100_000,
        "for i = tonumber(ARGV[1]), tonumber(ARGV[2]) do redis.call('SET', 'cache:' .. i, i) end",
    ),
    "purge jobs with five commands each": LongScript(
        "local count = 0 for _, id in ipairs(redis.call('ZRANGE', 'jobs', 0, -1)) do local key = 'job:' .. id"
        " if redis.call('HGET', key, 'state') == 'done' then redis.call('ZREM', 'jobs', id)"
        " redis.call('SREM', 'done', id) redis.call('DEL', key) redis.call('DEL', key .. ':log') count = count + 1"
        " end end return {count, redis.call('DBSIZE')}",
        100_000,
        "for i = tonumber(ARGV[1]), tonumber(ARGV[2]) do redis.call('ZADD', 'jobs', i, i) redis.call('SADD', 'done', i)"
        " redis.call('HSET', 'job:' .. i, 'state', 'done', 'name', 'mail', 'data', '{}')"
        " redis.call('RPUSH', 'job:' .. i .. ':log', 'begun', 'ended') end",
    ),
    "insert at the front of a table": LongScript(
        "local t = {} for i = 1, tonumber(ARGV[1]) do table.insert(t, 1, i) end"
        " return redis.sha1hex(table.concat(t, ','))",
        10_000,
    ),
    "MD5 in plain Lua": LongScript(_MD5, 1024),
    "cmsgpack of many elements": LongScript(
        "local t = {} for i = 1, tonumber(ARGV[1]) do t[i] = {i, 'x'} end local packed = cmsgpack.pack(t)"
        " return {redis.sha1hex(packed), #cmsgpack.unpack(packed)}",
        70_000,
    ),
    "cmsgpack of a long string": LongScript(
        "return #cmsgpack.unpack(cmsgpack.pack(string.rep('x', tonumber(ARGV[1]))))", 40_000_000
    ),
}


def run(call, script, size):
    """Make the data in an empty database, and return the reply to the script."""
    for first in range(1, size + 1, 5000) if script.fill else ():
        call(b"EVAL", script.fill.encode(), b"0", b"%d" % first, b"%d" % min(size, first + 4999))
    return call(b"EVAL", script.text.encode(), b"0", b"%d" % size)


def main() -> int:
    different = 0
    for name, script in LONG_SCRIPTS.items():
        client = MachineClient()
        with start_redis_server() as port, RespConnection(port) as redis:
            is_same = run(client.call, script, script.size) == run(redis.call, script, script.size)
        runtime = client.machine.keyspace.host.runner.runtime
        print(f"{runtime.steps_max - runtime.steps_left():9,} steps  {name}: {'same' if is_same else 'DIFFERENT'}")
        different += not is_same
    return different


if __name__ == "__main__":
    sys.exit(main())
