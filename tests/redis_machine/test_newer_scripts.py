"""Scripts see the server that INFO names, and older entries keep what they saw. The cases also run on Redis 8 or
Valkey 9."""

import pytest

from raftkv.commands.replies import OK, Error
from raftkv.machine.envelope import Envelope
from raftkv.redis.engine.versions import REDIS_7_4_LUA_SINCE
from tests.redis_machine.casework import NOT_INTEGER, Case, MachineClient, cases, context, error, run_on_machine
from tests.redis_machine.test_scripts import load, script

NEWER = ("@only redis8 valkey", None)
NUMBERS = {
    "1700000000 * 1e9": b"1700000000000000000",
    "1700000000123 * 1e6": b"1700000000123000064",
    "19.99": b"19.99",
    "0.1 + 0.2": b"0.30000000000000004",
    "-1 / 3": b"-0.3333333333333333",
    "-2^62": b"-4611686018427387904",
    "2^63": b"9223372036854776000",
    "1e19": b"1e+19",
    "1.5e22": b"1.5e+22",
    "123456789012345678901234": b"123456789012345690000000",
    "0.000001": b"0.000001",
    "1e-7": b"1e-7",
    "0.000012345": b"1.2345e-5",
    "0.001234567891": b"0.001234567891",
    "12345.678901234": b"1.2345678901234e+4",
    "123456789012.5": b"123456789012.5",
    "5e-324": b"5e-324",
    "0 * -1": b"0",
    "-1 / 0": b"-inf",
}
WITH_SERVER = "#!lua name=lib\nserver.register_function('f', function(k) return server.call('INCR', k[1]) end)"

CASES = cases(
    {
        "scripts have the table server": [
            ("@only valkey", None),
            script("return server.call('SETNX', KEYS[1], 1)", 1, "1 lock"),
            script("return server == redis and server.VALKEY_VERSION_NUM >= 0x070200", 1),
            script("return {type(server.SERVER_NAME), type(server.VALKEY_VERSION)}", [b"string", b"string"]),
            ("FUNCTION FLUSH", OK),
            load(WITH_SERVER, b"lib"),
            ("FCALL f 1 n", 1),
        ],
        "numbers as arguments of commands": [
            NEWER,
            *(script(f"return redis.call('ECHO', {number})", text) for number, text in NUMBERS.items()),
            script("return redis.call('INCRBY', 'k', 1700000000 * 1e9)", 1_700_000_000 * 10**9),
            ("ZADD z 19.99 m", 1),
            script("return 'score ' .. redis.call('ZSCORE', 'z', 'm')", b"score 19.99"),
        ],
        "the libraries of Redis 7.4": [
            ("@only redis8", None),
            script("local t = os.clock() for i = 1, 1e5 do end return os.clock() > t", 1),
            script("return redis.REDIS_VERSION_NUM >= 0x070400", 1),
            script(
                "cjson.decode_array_with_array_mt(true) local t = cjson.decode('{\"a\":[[],[1],{}]}')"
                " cjson.decode_array_with_array_mt(false) return {cjson.encode(t), cjson.encode(cjson.decode('[]'))}",
                [b'{"a":[[],[1],{}]}', b"{}"],
            ),
            script("return cjson.encode(setmetatable({a = 1}, {__is_cjson_array = true}))", b"[]"),
            script("return redis.log(9, 'x')", "ERR Invalid log level."),
            script("return redis.set_repl()", "ERR redis.set_repl() requires one argument."),
            script("return redis.acl_check_cmd('get')", "ERR Wrong number of args for redis.acl_check_cmd()"),
        ],
        "scripts ask about the server": [
            NEWER,
            ("SET k v", OK),
            script("return redis.call('MEMORY', 'USAGE', KEYS[1]) > 0", 1, "1 k"),
            script("return redis.call('MEMORY', 'USAGE', 'none', 'SAMPLES', 0)", None),
            script("return redis.pcall('MEMORY', 'USAGE', 'k', 'x')", error("syntax error")),
            script("return redis.call('PUBSUB', 'NUMSUB', 'nobody')", [b"nobody", 0]),
            script("return redis.call('PUBSUB', 'CHANNELS', 'nobody')", []),
            script("return tonumber(redis.call('INFO', 'server'):match('redis_version:(%d+)')) >= 7", 1),
            script("return redis.call('INFO'):match('role:%a+')", b"role:master"),
            script("return redis.call('INFO', 'keyspace'):match('db0:keys=%d+,expires=%d+')", b"db0:keys=1,expires=0"),
        ],
        "commands that wait reply at once in scripts": [
            NEWER,
            script("return redis.call('WAIT', 1, 0)", 0),
            script("return redis.pcall('WAIT', 'x', 0)", NOT_INTEGER),
            script("return redis.pcall('WAIT', 1, -1)", error("timeout is negative")),
            script("return redis.call('WAITAOF', 0, 0, 0)", [0, 0]),
            script("return redis.call('XREAD', 'BLOCK', 0, 'STREAMS', 's', '$')", None),
            ("XGROUP CREATE s g $ MKSTREAM", OK),
            script("return redis.call('XREADGROUP', 'GROUP', 'g', 'c', 'BLOCK', 0, 'STREAMS', 's', '>')", None),
        ],
    }
)


@pytest.mark.parametrize("case", CASES, ids=lambda case: case.name)
def test_case(case: Case) -> None:
    run_on_machine(case)


