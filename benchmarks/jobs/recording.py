"""Runs one job with a Python library, and records what it sends through redis-py."""

import contextlib
import threading
import time
from collections.abc import Iterator
from typing import Any, NamedTuple
from unittest.mock import patch

import hiredis

from benchmarks.applications import JOB_DATA
from benchmarks.jobs.clients import PATIENCE_S

TASK_S = 0.2
"""The recorded task takes so long that the application has to wait for its result."""


class Request(NamedTuple):
    """The commands of one round trip."""

    data: bytes
    commands: list[list[bytes]]
    from_worker: bool

    @property
    def name(self) -> bytes:
        return self.commands[0][0]


@contextlib.contextmanager
def _recording() -> Iterator[list[Request]]:
    from redis import Connection

    requests: list[Request] = []
    send: Any = Connection.send_packed_command
    application = threading.current_thread()

    def record_and_send(connection: Connection, parts: list[bytes], check_health: bool = True) -> None:
        data, reader = b"".join(parts), hiredis.Reader()
        reader.feed(data)
        requests.append(Request(data, list(iter(reader.gets, False)), threading.current_thread() is not application))
        send(connection, parts, check_health)

    with patch.object(Connection, "send_packed_command", record_and_send):
        yield requests


def record_limits(port: int, user: str) -> Request:
    """Return the call of the moving window's script, which is then in the server's cache."""
    from limits import parse, storage, strategies

    limiter = strategies.MovingWindowRateLimiter(storage.RedisStorage(f"redis://127.0.0.1:{port}"))
    limit = parse("1000/minute")
    limiter.hit(limit, user)
    with _recording() as requests:
        limiter.hit(limit, user)
    [request] = requests
    return request


def record_celery(port: int) -> list[Request]:
    """Return all that an application and a worker send for ``task.delay().get()``, from their first connections on."""
    from celery import Celery
    from celery.contrib.testing.worker import start_worker

    def echo(text: str) -> str:
        time.sleep(TASK_S)
        return text

    url = f"redis://127.0.0.1:{port}"
    app = Celery(broker=url, backend=url)
    app.conf.worker_enable_remote_control = False
    task = app.task(echo)
    with _recording() as requests, start_worker(app, perform_ping_check=False, shutdown_timeout=PATIENCE_S):
        # The worker's thread makes Celery believe that this is a task, which must not wait for another.
        result = task.delay(JOB_DATA).get(PATIENCE_S, disable_sync_subtasks=False)
    assert result == JOB_DATA
    return requests
