"""JSON with the other features of a cluster, and the default extensions. The keys b and c are in shard 1, a in 2."""

import pytest
import redis
from msgspec.structs import replace

from raftkv.commands.command import command_table
from raftkv.commands.replies import OK, ByProtocol
from raftkv.errors import WrongMachine
from raftkv.redis.extensions.defaults import default_extensions
from raftkv.redis.machine import RedisMachine
from raftkv.replica.system.stored_replies import pack, unpack
from raftkv.testing import EmbeddedCluster, Harness
from tests.support.extensions import STOCK, restart_with
from tests.support.moving import SPREAD


@pytest.fixture
def sharded(make_cluster):
    cluster = make_cluster()
    cluster.add_group(2, [2])
    assert cluster.connect().ask(SPREAD) == OK
    return cluster


def test_writes_keep_the_ttl_and_only_changes_notify(make_cluster):
    cluster = make_cluster()
    client, listener = cluster.connect(), cluster.connect()
    client.pipeline("JSON.SET k $ {}", "PEXPIRE k 500", "CONFIG SET notify-keyspace-events KA")
    listener.ask("SUBSCRIBE __keyspace@0__:k")
    client.pipeline("JSON.SET k $ [1]", "JSON.TOGGLE k $[0]", "JSON.DEL k $.x", "JSON.DEL k $[0]")
    cluster.advance(700, 50)
    assert [listener.receive()[2] for _ in range(3)] == [b"json.set", b"json.del", b"expired"]
    assert client.pipeline("JSON.SET k $ 1 NX", "TTL k") == [OK, -1]


def test_only_keys_need_permissions(make_cluster):
    client = make_cluster().connect()
    assert client.pipeline("ACL SETUSER ann on nopass ~a* +@json", "AUTH ann any") == [OK, OK]
    assert client.pipeline("JSON.MSET a1 $ 1 a2 $ 2", "JSON.MGET a1 a2 .") == [OK, [b"1", b"2"]]
    for line in ("JSON.MSET a1 $ 1 b $ 2", "JSON.MGET a1 b .", "JSON.DEBUG MEMORY b"):
        assert client.ask("JSON.DEBUG MEMORY a1") == 1
        assert client.ask(line).text.startswith("NOPERM")


@pytest.mark.parametrize("member", [1, 2])
def test_commands_across_shards_are_atomic(sharded, member):
    client = sharded.connect(at=member, resp3=member == 2)
    assert client.pipeline("JSON.MSET a $ [1] b $ [2]", "JSON.MGET b a c a [0]") == [OK, [b"2", b"1", None, b"1"]]
    assert [[*each.machine.keyspace.databases[0].values] for each in sharded.replicas.values()] == [[b"b"], [b"a"]]
    assert "out of range" in client.ask("JSON.MSET a $[0] 5 b $[1] 5").text
    assert "invalid JSON path" in client.ask("JSON.MGET a b $[").text
    replies = client.pipeline("MULTI", "JSON.NUMINCRBY a [0] 2", "JSON.MSET a [0] 4 c $ 0", "JSON.MGET a b .", "EXEC")
    assert replies[-1] == [[3] if member == 2 else b"3", OK, [b"[4]", b"[2]"]]


def test_mset_across_shards_keeps_ttls_and_notifies(sharded):
    client, listener = sharded.connect(), sharded.connect(at=2)
    client.pipeline("JSON.SET a $ 0", "EXPIRE a 100", "CONFIG SET notify-keyspace-events Ed")
    listener.ask("SUBSCRIBE __keyevent@0__:json.mset")
    sharded.advance(300, 50)
    assert client.ask("JSON.MSET a $ 1 b $ 2") == OK
    sharded.advance(100)
    assert client.ask("TTL a") > 90
    assert {listener.receive()[2] for _ in "ab"} == {b"a", b"b"}


def test_limits_are_shared_by_shards_and_kept_in_snapshots(sharded):
    client = sharded.connect(at=2, resp3=True)
    assert client.ask("CONFIG GET json-*") == {b"json-bytes-max": b"16777216", b"json-values-max": b"500000"}
    assert "between 1 and 2000000" in client.ask("CONFIG SET json-values-max 2000001").text
    assert client.pipeline("JSON.SET a $ [1,2,3,4]", "CONFIG SET json-values-max 3") == [OK, OK]
    sharded.advance(300, 50)
    for line in ("JSON.SET a $ [1,2,3]", "JSON.SET b $ [1,2,3]", "JSON.MSET a $ 1 b $ [1,2,3]"):
        assert "at most 3 values" in client.ask(line).text
    assert client.pipeline("JSON.ARRPOP a", "JSON.GET a") == [b"4", b"[1,2,3]"]
    restored = RedisMachine()
    restored.restore(sharded.replicas[2].machine.snapshot())
    assert restored.settings()["json-values-max"] == 3


