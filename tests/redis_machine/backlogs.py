"""Scripts as job queues have them, and small limits under which little data is a backlog."""

import json

from raftkv.lua import values
from raftkv.redis.scripting import allowance, limits

BASE = 50_000
COUNT = 2000
JOB = json.dumps({f"field{number}": number for number in range(20)}).encode()

ADD_JOB = """
for name, value in pairs(cjson.decode(ARGV[2])) do redis.call('HSET', KEYS[1] .. ':' .. ARGV[1], name, value) end
return redis.call('LPUSH', KEYS[1], ARGV[1])
"""
DRAIN = """
for _, id in ipairs(redis.call('LRANGE', KEYS[1], 0, -1)) do
    local job = KEYS[1] .. ':' .. id
    if not redis.call('HMGET', job, 'parent', 'owner')[1] then
        for _, suffix in ipairs({'', ':log', ':lock', ':result'}) do redis.call('DEL', job .. suffix) end
    end
end
return redis.call('DEL', KEYS[1])
"""
HOARDING = {
    "append": "t[#t + 1] = 'x' .. i",
    "rawset": "rawset(t, -i, i)",
    "doubling": "s = s .. s",
    "decoded tables": "t[#t + 1] = cjson.decode('[[],[],[],[],[],[],[],[],[],[],[],[],[],[],[],[]]')",
    "unpacked tables": r"t[#t + 1] = cmsgpack.unpack('\152\144\144\144\144\144\144\144\144')",
    "RPUSH": "s = i == 1 and s:rep(1000) or s redis.call('RPUSH', KEYS[1] .. ':more', s)",
    "PUBLISH": "s = i == 1 and s:rep(1000) or s redis.call('PUBLISH', 'channel', s)",
    "COPY": "redis.call('COPY', KEYS[1], KEYS[1] .. i)",
}
"""Bodies of loops that fill the memory. They have a counter `i`, a table `t` and a string `s`."""


def use_small_base(monkeypatch) -> None:
    """Divide the base of the allowance by a hundred, with all that is a share of it."""
    for name in ("STEPS_MAX", "SHARED_STEPS_MIN", "ALLOCATED_BYTES_MAX", "UNREPORTED_STEPS", "FIRST_SLICE_STEPS"):
        for module in (values, allowance, limits):
            if hasattr(module, name):
                monkeypatch.setattr(module, name, getattr(module, name) // 100)
    monkeypatch.setattr(values, "_SLICE_STEPS", values._SLICE_STEPS // 100)
    monkeypatch.setattr(values, "_FIRST_SLICE", (None,) * values.FIRST_SLICE_STEPS)
