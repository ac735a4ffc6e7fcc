"""Scripts have their allowance wherever they run. The client and {b} are in shard 1, and {a} is in shard 2."""

import pytest

from raftkv.commands.replies import OK
from raftkv.redis.copies import scratch
from tests.redis_machine.backlogs import BASE, COUNT, use_small_base
from tests.support.moving import SPREAD
from tests.support.replies import says

pytestmark = pytest.mark.long

MOVE_ALL = b"while redis.call('RPOPLPUSH', KEYS[1], KEYS[2]) do for _ = 1, 50 do end end return 1"
MOVE_ONE = b"for _ = 1, 1000 do end return redis.call('RPOPLPUSH', KEYS[1], KEYS[2]) and 1"
ENDLESS = b"redis.call('RPUSH', KEYS[2], 1) while true do end"
PLACES = pytest.mark.parametrize("target", [b"{a}to", b"{b}to"], ids=["other shard", "on copies"])


@pytest.fixture
def cluster(make_cluster, monkeypatch):
    use_small_base(monkeypatch)
    monkeypatch.setattr(scratch, "TRANSACTION_COST_MAX", BASE // 2)
    cluster = make_cluster()
    cluster.add_group(2, [4])
    assert cluster.connect().ask(SPREAD) == OK
    return cluster


def execute(client, *commands):
    client.post([b"MULTI"], *commands, [b"EXEC"])
    return [client.wait() for _ in range(len(commands) + 2)][-1]


@PLACES
def test_a_backlog_is_moved(cluster, target):
    client = cluster.connect(at=1)
    client.ask("RPUSH a" + " job" * COUNT)
    client.post([b"EVAL", MOVE_ALL, b"2", b"a", target])
    assert client.wait() == 1
    assert execute(client, [b"EVAL", MOVE_ALL, b"2", target, b"a"], [b"INCR", b"b"], [b"LLEN", b"a"]) == [1, 1, COUNT]


@PLACES
def test_a_cross_shard_transaction_of_many_scripts_finishes(cluster, target):
    client = cluster.connect(at=1)
    client.ask("RPUSH a" + " job" * 100)
    assert execute(client, [b"INCR", b"b"], *[[b"EVAL", MOVE_ONE, b"2", b"a", target]] * 100) == [1] * 101


@PLACES
def test_an_endless_script_is_refused_without_an_undo(cluster, target):
    client = cluster.connect(at=1)
    assert says(execute(client, [b"INCR", b"b"], [b"EVAL", ENDLESS, b"2", b"a", target]), f"after {BASE} steps")
    assert client.ask("DBSIZE") == sum(replica.meter.partial_writes for replica in cluster.replicas.values()) == 0


def call_together(cluster, script, line, clients):
    """Return the replies, and how many entries and read rounds shard 2 has needed for them."""
    sha, node = cluster.connect().call(b"SCRIPT", b"LOAD", script), cluster.replicas[4].node
    command = (line % sha).split()
    cluster.connect().call(*command)
    before = node.log.last_index + node.round
    callers = [cluster.connect() for _ in range(clients)]
    for each in callers:
        each.post(command)
    return [each.wait() for each in callers], node.log.last_index + node.round - before


@pytest.mark.parametrize(
    ("call", "line"),
    [(b"INCR", b"EVALSHA %s 2 a b"), (b"INCR", b"EVALSHA %s 1 a"), (b"EXISTS", b"EVALSHA_RO %s 2 a b")],
    ids=["write on copies", "other shard", "read on copies"],
)
def test_a_script_that_never_runs_in_the_shard_of_its_clients_is_batched(cluster, call, line):
    replies, commits = call_together(cluster, b"return redis.call('%s', KEYS[1])" % call, line, clients=32)
    assert all(isinstance(reply, int) for reply in replies)
    assert commits <= 8


def test_long_scripts_on_copies_get_a_round_each_and_run_once(cluster, monkeypatch):
    monkeypatch.setattr("raftkv.sharding.transactions.executor.ENTRY_COST_MAX", 500)
    script = b"for _ = 1, 1000 do end return redis.call('INCR', KEYS[1])"
    replies, commits = call_together(cluster, script, b"EVALSHA %s 2 a b", clients=16)
    assert sorted(replies) == list(range(2, 18))
    assert 16 <= commits <= 4 * 16
