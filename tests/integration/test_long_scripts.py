"""Long scripts on real members, with the default limits."""

import http.client
from contextlib import closing
from pathlib import Path

import pytest

from raftkv.redis.scripting.host import sha_of
from tests.integration.cluster import Cluster, Member, ReplyError, wait_until
from tests.integration.test_health import wait_for
from tests.support.ports import free_ports
from tests.support.verdicts import verify
from tests.web.test_health_checks import ask

pytestmark = [pytest.mark.long, pytest.mark.processes]

PATIENCE_S = 300
WALK = b"""
for _, id in ipairs(redis.call('LRANGE', 'backlog', 0, -1)) do
    for _ = 1, 120 do local name = 'job:' .. id end
end
return redis.call('INCR', 'runs')
"""


def with_http_ports(cluster: Cluster) -> dict[Member, int]:
    ports = dict(zip(cluster, free_ports(len(cluster.members)), strict=True))
    for member, port in ports.items():
        member.env["RAFTKV_HTTP_PORT"] = str(port)
    return ports


def check_alive_during_script(member: Member, port: int, log_start: int) -> None:
    wait_until("the script is logged", lambda: sha_of(WALK).decode() in member.log_text()[log_start:], PATIENCE_S)
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE_S)) as connection:
        connection.request("GET", "/livez")
        answer = connection.getresponse()
        assert (answer.status, answer.headers["Connection"]) == (200, "close")  # the event loop would keep it open
        connection.request("GET", "/readyz?exclude=script")
        answer = connection.getresponse()
        assert (answer.status, answer.headers["Connection"]) == (200, "close")


def test_a_script_may_run_longer_than_a_stall(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, 3, "--raft-stall-ms-max", "200")
    ports = with_http_ports(cluster)
    with cluster, cluster.wait_leader().client(PATIENCE_S) as client:
        client("RPUSH", "backlog", *range(60_000))
        member = cluster.wait_leader()
        client.send("EVAL", WALK, 0)
        check_alive_during_script(member, ports[member], 0)
        assert client.receive() == 1

        member.kill()
        log_start = len(member.log_text())
        member.start()
        check_alive_during_script(member, ports[member], log_start)
        wait_until("it has replayed the script", member.is_ready, PATIENCE_S)
        cluster.wait_equal()
        with member.client(PATIENCE_S) as again:
            assert again("GET", "runs") == b"1"
        assert verify(cluster.wait_leader())["equal"] == 1


def test_a_partial_write_is_in_log_metrics_and_status(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, 1)
    [(member, port)] = with_http_ports(cluster).items()
    script = b"redis.call('SET', 'k', 1) while true do end"
    subject = f"script {sha_of(script).decode()}"
    with cluster, cluster.wait_leader().client() as client:
        with pytest.raises(ReplyError, match="after 5000000 steps"):
            client("EVAL", script, 0)
        wait_until("it is logged", lambda: subject in member.log_text())
        assert "raftkv_partial_writes_total 1" in ask(port, "/metrics")[1]
        wait_for(member, "status", "has undone a partial write", sha_of(script).decode())
        assert client("SCRIPT", "SHOW", sha_of(script)) == script
        client("CONFIG", "SET", "script-steps-max", 0)
        client("CONFIG", "RESETSTAT")
        wait_for(member, "status", "healthy")
