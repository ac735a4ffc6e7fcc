"""A second process of a member connects while the others still have their links to the first one."""

import select
import shutil

import pytest

from tests.integration.caller import Caller, hello, logged
from tests.integration.cluster import Cluster, Member, free_ports, wait_until

pytestmark = [pytest.mark.processes, pytest.mark.long]


def copy_at_another_address(cluster, member):
    members = ",".join(f"{each.id}=127.0.0.1:{each.peer_port}" for each in cluster)
    port, peer_port, http_port = free_ports(3)
    argv = ["--members", members, "--peer-advertise", f"127.0.0.1:{peer_port}"]
    copy = Member(member.id, port, peer_port, member.directory.with_name("copy"), argv)
    copy.env["RAFTKV_HTTP_PORT"] = str(http_port)
    shutil.copytree(member.data, copy.data)
    return copy


def test_a_silent_link_gives_way_to_a_new_process_at_another_address(tmp_path):
    """The kernel acknowledges all that is sent to a paused process, as a proxy does for a dead machine."""
    with Cluster(tmp_path) as cluster:
        leader = cluster.wait_leader()
        cluster.wait_linked()
        lost, other = (member for member in cluster if member is not leader)
        lost.pause()
        moved = copy_at_another_address(cluster, lost)
        with leader.client() as client:
            client("SET", "k", "v")
        try:
            moved.start()
            wait_until("the new process serves", moved.is_ready)
            with moved.client() as client:
                assert client("GET", "k") == b"v"
            for each in (leader, other):
                wait_until("the old link is closed", lambda each=each: logged(each, "peer_disconnected", "is silent"))
                assert logged(each, "peer_refused", f"another process is connected as member {lost.id}")
        finally:
            moved.kill()


@pytest.mark.deep
def test_a_silent_link_does_not_prevent_a_rebuild(tmp_path):
    with Cluster(tmp_path) as cluster:
        leader = cluster.wait_leader()
        cluster.wait_linked()
        lost = next(member for member in cluster if member is not leader)
        lost.pause()
        moved = copy_at_another_address(cluster, lost)

        def is_abandoned():
            return any(peer[peer.index(b"abandoned") + 1] for peer in leader.status()["peers"])

        wait_until("the link is abandoned", is_abandoned)
        try:
            moved.start("--rebuild", "yes", "--join", f"127.0.0.1:{leader.peer_port}")
            wait_until("the new process serves, or gives up", lambda: moved.is_ready() or moved.process.poll())
            assert moved.is_ready()
        finally:
            moved.kill()


@pytest.mark.deep
def test_a_busy_member_keeps_its_link(tmp_path):
    with Cluster(tmp_path, 3, "--raft-stall-ms-max", "120000", "--redis-enable-debug-command", "yes") as cluster:
        leader = cluster.wait_leader()
        cluster.wait_linked()
        busy, asked = (member for member in cluster if member is not leader)
        with busy.client() as client:
            client.send("DEBUG", "SLEEP", 40)

            def is_done():
                with Caller(asked) as clone:
                    assert "another process" in clone.say_hello(hello(cluster, busy.id)).reason
                return select.select([client.sock], [], [], 0)[0]

            wait_until("the member is no longer busy", is_done)
            assert client.receive() == b"OK"
