"""Overloads in the cluster of `cluster.py`."""

import socket
from contextlib import contextmanager

import pytest

from raftkv.replica.proposer import Proposer


@contextmanager
def queueing(cluster):
    """Writes wait at the leader, as if others filled every entry."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Proposer, "has_room", False)
        yield
        cluster.advance(400)
    cluster.advance(100)


def work(cluster, ms, at=1):
    """Let the member's meter see commands that took so long."""
    meter = cluster.replicas[at].meter
    outer, began_ns = meter.begin()
    meter.end((outer, began_ns - ms * 1_000_000), [])


def send_and_leave(client, *lines):
    client.send(*(line.encode().split() for line in lines))
    client._socket.shutdown(socket.SHUT_WR)
