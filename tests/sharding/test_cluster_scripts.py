"""The script cache of a sharded cluster, and the messages of its scripts.

Members 1 to 3 are shard 1, members 4 and 5 shard 2, and member 7 is shard 3. They have the keys b, c and a.
"""

from hashlib import sha1

import pytest

from raftkv.commands.replies import NULL_ARRAY, OK
from raftkv.redis.engine import script_store
from raftkv.sharding.routing import Routing
from raftkv.sharding.scripts.entries import KeepScripts
from raftkv.wire.peer import Publications
from tests.support.replies import says

pytestmark = pytest.mark.long


def sha(text: str) -> str:
    return sha1(text.encode()).hexdigest()


COUNT = "return(redis.call('incr',KEYS[1]))"
READ = "return(redis.call('exists',KEYS[1]))"
TELL = "redis.call('publish','news',ARGV[1])return{ARGV[1]}"
EVAL, EVALSHA, EXISTS = f"EVAL {COUNT} 1", f"EVALSHA {sha(COUNT)} 1", f"SCRIPT EXISTS {sha(COUNT)}"


@pytest.fixture
def shards(make_cluster):
    cluster = make_cluster(voters=3)
    cluster.add_group(2, [4, 5])
    cluster.add_group(3, [7])
    moves = ["RAFT.GROUP MOVE 0 2 SLOTS 5000 9999", "RAFT.GROUP MOVE 0 3 SLOTS 10000 16383"]
    assert cluster.connect().pipeline(*moves) == [OK, OK]
    return cluster


def applied(cluster) -> list[int]:
    return [cluster.replicas[leader].applied for leader in (1, 4, 7)]


def logged(cluster, member: int, text: str) -> int:
    entries = cluster.stores[member].read(1, cluster.replicas[member].applied, bytes_max=1 << 30)
    return sum(bytes(entry.data).count(text.encode()) for entry in entries)


def test_evalsha_works_for_any_key_at_any_member(shards) -> None:
    first = shards.connect()
    for at in (1, 2, 5, 7):
        client = shards.connect(at=at)
        assert first.pipeline("FLUSHALL", "SCRIPT FLUSH", EXISTS, f"{EVAL} c") == [OK, OK, [0], 1]
        assert [client.ask(f"{EVALSHA} {key}") for key in "abc"] == [1, 1, 2]
        assert first.ask(f"EVAL_RO {READ} 1 c") == 1
        assert client.pipeline(f"{EXISTS} {sha(READ)} {sha('')}", f"SCRIPT SHOW {sha(READ)}") == [
            [1, 1, 0],
            READ.encode(),
        ]
        assert [client.ask(f"EVALSHA_RO {sha(READ)} 1 {key}") for key in "abc"] == [1, 1, 1]


@pytest.mark.parametrize("is_transaction", [False, True])
def test_the_cache_changes_in_the_order_of_a_clients_commands(shards, is_transaction) -> None:
    client = shards.connect(at=5)
    lines = [f"{EVALSHA} a", f"{EVAL} c", f"{EVALSHA} a", EXISTS, "SCRIPT FLUSH", f"{EVALSHA} c", f"EVAL {READ} 1 a"]
    lines += ["EVAL ( 1 b", f"EVALSHA {sha('(')} 1 a"]
    replies = client.pipeline("MULTI", *lines, "EXEC")[-1] if is_transaction else client.pipeline(*lines)
    assert [at for at, reply in enumerate(replies) if says(reply, "NOSCRIPT")] == [0, 5, 8]
    assert replies[1:5] == [1, 1, [1], OK]
    assert shards.connect(at=7).ask(f"{EXISTS} {sha(READ)}") == [0, 1]


def test_repeated_calls_and_new_scripts_reach_only_their_shard(shards) -> None:
    client = shards.connect(at=5)
    assert client.ask(f"{EVAL} b") == 1
    assert client.pipeline(*[f"{EVALSHA} a"] * 10)[-1] == 10
    first, second, third = applied(shards)
    assert [client.ask(line) for line in (f"{EVALSHA} a", "EVAL return(7) 1 a", "EVAL return(8) 1 a")] == [11, 7, 8]
    assert applied(shards) == [first, second, third + 3]
    assert logged(shards, 7, COUNT) == 1


def test_a_script_that_one_shard_has_evicted_still_runs_there(shards, monkeypatch) -> None:
    monkeypatch.setattr(script_store, "EVALED_MAX", 2)
    client = shards.connect()
    assert client.pipeline(f"{EVAL} a", f"{EVAL} b") == [1, 1]
    for keys, expected in (("ab", [2, 2]), ("aa", [3, 4])):
        assert client.pipeline("EVAL return(7) 1 a", "EVAL return(8) 1 a") == [7, 8]
        assert client.pipeline("MULTI", *(f"{EVALSHA} {key}" for key in keys), "EXEC")[-1] == expected


