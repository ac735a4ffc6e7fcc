"""The Node clients node-redis and ioredis with real members. They use every data type and all ways to find the leader,
and the leader is killed or stopped.

The scripts in node/ are tests for Node's own test runner. Python starts the members for them. The clients are installed
once, in the versions of node/package-lock.json.
"""

import json
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, Self

import pytest

from tests.integration.cluster import Client, Cluster, Member, ReplyError, wait_until
from tests.support.certificates import CertificateAuthority
from tests.support.node import install

SCRIPTS = Path(__file__).parent / "node"

pytestmark = [pytest.mark.processes, pytest.mark.long]


@pytest.fixture(scope="module")
def scripts(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory with the scripts and the installed clients."""
    return install(SCRIPTS, tmp_path_factory.mktemp("node") / "node")


def run_script(scripts: Path, name: str, *argv: str) -> None:
    command = ["node", name, *argv]
    done = subprocess.run(command, cwd=scripts, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def ports_of(cluster: Cluster, first: Member) -> str:
    """Return the ports in the form that the scripts expect, with `first` at the front."""
    rest = [member for member in cluster if member is not first]
    return ",".join(str(member.port) for member in [first, *rest])


@pytest.mark.parametrize("protocol", ["2", "3"])
@pytest.mark.parametrize("script", ["node_redis.mjs", "ioredis.mjs"])
def test_features(scripts: Path, member: Member, script: str, protocol: str) -> None:
    run_script(scripts, script, str(member.port), protocol)


def test_clients_that_know_cluster_or_sentinel(scripts: Path, redirecting: Cluster) -> None:
    run_script(scripts, "routing.mjs", ports_of(redirecting, redirecting.wait_leader()))


class Running:
    """Scripts that write until they are told to stop. Then they report what they have seen."""

    def __init__(self, scripts: Path, kinds: tuple[str, ...], cluster: Cluster, first: Member, *files: str) -> None:
        self.cluster = cluster
        self._ask(lambda client: client("DEL", "stop", *kinds))  # an earlier test has left them
        self.processes = {
            kind: subprocess.Popen(
                ["node", "failover.mjs", kind, ports_of(cluster, first), *files],
                cwd=scripts,
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
            )
            for kind in kinds
        }

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for process in self.processes.values():
            process.kill()
            process.communicate()

    def value(self, kind: str) -> int:
        return int(self._ask(lambda client: client("GET", kind)) or 0)

    def wait_progress(self) -> None:
        """Wait until each script has written a few more values."""
        before = {kind: self.value(kind) for kind in self.processes}

        def moved() -> bool:
            for kind, process in self.processes.items():
                assert process.poll() is None, f"{kind} has ended: {process.communicate()}"
            return all(self.value(kind) > before[kind] + 10 for kind in before)

        wait_until("every client has written", moved)

    def stop(self) -> dict[str, Any]:
        """Stop the scripts, and return their reports."""
        assert self._ask(lambda client: client("SET", "stop", "now")) == b"OK"
        return {kind: json.loads(process.communicate(timeout=60)[0]) for kind, process in self.processes.items()}

    def _ask(self, command: Callable[[Client], Any]) -> Any:
        """Return the answer of the present leader."""

        def asked() -> list[Any] | None:
            try:
                with self.cluster.wait_leader().client() as client:
                    return [command(client)]
            except OSError, ReplyError:
                return None

        return wait_until("a leader answers", asked)[0]


def check(running: Running) -> None:
    """No acknowledged write is missing, and nobody has read an old value."""
    for kind, seen in running.stop().items():
        print(f"\n{kind}: {seen['acknowledged']} writes acknowledged; errors: {seen['errors']}")  # with `pytest -s`
        assert seen["wrong"] == []
        assert seen["acknowledged"] <= running.value(kind) <= seen["tried"]


def test_plain_clients_come_back_to_a_member_that_died(scripts: Path, cluster: Cluster, leader: Member) -> None:
    with Running(scripts, ("node-redis", "ioredis"), cluster, first=leader) as running:
        running.wait_progress()
        leader.kill()
        leader.start()
        running.wait_progress()
        check(running)


@pytest.mark.parametrize("with_tls", [False, True], ids=["plain", "tls"])
def test_clients_that_know_more_go_over_to_the_next_leader(
    scripts: Path, redirecting: Cluster, ca: CertificateAuthority, with_tls: bool
) -> None:
    leader = redirecting.wait_leader()
    kinds = ("node-redis-cluster", "node-redis-sentinel", "ioredis-cluster", "ioredis-sentinel")
    files = (ca.ca_file, ca.client_file) if with_tls else ()
    with Running(scripts, kinds, redirecting, leader, *files) as running:
        running.wait_progress()
        leader.kill()
        running.wait_progress()
        leader.start()
        check(running)


def test_sentinel_clients_leave_a_leader_that_hangs(
    scripts: Path, cluster: Cluster, leader: Member, follower: Member
) -> None:
    """A stopped process resets no connection, so the clients depend on the events of their sentinel."""
    kinds = ("node-redis-sentinel", "ioredis-sentinel")
    with Running(scripts, kinds, cluster, first=follower) as running:
        running.wait_progress()
        leader.pause()
        try:
            due_s = time.monotonic() + 15
            with cluster.wait_leader([member for member in cluster if member is not leader]).client() as client:
                before = {kind: int(client("GET", kind)) for kind in kinds}
                wait_until(
                    "both write again",
                    lambda: all(int(client("GET", kind)) > value + 10 for kind, value in before.items()),
                    due_s - time.monotonic(),
                )
            print(f"\nwriting again after {time.monotonic() - due_s + 15:.1f} s")  # with `pytest -s`
        finally:
            leader.resume()
        check(running)
