"""The leader dies, hangs, or is cut off, and clients of the other members notice nothing but a pause.

The clients never repeat a command. They send writes whose effect would show if a command was executed twice, or not
at all. `TEST_FAILOVERS=30` makes a longer run.
"""

import itertools
import os
import threading
from functools import partial
from pathlib import Path

import pytest

from tests.integration.cluster import Client, Cluster, Member, ReplyError, wait_until
from tests.integration.workload import PAUSE_S, Running

pytestmark = pytest.mark.processes

FAILOVERS = int(os.environ.get("TEST_FAILOVERS", "6"))
CLIENTS = 24
SCRIPT = "return redis.call('INCRBY', KEYS[1], 2) / 2"


class Counter(threading.Thread):
    """Sends one kind of write again and again. Reply number n must be n. It ends at the first wrong reply."""

    def __init__(self, number: int, members: list[Member], stop: threading.Event) -> None:
        super().__init__(daemon=True)
        self.key = f"counter:{number}"
        self.command = (
            ("INCR", self.key),
            ("RPUSH", self.key, "x"),
            ("EVAL", SCRIPT, 1, self.key),
            ("RAFT.ONCE",),
        )[number % 4]
        self.port = members[number % len(members)].port
        self.count = 0
        self.wrong = ""
        self._stop_counting = stop

    def run(self) -> None:
        with Client(self.port, timeout_s=30) as client:
            session = client("RAFT.SESSION", "OPEN") if self.command[0] == "RAFT.ONCE" else None
            for number in itertools.count(1):
                argv = self.command if session is None else ("RAFT.ONCE", session, number, "INCR", self.key)
                try:
                    reply = client(*argv)
                except (OSError, ReplyError) as error:
                    self.wrong = f"{argv}: {error!r}"
                    return
                if reply != number:
                    self.wrong = f"{argv}: {reply} instead of {number}"
                    return
                self.count = number
                if self._stop_counting.wait(PAUSE_S):
                    return


def test_clients_of_living_members_notice_nothing(tmp_path: Path) -> None:
    with Cluster(tmp_path, partitions=True) as cluster:
        cluster.wait_leader()
        cluster.wait_linked()
        first, *others = cluster
        cut_off = partial(cluster.partitions.split, [first.id], [member.id for member in others])
        faults = ((first.kill, first.start), (first.pause, first.resume), (cut_off, cluster.partitions.heal))
        with Running(lambda number, stop: Counter(number, others, stop), CLIENTS) as counters:
            for begin, end in itertools.islice(itertools.cycle(faults), FAILOVERS):
                lead(cluster, first)
                goes_on(counters)
                begin()
                wait_until("another member leads", lambda: cluster.find_leader(others))
                goes_on(counters)
                end()
                cluster.wait_linked()
        assert [counter.wrong for counter in counters.writers if counter.wrong] == []
        cluster.wait_equal()


def lead(cluster: Cluster, member: Member) -> None:
    """Give the leadership to `member`, so that no client is connected to the leader."""

    def leads() -> bool:
        leader = cluster.wait_leader()
        if leader is not member:
            with leader.client() as client:
                client("RAFT.TRANSFER_LEADER", member.id)
        return cluster.find_leader() is member

    wait_until("the member without clients leads", leads)


def goes_on(counters: Running[Counter]) -> None:
    """Wait until each client has got a reply."""
    before = {counter: counter.count for counter in counters.writers}

    def has_replies() -> bool:
        return all(counter.wrong or counter.count > count for counter, count in before.items())

    wait_until("each client gets a reply", has_replies)
