"""A CONFIG SET that repeats the value of notify-keyspace-events does not wait for its commit."""

from contextlib import closing

import pytest

from raftkv.commands.replies import OK, Error
from tests.support.tour import TracedCluster

SET = "CONFIG SET notify-keyspace-events"


@pytest.fixture
def three():
    with closing(TracedCluster()) as cluster:
        for member in cluster.replicas:
            cluster.open(member)
        assert cluster.connect().ask(f"{SET} Exe") == OK
        yield cluster


def values(cluster, *members):
    return {cluster.connect(at=member).ask("CONFIG GET notify-keyspace-events")[1] for member in members}


@pytest.mark.parametrize("member", [1, 2], ids=["leader", "follower"])
@pytest.mark.parametrize("rest", ["KA", "Exe maxmemory 0", "Exe set-max-intset-entries 512"])
def test_only_a_repetition_is_answered_without_a_commit(three, member, rest):
    client = three.connect(at=member)
    three.unreachable = {1, 2, 3}
    assert client.pipeline(f"{SET} Exe", f"{SET} exE") == [OK, OK]
    client.send(f"{SET} {rest}".encode().split())
    assert client.is_silent


@pytest.mark.parametrize("member", [1, 2], ids=["leader", "follower"])
def test_a_change_is_in_force_at_its_reply(three, member):
    replies = three.connect(at=member).pipeline(f"{SET} Exe", f"{SET} AK", "CONFIG GET notify-keyspace-events")
    assert replies == [OK, OK, [b"notify-keyspace-events", b"AK"]]
    assert values(three, 1, 2, 3) == {b"AK"}


def test_repetitions_share_one_entry(three):
    client, last = three.connect(at=2), three.replicas[1].status().last
    three.unreachable = {2}
    assert [client.ask(f"{SET} Exe") for _ in range(10)] == [OK] * 10
    assert three.replicas[1].status().last == last + 1


def test_a_repetition_at_a_follower_that_is_behind_takes_effect(three):
    three.unreachable = {2}
    assert three.connect(at=1).ask(f"{SET} AK") == OK
    assert three.connect(at=2).ask(f"{SET} Exe") == OK
    assert values(three, 1, 2, 3) == {b"xeE"}


def test_a_value_from_the_members_own_settings_is_replicated():
    with closing(TracedCluster(redis_notify_keyspace_events="Exe")) as cluster:
        cluster.unreachable = {2}
        assert cluster.connect(at=2).ask(f"{SET} Exe") == OK
        assert cluster.replicas[3].system_machine.settings == {"redis.notify_keyspace_events": "xeE"}


@pytest.mark.parametrize("successor", [2, 3])
def test_a_repetition_does_not_revert_a_later_change_in_a_failover(three, successor):
    client = three.connect(at=2)
    three.unreachable = {1}
    assert client.ask(f"{SET} Exe") == OK
    three.kill(1)
    client.send(f"{SET} AK".encode().split())
    three.replicas[successor].trigger_election()
    assert client.wait() == OK
    three.advance(500)
    assert values(three, 2, 3) == {b"AK"}


@pytest.mark.slow
def test_a_repetition_fails_without_a_leader(three):
    client = three.connect(at=2)
    three.kill(1, 3)
    three.advance(3000)
    client.send(f"{SET} Exe".encode().split())
    assert isinstance(client.wait(), Error)


def test_a_repetition_counts_although_an_earlier_one_is_in_flight(three):
    follower = three.connect(at=2)
    assert follower.ask(f"{SET} Ex") == OK
    three.unreachable = {2}
    assert [follower.ask(f"{SET} Ex"), three.connect(at=1).ask(f"{SET} Kg"), follower.ask(f"{SET} Ex")] == [OK] * 3
    three.unreachable = set()
    three.relink(1, 2)
    three.advance(500)
    assert values(three, 1, 2, 3) == {b"xE"}


def test_a_second_repetition_does_not_revert_a_later_change(three):
    client = three.connect(at=2)
    three.unreachable = {2}
    assert client.pipeline(f"{SET} Exe", f"{SET} Exe") == [OK, OK]
    client.send(f"{SET} AK".encode().split())
    three.unreachable = set()
    three.relink(1, 2)
    assert client.wait() == OK
    three.advance(500)
    assert values(three, 1, 2, 3) == {b"AK"}
