"""Task queues: every task that was added is executed, although the leader dies.

The worker runs in a process of its own, and writes the numbers of the tasks into a file. So the account does not depend
on raftkv.
"""

import asyncio
import contextlib
import gc
import os
import re
import signal
import subprocess
import sys
import threading
import time
from abc import abstractmethod
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import arq
import dramatiq
import pytest
import redis
import rq
from arq.connections import RedisSettings
from celery import Celery
from dramatiq.brokers.redis import RedisBroker
from huey import RedisHuey
from taskiq.api import run_receiver_task
from taskiq_redis import RedisStreamBroker

from tests.applications.failover import CROSS_SLOT, PATIENCE_S, Account, Failover
from tests.support.waiting import wait_until

TASKS = 90
MORE = -1
RESTARTS, REST_S = 4, 15
"""A worker that does nothing for so long, although there are tasks, is started again."""
DONE = "DONE"
"""This environment variable of a worker names its file."""


def execute(number: int) -> None:
    with Path(os.environ[DONE]).open("a") as file:
        file.write(f"{number}\n")


async def execute_in_arq(context: object, number: int) -> None:
    execute(number)


class Queue:
    """A library, as its user has set it up."""

    lost_at_most = 0
    """How many tasks the worker takes from the queue at the same time, without a trace. If its server dies, they are
    gone."""
    repeated_at_most = 0
    """If its server dies."""
    recovery: dict[str, Any] = {}
    """Options for an application whose server dies: the library soon looks for tasks that were being taken."""

    def __init__(self, port: int, is_own: bool) -> None:
        """is_own: whether the application loses its own server."""
        self.port = port
        self.url = f"redis://127.0.0.1:{port}/0"
        self.options = self.recovery if is_own else {}

    @abstractmethod
    def add(self, number: int) -> object: ...

    @abstractmethod
    def work(self) -> object: ...

    def stranded(self) -> set[int]:
        """The tasks that are still stored, but that the library does not deliver again by default."""
        return set()

    def close(self) -> None:
        """Close the connections. pytest fails at the end if an asyncio connection was left open."""


class OfCelery(Queue):
    lost_at_most = 1
    repeated_at_most = 8  # what the worker takes ahead
    recovery = {"visibility_timeout": 10, "unacked_restore_interval": 1, "unacked_restore_throttle": 1}

    def __init__(self, port: int, is_own: bool) -> None:
        super().__init__(port, is_own)
        app = Celery("jobs", broker=self.url, backend=self.url)
        app.conf.broker_transport_options = self.options
        self.app, self.task = app, app.task(execute, name="execute")

    def add(self, number: int) -> object:
        return self.task.delay(number)

    def work(self) -> None:
        self.app.worker_main(["worker", "--concurrency=2", "--loglevel=INFO"])

    def close(self) -> None:
        """A result unsubscribes when it is collected, which fails if its server has ended by then."""
        gc.collect()


class OfRq(Queue):
    def __init__(self, port: int, is_own: bool) -> None:
        super().__init__(port, is_own)
        self.connection = redis.Redis(port=port)
        self.queue = rq.Queue("jobs", connection=self.connection)

    def add(self, number: int) -> object:
        return self.queue.enqueue(execute, number)

    def work(self) -> None:
        rq.Worker([self.queue], connection=self.connection).work()

    def stranded(self) -> set[int]:
        """If the reply to LMOVE is lost, the job stays in the intermediate queue, until rq marks it as failed."""
        ids = self.queue.intermediate_queue.get_job_ids() + self.queue.failed_job_registry.get_job_ids()
        return {self.queue.fetch_job(each).args[0] for each in ids}


class OfHuey(Queue):
    lost_at_most = 2  # one for each of its threads
    blocking = True

    def __init__(self, port: int, is_own: bool) -> None:
        super().__init__(port, is_own)
        self.huey = RedisHuey("jobs", port=port, blocking=self.blocking)
        self.task = self.huey.task()(execute)

    def add(self, number: int) -> object:
        return self.task(number)

    def work(self) -> None:
        self.huey.create_consumer(workers=2).run()


class OfHueyThatAsks(OfHuey):
    blocking = False


class OfDramatiq(Queue):
    repeated_at_most = 2  # one for each of its threads
    recovery = {"heartbeat_timeout": 5000, "maintenance_chance": 100_000}

    def __init__(self, port: int, is_own: bool) -> None:
        super().__init__(port, is_own)
        self.broker = RedisBroker(port=port, **self.options)
        self.actor = dramatiq.actor(execute, broker=self.broker)

    def add(self, number: int) -> object:
        return self.actor.send(number)

    def work(self) -> None:
        dramatiq.Worker(self.broker, worker_threads=2).start()
        threading.Event().wait()


