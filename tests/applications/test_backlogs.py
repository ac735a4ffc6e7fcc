"""Single library calls on long queues: `make applications ARGS=--backlog`.

Each runs on redis-server and through a follower, with default settings. Both must have the same data afterwards.
"""

import json
import subprocess
from datetime import UTC, datetime
from itertools import chain, islice
from pathlib import Path

import pytest
import redis
import rq
from django.conf import settings
from django_redis.cache import RedisCache
from huey.storage import RedisStorage

from tests.applications.failover import PATIENCE_S
from tests.support.node import install
from tests.support.waiting import wait_until

pytestmark = pytest.mark.backlog

TIME_FIELDS = {b"timestamp", b"processedOn", b"finishedOn", b"created_at", b"enqueued_at"}
READS = {
    b"string": ("GET",),
    b"hash": ("HGETALL",),
    b"list": ("LRANGE", 0, -1),
    b"set": ("SMEMBERS",),
    b"zset": ("ZRANGE", 0, -1),
    b"stream": ("XREVRANGE", "+", "-", "COUNT", 1000),
}


def batches(items, size):
    rest = iter(items)
    while batch := list(islice(rest, size)):
        yield batch


def send(client, commands):
    replies = []
    for batch in batches(commands, 2000):
        pipeline = client.pipeline(transaction=False)
        for command in batch:
            pipeline.execute_command(*command)
        replies += pipeline.execute()
    return replies


def fill(client, command, key, arguments):
    for batch in batches(arguments, 20_000):
        client.execute_command(command, key, *batch)


def data_of(client):
    """Return all keys and values, without the times in them, and without BullMQ's short-lived marker."""
    keys = [key for key in client.keys() if not key.endswith(b":stalled-check")]  # noqa: SIM118
    kinds = dict(zip(keys, send(client, (("TYPE", key) for key in keys)), strict=True))
    values = send(client, ((READS[kind][0], key, *READS[kind][1:]) for key, kind in kinds.items()))
    return {key: without_times(kinds[key], value) for key, value in zip(keys, values, strict=True)}


def without_times(kind, value):
    if kind == b"hash":
        return {name: normalized(name, text) for name, text in value.items() if name not in TIME_FIELDS}
    return [fields for _, fields in value] if kind == b"stream" else value


def normalized(field, text):
    """Lua defines no order for the members of an object."""
    return {**json.loads(text), "timestamp": 0} if field in (b"opts", b"parent") else text


def port_of(client):
    return client.get_connection_kwargs()["port"]


@pytest.fixture
def on_both(running, redis_server):
    """Runs a function with a client of each server, and compares the data."""

    def run(scenario):
        wait_until("redis-server answers", redis_server.status, PATIENCE_S)
        found = []
        for server in (redis_server, running.wait_ready()[1]):
            with redis.Redis("127.0.0.1", server.port, socket_timeout=PATIENCE_S, retry=None) as client:
                client.flushall()
                scenario(client)
                found.append(data_of(client))
        expected, actual = found
        for key in expected.keys() | actual.keys():
            assert actual.get(key) == expected.get(key), key

    return run


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    directory = install(Path(__file__).parent / "node_backlogs", tmp_path_factory.mktemp("node") / "node")

    def call(client, library, name, count=0):
        command = ["node", "backlogs.mjs", str(port_of(client)), library, name, str(count)]
        subprocess.run(command, cwd=directory, check=True, timeout=3 * PATIENCE_S)

    return call


def clone_job(client, count):
    """Return the IDs of copies of BullMQ's first job. Adding each through the library would take minutes."""
    fields = [word for pair in client.hgetall("bull:q:job0").items() for word in pair]
    ids = [f"copy{number}" for number in range(count)]
    send(client, (("HSET", f"bull:q:{id_}", *fields) for id_ in ids))
    return ids


