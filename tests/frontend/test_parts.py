"""What all parts have in common: they sleep without work, and they take over clients from the last incarnation."""

from collections.abc import Callable

import pytest

from raftkv.commands.replies import OK
from raftkv.frontend.transaction import QUEUED
from raftkv.runtime.driver import IDLE_TICK_INTERVAL_MS, TICK_INTERVAL_MS
from tests.support.cluster import Cluster


@pytest.mark.parametrize("line", ["MONITOR", "WAIT 5 0", "CLIENT PAUSE 50", "SUBSCRIBE a", "BLPOP q 0"])
def test_no_part_is_at_work_when_its_client_is_gone(make_cluster: Callable[..., Cluster], line: str) -> None:
    cluster = make_cluster()
    client = cluster.connect()
    client.send(line.encode().split())
    client.connection.close("gone")
    cluster.advance(100 + IDLE_TICK_INTERVAL_MS)
    assert not cluster.frontend.awake
    assert not cluster.frontend.watching


@pytest.mark.parametrize(
    "lines",
    [
        ["SETRANGE large 20000000 x", "GET large"],
        ["MULTI", f"SET key {'x' * 5000}"],
        [f"SUBSCRIBE {'x' * 1000} {'y' * 1000}"],
    ],
    ids=["unread reply", "transaction", "subscription"],
)
def test_a_client_that_only_holds_memory_keeps_no_part_awake(make_cluster, lines) -> None:
    cluster = make_cluster()
    client = cluster.connect()
    for line in lines:
        client.send(line.encode().split())
    cluster.advance(100)
    assert cluster.frontend.limits.clients_bytes
    assert not cluster.frontend.awake


def test_a_client_above_the_memory_limit_is_closed_without_waiting_for_an_idle_tick(make_cluster) -> None:
    cluster = make_cluster(client_memory_max="15000")
    client = cluster.connect()
    write = f"SET key {'x' * 10_000}"
    assert client.pipeline("MULTI", write) == [OK, QUEUED]
    cluster.advance(100)
    assert not client.connection.closed
    client.send(write.encode().split())
    cluster.advance(2 * TICK_INTERVAL_MS)
    assert cluster.frontend.stats.evicted_clients == 1


def test_clients_keep_their_state_in_the_next_incarnation(make_cluster: Callable[..., Cluster]) -> None:
    old, new = make_cluster(), make_cluster()
    monitor, busy, subscriber = old.connect(), old.connect(), old.connect()
    assert monitor.pipeline("CLIENT NO-EVICT on", "MONITOR") == [OK, OK]
    busy.send([b"WAIT", b"5", b"0"])
    subscriber.send([b"SUBSCRIBE", b"a"])
    for connection in old.client_port.release_clients():
        new.client_port.adopt(connection)
    assert new.frontend.awake
    other = new.connect()
    assert [line.split(b"flags=")[1].split()[0] for line in other.ask("CLIENT LIST").splitlines()] == [
        *(b"Oe", b"b", b"P", b"N")
    ]
    assert other.ask("PUBLISH a hello") == 1
    assert other.ask(f"CLIENT UNBLOCK {busy.connection.id}") == 1
    assert busy.receive() == 0
