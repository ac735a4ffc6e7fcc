"""CLIENT TRACKING covers the keys that a script reads without declaring them."""

import pytest

from raftkv.commands.replies import OK, Error, NullArray, Push
from tests.support import programs
from tests.support.moving import SPREAD
from tests.support.redis_server import RespConnection, start_redis_server
from tests.support.server_programs import server_program

READ = "return{redis.call('GET','hidden'),KEYS[1]}"
FUNCTION = f"#!lua name=l\nredis.register_function('f', function(KEYS) {READ} end)"
HIDDEN = Push([b"invalidate", [b"hidden"]])
EVERYTHING = Push([b"invalidate", None])


@pytest.fixture(params=[1, 2, pytest.param(4, marks=pytest.mark.slow)], ids=["leader", "follower", "other shard"])
def clients(request, make_cluster):
    """A client with a cache, and a writer."""
    cluster = make_cluster(voters=3)
    if request.param == 4:
        cluster.add_group(2, [4])
    reader, writer = cluster.connect(resp3=True, at=request.param), cluster.connect()
    assert [writer.ask("SET hidden 1"), writer.call(b"FUNCTION", b"LOAD", FUNCTION.encode())] == [OK, b"l"]
    assert reader.ask("CLIENT TRACKING on") == OK
    return reader, writer


def pushed(client):
    client._cluster.advance(100, step_ms=20)
    messages = []
    while not client.is_silent:
        messages.append(client.receive())
    return messages


@pytest.mark.parametrize("line", [f"EVAL {READ} 1 k", f"eval_ro {READ} 1 k", "FCALL f 1 k"])
def test_an_undeclared_key_is_invalidated(clients, line):
    reader, writer = clients
    assert (reader.ask(line), pushed(reader)) == ([b"1", b"k"], [HIDDEN]), "it may have changed before it was noted"
    assert (reader.ask(line), pushed(reader)) == ([b"1", b"k"], [])
    assert writer.ask("SET hidden 2") == OK
    assert pushed(reader) == [HIDDEN]


def test_the_scripts_of_a_transaction_are_covered(clients):
    reader, writer = clients
    lines = ["MULTI", "LRANGE l 0 1", f"EVAL {READ} 1 k", "EVAL error('x') 0", "EXEC"]
    empty, result, error = reader.pipeline(*lines)[-1]
    assert (empty, result, type(error), pushed(reader)) == ([], [b"1", b"k"], Error, [HIDDEN])
    assert [reader.ask("WATCH w"), writer.ask("SET w 1")] == [OK, OK]
    assert reader.pipeline(*lines)[-1] in (None, NullArray())


def test_replies_and_messages_are_unchanged(clients):
    reader, writer = clients
    assert writer.ask("SUBSCRIBE c")[0] == b"subscribe"
    script = "redis.call('PUBLISH','c','m');redis.call('SET','written',1);return{{1},redis.call('GET',KEYS[1])}"
    sha = reader.ask(f"SCRIPT LOAD {script}").decode()
    assert reader.pipeline(f"EVALSHA {sha} 1 hidden", "EVAL return{} 0", "EVAL return 0") == [[[1], b"1"], [], None]
    assert reader.ask(f"EVALSHA {'0' * 40} 0").text.startswith("NOSCRIPT")
    assert (pushed(reader), pushed(writer)) == ([], [[b"message", b"c", b"m"]])


def test_the_whole_cache_is_dropped_if_the_keys_cannot_be_told(clients, monkeypatch):
    reader, _ = clients
    assert reader.pipeline("MULTI", "CLIENT GETNAME", f"EVAL {READ} 1 k", "EXEC")[-1] == [None, [b"1", b"k"]]
    assert pushed(reader) == [EVERYTHING]
    monkeypatch.setattr("raftkv.redis.scripting.undeclared_reads.SIZE_BYTES_MAX", 30)
    assert (reader.ask("EVAL return(redis.call('EXISTS','a','b','c')) 0"), pushed(reader)) == (0, [EVERYTHING])


