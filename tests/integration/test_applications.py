"""Libraries that people build on, at their normal job: django-redis, huey and rq (docs/guides/applications.md).

Each job runs three times: on a real redis-server, which proves that the test asks the right thing, on the leader and on
a follower.
"""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta
from queue import SimpleQueue
from typing import Any

import django
import pytest
import redis
from django.conf import settings
from django.core.cache import caches
from django.http import HttpRequest, HttpResponse
from django.test import Client, override_settings
from django.urls import path
from huey import PriorityRedisHuey, RedisHuey
from huey.exceptions import TaskLockedException
from redis.exceptions import LockNotOwnedError
from rq import Callback, Queue, SimpleWorker
from rq.command import send_shutdown_command
from rq.exceptions import DuplicateJobError
from rq.job import Job, JobStatus
from rq.scheduler import RQScheduler
from rq.worker import Worker

from tests.integration.cluster import Member
from tests.support.redis_server import start_redis_server
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.processes, pytest.mark.redis]


@pytest.fixture(scope="module")
def redis_server_port() -> Iterator[int]:
    with start_redis_server() as port:
        yield port


@pytest.fixture(params=["redis-server", pytest.param("leader", marks=pytest.mark.long), "follower"])
def port(request: pytest.FixtureRequest) -> int:
    """Of an empty server."""
    on_redis = request.param == "redis-server"
    port: int = (
        request.getfixturevalue("redis_server_port") if on_redis else request.getfixturevalue(request.param).port
    )
    with redis.Redis(port=port) as client:
        client.flushall()
    return port


@pytest.fixture
def connection(port: int) -> Iterator[redis.Redis]:
    with redis.Redis(port=port) as client:
        yield client


# Django: a cache, and a site that counts the visits of each session.


def count_visit(request: HttpRequest) -> HttpResponse:
    request.session["visits"] = request.session.get("visits", 0) + 1
    return HttpResponse(str(request.session["visits"]))


def log_out(request: HttpRequest) -> HttpResponse:
    request.session.flush()
    return HttpResponse("bye")


urlpatterns = [path("", count_visit), path("log-out", log_out)]


@pytest.fixture(scope="module")
def site() -> None:
    """Settings can be made once in a process; the one that depends on the port is overridden in `cache`."""
    settings.configure(
        ROOT_URLCONF=__name__,
        ALLOWED_HOSTS=["testserver"],
        MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"],
        SESSION_ENGINE="django.contrib.sessions.backends.cache",
        DJANGO_REDIS_CLOSE_CONNECTION=True,
        LOGGING_CONFIG=None,
    )
    django.setup()


