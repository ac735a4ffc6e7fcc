"""The Python client of the guide under gunicorn's --preload and Celery's prefork pool, with the guide's permissions."""

import os
import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path
from socket import create_server

import pytest
from celery import Celery

from tests.integration.cluster import Cluster
from tests.support.waiting import TIMEOUT_S

pytestmark = pytest.mark.own_cluster

GUIDE = (Path(__file__).parents[2] / "docs/guides/clients.md").read_text("utf-8")
EXAMPLE = re.search(r"(?s)### Web applications.*?```py\n(.*?)```", GUIDE)[1]
CREATE_USER = re.search(r"ACL SETUSER app .*", GUIDE)[0].split()
VISITS = 40

VIEW = """
def application(environ, start_response):
    start_response("200 OK", [])
    return [b"%d" % count_visit()]
"""
TASK = """
from celery import Celery
app = Celery(broker={url!r}, backend={url!r})
app.task(count_visit, name="visit")
"""


@contextmanager
def gunicorn(start, _):
    def visit():
        with closing(HTTPConnection(*listener.getsockname(), timeout=TIMEOUT_S)) as connection:
            connection.request("GET", "/")
            return int(connection.getresponse().read())

    with create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(4) as pool:
        command = f"gunicorn --preload --workers 2 --max-requests 15 --bind fd://{listener.fileno()} shop"
        with start(VIEW, command, pass_fds=[listener.fileno()]):
            yield lambda: pool.submit(visit).result


@contextmanager
def celery(start, broker):
    url = f"redis://127.0.0.1:{broker.port}/1"
    command = "celery -A shop worker --pool prefork --concurrency 2 --max-tasks-per-child 15"
    with start(TASK.format(url=url), command), Celery(broker=url, backend=url) as app:
        yield lambda: app.send_task("visit").get


@pytest.mark.parametrize("calls_at_import", [0, 1])
@pytest.mark.parametrize("server", [gunicorn, celery])
def test_each_visit_is_counted_once_through_a_failover(tmp_path, server, calls_at_import):
    @contextmanager
    def start(code, command, **options):
        (tmp_path / "shop.py").write_text(EXAMPLE + code + "count_visit()\n" * calls_at_import)
        env = os.environ | {"KV_ADDRESSES": f"127.0.0.1:{follower.port}", "KV_PASSWORD": "secret", "HOME": tmp_path}
        with subprocess.Popen([sys.executable, "-m", *command.split()], cwd=tmp_path, env=env, **options) as process:
            try:
                yield
            finally:
                process.terminate()

    def visit_all():
        return [result(timeout=TIMEOUT_S) - calls_at_import for result in [begin_visit() for _ in range(VISITS)]]

    with Cluster(tmp_path) as cluster:
        leader = cluster.wait_leader()
        follower = next(member for member in cluster if member is not leader)
        with follower.client() as admin:
            admin(*CREATE_USER)
            with server(start, follower) as begin_visit:
                counts = visit_all()
                leader.kill()
                counts += visit_all()
            assert sorted(counts) == list(range(1, 2 * VISITS + 1))
            assert admin("ACL", "LOG") == []