@pytest.mark.whole
@pytest.mark.parametrize(
    ("library", "call", "count"), [("bullmq5", "flow", 30_000), ("bullmq", "flow", 30_000), ("bull", "addBulk", 95_000)]
)
def test_adding_jobs_in_one_transaction(on_both, node, library, call, count):
    @on_both
    def _(client):
        node(client, library, call, count)
        assert client.llen("bull:q:wait") == count


@pytest.mark.whole
@pytest.mark.parametrize("library", ["bullmq5", "bullmq"])
def test_draining_a_queue(on_both, node, library):
    @on_both
    def _(client):
        node(client, library, "addBulk", 1)
        fill(client, "LPUSH", "bull:q:wait", clone_job(client, 200_000))
        node(client, library, "drain")
        assert client.llen("bull:q:wait") == 0


@pytest.mark.whole
def test_a_bullmq_worker_trims_the_completed_jobs(on_both, node):
    @on_both
    def _(client):
        node(client, "bullmq", "addBulk", 1)
        fill(client, "ZADD", "bull:q:completed", chain.from_iterable(enumerate(clone_job(client, 300_000))))
        node(client, "bullmq", "completeOne", 1000)
        assert client.zcard("bull:q:completed") == 1000


def test_huey_reads_its_schedule(on_both):
    @on_both
    def _(client):
        storage = RedisStorage(connection_pool=client.connection_pool)
        tasks = [b"%d" % number for number in range(2_600_000)]
        fill(client, "ZADD", storage.schedule_key, chain.from_iterable(enumerate(tasks)))
        is_complete = storage.read_schedule(datetime.now(UTC)) == tasks  # a diff would take hours
        assert is_complete


def test_rq_deletes_the_first_jobs_of_a_queue(on_both):
    @on_both
    def _(client):
        queue = rq.Queue(connection=client)
        jobs = queue.enqueue_many([queue.prepare_data("math.sqrt", (4,), job_id=f"job{n}") for n in range(200)])
        fill(client, "RPUSH", queue.key, range(299_800))
        with client.pipeline() as pipeline:
            for job in jobs:
                job.delete(pipeline=pipeline)
            pipeline.execute()
        assert queue.count == 299_800


def test_redis_py_pipelines_with_small_requests_on_large_keys(on_both):
    @on_both
    def _(client):
        fill(client, "SADD", "{s}all", range(200_000))
        client.sadd("{s}few", 1, "x")
        fill(client, "RPUSH", "list", range(100_000))
        client.set("string", b"x" * 10_000_000)
        send(client, (("XADD", "stream", number, "f", "v") for number in range(1, 100_001)))
        client.xgroup_create("stream", "g", 0)
        client.xreadgroup("g", "c", {"stream": ">"})

        def replies(count, queue):
            with client.pipeline() as pipeline:
                for number in range(count):
                    queue(pipeline, number)
                return pipeline.execute()

        assert replies(25, lambda p, _: p.sinter("{s}few", "{s}all")) == [{b"1"}] * 25
        assert replies(600, lambda p, n: p.lrem("list", 1, n)) == [1] * 600
        assert replies(300, lambda p, _: p.getrange("string", 0, 0)) == [b"x"] * 300
        assert [*map(len, replies(25, lambda p, n: p.xpending_range("stream", "g", n + 1, n + 1, 1)))] == [1] * 25
        client.eval("for n = 1, 60 do redis.call('SINTER', KEYS[1], KEYS[2]) end", 2, "{s}few", "{s}all")
        client.eval("for n = 600, 2599 do redis.call('LREM', KEYS[1], 1, n) end", 1, "list")


def test_django_redis_deletes_by_a_pattern(on_both):
    if not settings.configured:
        settings.configure()

    @on_both
    def _(client):
        cache = RedisCache(f"redis://127.0.0.1:{port_of(client)}", {"OPTIONS": {"SOCKET_TIMEOUT": PATIENCE_S}})
        send(client, (("SET", cache.make_key(f"page:{number}"), 1) for number in range(110_000)))
        cache.set("other", 1, timeout=None)
        assert cache.delete_pattern("page:*", itersize=1000) == 110_000
