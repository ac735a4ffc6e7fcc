"""Scripts that try to stop members, to fill their memory, to reach Python's own objects, or to make the members' data
different."""

import pytest

from tests.hostile.test_commands import check_all_serve
from tests.integration.cluster import Client, Cluster, ReplyError
from tests.support.verdicts import verify

pytestmark = [pytest.mark.long, pytest.mark.processes]

WITHOUT_END = {
    "while": "while true do end",
    "repeat": "repeat until false",
    "for": "for i = 1, math.huge do end",
    "protected": "while true do pcall(function() while true do end end) end",
    "errors": "while true do pcall(error, 'x') end",
    "recursion": "local function f() return f() end while true do pcall(f) end",
    "pattern": "return string.find(string.rep('a', 80), 'a-a-a-a-a-a-a-a-b')",
    "balanced": "return string.find(string.rep('(', 30000), '%b()%b()%b()x')",
    "gsub": "local s = string.rep('a', 20000) while true do s = s:gsub('.', '%0') end",
    "doubling": "local s = 'x' while true do s = s .. s end",
    "rep": "local t = {} while true do t[#t + 1] = string.rep('x', 1000000) end",
    "table": "local t = {} while true do t[#t + 1] = {} end",
    "sort": "local t = {} for i = 1, 100000 do t[i] = i % 7 end table.sort(t, function() return true end)",
    "concat": "local t = {} for i = 1, 1000 do t[i] = string.rep('x', 1000) end while true do table.concat(t) end",
    "format": "while true do string.format('%99.99f', 1e300) end",
    "unpack": "local t = {} for i = 1, 7000 do t[i] = i end while true do select('#', unpack(t)) end",
    "json": "local s = string.rep('[', 900) .. string.rep(']', 900) while true do pcall(cjson.decode, s) end",
    "json in itself": "cjson.encode_max_depth(2^31 - 1) local t = {} t[1] = t return cjson.encode(t)",
    "msgpack": "local t = {} for i = 1, 9999 do t[i] = i end while true do cmsgpack.pack(t) end",
    "commands": "while true do redis.call('SET', 'k', 'v') end",
    "reads": "for i = 1, 5000 do redis.call('RPUSH', 'l', i) end while true do redis.call('LRANGE', 'l', 0, -1) end",
    "metatables": "local t = {} setmetatable(t, {__index = function(t, k) return t[k + 1] end})"
    " while true do pcall(function() return t[1] end) end",
}

WAYS_OUT = [
    *(f"return {name}" for name in ("io", "require", "debug", "package", "dofile", "loadfile", "python", "_ENV")),
    *(f"return os.{name}" for name in ("execute", "getenv", "time")),
    *(f"return {name}" for name in ("__builtins__", "__import__", "runtime", "Exception", "getattr", "eval", "open")),
    *(
        f"local value = {value} return value.{name}.x"
        for value in ("''", "1", "{}", "redis", "redis.call", "string.format", "KEYS", "function() end", "true")
        for name in (
            *("__class__", "__dict__", "__globals__", "__code__", "__self__", "__wrapped__", "__init__", "__mro__"),
            *("hash", "meta", "set", "get", "decode", "real", "gi_frame"),
        )
    ),
    "local ok, e = pcall(redis.call, 'NOSUCH') return e.__traceback__.tb_frame",
    "local ok, e = pcall(function() return nil + 1 end) return e.args.x",
    "string.format = nil",
    "redis.call = nil",
    "_G.x = 1",
    "getmetatable('').__index = function() return 1 end",
    "setmetatable(_G, nil)",
    "rawset(_G, 'x', 1)",
    "rawset(string, 'rep', nil)",
    "KEYS = 1",
    "x = 1",
    "return loadstring('return io')()",
    "return loadstring('\\27Lua')",
    "return coroutine.create(function() end)",
    "return string.dump(function() end)",
    "return setfenv(1, {})",
    "return newproxy(true)",
]


@pytest.mark.timed
def test_scripts_without_end(cluster: Cluster, client: Client) -> None:
    """Each script ends at the same step on all members. There is no election, and all members have the same data."""
    term = client.status()["term"]
    client("CONFIG", "SET", "script-steps-max", 200_000)
    for name, script in WITHOUT_END.items():
        with pytest.raises(ReplyError) as caught:
            client("EVAL", script, 0)
        assert caught.value.args, name
    check_all_serve(cluster)
    assert client.status()["term"] == term
    assert verify(cluster.wait_leader())["equal"] == 1


def test_ways_out_of_the_sandbox(cluster: Cluster, client: Client) -> None:
    for script in WAYS_OUT:
        try:
            reply = client("EVAL", script, 0)
        except ReplyError:
            continue
        assert reply is None, script
    assert client("EVAL", "return string.format('%d', #string.rep('x', 3)) .. tostring(redis.call)", 0).startswith(b"3")
    check_all_serve(cluster)


def test_members_agree_on_what_scripts_draw(cluster: Cluster, client: Client) -> None:
    """A script may store data in the order in which it has read them. All members must have the same order."""
    client("SADD", "s", *range(200))
    client("HSET", "h", *[arg for number in range(200) for arg in (number, number)])
    commands = (
        "SMEMBERS s",
        "SRANDMEMBER s 50",
        "HKEYS h",
        "HRANDFIELD h 20",
        "KEYS *",
        "RANDOMKEY",
        "TIME",
        "SPOP s 9",
    )
    for command in commands:
        args = ", ".join(f"'{arg}'" for arg in command.split())
        client("EVAL", f"redis.call('SET', 'drawn:' .. ARGV[1], cjson.encode(redis.call({args})))", 0, command)
    client("EVAL", "redis.call('SET', 'random', math.random() .. tostring({}) .. tostring(redis.call))", 0)
    cluster.wait_equal()
    assert verify(cluster.wait_leader())["equal"] == 1
