"""Subscribers of real members miss nothing, and stay connected while other members fail, restart or are upgraded."""

import pytest

from tests.faults.topology import check_out
from tests.integration.cluster import Cluster
from tests.support.releases import LAST_RELEASE, use_release

pytestmark = [pytest.mark.processes, pytest.mark.long]

TELL = "redis.call('PUBLISH', ARGV[1], ARGV[2])"
PAIRS = 20


def subscribed(member, channel=b"c"):
    client = member.client(60)
    assert client("SUBSCRIBE", channel) == [b"subscribe", channel, 1]
    return client


def publish(member, channel=b"c"):
    """Alternate between PUBLISH and a script. Return the messages."""
    texts = [b"%d:%d" % (member.id, number) for number in range(2 * PAIRS)]
    with member.client(60) as client:
        for plain, scripted in zip(texts[::2], texts[1::2], strict=True):
            client("PUBLISH", channel, plain)
            client("EVAL", TELL, 0, channel, scripted)
    return texts


def check_delivery(cluster, subscriber, channel=b"c", order=list):
    cluster.wait_leader()
    cluster.wait_linked()
    for member in cluster:
        texts = publish(member, channel)
        assert order(subscriber.receive()[2] for _ in texts) == order(texts)


def test_a_subscriber_stays_through_a_failover_and_a_rolling_restart(tmp_path):
    with Cluster(tmp_path, 3) as cluster:
        leader = cluster.wait_leader()
        own, other = [member for member in cluster if member is not leader]
        with subscribed(own) as subscriber:
            check_delivery(cluster, subscriber)
            for member, stop in ((leader, leader.kill), (other, other.terminate), (leader, leader.terminate)):
                stop()
                member.start()
                check_delivery(cluster, subscriber)


def test_a_subscriber_gets_what_was_published_while_its_member_had_no_links(tmp_path):
    with Cluster(tmp_path, 3, partitions=True) as cluster:
        leader = cluster.wait_leader()
        own, other = [member for member in cluster if member is not leader]
        with subscribed(own) as subscriber:
            check_delivery(cluster, subscriber)
            cluster.partitions.split([own.id], [leader.id, other.id])
            texts = publish(other)
            cluster.partitions.heal()
            assert [subscriber.receive()[2] for _ in texts] == texts


def test_subscribers_stay_through_a_rolling_upgrade_and_its_rollback(tmp_path):
    """The last release keeps no order between PUBLISH and scripts. It replays entries that name messages. Each
    subscriber has its own channel, because the last messages for the first one may still be in transit."""
    checkout, cluster = check_out(LAST_RELEASE), Cluster(tmp_path, 3)
    first, second, third = cluster
    for member in cluster:
        use_release(member, checkout)

    def restart(subscriber, channel, release, *members):
        for member in members:
            member.terminate()
            use_release(member, release)
            member.start()
            check_delivery(cluster, subscriber, channel, sorted)

    with cluster:
        with subscribed(third, b"old") as subscriber:
            restart(subscriber, b"old", None, first, second)
        with subscribed(first, b"new") as subscriber:
            restart(subscriber, b"new", None, third)
            check_delivery(cluster, subscriber, b"new")
            restart(subscriber, b"new", checkout, third, second)
        cluster.wait_equal()