def test_a_user_needs_no_permission_for_eval(shards) -> None:
    client = shards.connect(at=5)
    assert client.pipeline(f"{EVAL} b", f"EVAL {TELL} 1 b x") == [1, [b"x"]]
    assert client.pipeline("ACL SETUSER app on nopass ~* &* +@all -eval -publish", "AUTH app x") == [OK, OK]
    assert client.pipeline(f"{EVALSHA} a", f"{EVALSHA} c") == [1, 1]
    assert client.pipeline("MULTI", f"{EVALSHA} a", f"{EVALSHA} b", "EXEC")[-1] == [2, 2]
    assert says(client.ask(f"EVALSHA {sha(TELL)} 1 a x"), "can't run this command")


def test_scripts_reach_a_new_shard_and_outlive_their_first_one(shards) -> None:
    client = shards.connect(at=2, db=1)
    assert client.pipeline("SCRIPT FLUSH", "RAFT.GROUP MOVE 1 3", f"{EVAL} n") == [OK, OK, 1]
    shards.add_group(4, [8])
    assert client.ask("RAFT.GROUP MOVE 1 4") == OK
    shards.kill(7)
    client.send(f"{EVALSHA} n".encode().split())
    assert client.wait(ms=100) == 2


def test_a_move_does_not_bring_back_a_flushed_script(shards, monkeypatch) -> None:
    client, operator, held = shards.connect(), shards.connect(), []
    assert client.pipeline(f"{EVAL} b", f"SCRIPT LOAD {READ}")[0] == 1
    submit = Routing.submit_change

    def hold_scripts(*given) -> None:
        held.append(given) if isinstance(given[2], KeepScripts) else submit(*given)

    monkeypatch.setattr(Routing, "submit_change", hold_scripts)
    operator.send(b"RAFT.GROUP MOVE 1 2".split())
    shards.advance(200)
    assert client.ask("SCRIPT FLUSH") == OK
    submit(*held.pop())
    assert operator.wait() == OK
    assert client.ask(f"{EXISTS} {sha(READ)}") == [0, 0]


def test_while_a_shard_is_down(shards) -> None:
    client = shards.connect(at=2)
    assert client.ask(f"EVAL {READ} 1 a") == 0
    shards.kill(7)
    began_ms = shards.now_ms
    assert client.pipeline("MULTI", f"{EVAL} c", f"{EVALSHA} b", "EXEC")[-1] == [1, 1]
    assert client.ask(EXISTS) == [1]
    assert shards.now_ms - began_ms < 100
    unreachable = f"EVALSHA {sha(READ)} 1 b"
    assert says(client.ask(unreachable), "NOSCRIPT")
    assert says(client.pipeline("MULTI", "INCR b", unreachable, "EXEC")[-1], "CLUSTERDOWN")
    assert client.pipeline("GET b", "SCRIPT FLUSH") == [b"1", OK]
    shards.revive(7)
    assert says(client.ask(unreachable), "NOSCRIPT")


def test_a_snapshot_has_the_generation() -> None:
    store, restored = script_store.ScriptStore(), script_store.ScriptStore()
    assert not list(store.stored())
    store.use_generation(3)
    restored.restore(*store.stored())
    assert restored.generation == 3


@pytest.mark.parametrize("resp3", [False, True])
def test_one_clients_messages_keep_their_order(shards, monkeypatch, resp3) -> None:
    subscribers = [shards.connect(at=at) for at in (1, 2, 4, 5, 7)]
    for subscriber in subscribers:
        subscriber.ask("SUBSCRIBE news")
    client, deliver, delayed = shards.connect(resp3, at=2), shards.deliver, []
    library = "#!lua name=news\nredis.register_function('tell', function(KEYS, ARGV) " + TELL + " end)"
    client.send([b"FUNCTION", b"LOAD", library.encode()])
    assert client.wait() == b"news"

    def with_slow_member_4(sender, sends) -> None:
        for each in sends:
            delayed.append(each) if sender == 4 and isinstance(each[1], Publications) else deliver(sender, [each])

    monkeypatch.setattr(shards, "deliver", with_slow_member_4)
    tell = f"EVALSHA {sha(TELL)} 1"
    assert client.pipeline(f"EVAL {TELL} 1 c 0", f"{tell} a 1", "PUBLISH news 2") == [[b"0"], [b"1"], 5]
    assert client.pipeline("WATCH c", "INCR c", "MULTI", f"{tell} c x", "EXEC")[-1] in (NULL_ARRAY, None)
    transaction = ["MULTI", f"{tell} b 3", "FCALL tell 1 c 4", f"{tell} b 5", "EXEC"]
    assert client.pipeline(*transaction)[-1] == [[b"3"], [b"4"], [b"5"]]
    assert says(client.ask("EVAL redis.call(ARGV[1],'news',6)error('late') 1 c PUBLISH"), "late")
    assert client.ask(f"{tell} a 7") == [b"7"]
    deliver(4, delayed)
    for subscriber in subscribers:
        assert [int(subscriber.wait()[2]) for _ in range(8)] == list(range(8))
        assert subscriber.is_silent
