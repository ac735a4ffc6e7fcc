"""An operator finds an endless script on three members, and follows the steps that `raftkv status` prints."""

import os
import re
from pathlib import Path

import pytest

from raftkv.client.running_script import running_script
from raftkv.redis.scripting.host import sha_of
from tests.integration.cluster import Cluster, Member, wait_until
from tests.support.certificates import CertificateAuthority
from tests.support.forked import run_raftkv
from tests.support.http_get import http_get
from tests.support.ports import free_ports

pytestmark = [pytest.mark.long, pytest.mark.processes]

PATIENCE_S = 120
LOOP = b"local n = redis.call('INCR', 'runs') for i = 1, ARGV[1] do local _ = 'job:' .. i end return n"
SHA = sha_of(LOOP).decode()


def start_loop(cluster: Cluster, client, rounds: float) -> None:
    """The script looks short to the leader. Returns when all members are running it."""
    client("CONFIG", "SET", "script-steps-max", 10**9)
    for _ in range(3):
        client("EVAL", LOOP, 0, 1)
    client.send("EVAL", LOOP, 0, rounds)
    wait_until("all run it", lambda: all(running_script(f"127.0.0.1:{each.port}", 5) for each in cluster), PATIENCE_S)


def recover(member: Member, entry: object, *more: str) -> tuple[int, str]:
    return run_raftkv("recover", member.data, "--without-entry", entry, *more)


def test_the_way_out_of_an_endless_script(tmp_path: Path) -> None:
    """The members and `raftkv status` use TLS."""
    cluster, ports = Cluster(tmp_path, 3), free_ports(3)
    flags = CertificateAuthority(tmp_path).flags("optional", tls_members="required", tls_member_names="localhost")
    tls = {f"RAFTKV_{name.upper()}": value for name, value in flags.items()}
    for member, port in zip(cluster, ports, strict=True):
        member.env |= tls | {"RAFTKV_HTTP_PORT": str(port)}
    with cluster, cluster.wait_leader().client(PATIENCE_S) as client:
        start_loop(cluster, client, 1e15)
        addresses = [f"127.0.0.1:{each.port}" for each in cluster]
        code, text = run_raftkv("status", "--check", "--timeout-ms", 5000, *addresses, env=os.environ | tls)
        assert code == 2
        assert re.search(f"running script {SHA} for .* at members 1, 2, 3", text), text
        assert "drops all commands of the entry" in text
        assert "No member answers" not in text
        [entry] = re.findall(r"`raftkv recover DIR --without-entry (\d+)`", text)
        for port in ports:
            metrics = http_get(f"http://127.0.0.1:{port}/metrics", PATIENCE_S)
            assert f'raftkv_script_entry_index{{script="{SHA}"}} {entry}\n' in metrics
            assert "raftkv_quorum 2\n" in metrics

        for member in cluster:
            member.kill()
        assert "\nFINISHED" in recover(cluster.members[1], int(entry) - 1)[1]
        for member in cluster:
            code, text = recover(member, entry)  # without a terminal, the answer is no
            assert (code != 0, "\nNOT FINISHED" in text) == (True, True), text
        for member in cluster:
            assert recover(member, entry, "--yes")[0] == 0
        for member in cluster:
            member.start()
        with cluster.wait_leader().client(PATIENCE_S) as again:
            assert again("INCR", "runs") == 4
        cluster.wait_equal()


@pytest.mark.deep
def test_a_client_that_connects_during_a_script_is_served_after_it(tmp_path: Path) -> None:
    with Cluster(tmp_path, 1) as cluster, cluster.wait_leader().client(PATIENCE_S) as client:
        member = cluster.members[1]
        start_loop(cluster, client, 2e7)
        with member.client(PATIENCE_S) as newcomer:
            newcomer.send("GET", "runs")
            assert running_script(f"127.0.0.1:{member.port}", PATIENCE_S).name == SHA
            assert (client.receive(), newcomer.receive()) == (4, b"4")
