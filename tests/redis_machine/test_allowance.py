"""Scripts finish if their work is proportional to their input and data. Endless ones end, whatever they try to earn.

The base is a hundredth of the real one here. `tests/integration/test_long_scripts.py` has the real one.
"""

import json
import re

import pytest

from raftkv.commands.replies import OK, Error
from raftkv.lua.values import ELEMENT_STEPS
from raftkv.machine.internal_commands import configure_command, exec_command
from raftkv.redis.engine.versions import ALLOWANCE_SINCE
from tests.redis_machine.backlogs import ADD_JOB, BASE, COUNT, DRAIN, HOARDING, JOB, use_small_base
from tests.redis_machine.casework import MachineClient
from tests.redis_machine.test_newer_scripts import in_version
from tests.redis_machine.test_scripts_agree import restored

IDS = [b"%d" % number for number in range(COUNT)]
PAIRS = [part for each in IDS for part in (each, each)]
WORK = "for _ = 1, 60 do end"
DOCUMENT = json.dumps([{"id": number} for number in range(500)]).encode()
DATA = {
    "nothing": [],
    "list": [[b"RPUSH", b"k", *IDS]],
    "set": [[b"SADD", b"k", *IDS]],
    "hash": [[b"HSET", b"k", *PAIRS]],
    "zset": [[b"ZADD", b"k", *PAIRS]],
    "stream": [[b"XADD", b"k", b"*", *PAIRS[:40]]] * COUNT,
    "keys": [[b"MSET", *PAIRS]],
    "jobs": [[b"RPUSH", b"k", *IDS], *([b"HSET", b"k:" + each, b"data", JOB] for each in IDS)],
    "documents": [[b"RPUSH", b"k", *[DOCUMENT] * 30]],
    "string": [[b"SET", b"k", b"[%b]" % b",".join([DOCUMENT] * 30)]],
}


def each_of(command: str, body: str = WORK) -> str:
    return f"for _, x in ipairs(call({command})) do {body} end"


LINEAR = {
    "drain": ("jobs", DRAIN),
    "pop one by one": ("list", f"while call('LPOP', 'k') do {WORK} end"),
    "pop all": ("list", each_of("'LPOP', 'k', 1e6")),
    "draw all": ("set", each_of("'SPOP', 'k', 1e6")),
    "peek and trim": ("list", f"while call('LINDEX', 'k', 0) do call('LTRIM', 'k', 1, -1) {WORK} end"),
    "move": ("list", f"while call('RPOPLPUSH', 'k', 'to') do {WORK} end"),
    "rename first": ("list", "for _ = 1, 2000 do end call('RENAME', 'k', 'to') " + each_of("'LRANGE', 'to', 0, -1")),
    "store first": ("zset", "call('ZUNIONSTORE', 'to', 1, 'k') " + each_of("'ZRANGE', 'to', 0, -1")),
    "pages": ("zset", f"for at = 0, {COUNT}, 10 do " + each_of("'ZRANGE', 'k', at, at + 9") + " end"),
    "fields": ("hash", f"for i = 1, {COUNT} do call('HGET', 'k', i) {WORK} end"),
    "RESP3": ("hash", f"redis.setresp(3) for _ in pairs(call('HGETALL', 'k').map) do {WORK} end"),
    "entries": ("stream", "return call('XRANGE', 'k', '-', '+')"),
    "KEYS": ("keys", each_of("'KEYS', '*'")),
    "SCAN": ("keys", f"local r = {{0}} repeat r = call('SCAN', r[1]) for _ = 1, #r[2] do {WORK} end until r[1] == '0'"),
    "decode each": ("documents", "local t = {} " + each_of("'LRANGE', 'k', 0, -1", "t[#t + 1] = cjson.decode(x)")),
    "decode each pop": ("documents", "for _ = 1, 30 do cjson.decode(call('LPOP', 'k')) end"),
    "decode a string": ("string", "call('SET', 'k', cjson.encode(cjson.decode(call('GET', 'k'))))"),
    "temporary strings": ("list", each_of("'LRANGE', 'k', 0, -1", "for _ = 1, 80 do local s = 'a:prefix:' .. x end")),
}

WITHOUT_EARNINGS = {
    "count": ("list", "call('LLEN', 'k')"),
    "poll": ("list", "call('LINDEX', 'k', 0)"),
    "delete": ("list", "call('DEL', 'k') call('RPUSH', 'k', 1, 2) call('LRANGE', 'k', 0, -1)"),
    "flush": ("keys", "call('FLUSHALL')"),
    "push and pop": ("nothing", "call('RPUSH', 'k', i) call('LPOP', 'k')"),
    "new keys": ("nothing", "call('SET', i, ('x'):rep(500)) call('GET', i)"),
    "list new keys": ("nothing", "call('SET', i, 1) call('RANDOMKEY')"),
    "rename": ("nothing", "call('SET', 'k', 1) call('RENAME', 'k', i) call('GET', i)"),
    "move": ("nothing", "call('SELECT', 0) call('SET', i, 1) call('MOVE', i, 1) call('SELECT', 1) call('GET', i)"),
    "copy": ("list", "call('SET', 'a', 1) call('COPY', 'a', i, 'DB', 1) call('SELECT', 1) call('GET', i)"),
    "swap": ("nothing", "call('SELECT', 0) call('SET', i, 1) call('SWAPDB', 0, 1) call('SELECT', 1) call('GET', i)"),
    "copy a set": ("set", "call('SUNIONSTORE', 'to', 'k')"),
}
EARNING_ONCE = {
    "rotate": "call('RPOPLPUSH', 'k', 'k')",
    "reread": "call('LRANGE', 'k', 0, -1 - i % 2)",
    "read copies": "call('COPY', 'k', i) call('LPOP', i, 1e6)",
    "read what it wrote": "call('LSET', 'k', 0, ('x'):rep(1e4)) call('LINDEX', 'k', 0)",
}


