"""Libraries for Node.js at their normal job, while the leader is killed and started again.

The scripts in node/ do the jobs, and keep the accounts. The application is connected to a follower, or to the leader
that dies. `-s` shows the accounts.
"""

import json
import os
import re
import signal
import subprocess
import threading
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

import pytest

from tests.applications.failover import CROSS_SLOT, Members
from tests.integration.cluster import Cluster, Member
from tests.integration.groups import GroupedCluster
from tests.support.certificates import CertificateAuthority, certificate_of
from tests.support.containers import in_containers
from tests.support.node import install
from tests.support.redis_server import start_redis_server
from tests.support.verdicts import verify
from tests.support.waiting import wait_until

SCRIPTS = Path(__file__).parent / "node"
PATIENCE_S = 180
"""A slow machine is no failure."""


@pytest.fixture(scope="module")
def scripts(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory with the scripts and the installed libraries."""
    return install(SCRIPTS, tmp_path_factory.mktemp("node") / "node")


@pytest.fixture
def members(running: Members) -> list[Member]:
    """Members without data. The first one leads."""
    members = running.wait_ready()
    with members[0].client() as client:
        client("FLUSHALL")
    return members


def ports_of(members: Iterable[Member]) -> str:
    return ",".join(str(member.port) for member in members)


def execute(scripts: Path, name: str, *argv: object, **answers: Callable[[], object]) -> dict[str, Any]:
    """Run a script. When it prints one of the words in `answers`, do what it asks for, and tell it. Return its account,
    which is its last line."""
    process = subprocess.Popen(
        ["node", name, *map(str, argv)], cwd=scripts, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    )
    assert process.stdin is not None
    assert process.stdout is not None
    timer = threading.Timer(PATIENCE_S, process.kill)
    timer.start()
    said: Any = None
    try:
        for line in process.stdout:
            said = json.loads(line)
            if isinstance(said, str):
                answers[said]()
                process.stdin.write("done\n")
                process.stdin.flush()
        assert process.wait() == 0
    finally:
        timer.cancel()
        process.kill()
        process.communicate()
    print(f"\n{name} {argv}: {said}")
    assert isinstance(said, dict)
    return said


@pytest.mark.parametrize("own", [1, 0], ids=["follower", "leader"])
def test_rate_limiter(scripts: Path, running: Members, members: list[Member], own: int) -> None:
    """Nobody may do more than is allowed, and every visit counts."""
    account = execute(scripts, "rate_limiter.mjs", members[own].port, failover=running.fail_over)
    assert own == 0 or not account["errors"]
    *complete, _last = account["visitors"]
    assert len(complete) >= 2
    for visitor in complete:
        answered = visitor["allowed"] + visitor["refused"]
        assert visitor["allowed"] <= 20
        assert answered <= visitor["counted"] <= answered + visitor["uncertain"] + account["interruptions"]


@pytest.mark.parametrize("own", [1, 0], ids=["follower", "leader"])
@pytest.mark.parametrize("library", ["langchain", "redis_om", "langgraph"])
def test_json_and_search(scripts: Path, running: Members, members: list[Member], library: str, own: int) -> None:
    """The script itself checks that it finds all that it has written."""
    account = execute(scripts, f"{library}.mjs", members[own].port, failover=running.fail_over)
    assert own == 0 or not account["errors"]


def test_locks(scripts: Path, running: Members, members: list[Member]) -> None:
    account = execute(scripts, "redlock.mjs", ports_of(members[-3:]), failover=running.fail_over)
    assert account["wrong"] == 0
    assert account["taken"] >= 80


@pytest.mark.whole
@pytest.mark.parametrize("own", [1, 0], ids=["follower", "leader"])
def test_jobs(scripts: Path, running: Members, members: list[Member], own: int) -> None:
    """Every job that was added is executed, and has its result."""
    account = execute(scripts, "bullmq.mjs", members[own].port, failover=running.fail_over)
    assert account["missing"] == []
    assert account["failed"] == 0
    assert own == 0 or (account["errors"], account["twice"]) == ({}, 0)


@pytest.mark.spread
def test_jobs_are_refused(scripts: Path, members: list[Member]) -> None:
    [error] = execute(scripts, "bullmq_one_job.mjs", members[1].port)["errors"]
    assert re.search(CROSS_SLOT, error)


@pytest.mark.whole
def test_scripts_of_bullmq(scripts: Path, members: list[Member]) -> None:
    """They do the same as on a real redis-server."""
    with start_redis_server() as port:
        expected = execute(scripts, "bullmq_scripts.mjs", port)
    assert len(expected["used"]) > 40
    for member in members[:2]:
        assert execute(scripts, "bullmq_scripts.mjs", member.port) == expected
    assert verify(members[0])["equal"]


@pytest.mark.parametrize("dies", ["another", "sender", "receiver"])
@pytest.mark.parametrize("adapter", ["ioredis", "node-redis", "sharded", "streams"])
def test_messages_between_servers(
    scripts: Path, running: Members, members: list[Member], adapter: str, dies: str
) -> None:
    sender, receiver = {"another": (1, 2), "sender": (0, 1), "receiver": (1, 0)}[dies]
    ports = members[sender].port, members[receiver].port
    account = execute(scripts, "socket_io.mjs", adapter, *ports, failover=running.fail_over)
    if dies != "sender":  # ioredis repeats a command that was in flight when its connection ended
        assert account["inOrder"]
        assert account["twice"] == 0
    if dies == "another":
        assert account["missing"] == 0
        assert not account["errors"]


def test_tls(scripts: Path, tmp_path: Path, sizes: tuple[int, ...], layout: str) -> None:
    """No client loses its connection when the members get other certificates, and no write in a failover."""
    ca = CertificateAuthority(tmp_path)
    flags = ca.flags("optional", tls_auth_clients="optional")
    argv = [arg for name, value in flags.items() for arg in (f"--{name.replace('_', '-')}", value)]
    with GroupedCluster(tmp_path, sizes, *argv) as cluster:
        running = Members(cluster, layout)

        def exchange(name: str, tell: Callable[[Member], object]) -> None:
            ca.issue("member", name)
            for member in cluster:
                tell(member)
                wait_until(
                    "the certificate is in force", lambda port=member.port: name in certificate_of(port), PATIENCE_S
                )

        def set_again(member: Member) -> None:
            with member.client() as client:
                client("CONFIG", "SET", "tls-cert-file", ca.member_file)

        def exchange_certificates() -> None:
            exchange("by-signal.example", lambda member: os.kill(member.pid, signal.SIGHUP))
            exchange("by-command.example", set_again)
            exchange("by-itself.example", lambda member: None)  # after a minute at most

        account = execute(
            scripts,
            *("tls.mjs", ports_of(running.connected), ca.ca_file, ca.client_file),
            certificates=exchange_certificates,
            failover=running.fail_over,
        )
    assert account["clients"] == 12
    assert account["disconnected"] == []
    assert account["wrong"] == []


@pytest.mark.own_cluster
def test_bullmq_drains_a_queue_that_has_reached_the_automatic_limit(scripts, tmp_path):
    with in_containers(Cluster(tmp_path, 3), 256) as cluster:
        account = execute(scripts, "bullmq_full.mjs", cluster.wait_leader().port)
    assert account["finished"] == account["added"] > 100
    assert all(error.startswith("OOM") for error in account["errors"])  # some of its other scripts begin with a write
    assert sum(account["errors"].values()) <= 5, "only the checks for stalled jobs fail, which are 30 s apart"
