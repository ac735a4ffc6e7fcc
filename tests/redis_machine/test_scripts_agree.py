"""How members stay equal when they run scripts: scripts are part of the state, translated programs are only a cache,
and each limit ends a script at the same point on all members."""

import hashlib
from collections.abc import Callable
from typing import Any

import pytest

from raftkv.commands.replies import OK, Error
from raftkv.frontend.dispatcher import PIPELINE_COST_MAX
from raftkv.lua.compiler import _Writer
from raftkv.machine.interface import Context, ReadContext
from raftkv.machine.internal_commands import configure_command, exec_command
from raftkv.redis.engine import script_store
from raftkv.redis.machine import RedisMachine
from raftkv.redis.rdb.functions import libraries_payload
from raftkv.redis.registry import SPECS
from raftkv.redis.scripting import calls, host
from raftkv.redis.scripting.runner import translation_steps
from tests.redis_machine.casework import START_MS, MachineClient, context, write_without_undo
from tests.support.cluster import Cluster
from tests.support.redis_server import RespConnection, start_redis_server

LIBRARY = b"#!lua name=lib\nlocal n = 0\nredis.register_function('count', function() n = n + 1 return n end)"


class Client(MachineClient):
    def eval(self, text: str | bytes, *arguments: bytes) -> Any:
        return self.call(b"EVAL", text.encode() if isinstance(text, str) else text, b"0", *arguments)


@pytest.fixture
def client() -> Client:
    return Client()


def sha(text: bytes) -> bytes:
    return hashlib.sha1(text).hexdigest().encode()


def restored(machine: RedisMachine) -> RedisMachine:
    again = RedisMachine()
    again.restore(iter(list(machine.snapshot())))
    return again


def apply_everywhere(*entries: list[list[bytes]], wants_replies: bool = False) -> list[Any]:
    """Apply entries on three members: one that replies, one that does not, and one that begins with a snapshot. Return
    the leader's replies to the last entry."""
    leader, follower = RedisMachine(), RedisMachine()
    replies: list[Any] = []
    for index, entry in enumerate(entries, 1):
        newcomer = restored(leader)
        for machine in (leader, follower, newcomer):
            silent = machine is follower and not wants_replies
            about = Context(
                index=index, term=1, time_ms=START_MS + index, seed=index, version=10, wants_replies=not silent
            )
            found = machine.handle_write(about, entry)
            replies = found if machine is leader else replies
        assert leader.state_hash() == follower.state_hash() == newcomer.state_hash()
        assert sum(leader.digests()) == sum(newcomer.digests())
    return replies


@pytest.mark.parametrize(
    "body",
    [
        "for i = 1, 50 do rcall('SET', i, i) end return {rcall('SET', 'a', 1).ok, rcall('MGET', 1, 2)}",
        "local function f() return rcall('INCR', 'a') + 1 end return rcall('ECHO', f())",
        "rcall('SET', 'a', 'x') rcall(\n'INCR',\n'a')",
        "return {pcall(function() rcall() end)}",
        "return coroutine.wrap(function() return rcall('INCR', 'a') + 1 end)()",
        "local function f() rcall = type end f() return {rcall('PING')}",
        "local redis = {call = type} local rcall = redis.call return {rcall('PING')}",
    ],
)
def test_a_direct_call_through_an_alias_changes_no_reply_or_count(monkeypatch: pytest.MonkeyPatch, body: str) -> None:
    def outcome() -> tuple[Any, ...]:
        client = Client()
        reply = client.eval(f"local rcall = redis.call\n{body}")
        runtime = client.machine.keyspace.host.runner.caller.runtime
        return reply, runtime.steps_used(), runtime.bytes_left, client.machine.state_hash()

    direct, asked = outcome(), []
    monkeypatch.setattr(_Writer, "_aliased_path", lambda _, node: asked.append(node) or "")
    assert outcome() == direct
    assert asked, "the script was not translated again"


# Scripts and libraries are state


