"""Above maxmemory, a script fails only if its first write needs memory."""

import pytest

from raftkv.commands.replies import OK, Error
from raftkv.redis.machine import RedisMachine
from raftkv.redis.scripting.host import sha_of
from raftkv.replica.state import commands_of
from raftkv.sharding.transactions.entries import Commit
from tests.integration.cluster import Client, ReplyError
from tests.sharding.test_across_groups import Gate
from tests.support.redis_server import start_redis_server
from tests.support.replies import says

pytestmark = pytest.mark.long

DRAIN = "ARGV[1]=redis.call('LPOP',KEYS[1]);redis.call('SET',KEYS[1]..'last',ARGV[1]);return(ARGV[1])"
ADD = "return(redis.call('RPUSH',KEYS[1],'x'))"
LIBRARY = """#!lua name=queue
local function add() return redis.call('RPUSH', 'q', 'x') end
redis.register_function('pop', function() return redis.call('LPOP', 'q') end)
redis.register_function{function_name='add', callback=add, flags={'allow-oom'}}
"""
SCRIPTS = [
    DRAIN,
    ADD,
    "-- take the lock out of redis\nreturn redis.call('DEL', 'lock')",
    "return redis.call('L' .. 'POP', 'q')",
    "return redis.call('S' .. 'eT', 'a', 1)",
    "if false then redis.call('SET', 'a', 1) end return 7",
    "redis.call('DEL', 'missing') return redis.call('INCR', 'n')",
    "redis.call('GET', 'n') return redis.call('INCR', 'n')",
    "redis.call('PUBLISH', 'c', 'm') return redis.call('INCR', 'n')",
    "redis.pcall('INCR', 'n') return redis.pcall('INCR', 'n').err",
    "redis.pcall('DEL') return redis.call('INCR', 'n')",
    "redis.pcall('LPOP', 'n') return redis.call('INCR', 'n')",
    "return redis.call('XGROUP', 'CREATE', 's', 'g', '$', 'MKSTREAM')",
    "redis.pcall('XGROUP', 'DESTROY', 's', 'g') return redis.call('INCR', 'n')",
    "#!lua\nreturn redis.call('LPOP', 'q')",
    "#!lua flags=allow-oom\nreturn redis.call('INCR', 'n')",
    "#!lua flags=no-writes\nreturn redis.call('GET', 'n')",
]


def assert_members_and_replay_agree(cluster) -> None:
    cluster.advance(200)
    replicas = [*cluster.replicas.values(), cluster.replayed(1)]
    assert len({replica.machine.state_hash() for replica in replicas}) == 1


def with_full_leader(make_cluster):
    cluster = make_cluster(voters=3, at=2)
    client = cluster.connect()
    assert client.ask("RPUSH {q} 1 2 3") == 3
    cluster.replicas[1].admission.memory_is_full = True
    return cluster, client


@pytest.mark.redis
def test_replies_are_those_of_redis(make_cluster) -> None:
    cluster = make_cluster(voters=3)
    ours = cluster.connect()
    setup = ["RPUSH q 1 2 3", "SET lock 1", "CONFIG SET maxmemory 1"]
    others = ["FCALL pop 0", "FCALL add 0", "XGROUP CREATE s g $ MKSTREAM", "DBSIZE", "LRANGE q 0 -1"]
    with start_redis_server() as port, Client(port) as theirs:
        for words in [["FUNCTION", "LOAD", LIBRARY], *map(str.split, setup)]:
            theirs(*words)
            ours.call(*map(str.encode, words))
        for words in [*(["EVAL", script, "1", "q"] for script in SCRIPTS), *map(str.split, others)]:
            try:
                expected = theirs(*words)
            except ReplyError as error:
                expected = Error(str(error))
            assert ours.call(*map(str.encode, words)) == expected, words
    assert_members_and_replay_agree(cluster)


