"""Commands wait until a member knows the cluster's version, because libraries do not retry "unknown command"."""

import shlex
from random import Random

import pytest

from raftkv.commands.replies import OK, Error
from raftkv.raft.node import Node

LINES = [
    "BRPOP jobs 0.05",
    "BZPOPMIN ranks 0.05",
    "XREAD BLOCK 50 STREAMS events $",
    "HSET user name ann",
    "HTTL user FIELDS 1 name",
    "JSON.GET page",
    "JSON.SET page $ 1",
    "FT._LIST",
]

seeds = pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 6))])
pytestmark = pytest.mark.slow


def errors_in_the_next_steps(cluster, seed, members):
    for member in cluster.replicas:
        cluster.open(member)
    chance, sent = Random(seed), []
    for _ in range(15):
        for member in members:
            for line in LINES:
                client = cluster.connect(at=member)
                client.post(line.encode().split())
                sent.append((member, line, client))
        cluster.step_randomly(chance)
    replies = [(member, line, client.wait()) for member, line, client in sent]
    return {(member, line, reply.text) for member, line, reply in replies if isinstance(reply, Error)}


@pytest.fixture
def electing(make_cluster, monkeypatch):
    """A new cluster whose first election has just begun."""
    with monkeypatch.context() as patch:
        patch.setattr(Node, "campaign", lambda _: None)
        cluster = make_cluster(voters=3)
    cluster.replicas[1].node.campaign()
    cluster.replicas[1].needs_turn = True
    return cluster


@pytest.mark.parametrize(
    "line",
    [
        "CONFIG SET maxmemory-policy allkeys-lrm",
        "CONFIG SET script-steps-max 0",
        "CONFIG SET notify-stream 'changes user:*'",
    ],
)
def test_an_operator_can_change_settings_during_the_first_election(electing, line):
    client = electing.connect()
    client.post([word.encode() for word in shlex.split(line)])
    assert client.wait() == OK


@seeds
def test_a_new_cluster_refuses_no_command(electing, seed):
    assert not errors_in_the_next_steps(electing, seed, [1, 2])


@seeds
def test_a_new_shard_refuses_no_command(cluster, seed):
    cluster.start_group(2, [4, 5, 6])
    assert not errors_in_the_next_steps(cluster, seed, [4, 5])


@seeds
def test_a_restarted_member_refuses_no_command(make_cluster, seed):
    cluster = make_cluster(voters=3)
    cluster.restart(2)
    assert not errors_in_the_next_steps(cluster, seed, [2])
