"""What `raftkv status` says about real members with a `Machine`, and about their outbox."""

import re

import pytest

from raftkv.cli.survey import survey
from tests.integration.cluster import Cluster, ReplyError, free_ports, wait_until
from tests.support.forked import run_raftkv
from tests.support.http_get import http_get

pytestmark = [pytest.mark.processes, pytest.mark.long]

JOBS = "--machine", "examples.jobs:Jobs", "--effects-outbox-max", "5"


def request_effects(client, count):
    for _ in range(count):
        client("JOB.ADD", "task")
        number, _ = client("JOB.TAKE", "worker")
        client("JOB.DONE", number, "worker")


def outbox_problems(member):
    problems = survey([f"127.0.0.1:{member.port}"], "").health.problems
    return {each.kind: each for each in problems if each.kind.startswith("outbox")}


def shown_keys(member):
    _, output = run_raftkv("status", f":{member.port}", "--timeout-ms", 30_000)
    return re.search(r"(?m)^shard 1 +(\S+)", output)[1]


def get(port, path):
    return http_get(f"http://127.0.0.1:{port}{path}")


def test_a_paused_member_reports_its_full_outbox_and_stays_ready(tmp_path):
    [http_port] = free_ports(1)
    with Cluster(tmp_path, 1, *JOBS, "--effects-paused=yes", f"--http-port={http_port}") as cluster:
        member = cluster.wait_leader()
        with member.client() as client:
            request_effects(client, 3)
            assert shown_keys(member) == "-"
            assert outbox_problems(member) == {}
            request_effects(client, 1)
            wait_until("it warns", lambda: "outbox_filling" in outbox_problems(member))
            request_effects(client, 1)
            with pytest.raises(ReplyError, match="BUSY"):
                client("JOB.ADD", "task")
            problem = wait_until("it is critical", lambda: outbox_problems(member).get("outbox_full"))

            wait_until("the problem is a metric", lambda: 'kind="outbox_full"' in get(http_port, "/metrics"))
            assert "raftkv_outbox_max 5\n" in get(http_port, "/metrics")
            assert get(http_port, "/readyz")

            client(*re.search(r"`(CONFIG SET .+?)`", problem.next_step)[1].split())
            wait_until("the problem ends", lambda: not outbox_problems(member))
            assert b"outbox_full_age_seconds:" in client("INFO", "raft"), "it remembers when it was full"
            request_effects(client, 1)
