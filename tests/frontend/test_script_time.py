"""No two scripts that write a key get the same TIME. The clock of this cluster mostly stands still."""

from random import Random

import pytest

from raftkv.commands.replies import OK
from tests.support.moving import SPREAD
from tests.support.timed_scripts import KEYS, LIBRARY, LIMIT, LIMITER, NOTE, random_request

CALLS = pytest.mark.parametrize("call", [(b"EVAL", LIMITER), (b"FCALL", b"limit")], ids=["script", "function"])


@pytest.fixture
def cluster(make_cluster):
    cluster = make_cluster(voters=3)
    assert cluster.connect().call(b"FUNCTION", b"LOAD", LIBRARY) == b"timed"
    return cluster


@pytest.fixture
def sharded(cluster):
    cluster.add_group(2, [4, 5, 6])
    assert cluster.connect().ask(SPREAD) == OK
    cluster.advance(100)
    return cluster


def send_at_once(cluster, requests):
    """`requests`: (member, commands) for each client. Return all replies."""
    clients = [(cluster.connect(at=member), commands) for member, commands in requests]
    for client, commands in clients:
        client.post(*commands)
    cluster.run()
    return [client.wait() for client, commands in clients for _ in commands]


@CALLS
@pytest.mark.parametrize("clients", [1, 60])
def test_a_limiter_keeps_its_limit(cluster, call, clients):
    pipeline = [[*call, b"1", b"window"]] * (300 // clients)
    assert sum(send_at_once(cluster, [(1 + each % 3, pipeline) for each in range(clients)])) == LIMIT


@CALLS
def test_a_limiter_keeps_its_limit_in_a_transaction(cluster, call):
    transaction = [[b"MULTI"], *[[*call, b"1", b"window"]] * 300, [b"EXEC"]]
    assert sum(send_at_once(cluster, [(2, transaction)])[-1]) == LIMIT


@CALLS
@pytest.mark.parametrize("keys", [KEYS, KEYS[::-1]], ids=["shard 2", "shard 1"])
def test_a_limiter_keeps_its_limit_with_local_and_cross_shard_calls(sharded, call, keys):
    pipeline = [[*call, b"1", keys[0]], [*call, b"2", *keys]] * 5
    assert sum(send_at_once(sharded, [(member, pipeline) for member in sharded.replicas])) == LIMIT


def test_local_scripts_never_get_the_microseconds_of_cross_shard_ones(sharded):
    local = send_at_once(sharded, [(1, [[b"EVAL", NOTE, b"1", key]] * 250) for key in KEYS * 4])
    across = send_at_once(sharded, [(1, [[b"EVAL", NOTE, b"2", b"a", b"b"]] * 30)])
    assert len(set(across)) == 30
    assert {time % 1000 for time in local}.isdisjoint(time % 1000 for time in across)


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 6))])
def test_members_agree_after_snapshots_restarts_and_failovers(sharded, seed):
    chance, sharded.does_jobs = Random(seed), True
    for _ in range(12):
        send_at_once(sharded, [(member, random_request(chance)) for member in sharded.replicas])
        member = chance.randint(2, 6)
        if chance.random() < 0.5:
            send_at_once(sharded, [(member, [[b"RAFT.SNAPSHOT", b"NOW"]])])
            sharded.restart(member)
        else:
            send_at_once(sharded, [(member, [[b"RAFT.TRANSFER_LEADER", b"%d" % member]])])
    for key in KEYS:
        [times] = send_at_once(sharded, [(1, [[b"LRANGE", key, b"0", b"-1"]])])
        assert len(set(times)) == len(times) > 20
    sharded.advance(1000)
    for shard in ((1, 2, 3), (4, 5, 6)):
        assert len({sharded.replicas[member].machine.state_hash() for member in shard}) == 1
