"""Clients that wait cost no CPU time, and their end is noticed. These tests run on every system."""

import select
import socket

import pytest

from raftkv.portable.polling import WakeupFd

LARGE = 2_000_000


def assert_settles(cluster):
    """Unlike `Cluster.run`, this fails if the event loop spins."""
    for _ in range(20):
        cluster.step()
        cluster.event_loop.send_all()
    assert not cluster.event_loop.has_more
    assert not cluster.event_loop.poller.poll(0, 1)
    assert not select.select([cluster.event_loop.poller], [], [], 0)[0]


@pytest.fixture
def blocked(cluster, client):
    """It has sent another command, which the member leaves unread."""
    client.send([b"BLPOP", b"jobs", b"0"])
    client.post([b"ECHO", b"later"])
    assert_settles(cluster)
    return client


def test_an_idle_client_causes_no_events(cluster, client):
    client.post([b"PING"])
    assert_settles(cluster)


def test_a_blocked_client_is_read_again_after_its_reply(cluster, blocked):
    cluster.connect().ask("RPUSH jobs job")
    assert [blocked.receive(), blocked.receive()] == [[b"jobs", b"job"], b"later"]
    assert blocked.ask("ECHO last") == b"last"


def test_a_blocked_client_that_leaves_takes_no_element(cluster, blocked):
    blocked.close()
    assert_settles(cluster)
    other = cluster.connect()
    other.ask("RPUSH jobs job")
    assert other.ask("LLEN jobs") == 1


def test_a_client_that_leaves_during_its_first_try_takes_no_element(cluster, client):
    client.ask("RPUSH jobs job")
    client.post([b"BLPOP", b"jobs", b"0"])
    cluster.event_loop._pass(0.0)
    client.close()
    assert_settles(cluster)
    assert cluster.connect().ask("LLEN jobs") == 1


@pytest.mark.parametrize("is_half_closed", [False, True])
@pytest.mark.parametrize("last", [b"PING", b"QUIT"])
def test_a_client_that_does_not_read_causes_no_events(cluster, client, last, is_half_closed):
    client.ask(f"SETRANGE large {LARGE - 1} x")
    client.post([b"GET", b"large"], [last])
    assert_settles(cluster)
    assert client.connection.has_kept
    client.post([b"PING"])
    if is_half_closed:
        client._socket.shutdown(socket.SHUT_WR)
    assert_settles(cluster)
    reply = b"$%d\r\n%b\r\n" % (LARGE, b"x".rjust(LARGE, b"\0"))
    assert client.receive_bytes(len(reply)) == reply
    assert_settles(cluster)


def test_a_client_that_leaves_its_reply_behind_is_closed(cluster, client):
    client.ask(f"SETRANGE large {LARGE} x")
    client.send([b"GET", b"large"])
    client.close()
    assert_settles(cluster)
    assert client.connection.closed


def test_more_wakeups_than_a_pipe_holds_are_cleared_at_once():
    wakeup = WakeupFd()
    for _ in range(70_000):
        wakeup.set()
    wakeup.clear()
    assert not select.select([wakeup.fd], [], [], 0)[0]
    wakeup.close()
