"""A busy member is not a dead member. While its event loop computes, the leader sends liveness heartbeats and stays
leader."""

import threading
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.integration.cluster import Cluster, Member, ReplyError, wait_until

pytestmark = [pytest.mark.processes, pytest.mark.long, pytest.mark.timed]
SLOW = ("--machine-class", "tests.support.machines:Slow")


class Asking:
    """A client that writes and reads again and again, and keeps every error."""

    def __init__(self, member: Member) -> None:
        self.answered = 0
        self.errors: list[str] = []
        self._member = member
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def _run(self) -> None:
        with self._member.client() as client:
            while not self._stopping.is_set():
                try:
                    client("PUT", f"asked:{self._member.id}", self.answered)
                    client("TAKE", f"asked:{self._member.id}")
                except (ReplyError, OSError) as error:
                    self.errors.append(repr(error))
                    return
                self.answered += 1

    def stop(self) -> None:
        self._stopping.set()
        self._thread.join()


@contextmanager
def asking(members: Iterable[Member]) -> Iterator[None]:
    """Run one client at each member during the block. Afterwards, no client has seen an error, and all are served
    again."""
    clients = [Asking(member) for member in members]
    wait_until("all are served", lambda: all(client.answered for client in clients))
    yield
    before = [client.answered for client in clients]
    wait_until(
        "all are served again",
        lambda: all(each.errors or each.answered > n + 1 for each, n in zip(clients, before, strict=True)),
    )
    for client in clients:
        client.stop()
    assert [client.errors for client in clients] == [[]] * len(clients)


def term_of(member: Member) -> int:
    status = member.status()
    assert status is not None
    return int(status["term"])


@pytest.mark.parametrize("command", ["CONSIDER", "COMPUTE"])
def test_a_command_of_two_seconds_costs_no_election_and_no_error(tmp_path: Path, command: str) -> None:
    """The leader alone is busy: with a read, or with a write that the other members execute faster. Before there were
    liveness heartbeats, they elected another leader meanwhile. SORT ... STORE and SUNIONSTORE of 150,000 elements
    caused this, too.
    """
    with Cluster(tmp_path, 3, *SLOW) as cluster:
        leader = cluster.wait_leader()
        term = term_of(leader)
        with asking(cluster), leader.client() as client:
            assert client(command, 2000, *[leader.pid] * (command == "COMPUTE")) == b"OK"
        assert cluster.wait_leader() is leader
        assert term_of(leader) == term


def test_answers_that_have_come_meanwhile_are_heard_before_anybody_is_given_up(tmp_path: Path) -> None:
    """The leader is busy for longer than its clients may wait. The acknowledgements of their writes are in its sockets,
    and it must not say -UNKNOWN before it has read them."""
    patience = ("--raft-request-timeout-ms", "1000", "--raft-no-leader-wait-ms", "1000")
    with Cluster(tmp_path, 3, *SLOW, *patience, "--redis-enable-debug-command", "yes") as cluster:
        leader = cluster.wait_leader()
        with asking([leader] * 8), leader.client() as client:
            assert client("DEBUG", "SLEEP", "2") == b"OK"


def test_a_leader_that_hangs_is_replaced_after_the_setting(tmp_path: Path) -> None:
    with Cluster(tmp_path, 3, *SLOW, "--raft-stall-ms-max", "1000") as cluster:
        old = cluster.wait_leader()
        with old.client() as client:
            client.send("CONSIDER", 20_000)
            others = [member for member in cluster if member is not old]
            new = wait_until("another one leads", lambda: cluster.find_leader(others))
            with new.client() as served:
                assert served("PUT", "a", "1") == b"OK"


def test_a_stopped_leader_is_replaced_at_once(tmp_path: Path) -> None:
    """A stopped process sends no liveness heartbeats, so the setting for hanging members, here a minute, does not
    matter."""
    with Cluster(tmp_path, 3, *SLOW, "--raft-stall-ms-max", "60000") as cluster:
        old = cluster.wait_leader()
        old.pause()
        others = [member for member in cluster if member is not old]
        wait_until("another one leads", lambda: cluster.find_leader(others))
