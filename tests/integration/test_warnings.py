"""Real members warn of a moved member and of refused user code, and a mixed cluster warns of nothing new."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.integration.cluster import Client, Cluster, Member, ReplyError, free_ports
from tests.support.archives import raftkv
from tests.support.forked import run_raftkv
from tests.support.ports import adjacent_ports
from tests.support.waiting import TIMEOUT_S, wait_until

pytestmark = [pytest.mark.processes, pytest.mark.long]

ROOT = Path(__file__).parents[2]
STORE = "tests.own_code.determinism:KeepsDict"
REFUSAL = "changes self.__items, which no snapshot holds"
"""The last release whose RAFT.STATUS has no cluster name."""


def problems(cluster):
    _, output = run_raftkv("status", "--json", *(f":{member.port}" for member in cluster))
    return next(iter(json.loads(output).values()))["health"]["problems"]


def wait_healthy(cluster):
    wait_until("the cluster is healthy", lambda: problems(cluster) == [])


def add_member(cluster, directory, *flags):
    number = len(cluster.members) + 1
    flags = ["--join", f"127.0.0.1:{cluster.members[1].peer_port}", *flags]
    member = cluster.members[number] = Member(number, *free_ports(2), directory / f"member{number}", flags)
    return member


@pytest.mark.parametrize("flags", [None, (), ("--cluster-learner", "yes"), ("--shard", "2")], ids=str)
def test_a_moved_member_is_reported_until_the_printed_command_has_run(tmp_path, flags):
    """None: a founder moves, whose cluster.members keeps the old address. Without flags, the ID is automatic."""
    with Cluster(tmp_path) as cluster:
        cluster.wait_leader()
        moved = cluster.members[3]
        if flags is not None:
            moved = add_member(cluster, tmp_path, *flags)
            moved.start()
            wait_until("it has joined", lambda: re.search(r"\] (joined|bootstrapped) ", moved.log_text()))
        wait_healthy(cluster)
        voters = moved.status()["voters"]
        moved.terminate()
        moved.start("--peer-host", "127.0.0.2", *(("--id", "auto") if flags == () else ()))

        [problem] = wait_until("a warning", lambda: [p for p in problems(cluster) if p["kind"] == "address_differs"])
        old, new = (f"127.0.0.{host}:{moved.peer_port}" for host in (1, 2))
        assert (problem["severity"], problem["members"]) == ("warning", [moved.id])
        assert f"listens at {new}, but is listed at {old}" in problem["text"]

        raftkv(*re.search("`raftkv (.+?)`", problem["next_step"])[1].split(), "--at", f":{cluster.members[1].port}")
        wait_healthy(cluster)
        assert moved.status()["voters"] == voters


def test_members_that_have_all_moved_are_reported_without_a_quorum(tmp_path):
    with Cluster(tmp_path) as cluster:
        cluster.wait_leader()
        for member in cluster:
            member.kill()
        for member in cluster:
            member.start("--peer-host", "127.0.0.2")
        expected = ("address_differs", [1, 2, 3])
        wait_until("all are named", lambda: expected in [(each["kind"], each["members"]) for each in problems(cluster)])


@pytest.mark.parametrize(
    "options", [{"partitions": True}, {"flags": ("--peer-host", "localhost")}], ids=["peer.advertise", "name"]
)
def test_a_member_that_is_reached_in_another_way_is_not_reported(tmp_path, options):
    with Cluster(tmp_path, 3, *options.get("flags", ()), partitions="partitions" in options) as cluster:
        cluster.wait_leader()
        wait_healthy(cluster)
        assert not any("peer_port_on_loopback" in member.log_text() for member in cluster)


def test_what_serve_says_about_user_code_is_an_event(tmp_path):
    with Cluster(tmp_path, 1, "--machine", STORE, "--log-format", "json") as cluster:
        with cluster.wait_leader().client() as client, pytest.raises(ReplyError, match=REFUSAL):
            client("KEEPS_DICT", "a")
        events = map(json.loads, cluster.members[1].log_text().splitlines())
    [event] = [each for each in events if each["event"] == "user_code"]
    assert (event["level"], event["member"], REFUSAL in event["reason"]) == ("warning", 1, True)


def test_dev_shows_a_refusal_once(tmp_path):
    output = tmp_path / "output"
    first = adjacent_ports(9)
    flags = f"--base-port {first} --peer-base-port {first + 3} --http-base-port {first + 6}"
    command = [sys.executable, *f"-m raftkv dev --temp --machine {STORE} {flags}".split()]
    env = os.environ | {"TMPDIR": str(tmp_path), "RAFTKV_STORAGE_SEGMENT_BYTES": "65536", "COLUMNS": "400"}
    with output.open("w") as file, subprocess.Popen(command, cwd=ROOT, env=env, stdout=file, stderr=file) as dev:
        try:
            wait_until("it is ready", lambda: "is ready" in output.read_text())
            for port in range(first, first + 3):
                with Client(port) as client, pytest.raises(ReplyError, match=REFUSAL):
                    client("KEEPS_DICT", port)
        finally:
            dev.terminate()
        assert dev.wait(TIMEOUT_S) == 0
    assert output.read_text().count(REFUSAL) == 1
