"""Commands that raise exceptions while real members apply them."""

import contextlib
from pathlib import Path

import pytest

from tests.integration.cluster import Cluster, ReplyError, wait_until
from tests.support import hazards

pytestmark = [pytest.mark.processes, pytest.mark.long, pytest.mark.internal_errors("in _getdel")]


def test_an_exception_of_a_command_costs_that_command(tmp_path: Path) -> None:
    """Once, this ended all three members, and again at every start."""
    with Cluster(tmp_path, 3, *hazards.OPTIONS) as cluster:
        leader = cluster.wait_leader()
        with leader.client() as client:
            client("SET", "a", "1")
            with pytest.raises(ReplyError, match="internal error in 'getdel': ValueError; the command may have been"):
                client("GETDEL", "raise")
            assert client("INCR", "a") == 2
            assert client("GET", "half") == b"done"
        for member in cluster:
            wait_until("it is logged", lambda member=member: "ValueError: a bug" in member.log_text())
        wait_until("the states are compared", lambda: any("state_verified" in each.log_text() for each in cluster))
        assert all("member_failed" not in each.log_text() for each in cluster)


def test_a_member_that_differs_stops_until_it_is_rebuilt(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = Cluster(tmp_path, 3, *hazards.OPTIONS)
    wrong = cluster.members[3]
    with contextlib.ExitStack() as stack:
        stack.push(cluster.__exit__)
        for member in (cluster.members[1], cluster.members[2]):
            member.start()
        with monkeypatch.context() as patch:
            patch.setenv("TEST_DIVERGES", "1")
            wrong.start()
        cluster.wait_leader()
        wait_until("all are connected", lambda: len({(each.status() or {}).get("leader") for each in cluster}) == 1)
        with cluster.members[1].client() as client:
            with contextlib.suppress(ReplyError):  # it may be the leader that differs
                client("GETDEL", "differ")
            assert wrong.wait_exit() == 3
            assert "differs from that of a majority" in wrong.log_text()
            assert client("SET", "a", "1") == b"OK", "the others go on"
        wrong.start()
        assert wrong.wait_exit() == 3, "an init system starts it again, and nobody may read from it"
        others = f"127.0.0.1:{cluster.members[1].port},127.0.0.1:{cluster.members[2].port}"
        wrong.start("--join", others, "--rebuild", "yes")
        wait_until("it is back", wrong.status)
        cluster.wait_equal()
        with wrong.client() as client:
            assert client("GET", "whole") == b"done"


@pytest.mark.parametrize("hazard", ["recurse", "allocate"])
def test_what_may_come_to_one_member_alone_ends_it_and_names_the_way_out(tmp_path: Path, hazard: str) -> None:
    with Cluster(tmp_path, 1, *hazards.OPTIONS, "--supervision-restarts-max", "1") as cluster:
        member = cluster.wait_leader()
        with member.client() as client, pytest.raises(OSError):
            client("GETDEL", hazard)
        assert member.wait_exit() == 3
    assert "raftkv recover DIR --without-entry 3" in member.log_text()
