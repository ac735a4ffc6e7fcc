"""CONFIG SET notify-keyspace-events waits for its commit, and the INFO of new connections waits for it."""

from contextlib import closing

import pytest

from raftkv.commands.replies import OK, Error
from raftkv.frontend.ready_checks import HOLD_MS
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


def test_a_repetition_at_a_lagging_member_does_not_overwrite_a_later_change(make_cluster):
    cluster = make_cluster(voters=3).open_all()
    assert cluster.connect().ask(f"{SET} Exe") == OK
    held, deliver = [], cluster.deliver
    cluster.deliver = lambda sender, sends: held.extend(sends) if sender == 3 else deliver(sender, sends)
    lagging = cluster.connect(at=3)
    lagging.send(f"{SET} Exe".encode().split())
    assert lagging.is_silent
    cluster.deliver = deliver
    deliver(3, held)
    assert [lagging.wait(), cluster.connect().ask(f"{SET} AK")] == [OK, OK]
    cluster.advance(200)
    assert values(cluster, 1, 2, 3) == {b"AK"}


@pytest.mark.parametrize("value", ["Exe", "AK"])
def test_the_ready_check_of_a_new_connection_follows_the_reply(make_cluster, value):
    cluster = make_cluster(voters=3)
    setter, monitoring = cluster.connect(), cluster.connect()
    assert setter.ask(f"{SET} Exe") == OK
    cluster.advance(HOLD_MS, step_ms=100)
    cluster.cut_off = {2, 3}
    setter.send(f"{SET} {value}".encode().split())
    new = cluster.connect()
    for client in (new, monitoring):
        client.send([b"INFO"])
    assert (new.is_silent, monitoring.is_silent) == (True, False)
    cluster.cut_off_only(set())
    while setter.is_silent:
        assert new.is_silent
        cluster.advance(5, step_ms=5)
    assert (setter.receive(), new.wait(100)[:8]) == (OK, b"# Server")


def test_without_a_quorum_the_ready_check_waits_for_a_second_only(make_cluster):
    cluster = make_cluster(voters=3)
    cluster.cut_off = {2, 3}
    cluster.connect().send(f"{SET} Exe".encode().split())
    new = cluster.connect()
    new.send([b"INFO"])
    assert new.wait(HOLD_MS + 50).startswith(b"# Server")


@pytest.mark.parametrize("member", [1, 2], ids=["leader", "follower"])
def test_a_change_is_in_force_at_its_reply(three, member):
    replies = three.connect(at=member).pipeline(f"{SET} Exe", f"{SET} AK", "CONFIG GET notify-keyspace-events")
    assert replies == [OK, OK, [b"notify-keyspace-events", b"AK"]]
    assert values(three, 1, 2, 3) == {b"AK"}


def test_a_repetition_at_a_follower_that_is_behind_takes_effect(three):
    three.unreachable = {2}
    assert three.connect(at=1).ask(f"{SET} AK") == OK
    client = three.connect(at=2)
    client.send(f"{SET} Exe".encode().split())
    three.unreachable = set()
    three.relink(1, 2)
    assert client.wait() == OK
    three.advance(200)
    assert values(three, 1, 2, 3) == {b"xeE"}


def test_a_value_from_the_members_own_settings_is_replicated():
    with closing(TracedCluster(redis_notify_keyspace_events="Exe")) as cluster:
        assert cluster.connect(at=2).ask(f"{SET} Exe") == OK
        assert cluster.replicas[3].system_machine.settings == {"redis.notify_keyspace_events": "xeE"}


@pytest.mark.slow
def test_a_repetition_fails_without_a_leader(three):
    client = three.connect(at=2)
    three.kill(1, 3)
    three.advance(3000)
    client.send(f"{SET} Exe".encode().split())
    assert isinstance(client.wait(), Error)
