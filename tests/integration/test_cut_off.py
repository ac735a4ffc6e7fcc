"""What `raftkv status` and `raftkv recover` say about members that do not get into their cluster."""

import re

import pytest

from tests.integration.cluster import Cluster, Member, free_ports, wait_until
from tests.support.forked import run_raftkv

pytestmark = [pytest.mark.processes, pytest.mark.long]


def status_with(pattern, *members):
    """Wait for an output that matches. Each member finds a failure at its own time, so the first may lack a part."""

    def output():
        _, lines = run_raftkv("status", *(f":{each.port}" for each in members))
        return re.search(pattern, line := " ".join(lines.split())) and line

    return wait_until(f"status says {pattern!r}", output)


def new_secret(path):
    assert run_raftkv("secret", path)[0] == 0
    return str(path)


def test_a_member_with_another_secret(tmp_path):
    with Cluster(tmp_path) as cluster:
        cut_off, *others = cluster
        cluster.wait_leader()
        cut_off.kill()
        cut_off.start("--peer-secret-file", new_secret(tmp_path / "other"))
        reason = re.escape("did not accept this member's secret (peer.secret_file)")
        reasons = f"Member 1 cannot reach member 2: {reason}. Member 1 cannot reach member 3: {reason}"
        output = status_with(reasons, cut_off)
        assert "recover" not in output
        assert "no quorum" not in output
        status_with(f"degraded: 1 problem .*cannot reach member 1: {reason}", *cluster)

        code, output = run_raftkv("recover", cut_off.data, "--members", f"1=127.0.0.1:{cut_off.peer_port}")
        assert code != 0
        assert "still listening" in output.splitlines()[0]

        for each in others:
            each.kill()
        output = status_with("has no quorum as seen from member 1", cut_off)
        assert "raftkv recover" in output


@pytest.mark.deep
def test_a_member_that_the_others_cannot_join(tmp_path):
    ports = free_ports(4)
    join = ",".join(f"127.0.0.1:{port}" for port in ports[2:])
    first, second = (
        Member(n, ports[n], ports[2 + n], tmp_path / str(n), ["--id", "auto", "--join", join]) for n in (0, 1)
    )
    try:
        first.start()
        second.start("--peer-secret-file", new_secret(tmp_path / "other"))
        wait_until("both have begun", lambda: first.status() and second.status())
        with first.client() as client:
            client("RAFT.CLUSTER", "INIT")
        status_with("degraded: 1 problem .*although cluster.join names several", first, second)

        second.kill()
        second.start()
        status_with("healthy: 2 members", first)

        second.kill()
        second.data.rename(tmp_path / "lost")
        second.start()
        wait_until("it is told to recover", lambda: "raftkv recover" in status_with("to no cluster yet", first))
    finally:
        first.kill()
        second.kill()
