"""Celery subscribes to the result of each task, but reads its connection only in `get()`."""

import gc
import subprocess
import sys

import pytest
from celery import Celery

from tests.integration.cluster import Cluster

pytestmark = pytest.mark.own_cluster

UNSERVED = "unserved"
"""The queue of the tasks whose results nobody fetches. A worker would only make the test slower."""


def identity(number):
    return number


def make_app(port):
    url = f"redis://127.0.0.1:{port}"
    app = Celery("results", broker=url, backend=url)
    return app, app.task(identity, name="echo")


def work(port):
    make_app(port)[0].worker_main(["worker", "--pool=solo", "--without-mingle", "--without-gossip"])


def send_and_fetch(port, tasks, fetched_every, id_bytes):
    app, echo = make_app(port)
    with subprocess.Popen([sys.executable, "-c", f"from {__name__} import work; work({port})"]) as worker:
        try:
            for number in range(1, tasks + 1):
                task_id = str(number).zfill(id_bytes)
                if number % fetched_every:
                    echo.apply_async([number], task_id=task_id, queue=UNSERVED)
                else:
                    assert echo.apply_async([number], task_id=task_id).get(timeout=60) == number
                if number % 1000 == 0:
                    app.backend.client.unlink(UNSERVED)
        finally:
            worker.kill()
            gc.collect()  # a result unsubscribes when it is collected, which needs the server


@pytest.mark.parametrize(
    ("tasks", "fetched_every", "id_bytes"), [(100_000, 100, 36), (6000, 6000, 900)], ids=["many", "full buffers"]
)
def test_no_result_is_missed(tmp_path, tasks, fetched_every, id_bytes):
    with Cluster(tmp_path, 3) as cluster:
        send_and_fetch(cluster.wait_leader().port, tasks, fetched_every, id_bytes)
