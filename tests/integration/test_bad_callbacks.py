"""A callback that blocks, or raises an exception outside of `Exception`, takes down no other member."""

from contextlib import suppress

import pytest

from tests.integration.cluster import Cluster, ReplyError, wait_until

pytestmark = [
    pytest.mark.processes,
    pytest.mark.long,
    pytest.mark.internal_errors("CancelledError|SystemExit|TransitionTimedOut|MemoryError"),
]


def cluster_with(directory, count, options, *more):
    machine = "--machine", "tests.support.billing:BadCallbacks", "--machine-options", options
    return Cluster(directory, count, *machine, "--effects-paused", "yes", *more)


def wait_for_write(member):
    def write():
        with suppress(OSError, ReplyError), member.client() as client:
            return client("BILL", "x")

    wait_until("a write succeeds", write)


@pytest.mark.parametrize("role", ["candidate", "leader"])
def test_a_transition_that_outlasts_the_election_timeout_prevents_no_election(tmp_path, role):
    with cluster_with(tmp_path, 3, f"at={role},seconds=2") as cluster:
        wait_for_write(cluster.members[1])
        leader = cluster.wait_leader()
        leader.kill()
        wait_for_write(next(each for each in cluster if each is not leader))
    assert "asked=transition" in leader.log_text()


def test_a_transition_that_hangs_at_every_leader_is_interrupted(tmp_path):
    with cluster_with(tmp_path, 3, "at=leader,seconds=1000", "--raft-stall-ms-max", "4000") as cluster:
        wait_for_write(cluster.members[1])
        assert "TransitionTimedOut" in cluster.wait_leader().log_text()


def test_a_failed_leader_is_replaced_while_its_terminate_hangs(tmp_path):
    with cluster_with(tmp_path, 3, "at=terminate,seconds=1000", "--raft-stall-ms-max", "1000000") as cluster:
        leader = cluster.wait_leader()
        with leader.client() as client, pytest.raises(ConnectionError):
            client("BILL", "restart")
        wait_for_write(next(each for each in cluster if each is not leader))


def test_any_exception_of_is_command_and_terminate_is_only_logged(tmp_path):
    with cluster_with(tmp_path, 1, "at=terminate") as cluster:
        member = cluster.wait_leader()
        with member.client() as client, pytest.raises(ReplyError, match="SystemExit; it was not carried out"):
            client("BILL", "exit")
        assert member.terminate() == 0
    assert "asked=terminate" in member.log_text()