def test_a_session_stores_both_shapes_of_a_reply():
    reply = ByProtocol(b"[2.0,null]", [2.0, None])
    assert unpack(pack(reply)) == reply


def test_own_extensions_add_to_the_defaults(make_cluster):
    client = make_cluster(extension=STOCK).connect(resp3=True)
    modules = {each[b"name"]: each[b"ver"] for each in client.ask("MODULE LIST")}
    assert (modules[b"ReJSON"], modules[b"stock"], len(modules)) == (20819, 1, len(default_extensions()) + 1)
    assert b"json.get" in client.ask("COMMAND LIST FILTERBY MODULE ReJSON")


def test_the_defaults_become_active_with_the_last_member_and_stay(make_cluster):
    cluster = make_cluster(voters=3, redis_default_extensions="no")
    assert cluster.connect().pipeline("MODULE LIST", "COMMAND INFO json.set", "CONFIG GET json-*") == [[], [None], []]
    cluster._flags["redis-default-extensions"] = "yes"
    restart_with(cluster, "", 1, 2)
    assert "member 3 has not reported it" in cluster.connect(at=1).ask("JSON.SET k $ 1").text
    restart_with(cluster, "", 3)
    assert cluster.connect(at=1).ask("JSON.SET k $ 1") == OK
    cluster._flags["redis-default-extensions"] = "no"
    with pytest.raises(WrongMachine, match="default_extensions"):
        restart_with(cluster, "", 3)


def test_a_subclass_keeps_its_own_json_command():
    class OwnJson(RedisMachine):
        commands = RedisMachine.commands | command_table([replace(RedisMachine.commands[b"mget"], name="json.set")])

        def handle_read(self, context, commands):
            return [b"own"]

    assert Harness(OwnJson).call("JSON.SET", "k") == b"own"


@pytest.mark.long
@pytest.mark.processes
def test_redis_py_right_after_the_start():
    with EmbeddedCluster(size=3) as cluster:
        for address, protocol in zip(cluster.addresses, (2, 3, 2), strict=True):
            with redis.Redis.from_url(f"redis://{address}", protocol=protocol, decode_responses=True) as client:
                use_every_command(client.json(), protocol)


def use_every_command(json, protocol):
    assert json.set("k", "$", {"n": 1, "s": "é", "t": True, "l": []})
    assert json.mset([("k", "$.n", 2), ("other", ".", {"n": None})])
    assert json.merge("k", "$", {"o": {"a": 1}})
    assert json.mget(["k", "other", "none"], "$.n") == [[2], [None], None]
    assert json.numincrby("k", "$.n", 0.5) == [2.5]
    assert json.type("k", ".n") == ("number" if protocol == 2 else ["number"])
    assert (json.toggle("k", ".t"), json.toggle("k", "$.t")) == (False, [1])
    assert (json.strappend("k", "x", "$.s"), json.strlen("k", ".s")) == ([3], 3)
    assert (json.arrappend("k", "$.l", 1, "b"), json.arrinsert("k", ".l", 0, {})) == ([2], 3)
    assert (json.arrindex("k", ".l", "b"), json.arrpop("k", ".l")) == (2, "b")
    assert (json.arrtrim("k", "$.l", 1, 1), json.arrlen("k", "$.l")) == ([1], [1])
    assert (json.objkeys("k", ".o"), json.objlen("k"), json.clear("k", "$.o")) == (["a"], 5, 1)
    assert (json.delete("k", "$.t"), json.forget("other")) == (1, 1)
    assert json.pipeline().get("k").get("none").execute() == [{"n": 2.5, "s": "éx", "l": [1], "o": {}}, None]


@pytest.mark.parametrize("key", ["a", "b"])
def test_debug_memory_tells_sizes_in_any_shard(sharded, key):
    client = sharded.connect()
    lines = [f"JSON.DEBUG MEMORY {key} {path}" for path in ("", "$.*", "space", "$.none")]
    assert [client.ask(line) for line in lines] == [0, [], 0, []]
    client.ask(f'JSON.SET {key} $ {{"space":[1,2],"n":7}}')
    assert [client.ask(line) for line in lines] == [21, [5, 1], 5, []]
    assert "does not exist" in client.ask(f"JSON.DEBUG MEMORY {key} .none").text
    assert "JSON.DEBUG HELP" in client.ask("JSON.DEBUG MEMORY").text