def in_version(client, version, *argv):
    """Return the reply to a command in an entry of this version."""
    client.index += 1
    entry = context(client.index)
    entry.version = version
    [reply] = client.machine.handle_write(entry, [[*argv]])
    return reply


@pytest.mark.parametrize(
    ("text", "older"),
    [
        ("server.call('PING')", "nonexistent global variable 'server'"),
        ("loadstring('return os.clock()')()", "nonexistent global variable"),
        ("cjson.new().decode_array_with_array_mt()", "a nil value"),
        ("cjson.encode(setmetatable({}, {__is_cjson_array = true}))", "{}"),
        ("redis.REDIS_VERSION", "7.0.15"),
        ("redis.call('ECHO', 19.99)", "19.989999999999998"),
        ("redis.call('ZINCRBY', 'z', 0, 'm')", "0.10000000000000001"),
        ("redis.call('INFO')", "not allowed from script script"),
        ("redis.call('PUBSUB', 'NUMPAT')", "Unknown Redis command"),
        ("redis.call('XREAD', 'BLOCK', 0, 'STREAMS', 's', 0)", "not allowed with BLOCK"),
        ("redis.log(9, 'x')", "Invalid debug level"),
    ],
)
def test_older_entries_keep_their_results(text: str, older: str) -> None:
    """The same machine runs both kinds in turn: during an upgrade, reads follow the newest version."""
    client = MachineClient()
    client.call(b"ZADD", b"z", b"0.1", b"m")
    for version in (REDIS_7_4_LUA_SINCE, REDIS_7_4_LUA_SINCE - 1) * 2:
        reply = in_version(client, version, b"EVAL", f"return {text}".encode(), b"0")
        assert (older in repr(reply)) == (version < REDIS_7_4_LUA_SINCE), reply


def test_an_older_entry_cannot_load_a_library_that_uses_server() -> None:
    client, command = MachineClient(), (b"FUNCTION", b"LOAD", b"REPLACE", WITH_SERVER.encode())
    assert client.call(*command) == b"lib"
    assert "variable 'server'" in in_version(client, REDIS_7_4_LUA_SINCE - 1, *command).text


def test_a_library_that_looks_at_the_version_keeps_its_functions() -> None:
    client = MachineClient()
    text = b"#!lua name=a\nredis.register_function('f' .. redis.REDIS_VERSION_NUM % 256, function() return 1 end)"
    assert in_version(client, REDIS_7_4_LUA_SINCE - 1, b"FUNCTION", b"LOAD", text) == b"a"
    assert client.call(b"FCALL", b"f15", b"0") == 1


def test_scripts_and_functions_have_the_same_methods_of_strings() -> None:
    """Otherwise the result would depend on what a member has run since its start."""
    client, same = MachineClient(), (b"EVAL", b"return getmetatable('').__index == string", b"0")
    assert client.call(*same) == 1
    client.call(b"FUNCTION", b"LOAD", WITH_SERVER.encode())
    assert client.call(*same) == 1


@pytest.mark.parametrize(
    ("text", "may_grow"),
    [
        ("return server.call('GET', 'k')", False),
        ("local call = server.pcall return call('DEL', 'k')", False),
        ("return server.call('SET', 'k', 1)", True),
        ("local call = server.call return call('SET', 'k', 1)", True),
        ("return server['call']('SET', 'k', 1)", True),
    ],
)
def test_calls_through_server_are_seen_while_the_memory_is_full(text: str, may_grow: bool) -> None:
    assert MachineClient().machine.may_grow([b"EVAL", text.encode(), b"0"]) == may_grow


@pytest.mark.parametrize("words", ["'COMMAND'", "'MEMORY', 'STATS'", "'CLUSTER', 'MYID'", "'SLOWLOG', 'LEN'"])
def test_a_command_about_one_member_is_refused_with_the_reason(words: str) -> None:
    assert "all members run the script" in MachineClient().call(b"EVAL", f"redis.call({words})".encode(), b"0").text


@pytest.mark.parametrize(
    "add", ["'RPUSH', k, v", "'SADD', k, v", "'HSET', k, i, v", "'ZADD', k, i, v", "'XADD', k, '*', i, v"]
)
@pytest.mark.parametrize("members", [3, 600])
def test_memory_usage_follows_the_data_and_not_its_form(add: str, members: int) -> None:
    client, usage = MachineClient(), (b"EVAL", b"return redis.call('MEMORY', 'USAGE', 'k')", b"0")
    fill = f"for i = 1, {members} do local k, v = 'k', ('x'):rep(50) .. i redis.call({add}) end"
    client.call(b"EVAL", fill.encode(), b"0")
    restored = MachineClient()
    restored.machine.restore(iter(list(client.machine.snapshot())))
    assert 50 * members < client.call(*usage) == restored.call(*usage) < 200 * members


@pytest.mark.parametrize("words", ["'INFO'", "'PUBSUB', 'NUMPAT'", "'WAIT', 0, 0", "'CLUSTER', 'KEYSLOT', 'k'"])
def test_the_rules_of_users_hold_for_commands_about_the_server(words: str) -> None:
    client, argv = MachineClient(), [b"EVAL", f"return redis.call({words})".encode(), b"0"]
    denied = Envelope(argv, permissions=b"+eval").encode()
    assert "executing the script" in client.call(*denied).text
    assert "executing the script" not in in_version(client, REDIS_7_4_LUA_SINCE - 1, *denied).text
    assert not isinstance(
        client.call(*Envelope(argv, permissions=b"+eval +info +@pubsub +wait +cluster|keyslot").encode()), Error
    )
