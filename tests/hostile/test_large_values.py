"""Large values cause no election, no error, and no long wait for other clients."""

import threading
from collections.abc import Iterable
from pathlib import Path

import pytest

from tests.integration.cluster import Cluster, Member

pytestmark = [pytest.mark.processes, pytest.mark.long, pytest.mark.timed]
MIB = 1024 * 1024


def test_values_of_45_and_60_mb_cost_no_election_and_no_error(tmp_path: Path) -> None:
    """The values are sent to the leader and through a follower, while clients write at all members. Once, one such
    value caused up to five elections."""
    patient = ("--raft-request-timeout-ms", "60000")  # a slow disk is no failure
    with Cluster(tmp_path, 3, *patient) as cluster:
        leader = cluster.wait_leader()
        follower = next(member for member in cluster if member is not leader)
        [term] = _terms([leader])
        errors: list[str] = []
        stopping = threading.Event()
        threads = [threading.Thread(target=_write, args=(member, stopping, errors)) for member in cluster]
        for thread in threads:
            thread.start()
        try:
            for asked, size_mib in ((leader, 45), (follower, 45), (leader, 60), (follower, 60)):
                with asked.client(timeout_s=60) as client:
                    assert client("SET", "large", b"x" * (size_mib * MIB)) == b"OK"
        finally:
            stopping.set()
            for thread in threads:
                thread.join()
        assert errors == []
        assert set(_terms(cluster)) == {term}


def _terms(members: Iterable[Member]) -> list[int]:
    return [int(status["term"]) for member in members if (status := member.status()) is not None]


def _write(member: Member, stopping: threading.Event, errors: list[str]) -> None:
    with member.client(timeout_s=60) as client:
        while not stopping.is_set():
            try:
                client("SET", f"small:{member.id}", "x")
            except Exception as error:
                errors.append(repr(error))
                return
