"""The loads of BullMQ, Celery and limits.

BullMQ itself runs in Node.js. The Python libraries are too slow to keep a server busy. So each does one job, and many
clients repeat its recorded requests with other IDs.
"""

import functools
import hashlib
import importlib.util
import json
import multiprocessing
import re
import shutil
import subprocess
import tempfile
import threading
from collections.abc import Collection
from pathlib import Path
from typing import NamedTuple

from benchmarks.conditions import package_version
from benchmarks.jobs.clients import PATIENCE_S, Client, Clients, Round
from benchmarks.jobs.recording import Request, record_celery, record_limits
from benchmarks.loadgen import GeneratorFailed, LoadResult, Step, Workload
from benchmarks.peers.base import CHECKOUT, Unavailable
from benchmarks.peers.redis import RedisReplicas
from benchmarks.resp import pack
from tests.support import node, programs

NODE_PACKAGE = CHECKOUT / "tests/applications/node_backlogs"
BULLMQ_SCRIPT = Path(__file__).with_name("bullmq.mjs")
NODE_WARMUPS = 4
"""Node.js gets a longer warm-up than other clients, for its JIT compiler."""

LIMITED_USERS = 10_000
_RECORDING = threading.Lock()
"""A recording sees the requests of all threads."""

UUID = re.compile(rb"([0-9a-f]{8}-(?:[0-9a-f]{4}-){3})[0-9a-f]{12}")
TASK_ID = b"id#%09d"
"""Replaces the last 12 digits of each UUID, so the lengths in a request stay right."""
ANY_TASK_ID = re.compile(rb"id#\d{9}")
RECORDED_ID = TASK_ID % 0
TASKS_PER_DATABASE = 10**8
"""All databases share the channels, which are named after the tasks."""


def prepare(loads: Collection[str]) -> list[str]:
    """Return the names and versions of the libraries that these loads use. Raises Unavailable."""
    versions = []
    if "bullmq" in loads:
        package = json.loads((_node_directory() / "node_modules/bullmq/package.json").read_bytes())
        versions.append(f"bullmq {package['version']}")
    for name in sorted({"celery", "limits"}.intersection(loads)):
        if importlib.util.find_spec(name) is None:
            raise Unavailable(f"{name} is not installed: run `make bench`, or `pip install {name} redis`")
        versions.append(f"{name} {package_version(name)}")
    if "celery" in loads:
        _celery_task()
    return versions


# ---- BullMQ


@functools.cache
def _node_directory() -> Path:
    """Return a directory with BullMQ, in the version that `make applications` tests."""
    programs.provide("node")
    digest = hashlib.sha256((NODE_PACKAGE / "package-lock.json").read_bytes()).hexdigest()
    directory = programs.directory() / f"bullmq-{digest[:16]}"
    if not directory.exists():
        directory.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=directory.parent) as aside:
            node.install(NODE_PACKAGE, Path(aside, "package")).rename(directory)
    shutil.copyfile(BULLMQ_SCRIPT, directory / BULLMQ_SCRIPT.name)
    return directory


def bullmq(round_: Round) -> LoadResult:
    place = (",".join(map(str, round_.ports)), round_.database, f"{round_.prefix}bull")
    arguments = (*place, round_.clients, NODE_WARMUPS * round_.plan.warmup_s, round_.plan.load_s)
    argv = ["node", str(_node_directory() / BULLMQ_SCRIPT.name), *map(str, arguments)]
    last_line = ""
    with subprocess.Popen(argv, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        assert process.stdout is not None
        for last_line in process.stdout:
            if last_line == "warm\n":
                round_.start_meter()
    if process.returncode:
        raise GeneratorFailed(f"BullMQ: {last_line.strip()}")
    return LoadResult(**json.loads(last_line))


# ---- limits


def limits(round_: Round) -> LoadResult:
    """The script answers a refused request with nil, which the load generator reports as an error."""
    command = _limits_command(round_.port, round_.prefix)
    round_.start_meter()
    return round_.generator.run(
        round_.ports,
        Workload(steps=[Step([command])]),
        clients=round_.clients,
        pipeline=1,
        seconds=round_.plan.load_s,
        warmup_s=round_.plan.warmup_s,
        keyspace=LIMITED_USERS,
    )


def _limits_command(port: int, prefix: str) -> str:
    with _RECORDING:
        [command] = record_limits(port, user=f"{prefix}__number__").commands
    return b" ".join(command).decode()


# ---- Celery


class CeleryTask(NamedTuple):
    """The recorded requests for one task, with RECORDED_ID."""

    greeting: bytes
    pop: bytes
    of_application: list[Request]
    of_worker: list[Request]


@functools.cache
def _celery_task() -> CeleryTask:
    with tempfile.TemporaryDirectory() as directory:
        redis = RedisReplicas(Path(directory))
        try:
            redis.start()
            # Celery gets a process of its own, because it takes over logging, and keeps reconnecting to Redis.
            with multiprocessing.get_context("spawn").Pool(1) as process:
                requests = process.apply_async(record_celery, [redis.main_port]).get(2 * PATIENCE_S)
        finally:
            redis.stop()
    of_task = [
        request._replace(data=UUID.sub(rb"\1" + RECORDED_ID, request.data))
        for request in requests
        if UUID.search(request.data)
    ]
    by_name = {request.name: request.data for request in requests}
    return CeleryTask(
        greeting=by_name.get(b"HELLO", pack("HELLO", 2)),
        pop=by_name[b"BRPOP"],
        of_application=[request for request in of_task if not request.from_worker],
        of_worker=[request for request in of_task if request.from_worker],
    )


def celery(round_: Round) -> LoadResult:
    task, clients = _celery_task(), Clients(round_)
    roles = [_celery_worker] * round_.clients + [_celery_application] * round_.clients
    return clients.run(role(clients, task, round_.database) for role in roles)


def _celery_worker(clients: Clients, task: CeleryTask, database: int) -> Client:
    connection = clients.connect()
    yield connection.request(task.greeting + pack("SELECT", database), 2)
    while True:
        [popped] = yield connection.request(task.pop)
        if popped is None:
            continue
        task_id = ANY_TASK_ID.findall(popped[1])[0]
        for request in task.of_worker:
            yield connection.request(request.data.replace(RECORDED_ID, task_id), len(request.commands))


def _celery_application(clients: Clients, task: CeleryTask, database: int) -> Client:
    """A task is done when its result has arrived on the task's own channel."""
    commands, subscriber = clients.connect(), clients.connect()
    yield commands.request(task.greeting + pack("SELECT", database), 2)
    yield subscriber.request(task.greeting)
    for number in clients.job_numbers():
        task_id = TASK_ID % (database * TASKS_PER_DATABASE + number)
        has_result = False
        for request in task.of_application:
            name = request.name
            if name == b"UNSUBSCRIBE" and not has_result:
                [message] = yield subscriber.receive()
                has_result = message[0] == b"message" and task_id in message[2]
            connection = subscriber if name.endswith(b"SUBSCRIBE") else commands
            yield connection.request(request.data.replace(RECORDED_ID, task_id), len(request.commands))
        clients.done += has_result
