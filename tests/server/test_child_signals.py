"""The processes that an effect forks do not inherit the signal handling of `raftkv serve`."""

import signal

import pytest

from tests.integration.cluster import Cluster, wait_until

OUTCOMES = {
    "pool": 7,
    "terminated_at_once": -signal.SIGTERM,
    "interrupted": 7,
    "reloaded": 0,
    "has_wakeup_fd": 0,
    "grandchild_with_own_handler": 7,
    "blocked_in_parent": 0,
}


@pytest.mark.processes
def test_signals_in_forked_children(tmp_path):
    def outcome_of(name):
        client("TRY", name)
        return wait_until(name, lambda: client("OUTCOME", name))[0]

    with Cluster(tmp_path, 1, "--machine", "tests.support.forking_machine:Forking") as cluster:
        member = cluster.wait_leader()
        with member.client() as client:
            assert {name: outcome_of(name) for name in OUTCOMES} == OUTCOMES
        assert member.terminate() == 0
        assert "stop_forced" not in member.log_text()
