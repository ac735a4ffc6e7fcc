"""What all parts have in common: they sleep without work, and they take over clients from the last incarnation."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from raftkv.commands.replies import OK
from raftkv.runtime.driver import IDLE_TICK_INTERVAL_MS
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