@pytest.fixture
def cache(site: None, port: int) -> Iterator[Any]:
    location = f"redis://127.0.0.1:{port}/1"
    with override_settings(CACHES={"default": {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": location}}):
        yield caches["default"]
        caches.close_all()


@pytest.mark.long
def test_django_cache(cache: Any) -> None:
    assert cache.set("a", {"nested": [1, "ä"]}, timeout=100)
    assert cache.get("a") == {"nested": [1, "ä"]}
    assert cache.get("missing", "else") == "else"
    assert not cache.add("a", 1)
    assert 90 < cache.ttl("a") <= 100
    assert cache.touch("a", 1000)
    assert 990 < cache.ttl("a") <= 1000
    cache.set_many({f"item:{number}": number for number in range(100)}, timeout=60)
    assert cache.get_many(["item:1", "item:99", "item:100"]) == {"item:1": 1, "item:99": 99}
    assert set(cache.iter_keys("item:*")) == {f"item:{number}" for number in range(100)}
    assert cache.delete_pattern("item:*") == 100
    assert cache.get_or_set("c", lambda: 3) == 3
    assert cache.incr("c", 4) == 7
    assert cache.decr("c") == 6
    assert cache.incr_version("c") == 2
    assert cache.get("c", version=2) == 6
    assert cache.delete("a")
    assert "a" not in cache
    assert cache.sadd("s", 1, 2) == 2
    assert cache.smembers("s") == {1, 2}
    cache.clear()
    assert cache.keys("*") == []


@pytest.mark.long
def test_django_counts_only_what_exists(cache: Any) -> None:
    with pytest.raises(ValueError, match="not found"):
        cache.incr("missing")
    assert cache.incr("missing", ignore_key_check=True) == 1


def test_django_lock_is_had_by_one(cache: Any) -> None:
    """The lock is that of redis-py."""
    lock = cache.lock("job", timeout=60)
    assert lock.acquire(blocking=False)
    assert not cache.lock("job", timeout=60).acquire(blocking=False)
    assert lock.extend(60)
    assert lock.reacquire()
    lock.release()
    other = cache.lock("job", timeout=60)
    assert other.acquire(blocking=False)
    lock.local.token = b"of somebody else"
    with pytest.raises(LockNotOwnedError):
        lock.release()
    other.release()
    assert not other.locked()


def test_django_sessions(cache: Any) -> None:
    visitor, other = Client(), Client()
    assert [visitor.get("/").content for _ in range(3)] == [b"1", b"2", b"3"]
    assert other.get("/").content == b"1"
    assert len(cache.keys("*")) == 2
    visitor.get("/log-out")
    assert len(cache.keys("*")) == 1
    assert visitor.get("/").content == b"1"
    assert other.get("/").content == b"2"


# huey


@pytest.mark.long
@pytest.mark.parametrize("kind", [RedisHuey, PriorityRedisHuey])
def test_huey_tasks(port: int, kind: type[RedisHuey]) -> None:
    huey = kind(blocking=False, port=port)
    tries: list[int] = []

    @huey.task()
    def plus(a: int, b: int) -> int:
        return a + b

    @huey.task(retries=1)
    def fail_once() -> str:
        tries.append(1)
        if len(tries) == 1:
            raise ValueError("at first")
        return "then well"

    def work() -> None:
        while (task := huey.dequeue()) is not None:
            huey.execute(task)

    single, several, retried = plus(1, 2), plus.map([(1, 1), (2, 2)]), fail_once()
    chained = huey.enqueue(plus.s(1, 2).then(plus, 10))
    revoked, later = plus(5, 5), plus.schedule((1, 1), delay=3600)
    revoked.revoke()
    assert huey.pending_count() == 7
    work()
    assert single.get() == 3
    assert several.get() == [2, 4]
    assert [result.get() for result in chained] == [3, 13]
    assert retried.get() == "then well"
    assert revoked.get() is None
    assert later.get() is None
    assert huey.scheduled_count() == 1
    assert huey.read_schedule(datetime.now()) == []
    assert [task.args for task in huey.read_schedule(datetime.now() + timedelta(hours=2))] == [(1, 1)]
    assert huey.scheduled_count() == 0
    assert [huey.storage.incr("hits") for _ in range(2)] == [1, 2]
    with huey.lock_task("once"), pytest.raises(TaskLockedException), huey.lock_task("once"):
        pass
    huey.storage.conn.close()


def test_huey_priorities(port: int) -> None:
    huey = PriorityRedisHuey(blocking=False, port=port)
    done: list[str] = []
    task = huey.task()(done.append)
    for text, priority in (("low", 1), ("high", 9), ("middle", 5)):
        task(text, priority=priority)
    while (taken := huey.dequeue()) is not None:
        huey.execute(taken)
    assert done == ["high", "middle", "low"]
    huey.storage.conn.close()


@pytest.mark.long
@pytest.mark.parametrize(
    ("kind", "options"),
    [(RedisHuey, {"blocking": False}), (RedisHuey, {"notify_result": True}), (PriorityRedisHuey, {})],
    ids=["asks again and again", "waits", "waits for urgent tasks"],
)
def test_huey_consumer(port: int, kind: type[RedisHuey], options: dict[str, bool]) -> None:
    """The real one, with its threads. It also starts a task for later when its time has come."""
    huey = kind(port=port, **options)

    @huey.task()
    def double(number: int) -> int:
        return 2 * number

    results = [double(number) for number in range(20)]
    results.append(double.schedule((20,), delay=0.5))
    consumer = huey.create_consumer(workers=2, initial_delay=0.01, backoff=1.0, max_delay=0.01, periodic=False)
    consumer.start()
    try:
        assert [result.get(blocking=True, timeout=60) for result in results] == [2 * number for number in range(21)]
    finally:
        consumer.stop(graceful=True)
    huey.storage.conn.close()


# rq. Its jobs have to be found by name.


def plus(a: int, b: int) -> int:
    return a + b


class WorkerOfMail(SimpleWorker):
    def unsubscribe(self) -> None:
        """Tell the thread that hears commands to end before its last message comes. Otherwise it sometimes waits for a
        minute, on Redis too."""
        thread: Any = self.pubsub_thread
        if thread is not None:
            thread.stop(timeout=0)
        super().unsubscribe()


def count_success(job: Job, connection: redis.Redis, result: Any) -> None:
    connection.incrby("successes", result)


def test_rq_queue(connection: redis.Redis) -> None:
    queue = Queue("mail", connection=connection)
    first = queue.enqueue(plus, 1, 2, meta={"sender": "me"})
    many = queue.enqueue_many([Queue.prepare_data(plus, (number, number)) for number in range(3)])
    last = queue.enqueue(plus, 3, 4, depends_on=many)
    queue.enqueue_in(timedelta(hours=1), plus, 5, 6)
    assert queue.job_ids == [job.id for job in [first, *many]]
    assert (queue.deferred_job_registry.count, queue.scheduled_job_registry.count) == (1, 1)
    assert last.get_status() == JobStatus.DEFERRED
    fetched = Job.fetch(first.id, connection=connection)
    assert (fetched.func_name, fetched.args, fetched.meta) == (f"{__name__}.plus", (1, 2), {"sender": "me"})
    fetched.meta["sender"] = "you"
    fetched.save_meta()
    assert first.get_meta() == {"sender": "you"}
    first.cancel()
    many[0].delete()
    assert queue.job_ids == [job.id for job in many[1:]]
    assert Queue.all(connection=connection) == [queue]
    assert queue.empty() == 2
    assert queue.job_ids == []


def test_rq_takes_an_id_once(connection: redis.Redis) -> None:
    queue = Queue("mail", connection=connection)
    queue.enqueue(plus, 1, 2, job_id="sum", unique=True)
    with pytest.raises(DuplicateJobError):
        queue.enqueue(plus, 1, 2, job_id="sum", unique=True)
    assert queue.job_ids == ["sum"]


def test_rq_scheduler(connection: redis.Redis) -> None:
    """Only one scheduler has the lock of a queue, and puts the jobs into it whose time has come."""
    queue = Queue("mail", connection=connection)
    job = queue.enqueue_in(timedelta(seconds=-1), plus, 1, 2)
    scheduler, other = (RQScheduler([queue], connection=connection) for _ in range(2))
    assert scheduler.acquire_locks() == {"mail"}
    assert other.acquire_locks() == set()
    scheduler.prepare_registries()
    scheduler.enqueue_scheduled_jobs()
    assert queue.job_ids == [job.id]
    scheduler.release_locks()
    assert other.acquire_locks() == {"mail"}


@pytest.mark.long
def test_rq_worker(connection: redis.Redis) -> None:
    """Jobs whose result nobody keeps (results are streams)."""
    queues = [Queue(name, connection=connection) for name in ("high", "low")]
    second = queues[1].enqueue(plus, 1, 1, result_ttl=0, on_success=Callback(count_success))
    first = queues[0].enqueue(plus, 2, 3, result_ttl=0, on_success=Callback(count_success))
    after = queues[0].enqueue(plus, 4, 5, result_ttl=0, on_success=Callback(count_success), depends_on=[first, second])
    worker = WorkerOfMail(queues, connection=connection)
    assert worker.work(burst=True, logging_level="ERROR")
    worker.refresh()
    assert (worker.successful_job_count, worker.failed_job_count) == (3, 0)
    assert connection.get("successes") == b"%d" % (2 + 5 + 9)
    assert not any(Job.exists(job.id, connection=connection) for job in (first, second, after))
    assert [len(queue) for queue in queues] == [0, 0]
    assert Worker.all(connection=connection) == []


def test_rq_results(connection: redis.Redis) -> None:
    """Results are streams."""
    queue = Queue("mail", connection=connection)
    good, bad = queue.enqueue(plus, 1, 2), queue.enqueue(plus, 1, "x")
    worker = WorkerOfMail([queue], connection=connection)
    assert worker.work(burst=True, logging_level="CRITICAL")
    assert (good.get_status(), good.return_value()) == (JobStatus.FINISHED, 3)
    assert bad.get_status() == JobStatus.FAILED
    result = bad.latest_result()
    assert result is not None
    assert "TypeError" in str(result.exc_string)
    assert (queue.finished_job_registry.count, queue.failed_job_registry.count) == (1, 1)


@pytest.mark.parametrize("count", [1, 2])
def test_rq_waits_for_a_job(connection: redis.Redis, count: int) -> None:
    """At one queue by BLMOVE, at several by BLPOP."""
    queues = [Queue(f"mail{number}", connection=connection) for number in range(count)]
    with ThreadPoolExecutor(1) as thread:
        waiting = thread.submit(Queue.dequeue_any, queues, 10, connection)
        wait_until("a client waits", lambda: connection.info("clients")["blocked_clients"] == 1)
        job = queues[-1].enqueue(plus, 1, 2)
        taken = waiting.result()
    assert taken is not None
    assert (taken[0], taken[1]) == (job, queues[-1])


def test_rq_worker_hears_commands(leader: Member, follower: Member) -> None:
    """Also those that are sent at another member."""
    follower_connection = redis.Redis(port=follower.port)
    heard: SimpleQueue[Any] = SimpleQueue()
    worker = WorkerOfMail([Queue("mail", connection=follower_connection)], connection=follower_connection)
    worker.handle_payload = heard.put  # type: ignore[method-assign]
    worker.subscribe()
    try:
        with redis.Redis(port=leader.port) as other:
            send_shutdown_command(other, worker.name)
        assert b"shutdown" in heard.get(timeout=60)["data"]
    finally:
        worker.unsubscribe()
        follower_connection.close()
