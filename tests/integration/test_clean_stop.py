"""Real members that end as planned deliver the replies to all that they execute (`server/clean_stop.py`)."""

import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

from tests.faults.topology import PATIENT
from tests.integration.cluster import Cluster, ReplyError, wait_until
from tests.support.certificates import CertificateAuthority

pytestmark = pytest.mark.processes

LARGE_BYTES = 8 << 20


def given_up(member):
    return int(re.search(r"replies_given_up=(\d+)", member.log_text())[1])


def count_until_the_end(member, key):
    """Return how many increments were acknowledged. An error must say that its command was not executed."""
    acknowledged = 0
    with suppress(ConnectionError), member.client() as client:
        while True:
            try:
                acknowledged = client("INCR", key)
            except ReplyError as error:
                assert "not carried out" in str(error)  # noqa: PT017 (there may be none)
    return acknowledged


@pytest.mark.parametrize("is_encrypted", [False, pytest.param(True, marks=pytest.mark.long)])
def test_a_large_reply_arrives_although_the_client_keeps_sending(tmp_path, is_encrypted):
    authority = CertificateAuthority(tmp_path)
    tls = (
        "--tls-clients",
        "optional",
        "--tls-cert-file",
        authority.member_file,
        "--tls-ca-cert-file",
        authority.ca_file,
    )
    flags = tls if is_encrypted else ()
    with Cluster(tmp_path, 1, *flags) as cluster, cluster.wait_leader().client() as client:
        [member] = cluster
        if is_encrypted:
            client.sock = authority.client_context().wrap_socket(client.sock, server_hostname="localhost")
        client("SETRANGE", "large", LARGE_BYTES - 1, "x")
        client.send("GETDEL", "large")
        with member.client() as other:
            wait_until("it is executed", lambda: not other("EXISTS", "large"))
        member.process.terminate()
        wait_until("the member stops", lambda: member.status() is None)
        received = 0
        while data := client.sock.recv(65536):
            received += len(data)
            client.send("INCR", "late")
        assert received == len(b"$%d\r\n\r\n" % LARGE_BYTES) + LARGE_BYTES
        client.sock.close()
        assert (member.wait_exit(), given_up(member)) == (0, 0)


@pytest.mark.long
@pytest.mark.timed
def test_a_long_script_runs_after_the_client_port_has_closed(tmp_path):
    script = "for i = 1, 2000000 do local name = 'job:' .. i end return redis.call('INCR', 'runs')"
    with Cluster(tmp_path, 1, "--raft-stall-ms-max", "100") as cluster:
        member = cluster.wait_leader()
        with member.client() as worker, member.client() as client:
            client("RPUSH", "jobs", "job")
            worker("BRPOP", "jobs", 0)
            member.process.terminate()
            wait_until("the port is closed", lambda: member.status() is None)
            assert client("EVAL", script, 0) == 1
        assert member.wait_exit() == 0
        assert "script_running" in member.log_text()


@pytest.mark.long
def test_replies_that_lack_a_quorum_are_given_up_and_counted(tmp_path):
    with Cluster(tmp_path, 3, *PATIENT) as cluster:
        leader = cluster.wait_leader()
        with leader.client() as client:
            for member in set(cluster) - {leader}:
                member.pause()
            client.send_all([("INCR", "a"), ("INCR", "b")])
            wait_until("they are in the log", lambda: (status := leader.status())["last"] > status["commit"])
            assert (leader.terminate(), given_up(leader)) == (0, 2)


@pytest.mark.long
@pytest.mark.parametrize("is_leader", [False, pytest.param(True, marks=pytest.mark.deep)])
def test_a_member_that_is_removed_answers_all_that_it_executes(tmp_path, is_leader):
    keys = [f"counter:{number}" for number in range(8)]
    with ThreadPoolExecutor(len(keys)) as threads, Cluster(tmp_path, 3, *PATIENT) as cluster:
        cluster.wait_linked()
        leader = cluster.wait_leader()
        other, follower = set(cluster) - {leader}
        removed = leader if is_leader else follower
        counts = [threads.submit(count_until_the_end, removed, key) for key in keys]
        with other.client() as client:
            wait_until("all clients work", lambda: all(client("MGET", *keys)))
            client("RAFT.NODE", "REMOVE", removed.id)
            acknowledged = [each.result() for each in counts]
            removed.wait_exit()
            assert (acknowledged, given_up(removed)) == ([int(each) for each in client("MGET", *keys)], 0)