def test_a_restored_member_knows_scripts_and_libraries(client: Client) -> None:
    client.eval("return 1")
    client.call(b"SCRIPT", b"LOAD", b"return 2")
    client.call(b"FUNCTION", b"LOAD", LIBRARY)
    client.call(*configure_command({"script_steps_max": 2000}))
    before = client.machine.state_hash()
    assert sum(restored(client.machine).digests()) == sum(client.machine.digests())
    client.machine = restored(client.machine)
    assert client.machine.state_hash() == before
    assert client.machine.settings()["script_steps_max"] == 2000
    assert client.call(b"EVALSHA", sha(b"return 1"), b"0") == 1
    assert client.call(b"EVALSHA_RO", sha(b"return 2"), b"0") == 2
    assert client.call(b"FCALL", b"count", b"0") == 1


def test_a_snapshot_without_scripts_has_their_limit(client: Client) -> None:
    client.call(*configure_command({"script_steps_max": 2000}))
    assert restored(client.machine).settings() == client.machine.settings()


def test_older_members_can_read_snapshots_without_scripts(client: Client) -> None:
    client.call(b"SET", b"a", b"1")
    assert not any(b"scripts" in slice_ for slice_ in client.machine.snapshot())


def test_long_scripts_are_spread_over_slices(client: Client) -> None:
    for letter in "abc":
        assert client.eval(f"return #'{letter * 200_000}'") == 200_000
    assert max(map(len, client.machine.snapshot())) < 500_000
    assert restored(client.machine).state_hash() == client.machine.state_hash()