@pytest.mark.parametrize(
    ("options", "before", "messages"),
    [
        ("OPTIN", "PING", []),
        ("OPTIN", "CLIENT CACHING yes", [HIDDEN]),
        ("OPTOUT", "CLIENT CACHING no", []),
        ("BCAST", "PING", []),
        ("NOLOOP", "PING", [HIDDEN]),
    ],
)
def test_the_modes_of_tracking_apply(cluster, options, before, messages):
    reader = cluster.connect(resp3=True)
    reader.ask("ACL SETUSER default -flushall")
    assert reader.pipeline(f"CLIENT TRACKING on {options}", before, f"EVAL {READ} 1 k")[-1] == [None, b"k"]
    assert pushed(reader) == messages


def test_the_script_of_a_refused_transaction_changes_no_other_reply(clients):
    reader, _ = clients
    replies = reader.pipeline("MULTI", f"EVAL {READ} 1 k", "NOSUCH", "EXEC", "WATCH w", "MGET hidden")
    assert replies[-2:] == [OK, [b"1"]]


@pytest.mark.parametrize(
    "call",
    ["'OBJECT','NOSUCH'", "'object'", "'ZUNION','x','k'", "'ZUNION',9,'k'", "'XREAD','a','b','c'", "'Sort_ro','k'"],
)
def test_tracking_changes_no_reply_of_a_call(cluster, call):
    reader, line = cluster.connect(resp3=True), f"EVAL return{{redis.pcall({call})}} 0"
    assert reader.pipeline("CLIENT TRACKING on", line) == [OK, cluster.connect(resp3=True).ask(line)]


def test_a_script_that_is_undone_gets_its_error(make_cluster):
    cluster = make_cluster(voters=3)
    reader = cluster.connect(resp3=True, at=2)
    assert reader.pipeline("CONFIG SET script-steps-max 10000", "CLIENT TRACKING on") == [OK, OK]
    endless = b"redis.call('SET', 'a', 1) while true do redis.call('GET', 'hidden') end"
    assert "the script was ended" in reader.call(b"EVAL", endless, b"0").text
    assert [cluster.keys_at(member, 0) for member in (1, 2, 3)] == [[]] * 3


@pytest.mark.slow
@pytest.mark.parametrize("at", [1, 4])
def test_a_cross_shard_transaction_is_covered(make_cluster, at):
    """{b} is in shard 1, and {a} in shard 2. The last script runs on copies."""
    cluster = make_cluster()
    cluster.add_group(2, [4])
    reader, writer = cluster.connect(resp3=True, at=at), cluster.connect()
    assert [writer.ask(SPREAD), reader.ask("CLIENT TRACKING on")] == [OK, OK]
    script = "redis.call('INCR',KEYS[1]);return(redis.call('EXISTS',KEYS[1]..ARGV[1]))"
    lines = ["MULTI", f"EVAL {script} 1 {{a}} x", f"EVAL {script} 1 {{b}} x", "EVAL return(7) 2 c d", "EXEC"]
    assert reader.pipeline(*lines)[-1] == [0, 0, 7]
    pushed(reader)
    assert writer.ask("MSET {a}x 1 {b}x 1") == OK
    assert sorted(each.items[1] for each in pushed(reader)) == [[b"{a}x"], [b"{b}x"]]


@pytest.mark.long
@pytest.mark.deep
def test_redis_8_sends_the_same_invalidation():
    """Redis 7.0 tracks only the declared keys."""
    program = server_program("redis8", programs.directory().parent)
    with (
        start_redis_server(program=program) as port,
        RespConnection(port, protocol=3) as reader,
        RespConnection(port) as writer,
    ):
        reader.call(b"CLIENT", b"TRACKING", b"on")
        reader.call(b"EVAL", READ.encode(), b"1", b"k")
        writer.call(b"SET", b"hidden", b"2")
        assert reader.receive() == HIDDEN