class OfArq(Queue):
    repeated_at_most = 10  # what the worker executes at the same time
    recovery = {"job_timeout": 1}  # arq locks the job that it is taking for this time and 10 s

    def __init__(self, port: int, is_own: bool) -> None:
        super().__init__(port, is_own)
        self.settings = RedisSettings(port=port)
        self.runner = asyncio.Runner()
        self.pool: Any = None

    def add(self, number: int) -> object:
        return self.runner.run(self._add(number))

    async def _add(self, number: int) -> object:
        self.pool = self.pool or await arq.create_pool(self.settings)
        return await self.pool.enqueue_job("execute", number)

    def close(self) -> None:
        self.runner.run(self.pool.aclose(close_connection_pool=True))
        self.runner.close()

    def work(self) -> None:
        task = arq.func(execute_in_arq, name="execute")
        arq.Worker([task], redis_settings=self.settings, **self.options).run()


class OfTaskiq(Queue):
    repeated_at_most = 100  # what the worker takes ahead: if it ends, others do this again
    recovery = {"idle_timeout": 5000}

    def __init__(self, port: int, is_own: bool) -> None:
        super().__init__(port, is_own)
        # Without this consumer_id, tasks are lost that were added before the first worker began.
        self.broker = RedisStreamBroker(self.url, consumer_id="0", **self.options)
        self.task = self.broker.task("execute")(execute)
        self.runner = asyncio.Runner()

    def add(self, number: int) -> object:
        return self.runner.run(self.task.kiq(number))

    def close(self) -> None:
        self.runner.run(self.broker.shutdown())
        self.runner.close()

    def work(self) -> None:
        self.broker.is_worker_process = True
        self.runner.run(run_receiver_task(self.broker, run_startup=True))


QUEUES: dict[str, type[Queue]] = {
    "celery": OfCelery,
    "rq": OfRq,
    "huey": OfHuey,
    "huey that asks": OfHueyThatAsks,
    "dramatiq": OfDramatiq,
    "arq": OfArq,
    "taskiq": OfTaskiq,
}
NEED_WHOLE = ("dramatiq",)


def work(name: str, port: str, is_own: str) -> None:
    QUEUES[name](int(port), is_own == "True").work()


class Worker:
    """Starts the worker of a library, and again if it has ended, as systemd would."""

    def __init__(self, name: str, failover: Failover, directory: Path) -> None:
        self._done, self.log = directory / "done", directory / "log"
        self._done.touch()
        code = f"import sys; from {__name__} import work; work(*sys.argv[1:])"
        self._command = [sys.executable, "-c", code, name, str(failover.port), str(failover.is_own)]
        self._process: subprocess.Popen[bytes] | None = None
        self.starts = 0

    def done(self) -> list[int]:
        self.care()
        return [int(line) for line in self._done.read_text().split()]

    def care(self) -> None:
        if self._process is None or self._process.poll() is not None:
            self.end()
            with self.log.open("ab") as log:
                self._process = subprocess.Popen(
                    self._command,
                    env=os.environ | {DONE: str(self._done)},
                    stdout=log,
                    stderr=log,
                    start_new_session=True,
                )
            self.starts += 1

    def finishes(self, account: Account, tolerated: int) -> bool:
        """Wait until all tasks are done, except for some. Return whether that happens before the worker rests."""
        begin = time.time()

        def is_over() -> bool:
            return finished() or time.time() - max(begin, self._done.stat().st_mtime) > REST_S

        def finished() -> bool:
            return len(account.missing(self.done())) <= tolerated

        wait_until("the worker has finished or rests", is_over, PATIENCE_S)
        return finished()

    def end(self) -> None:
        if self._process is not None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self._process.pid, signal.SIGKILL)  # also its children
            self._process.wait()


@pytest.fixture(params=[pytest.param(name, marks=[pytest.mark.whole] * (name in NEED_WHOLE)) for name in QUEUES])
def name(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture
def worker(name: str, failover: Failover, tmp_path: Path) -> Iterator[Worker]:
    worker = Worker(name, failover, tmp_path)
    yield worker
    worker.end()


@pytest.mark.spread
@pytest.mark.parametrize("name", NEED_WHOLE)
def test_the_worker_is_refused(worker: Worker) -> None:
    worker.care()
    wait_until("the worker is refused", lambda: re.search(CROSS_SLOT, worker.log.read_text()), PATIENCE_S)


def test_all_tasks_are_executed(
    name: str, failover: Failover, worker: Worker, report: Callable[[object], None]
) -> None:
    queue = QUEUES[name](failover.port, failover.is_own)
    queue.add(MORE)
    wait_until("the worker has begun", worker.done, PATIENCE_S)

    def add(number: int) -> None:
        worker.care()
        queue.add(number)

    account = Account.of(failover, TASKS, add)
    lost_at_most, repeated_at_most = (queue.lost_at_most, queue.repeated_at_most) if failover.is_own else (0, 0)
    for tolerated in (0, *[lost_at_most] * RESTARTS):
        queue.add(MORE)  # some libraries look for lost tasks only when there are others
        if worker.finishes(account, tolerated):
            break
        worker.end()
    done = worker.done()
    stranded = account.missing(done) & queue.stranded()
    queue.close()
    report(f"{account.compare(done)}, {len(stranded)} stranded, {worker.starts} starts of the worker")
    assert len(stranded) <= (1 if failover.is_own else 0)
    assert len(account.missing(done) - stranded) <= lost_at_most
    assert len(account.twice(done)) <= repeated_at_most
    assert failover.is_own or (worker.starts == 1 and "Traceback" not in worker.log.read_text())
