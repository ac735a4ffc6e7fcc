"""Publish/subscribe with real members, also while the leader is killed."""

import threading

import pytest

from tests.integration.cluster import Client, Cluster, Member, wait_until

pytestmark = pytest.mark.processes


class Publisher(threading.Thread):
    """Publishes numbered messages at one member, until it is told to stop or the member ends."""

    def __init__(self, member: Member) -> None:
        super().__init__(daemon=True)
        self.member = member
        self.acknowledged = 0
        self.must_stop = False

    def run(self) -> None:
        with self.member.client() as client:
            try:
                while not self.must_stop:
                    client("PUBLISH", "news", f"{self.member.id}:{self.acknowledged}")
                    self.acknowledged += 1
            except OSError:
                return


def received(subscriber: Client, last: set[str]) -> dict[int, list[int]]:
    """What a subscriber has received up to the messages in `last`: publisher -> its numbers."""
    numbers: dict[int, list[int]] = {}
    while last:
        _, _, text = subscriber.receive()
        publisher, number = map(int, text.split(b":"))
        numbers.setdefault(publisher, []).append(number)
        last = last - {text.decode()}
    return numbers


def test_messages_arrive_in_order_while_the_leader_is_killed(cluster: Cluster, request: pytest.FixtureRequest) -> None:
    """All messages of the survivors arrive. Delivery is at most once, so the killed member's last ones may be lost."""
    leader = cluster.wait_leader()
    survivors = [member for member in cluster if member is not leader]
    subscribers = [member.client() for member in survivors]
    for subscriber in subscribers:
        request.addfinalizer(subscriber.sock.close)
        subscriber("SUBSCRIBE", "news")
    publishers = [Publisher(member) for member in cluster]
    for publisher in publishers:
        publisher.start()

    def has_gone_on(since: dict[Publisher, int]) -> bool:
        return all(publisher.acknowledged >= count + 100 for publisher, count in since.items())

    wait_until("all publish", lambda: has_gone_on(dict.fromkeys(publishers, 0)))
    leader.kill()
    cluster.wait_leader(survivors)
    since = {each: each.acknowledged for each in publishers if each.member is not leader}
    wait_until("the others go on", lambda: has_gone_on(since))
    for publisher in publishers:
        publisher.must_stop = True
        publisher.join()
    leader.start()
    required = {each.member.id: 1 if each.member is leader else each.acknowledged for each in publishers}
    last = {f"{member_id}:{count - 1}" for member_id, count in required.items()}
    for subscriber in subscribers:
        for member_id, numbers in received(subscriber, last).items():
            assert numbers == list(range(len(numbers)))
            assert len(numbers) >= required[member_id]


def test_a_message_arrives_right_after_the_subscription(cluster: Cluster) -> None:
    """At another member, which may not know yet that there is a subscriber."""
    cluster.wait_linked()
    first, second, _ = cluster
    with first.client() as subscriber, second.client() as publisher:
        for number in range(200):
            subscriber("SUBSCRIBE", number)
            publisher("PUBLISH", number, "hello")
            assert subscriber.receive() == [b"message", b"%d" % number, b"hello"]