def test_unused_scripts_of_eval_are_forgotten(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(script_store, "EVALED_MAX", 3)
    client.call(b"SCRIPT", b"LOAD", b"return 0")
    for number in range(1, 4):
        client.eval(f"return {number}")
    assert client.call(b"EVALSHA", sha(b"return 1"), b"0") == 1
    client.machine = restored(client.machine)  # the order of last use is part of the state
    client.eval("return 4")
    known = client.call(b"SCRIPT", b"EXISTS", *(sha(b"return %d" % number) for number in range(5)))
    assert known == [1, 1, 0, 1, 1]


def test_all_scripts_together_have_a_size_limit(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(script_store, "SCRIPTS_BYTES_MAX", 30)
    client.eval("return 'first one'")
    client.eval("return 'second one'")
    assert client.call(b"SCRIPT", b"EXISTS", sha(b"return 'first one'"), sha(b"return 'second one'")) == [0, 1]
    assert client.call(b"SCRIPT", b"LOAD", b"return 'first one'") == sha(b"return 'first one'")
    assert "bytes together" in client.call(b"SCRIPT", b"LOAD", b"return 'second one'").text
    assert "bytes together" in client.call(b"FUNCTION", b"LOAD", LIBRARY).text
    long = client.eval("return '" + "x" * script_store.SCRIPT_BYTES_MAX + "'")
    assert "Error compiling script" in long.text


def test_translated_programs_are_only_a_cache(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(host, "SCRIPTS_MAX", 1)
    assert [client.eval(f"return {number % 3}") for number in range(9)] == [0, 1, 2] * 3


def test_variables_of_a_library_are_reset_before_each_call(client: Client) -> None:
    """Otherwise a restarted member would count from 1, while the others continue."""
    client.call(b"FUNCTION", b"LOAD", LIBRARY)
    assert [client.call(b"FCALL", b"count", b"0") for _ in range(3)] == [1, 1, 1]


def test_scripts_read_the_same_on_all_members() -> None:
    members = [b"m%d" % number for number in range(300)]
    script = b"""
        local found = {redis.call('randomkey'), math.random(), redis.call('time')[1]}
        for _, name in ipairs({'srandmember', 'spop'}) do found[#found + 1] = redis.call(name, 's') end
        for _, name in ipairs(redis.call('srandmember', 's', 5)) do found[#found + 1] = name end
        found[#found + 1] = redis.call('hrandfield', 'h')
        found[#found + 1] = redis.call('zrandmember', 'z')
        for _, name in ipairs(redis.call('keys', '*')) do found[#found + 1] = name end
        for _, name in ipairs(redis.call('scan', 0)[2]) do found[#found + 1] = name end
        for _, text in ipairs(found) do redis.call('rpush', KEYS[1], tostring(text)) end
    """
    filling = [
        [b"SADD", b"s", *members],
        [b"HSET", b"h", *members],
        [b"ZADD", b"z", *(arg for each in members for arg in (b"1", each))],
        [b"MSET", *members],
    ]
    reads = [[b"SRANDMEMBER", b"s"], [b"RANDOMKEY"], [b"EVAL_RO", b"return redis.call('srandmember', 's')", b"0"]]
    run = [b"EVAL", script, b"1"]
    apply_everywhere(filling, [*reads, [*run, b"one"], *reads, [*run, b"two"]], [[b"DEL", b"m1"], [*run, b"three"]])


def test_two_scripts_of_an_entry_draw_different_numbers() -> None:
    draw = [b"EVAL", b"return tostring(math.random())", b"0"]
    first, second = apply_everywhere([draw, draw])
    assert first != second


# Limits


def test_an_endless_script_is_ended_and_undone(client: Client) -> None:
    client.call(*configure_command({"script_steps_max": 10_000}))
    reply = client.eval("redis.call('set', 'a', 1) while true do pcall(redis.call, 'incr', 'a') end")
    assert reply.text.startswith("ERR the script was ended after 10000 steps (script-steps-max)")
    other = Client(restored(client.machine))
    for each in (client, other):
        name = sha(b"redis.call('set', 'a', 1) while true do pcall(redis.call, 'incr', 'a') end")
        assert each.call(b"EVALSHA", name, b"0") == reply
        assert each.call(b"GET", b"a") is None


def test_a_script_that_clears_a_long_queue_is_told_how_to_finish(client: Client) -> None:
    clear = (
        "local cleared = 0 for _, job in ipairs(redis.call('LRANGE', 'jobs', 0, -1)) do"
        " redis.call('LPOP', 'jobs') cleared = cleared + 1 end return cleared"
    )
    client.call(b"RPUSH", b"jobs", *[b"job"] * 3000)
    client.call(*configure_command({"script_steps_max": 5000}))
    assert "CONFIG SET script-steps-max 0" in client.eval(clear).text
    client.call(*configure_command({"script_steps_max": 50_000}))
    assert client.eval(clear) == 3000


def test_an_ended_script_of_an_old_entry_has_the_old_reply() -> None:
    endless = b"while true do end"
    [reply] = apply_everywhere([configure_command({"script_steps_max": 1000})], [[b"EVAL", endless, b"0"]])
    assert reply.text.endswith(f"(script-steps-max). What it had written is kept. Script: {sha(endless).decode()}")


@pytest.mark.parametrize(
    ("text", "steps"),
    [
        ("return 1", 1),
        ("return redis.call('GET', KEYS[1])", 4),
        ("local old = redis.call('GET', KEYS[1]) redis.call('SET', KEYS[1], ARGV[1]) return old", 8),
        ("return redis.pcall('set', KEYS[1], string.rep('x', 1000))", 7),
        ("return {KEYS[1], ARGV[2], #KEYS, unpack(ARGV)}", 7),
        ("local function f(n) if n > 0 then return f(n - 1) end return KEYS[1] end return f(9)", 12),
        ("for i = 1, 10 do redis.call('RPUSH', 'list', i) end return redis.call('LRANGE', 'list', 0, -1)", 65),
        ("return " + " .. ".join(["KEYS[1]", "ARGV[1]"] * 5), 3),
    ],
)
def test_scripts_take_the_same_steps_as_ever(client: Client, text: str, steps: int) -> None:
    """Members of two versions run side by side during an upgrade, and must end a script at the same place."""
    about = Context(index=1, term=1, time_ms=START_MS, seed=1, version=11)
    client.machine.handle_write(about, [[b"EVAL", text.encode(), b"1", b"key", b"a", b"b"]])
    left = client.machine.keyspace.host.runner.runtime.steps_left()
    assert script_store.FIRST_STEPS_MAX - left == steps


def test_long_replies_and_arguments_count_as_steps(client: Client) -> None:
    client.call(*configure_command({"script_steps_max": 10_000}))
    client.call(b"RPUSH", b"l", *[b"x"] * 5000)
    for text in (
        "for i = 1, 3 do redis.call('lrange', 'l', 0, -1) end",
        "local s = string.rep('x', 100000) for i = 1, 60 do redis.call('set', i, s) end",
        "local s = string.rep('x', 100000) local t = {} for i = 1, 60 do t[i] = s end return t",
        "local t = {} for i = 1, 30 do t = {t, t} end return t",
        "local t = {} t[1] = t return t",
        "redis.call('lindex', 'l', 2500) while true do redis.pcall('lindex', 'l', 2500) end",
    ):
        reply = client.eval(text)
        assert isinstance(reply, Error), text
        assert "steps" in reply.text or "stack limit" in reply.text


@pytest.mark.parametrize(
    "words", [[b"script_steps_max"], [b"script_steps_max", b"-1"], [b"script_steps_max", b"x"], [b"foo", b"1"]]
)
def test_a_malformed_limit_changes_nothing(client: Client, words: list[bytes]) -> None:
    assert isinstance(client.call(b"CONFIGURE", *words), Error)
    assert client.machine.keyspace.scripts.steps_max is None


def test_the_limit_is_refused_until_all_members_know_scripts() -> None:
    machine = RedisMachine()
    about = Context(index=1, term=1, time_ms=START_MS, seed=1, version=1)
    [reply] = machine.handle_write(about, [configure_command({"script_steps_max": 2000})])
    assert isinstance(reply, Error)


@pytest.mark.long
def test_the_commands_of_an_older_script_have_a_limit_of_their_own(client: Client) -> None:
    client.call(b"SADD", b"s", *(b"%d" % number for number in range(20_000)))
    text = b"for i = 1, 1000 do redis.call('sunionstore', 'd', 's', 's' .. i) end"
    about = Context(index=2, term=1, time_ms=START_MS, seed=1, version=11)
    [replies] = client.machine.handle_write(about, [exec_command([[b"EVAL", text, b"0"]] * 4, {}, [])])
    assert "its commands are too much work" in replies[0].text
    assert "not carried out" in replies[-1].text


def test_an_unexpected_exception_costs_one_script(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_: object) -> None:
        raise ZeroDivisionError

    client.call(b"RPUSH", b"l", b"0")
    monkeypatch.setattr("raftkv.redis.types.string.commands.Database.put", fail)
    budget = client.machine.keyspace.budget
    client.expects_exceptions = True
    reply = client.eval("redis.call('rpush', 'l', 1) pcall(redis.call, 'append', 'a', 1) redis.call('rpush', 'l', 2)")
    monkeypatch.undo()
    entry = client.machine.keyspace.entry
    assert entry is not None
    assert [name for name, _ in entry.exceptions] == ["append"]
    assert reply is None
    assert client.call(b"LRANGE", b"l", b"0", b"-1") == [b"0", b"1", b"2"]
    assert client.eval("return 1") == 1
    assert client.machine.keyspace.budget is not budget
    assert client.call(b"SRANDMEMBER", b"none") is None


def test_a_finished_script_keeps_no_reference_to_the_database(client: Client) -> None:
    client.eval("return 1")
    assert client.machine.keyspace.host.runner.caller.database is None


def test_time_stands_still_during_a_script(client: Client) -> None:
    client.call(b"SET", b"a", b"1", b"PX", b"5")
    client.time_ms += 4
    text = "local t = redis.call('time') for i = 1, 9999 do end return {t, redis.call('time'), redis.call('get', 'a')}"
    first, second, value = client.eval(text)
    assert first == second == [b"%d" % (START_MS // 1000), b"4000"]
    assert value == b"1"


def test_the_work_of_a_script_is_known_after_its_first_run(client: Client) -> None:
    short, long = b"return 1", b"for i = 1, 100000 do end"
    steps = client.machine.steps_of
    assert steps([b"EVAL", short, b"0"], 0) == 120 + 200_000  # 120: the work of translating the script
    for text in (short, long):
        client.eval(text)
    for args in ([b"EVAL", short], [b"EVALSHA", sha(short)], [b"EVALSHA", sha(b"unknown")], [b"FCALL", b"nosuch"]):
        assert steps([*args, b"0"], 0) == 0
    assert steps([b"EVAL", long, b"0"], 0) == steps([b"EVALSHA", sha(long), b"0"], 0) > 10_000
    client.machine.keyspace.host.scripts.clear()  # as after a restart
    assert steps([b"EVALSHA", sha(short), b"0"], 0) > 50_000


def test_scripts_that_have_never_run_go_alone(client: Client) -> None:
    """Nobody knows how long a new script runs. Several endless ones in one entry would stop all members for seconds."""
    library = b"#!lua name=new\nredis.register_function('Loaded', function() end)"
    for number in range(50):
        client.eval(f"return {number}")
    client.call(b"SCRIPT", b"LOAD", b"return 'loaded'")
    client.call(b"FUNCTION", b"LOAD", library)
    scripts = [
        [b"EVAL", b"return 'new'", b"0"],
        [b"EVAL_RO", b"return 'read'", b"0"],
        [b"EVALSHA", sha(b"return 'loaded'"), b"0"],
        [b"FCALL", b"LOADED", b"0"],
    ]
    for args in [*scripts, [b"FUNCTION", b"LOAD", library], [b"function", b"restore", libraries_payload([library])]]:
        assert client.machine.steps_of(args, 0) > PIPELINE_COST_MAX
    for args in scripts:
        client.call(*args)
        assert client.machine.steps_of(args, 0) == 0
    client.call(b"FUNCTION", b"LOAD", b"REPLACE", library.replace(b"end", b"while true do end end"))
    assert client.machine.steps_of(scripts[-1], 0) > PIPELINE_COST_MAX


def test_a_script_that_was_long_once_may_be_long_again(client: Client) -> None:
    text = b"for i = 1, ARGV[1] do end"
    client.eval(text, b"100000")
    client.eval(text, b"1")
    assert client.machine.steps_of([b"EVALSHA", sha(text), b"0", b"1"], 0) > 80_000


@pytest.mark.long
def test_a_new_library_has_a_limit_for_its_functions(client: Client) -> None:
    """A library that the cluster has already may have more: older versions have accepted it."""
    text = b"#!lua name=%b\nfor i = 1, 10001 do redis.register_function('%b' .. i, function() return i end) end"
    refusal = Error("ERR the library registers more than 10000 functions")
    assert client.call(b"FUNCTION", b"LOAD", text % (b"a", b"a")) == refusal
    older = context(client.index + 1)
    older.version = 10
    assert client.machine.handle_write(older, [[b"FUNCTION", b"LOAD", text % (b"b", b"b")]]) == [b"b"]
    for machine in (client.machine, restored(client.machine)):
        client.machine = machine
        assert client.call(b"FCALL", b"b10001", b"0") == 10001
        assert client.call(b"FUNCTION", b"LOAD", b"REPLACE", text % (b"b", b"b")) == refusal


def test_translating_a_script_counts_as_work_even_in_reads(client: Client) -> None:
    """Otherwise a transaction of many new scripts could take minutes."""
    asked = [b"EVAL_RO", b"return 'new'", b"0"]
    work = []
    for _ in range(2):
        assert client.machine.handle_read(ReadContext(START_MS), [asked]) == [b"new"]
        work.append(client.machine.keyspace.budget.units)
    assert work == [translation_steps(asked[1]) + work[1], work[1]]


def test_slow_commands_count_as_more_work(client: Client) -> None:
    """A script can call a command a hundred thousand times. If slow commands counted as little as others, it could stop
    all members for seconds."""
    quick, slow = (f"for i = 1, 10 do redis.call('{name}', 'a', i) end".encode() for name in ("append", "pfadd"))
    for text in (quick, slow):
        client.call(b"DEL", b"a")
        client.eval(text)
    assert [client.machine.steps_of([b"EVALSHA", sha(text), b"0"], 0) >= 300 for text in (quick, slow)] == [False, True]
    assert {spec.name for spec in SPECS} >= calls.DRAWS


# Scripts in reads, transactions and databases


def test_a_script_that_only_reads_needs_no_log(client: Client) -> None:
    client.call(b"SET", b"a", b"1")
    before = client.machine.state_hash()
    asked = [b"EVAL_RO", b"return redis.call('get', 'a')", b"0"]
    assert client.machine.handle_read(ReadContext(START_MS), [asked, exec_command([asked], {}, [])]) == [b"1", [b"1"]]
    assert client.machine.state_hash() == before


def test_a_script_sees_the_database_of_its_client(client: Client) -> None:
    set_ = [b"EVAL", b"return redis.call('set', 'a', ARGV[1])", b"0"]
    client.machine.handle_write(context(1, databases={1: 3}), [[*set_, b"zero"], [*set_, b"three"]])
    assert client.call(*exec_command([[b"GET", b"a"], [b"GET", b"a"]], {1: 3}, [])) == [b"zero", b"three"]


def test_a_script_changes_a_watched_key(client: Client) -> None:
    stamp = client.call(b"WATCH", b"a")
    client.eval("redis.call('set', 'a', 1)")
    assert client.call(*exec_command([[b"SET", b"a", b"2"]], {}, [(0, b"a", stamp)])) != [OK]


@pytest.mark.slow
@pytest.mark.parametrize("at", [1, 2])
def test_scripts_run_through_any_member(at: int) -> None:
    cluster = Cluster(voters=3, at=at)
    try:
        cluster.advance(100)
        client = cluster.connect()
        count = b"return redis.call('incr', KEYS[1])"
        assert client.call(b"EVAL", count, b"1", b"a") == 1
        assert client.call(b"EVALSHA", sha(count), b"1", b"a") == 2
        client.call(b"MULTI")
        client.call(b"EVALSHA", sha(count), b"1", b"a")
        client.call(b"EVAL_RO", b"return redis.call('get', 'a')", b"0")
        assert client.call(b"EXEC") == [3, b"3"]
        session = b"%d" % client.call(b"RAFT.SESSION", b"OPEN")
        once = [client.call(b"RAFT.ONCE", session, b"1", b"EVALSHA", sha(count), b"1", b"a") for _ in range(2)]
        assert once == [4, 4]
        assert client.call(b"CONFIG", b"SET", b"script-steps-max", b"5000") == OK
        assert client.call(b"CONFIG", b"GET", b"script-steps-max") == [b"script-steps-max", b"5000"]
        assert client.call(b"COMMAND", b"GETKEYS", b"EVAL", count, b"1", b"a", b"b") == [b"a"]
        assert len({replica.machine.state_hash() for replica in cluster.replicas.values()}) == 1
    finally:
        cluster.close()


# Scripts while memory is full


@pytest.mark.parametrize(
    ("text", "may_grow"),
    [
        ("if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call(\"del\", KEYS[1]) else return 0 end", False),
        ("local call = redis.call call('get', 'a') return redis.call('del', 'a')", False),
        ("local rcall = redis.call; return rcall('set', 'a', 1)", True),
        ("return redis.sha1hex('set')", False),
        ("return redis.call('s' .. 'et', 'a', 1)", True),
        ("return redis.call('\\115et', 'a', 1)", True),
        ("return redis['call']('s' .. 'et', 'a', 1)", True),
        ("return _G['re' .. 'dis'].call('s' .. 'et', 'a', 1)", True),
        ("local call = redis.call--[[]]('s' .. 'et', 'a', 1)", True),
        ("local call = redis.call local also = call also('s' .. 'et', 'a', 1)", True),
        ("local t = {call = redis.call} t.call('s' .. 'et', 'a', 1)", True),
        ("return pcall(redis.call, 's' .. 'et', 'a', 1)", True),
    ],
)
def test_the_text_of_a_script_tells_whether_it_may_take_memory(client: Client, text: str, may_grow: bool) -> None:
    assert client.machine.may_grow([b"EVAL", text.encode(), b"0"]) is may_grow


@pytest.mark.parametrize(
    ("words", "may_grow"),
    [
        ([b"EVAL", b"return redis.call('get', KEYS[1])", b"0"], False),
        ([b"EVAL", b"return redis.call('SET', KEYS[1], 1)", b"0"], True),
        ([b"EVAL", b"return redis.call(ARGV[1], KEYS[1])", b"1", b"a", b"Incr"], True),
        ([b"EVAL", b"#!lua\nreturn 1", b"0"], True),
        ([b"EVAL", b"#!lua flags=no-writes\nreturn 'set'", b"0"], False),
        ([b"EVAL", b"#!lua flags=allow-oom\nreturn 'set'", b"0"], False),
        ([b"EVAL", b"#!nothing", b"0"], False),
        ([b"evalsha", sha(b"redis.call('set', 'a', 1)").upper(), b"0"], True),
        ([b"evalsha", sha(b"unknown"), b"0"], False),
        ([b"FCALL", b"COUNT", b"0"], True),
        ([b"FCALL", b"nosuch", b"0"], False),
        ([b"FUNCTION", b"LOAD", LIBRARY], True),
        ([b"FUNCTION", b"DELETE", b"lib"], False),
        ([b"SCRIPT", b"LOAD", b"return 1"], False),
        ([b"SET", b"a", b"1"], True),
        ([b"GET", b"a"], False),
        ([b"EVAL"], False),
        ([], False),
    ],
)
def test_which_commands_may_take_memory(client: Client, words: list[bytes], may_grow: bool) -> None:
    client.eval("redis.call('set', 'a', 1)")
    client.call(b"FUNCTION", b"LOAD", LIBRARY)
    assert client.machine.may_grow(words) is may_grow


# Exchange of libraries with Redis


@pytest.mark.redis
def test_libraries_move_between_raftkv_and_redis(client: Client) -> None:
    other = b"#!lua name=other\nredis.register_function('answer', function() return 42 end)"
    with start_redis_server("--rdbcompression", "yes") as port, RespConnection(port) as redis:
        call: Callable[..., Any]
        for call, target in ((client.call, redis.call), (redis.call, client.call)):
            call(b"FUNCTION", b"FLUSH")
            call(b"FUNCTION", b"LOAD", LIBRARY + b"\n" * 500)
            call(b"FUNCTION", b"LOAD", other)
            assert target(b"FUNCTION", b"RESTORE", call(b"FUNCTION", b"DUMP"), b"FLUSH") == OK
            assert target(b"FCALL", b"answer", b"0") == 42
            assert target(b"FCALL", b"count", b"0") == 1
            again = target(b"FUNCTION", b"RESTORE", call(b"FUNCTION", b"DUMP"))
            assert "already exists" in again.text
            assert target(b"FUNCTION", b"RESTORE", call(b"FUNCTION", b"DUMP"), b"REPLACE") == OK


def test_function_restore_refuses_a_payload_of_dump(client: Client) -> None:
    client.call(b"SET", b"a", b"1")
    client.call(b"FUNCTION", b"LOAD", LIBRARY)
    reply = client.call(b"FUNCTION", b"RESTORE", client.call(b"DUMP", b"a"), b"FLUSH")
    assert reply == Error("ERR given type is not a function")
    assert client.call(b"FCALL", b"count", b"0") == 1


@pytest.mark.long
@pytest.mark.parametrize("length", [20_000, 300_000])
@pytest.mark.parametrize(
    "line",
    ["GET k", "MGET k k", "GETEX k", "GETRANGE k 0 -1", "SET k 1 KEEPTTL GET", "GETSET k 1", "GETDEL k", "DUMP k"],
)
def test_long_strings_take_the_same_steps_on_all_members(line: str, length: int) -> None:
    """An edited string is a rope on the old member, and bytes on a restored one. With a very long one, it is the other
    way round if nobody has edited it. The script notes how far it comes."""
    counting = b"""
        local n = 0
        while true do
            redis.call(unpack(ARGV))
            n = n + 1
            redis.call('SET', 'n', n)
        end"""
    making = [[b"SET", b"k", b"x" * length], [b"SET", b"other", b"x" * length], [b"APPEND", b"other", b"y"]]
    for name in (b"k", b"other"):
        running = [b"EVAL", counting, b"0", *line.encode().replace(b"k", name, 1).split()]
        client = Client()
        client.call(*configure_command({"script_steps_max": 3000}))
        for argv in making:
            client.call(*argv)
        newcomer = restored(client.machine)
        for machine in (client.machine, newcomer):
            [reply] = write_without_undo(machine, context(client.index + 1), [running])
            assert "after 3000 steps" in str(reply)
        assert client.machine.state_hash() == newcomer.state_hash()


def test_libraries_are_loaded_by_rules_of_their_own(client: Client) -> None:
    """A member may load a library again long after FUNCTION LOAD, and must get the same functions."""
    for _ in range(2):
        reply = client.call(b"FUNCTION", b"LOAD", LIBRARY + b" for i = 1, -1 / 0 do end")
        assert "attempt to use a wrong value" in reply.text
        assert client.eval("for i = 1, -math.huge do end return 1") == 1


def test_a_changed_json_object_keeps_the_order_of_its_fields(client: Client) -> None:
    """Redis has another order. Task queues do not mind: they remove a job by the text that the script has returned."""
    script = """
        local job = cjson.decode(ARGV[1])
        job.tries, job.owner = job.tries + 1, 'me'
        redis.call('sadd', 'taken', cjson.encode(job))
        return cjson.encode(job)
    """
    taken = client.eval(script, b'{"z":null,"tries":0,"a":{"y":"x","b":[1]}}')
    assert taken == b'{"z":null,"tries":1,"a":{"y":"x","b":[1]},"owner":"me"}'
    assert client.call(b"SREM", b"taken", taken) == 1