def test_each_script_of_a_transaction_is_judged_alone(make_cluster) -> None:
    cluster, client = with_full_leader(make_cluster)
    drained, added = client.pipeline("MULTI", f"EVAL {DRAIN} 1 {{q}}", f"EVAL {ADD} 1 {{q}}", "EXEC")[-1]
    assert drained == b"1"
    assert says(added, "OOM")
    assert_members_and_replay_agree(cluster)


def test_a_repeat_in_a_session_gets_the_first_reply(make_cluster) -> None:
    cluster, client = with_full_leader(make_cluster)
    session = client.ask("RAFT.SESSION OPEN")
    lines = [f"RAFT.ONCE {session} 1 EVAL {DRAIN} 1 {{q}}", f"RAFT.ONCE {session} 2 EVAL {ADD} 1 {{q}}"]
    drained, added = client.pipeline(*lines)
    assert drained == b"1"
    assert says(added, "OOM")
    cluster.replicas[1].admission.memory_is_full = False
    assert client.pipeline(*lines, f"EVAL {ADD} 1 {{q}}") == [drained, added, 3]
    assert_members_and_replay_agree(cluster)


@pytest.mark.parametrize("shebang", [b"", b"#!lua\n"])
def test_a_script_that_is_loaded_in_the_same_entry_cannot_add_data(make_cluster, shebang) -> None:
    _, client = with_full_leader(make_cluster)
    script = shebang + ADD.encode()
    client.send([b"SCRIPT", b"LOAD", script], [b"EVALSHA", sha_of(script), b"1", b"{q}"])
    assert client.receive() == sha_of(script)
    assert says(client.receive(), "OOM")


def test_the_text_decides_until_all_members_are_upgraded(make_cluster, monkeypatch) -> None:
    monkeypatch.setattr(RedisMachine, "version", 12)
    cluster, client = with_full_leader(make_cluster)
    assert says(client.ask(f"EVAL {DRAIN} 1 {{q}}"), "OOM")
    assert client.ask("EVAL return(redis.call('LPOP',KEYS[1])) 1 {q}") == b"1"
    last = cluster.replicas[1].applied
    [entry] = cluster.stores[1].read(last, last, bytes_max=1 << 20)
    assert not commands_of(entry).memory_is_full


@pytest.fixture
def sharded(make_cluster):
    """The queue {a} is in group 2, and the key b in group 1."""
    cluster = make_cluster(voters=3)
    cluster.add_group(2, [4])
    assert cluster.connect().ask("RAFT.GROUP MOVE 0 2 SLOTS 10000 16383") == OK
    assert cluster.connect().ask("RPUSH {a} 1 2 3") == 3
    return cluster


def test_a_cross_shard_pipeline_drains_a_full_shard(sharded) -> None:
    sharded.replicas[4].admission.memory_is_full = True
    replies = sharded.connect(at=2).pipeline(*[f"EVAL {DRAIN} 1 {{a}}", "INCR b"] * 3, f"EVAL {ADD} 1 {{a}}")
    assert replies[:-1] == [b"1", 1, b"2", 2, b"3", 3]
    assert says(replies[-1], "OOM")


def test_a_full_shard_refuses_a_whole_cross_shard_transaction(sharded) -> None:
    sharded.replicas[4].admission.memory_is_full = True
    replies = sharded.connect(at=2).pipeline("MULTI", "INCR b", f"EVAL {ADD} 1 {{a}}", "EXEC", "GET b")
    assert "OOM" in replies[-2].text
    assert replies[-1] is None


def test_a_prepared_script_runs_although_its_shard_has_become_full(sharded, monkeypatch) -> None:
    client, gate = sharded.connect(at=2), Gate(sharded, monkeypatch)
    gate.run_until(Commit, client, "MULTI", f"EVAL {ADD} 1 b", f"EVAL {ADD} 1 {{a}}", "EXEC")
    monkeypatch.setattr(sharded.frontend.memory, "look", lambda *_: False)
    sharded.frontend.memory.excess_bytes = 1
    sharded.replicas[1].admission.memory_is_full = True
    gate.open()
    assert [client.wait() for _ in range(4)][-1] == [1, 4]
