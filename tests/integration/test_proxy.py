"""deploy/haproxy.cfg during faults, and the client recipes of the manual on the production cluster."""

import json
import os
import re
import signal
import subprocess
import sys
from contextlib import ExitStack, chdir, contextmanager, suppress
from datetime import timedelta

import pytest
import redis
import rq
from huey import RedisHuey

from tests.integration.site import OPERATOR, PATIENCE_S, PROXY, ROOT, Section, Site, production
from tests.support import node
from tests.support.programs import provide
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.processes, pytest.mark.long, pytest.mark.deep]

ONE_ADDRESS, SENTINEL = (Section(f"guides/applications.md#{title}") for title in ("One address", "Sentinel"))


@pytest.fixture
def site(tmp_path):
    provide("haproxy")
    with Site(tmp_path, has_proxy=True) as site, chdir(site.path(OPERATOR)):
        site.set_up()
        yield site


def url_of(site):
    return site.translated(ONE_ADDRESS.code("rediss://"))


def connect(site):
    [recipe] = ONE_ADDRESS.row("redis-py, and libraries that take its URL")
    return eval(recipe, {"redis": redis, "url": url_of(site)})


def test_the_recipes(site, tmp_path):
    names = {"redis": redis, "RedisHuey": RedisHuey}
    exec(site.translated(SENTINEL.blocks[0]), names)
    with connect(site) as proxied, names["leader"] as leader:
        assert [proxied.incr("n"), leader.incr("n")] == [1, 2]
        assert eval(SENTINEL.row("huey")[0], names).pending_count() == 0
        assert proxied.role()[0] == b"master"
        with pytest.raises(redis.exceptions.NoPermissionError):
            proxied.flushall()

    ioredis = ONE_ADDRESS.row("ioredis") + SENTINEL.row("ioredis with Sentinel, BullMQ")
    node_redis = ONE_ADDRESS.row("node-redis") + SENTINEL.row("node-redis with Sentinel")
    program = f"""
        import Redis from "ioredis";
        import {{ createClient, createSentinel }} from "redis";
        const url = {json.dumps(url_of(site))}, ca = {json.dumps(site.path(OPERATOR, "ca.pem").read_text())};
        const sentinels = {json.dumps([{"host": host, "port": port} for host, port in names["members"]])};
        const username = "app", password = "APP-PASSWORD", login = {SENTINEL.code("{ username, password, socket")};
        for (const client of [{", ".join(ioredis)}]) console.log(await client.incr("n"));
        for (const client of [{", ".join(node_redis)}]) console.log(await (await client.connect()).incr("n"));
        process.exit(0);
    """
    packages = node.install(ROOT / "tests/integration/node", tmp_path / "node")
    command = ["node", "--input-type=module", "--eval", program]
    done = subprocess.run(command, cwd=packages, capture_output=True, text=True, timeout=PATIENCE_S, check=False)
    assert done.stdout.split() == ["3", "4", "5", "6"], done.stderr


def test_app_needs_the_listed_grants(site):
    lines = ["FLUSHDB", "KEYS *", "CLIENT LIST", "FT.TAGVALS i t", "FT.DROPINDEX i", "FT._LIST", "SORT l", "SORT_RO l"]
    grants = re.findall(r"(?m)\| `(\+.*?)`", production("Create the cluster").text)
    with connect(site) as client:
        commands = [*map(str.split, lines), ["MODULE", "LIST"], ["RESTORE", "copy", 0, client.dump("drill")]]
        for command in commands:
            with pytest.raises(redis.exceptions.NoPermissionError):
                client.execute_command(*command)
        site.run(f"raftkv call --at 10.0.0.1:7001 -- ACL SETUSER app {' '.join(grants)}")
        for command in commands:
            if command[0] == "FT.TAGVALS":
                client.execute_command("FT.CREATE", "i", "SCHEMA", "t", "TAG")
            client.execute_command(*command)


@contextmanager
def rq_worker(site):
    site.path(OPERATOR, "settings.py").write_text(site.translated(ONE_ADDRESS.blocks[0]))
    _, *arguments = ONE_ADDRESS.code("rq worker").split()
    with subprocess.Popen([sys.executable, "-m", "rq.cli", *arguments], process_group=0) as worker:
        try:
            yield
        finally:
            with suppress(ProcessLookupError):
                os.killpg(worker.pid, signal.SIGKILL)


def check_rq(site):
    with connect(site) as client:
        queue = rq.Queue(connection=client)
        jobs = [queue.enqueue(abs, -1), queue.enqueue_in(timedelta(seconds=1), abs, -2)]
        wait_until("both jobs are done", lambda: [job.return_value(refresh=True) for job in jobs] == [1, 2])


def check_redirect(site):
    for _ in range(15):
        listener = redis.Redis.from_url(url_of(site), ssl_ca_certs="ca.pem", protocol=2)
        with listener, connect(site) as reader, listener.pubsub() as subscription:
            number = listener.client_id()  # the subscription takes the same connection from the pool
            subscription.subscribe("__redis__:invalidate")
            assert subscription.get_message(timeout=PATIENCE_S)["type"] == "subscribe"
            reader.client_tracking_on(clientid=number)
            reader.get("cached")
            reader.set("cached", 1)
            assert subscription.get_message(timeout=PATIENCE_S)["data"] == [b"cached"]


def test_rq_and_redirected_tracking_work_after_a_rolling_restart(site):
    with rq_worker(site):
        check_rq(site)
        check_redirect(site)
        for machine in site.machines:
            site.systemctl("restart", machine)
            site.wait_ready(machine)
            check_rq(site)
        check_redirect(site)


def test_clients_leave_a_member_without_a_quorum(site):
    with ExitStack() as stack:
        client, subscriber = (stack.enter_context(connect(site)) for _ in range(2))
        subscription = stack.enter_context(subscriber.pubsub())
        subscription.subscribe("news")
        assert subscription.get_message(timeout=PATIENCE_S)["type"] == "subscribe"

        def is_down(machine):
            return re.search(rf"/{site.network}{machine} is DOWN", site.log(PROXY))

        # Stopped processes are silent, as in a partition. Member 1 still answers PING and HTTP.
        for machine in (2, 3):
            site.signal(machine, signal.SIGSTOP)
        site.repeat("raftkv call --at 10.0.0.1:7001 PING", "PONG")
        wait_until("the proxy drops all members", lambda: all(map(is_down, (1, 2, 3))), PATIENCE_S)
        assert "code: 503" in next(line for line in site.log(PROXY).splitlines() if f"{site.network}1 is DOWN" in line)
        with pytest.raises(redis.ConnectionError):
            subscription.connection.read_response()
        for machine in (2, 3):
            site.signal(machine, signal.SIGCONT)
        site.wait_healthy()
        wait_until("the proxy uses them again", lambda: site.log(PROXY).count(" is UP") >= 3)
        assert client.ping()
