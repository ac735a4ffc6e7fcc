"""A client's cache never hides its own write: the invalidation leaves together with the reply."""

from types import SimpleNamespace

import pytest

from raftkv.commands.replies import OK, Push
from raftkv.redis.machine import RedisMachine
from raftkv.wire.peer import ChangedKeys, GroupOutcome
from tests.support.bad_members import BAD, fill, hang
from tests.support.moving import SPREAD
from tests.support.redis_server import RespConnection, start_redis_server

pytestmark = pytest.mark.slow

EVERYTHING = Push([b"invalidate", None])
CHANGED = Push([b"invalidate", [b"a"]])
SCRIPT = "EVAL return(redis.call('set',{},6)) {} a"

WRITES = [
    ["SET a 6"],
    ["MSET a 6 b 6"],
    ["RENAME b a"],
    ["MULTI", "SET b 6", "SET a 6", "EXEC"],
    ["MULTI", "PUBLISH c m", "SET a 6", "EXEC"],
    [SCRIPT.format("KEYS[1]", 1)],
    [SCRIPT.format("ARGV[1]", 0)],
]
NO_CHANGES = ["SETNX a 7", "WATCH a", "UNWATCH", "SET other 1", "GET a"]


class WithEffects(RedisMachine):
    """The leader sends all replies to the writes of such a machine."""

    def run_effect(self, effect, effect_id):
        pass


def caching(cluster, at, options=""):
    client = cluster.connect(at=at, resp3=True)
    assert client.pipeline("MSET a 5 b 5", f"CLIENT TRACKING ON {options}", "GET a") == [OK, OK, b"5"]
    return client


def until_reply(cluster, client, lines):
    """Send commands. Return the invalidations that have left when the last reply has."""
    client.post(*(line.encode().split() for line in lines))
    received = []
    for _ in range(1000):
        cluster.now_ms += 1
        cluster.step()
        cluster.turn(client.connection.frontend.settings.node.id)  # a real member's turn precedes its sending
        while not client.is_silent:
            received.append(client.receive())
        messages = [each for each in received if isinstance(each, Push)]
        if len(received) - len(messages) == len(lines):
            return messages
    raise AssertionError(received)


def two_shards(make_cluster):
    """The key `a` is in shard 2, and `b` in shard 1."""
    cluster = make_cluster(voters=3)
    cluster.add_group(2, [4, 5, 6])
    assert cluster.connect().ask(SPREAD) == OK
    return cluster


def leave_behind(cluster, fault, member):
    fault(cluster, member)
    writer = cluster.connect()
    for _ in range(70):
        writer.ask("MSET {a}traffic 1 {b}traffic 1")
    cluster.advance(2000, step_ms=50)


@pytest.mark.parametrize("lines", WRITES)
@pytest.mark.parametrize("fault", [fill, hang])
def test_a_lagging_member_invalidates_only_the_cache_of_the_writer(make_cluster, fault, lines):
    cluster = make_cluster(voters=3)
    writer, reader = caching(cluster, BAD), caching(cluster, BAD)
    writer.drop_replies()
    assert writer.ask("GET a") == b"5"
    leave_behind(cluster, fault, BAD)
    assert until_reply(cluster, writer, lines) == [EVERYTHING]
    assert until_reply(cluster, reader, ["DIRTYGET a"]) == []


@pytest.mark.long
@pytest.mark.parametrize("options", ["", "BCAST"])
def test_a_lagging_member_of_the_second_shard(make_cluster, options):
    cluster = two_shards(make_cluster)
    writer = caching(cluster, 5, options)
    leave_behind(cluster, fill, 5)
    writer.drop_replies()
    assert until_reply(cluster, writer, ["SET a 6"]) == [EVERYTHING]


@pytest.mark.long
@pytest.mark.redis
@pytest.mark.parametrize("kind", ["two shards", "effects"])
def test_a_healthy_member_sends_the_invalidations_of_redis(make_cluster, kind):
    def of_redis(lines):
        with start_redis_server() as port, RespConnection(port, protocol=3) as redis:
            lines = ["MSET a 5 b 5", "CLIENT TRACKING ON", "GET a", *lines, "ECHO end"]
            redis.send(*(line.encode().split() for line in lines))
            return [each for each in iter(redis.receive, b"end") if isinstance(each, Push)]

    is_sharded = kind == "two shards"
    cluster = two_shards(make_cluster) if is_sharded else make_cluster(voters=3, machine=f"{__name__}:WithEffects")
    for lines in (*(WRITES[:-1] if is_sharded else WRITES), NO_CHANGES):
        expected = of_redis(lines)
        assert expected == ([] if lines is NO_CHANGES else [CHANGED])
        for at in cluster.replicas:
            client = caching(cluster, at)
            assert until_reply(cluster, client, lines) == expected, (at, lines)
            cluster.advance(50)
            assert client.is_silent
            client.connection.close("done")


@pytest.mark.long
def test_the_next_command_does_not_delay_an_invalidation_of_another_shard(make_cluster):
    cluster = two_shards(make_cluster)
    client, deliver, kept = caching(cluster, 2), cluster.deliver, []

    def keep(sender, sends):
        kept.extend(each for each in sends if each[0] == 2 and isinstance(each[1], ChangedKeys | GroupOutcome))
        deliver(sender, [each for each in sends if each not in kept])

    cluster.deliver = keep
    client.send([b"SET", b"a", b"6"], b"XREAD BLOCK 0 STREAMS {b}s 0".split())
    cluster.event_loop.call_soon(SimpleNamespace(resume=lambda: deliver(4, kept)))
    cluster.step()
    assert [client.receive(), client.receive()] == [OK, CHANGED]


@pytest.mark.long
def test_a_reply_from_the_next_leader_of_another_shard(make_cluster):
    cluster = two_shards(make_cluster)
    client, deliver, later = caching(cluster, 2), cluster.deliver, []

    def only_the_first_outcome(sender, sends):
        """Leader 4 tells member 2 nothing. The link from leader 5 stalls behind the reply."""
        for peer, message in sends:
            if peer != 2 or sender < 4 or (sender == 5 and not later):
                deliver(sender, [(peer, message)])
                if peer == 2 and isinstance(message, GroupOutcome) and message.replies:
                    later.append(message)

    cluster.deliver = only_the_first_outcome
    client.send([b"SET", b"a", b"6"])
    assert cluster.connect(at=4).ask("RAFT.TRANSFER_LEADER 5") == OK
    assert [client.wait(), client.receive()] == [OK, EVERYTHING]