@pytest.fixture(autouse=True)
def small_base(monkeypatch) -> None:
    use_small_base(monkeypatch)


def holding(data: str) -> MachineClient:
    client = MachineClient()
    client.call(*exec_command(DATA[data], {}, []))
    return client


def script(text: str, *arguments: bytes) -> list[bytes]:
    return [b"EVAL", f"local call = redis.call {text}".encode(), b"1", b"k", *arguments]


def endless(body: str = "") -> list[bytes]:
    """A fault in the limits must not hang the test."""
    return script(f"for i = 1, {20 * BASE} do {body} end")


def steps_in(error: Error) -> int:
    return int(re.findall(r"ended after (\d+) steps", error.text)[0])


@pytest.mark.long
@pytest.mark.parametrize("name", LINEAR)
def test_linear_work_finishes(name: str) -> None:
    """A member that has begun with a snapshot holds its values in another form, and counts the same."""
    data, text = LINEAR[name]
    client, counts = holding(data), set()
    for each in (MachineClient(restored(client.machine)), client):
        assert not isinstance(each.call(*script(text)), Error)
        runtime = each.machine.keyspace.host.runner.runtime
        assert runtime.steps_used() > BASE
        counts.add((runtime.steps_used(), runtime.steps_max, runtime.bytes_left))
    assert len(counts) == 1


def test_arguments_earn() -> None:
    assert MachineClient().call(*script(f"for _ in ipairs(ARGV) do {WORK} end return #ARGV", *IDS)) == COUNT
    text = DATA["string"][0][2]
    assert MachineClient().call(*script("return #cjson.decode(ARGV[1])", text)) == 30


def test_the_work_of_a_command_is_free_once_for_each_key() -> None:
    client = MachineClient()
    for key in (b"a", b"b"):
        client.call(b"SADD", key, *(b"%d" % number for number in range(BASE)))
    text = "for _, key in ipairs({'a', 'b'}) do call('SUNIONSTORE', 'to', key) end for _ = 1, 4e4 do end return 1"
    assert client.call(*script(text)) == 1


def test_a_result_is_converted_unless_it_repeats_tables() -> None:
    built = f"local t = {{}} for i = 1, {BASE - 100} do t[i] = i end return t"
    assert len(MachineClient().call(*script(built))) == BASE - 100
    doubled = "local t = call('LRANGE', 'k', 0, -1) for _ = 1, 60 do t = {t, t} end return t"
    assert steps_in(holding("list").call(*script(doubled))) < 2 * BASE


@pytest.mark.long
@pytest.mark.parametrize("name", WITHOUT_EARNINGS)
def test_an_endless_script_gets_only_the_base(name: str) -> None:
    data, body = WITHOUT_EARNINGS[name]
    assert steps_in(holding(data).call(*endless(body))) == BASE


@pytest.mark.long
@pytest.mark.parametrize("name", EARNING_ONCE)
def test_stored_data_earns_once(name: str) -> None:
    client = holding("list")
    assert "was ended" in client.call(*endless(EARNING_ONCE[name])).text
    assert BASE < client.machine.keyspace.host.runner.runtime.steps_max < BASE + 4 * ELEMENT_STEPS * COUNT


@pytest.mark.long
@pytest.mark.parametrize("name", HOARDING)
def test_earned_steps_buy_little_memory(name: str) -> None:
    text = f"local t, s = call('LRANGE', 'k', 0, -1), 'x' for i = 1, 1e7 do {HOARDING[name]} end"
    assert "bytes of strings and tables" in holding("list").call(*script(text)).text


def test_a_transaction_has_one_allowance() -> None:
    jobs = [script(ADD_JOB, each, JOB) for each in IDS[:500]]
    client = MachineClient()
    assert steps_in(client.call(*exec_command([*jobs, endless(), jobs[0]], {}, []))) == BASE
    assert client.call(*exec_command([*jobs, [b"LLEN", b"k"]], {}, [])) == [*range(1, 501), 500]


def test_the_scripts_of_a_transaction_share_their_memory() -> None:
    writes = [script("for _ = 1, 1000 do end return call('SET', ARGV[1], ('x'):rep(1e5))", each) for each in IDS[:200]]
    assert MachineClient().call(*exec_command(writes[:1], {}, [])) == [OK]
    assert "bytes of strings and tables" in MachineClient().call(*exec_command(writes, {}, [])).text


def test_fixed_limits_earn_nothing() -> None:
    client, walk = holding("list"), script(each_of("'LRANGE', 'k', 0, -1"))
    assert steps_in(in_version(client, ALLOWANCE_SINCE - 1, *walk)) == BASE
    assert steps_in(client.call(b"EVAL_RO", *walk[1:])) == BASE
    client.call(*configure_command({"script_steps_max": BASE}))
    automatic = configure_command({"script_steps_max": 0})
    assert isinstance(in_version(client, ALLOWANCE_SINCE - 1, *automatic), Error)
    assert "CONFIG SET script-steps-max 0" in client.call(*walk).text
    assert client.call(*automatic) == OK
    assert client.call(*walk) is None
