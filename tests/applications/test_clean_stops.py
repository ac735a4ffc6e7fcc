"""Sidekiq, Celery and 64 plain clients work on backlogs, while members are stopped and started. No job is lost.

Each worker pushes its jobs first, and writes the numbers of the finished ones into a file.
It works slowly during the stops, so that its backlog lasts.
"""

import os
import random
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from celery import Celery

from tests.applications.failover import PATIENCE_S
from tests.faults.runner import run
from tests.faults.topology import ROOT, Topology
from tests.faults.workloads.base import Workload
from tests.faults.workloads.lists import Lists
from tests.faults.workloads.queues import Queues
from tests.support.programs import provide

pytestmark = pytest.mark.own_cluster

SIDEKIQ_JOBS = Path(__file__).parent / "sidekiq_jobs.rb"
REDELIVERY = {"visibility_timeout": 10, "unacked_restore_interval": 1, "unacked_restore_throttle": 1}
"""Celery keeps a task that it could not acknowledge, by default for an hour."""


class Library(Workload):
    queue: str

    def __init__(self, jobs):
        self.jobs = jobs

    def prepare(self):
        name = type(self).__name__
        self._done, self._slow = self.bed.directory / f"{name}.done", self.bed.directory / f"{name}.slow"
        self._done.touch()
        self._slow.touch()
        ports = ",".join(str(member.port) for member in self.bed.shards[0])
        command = self.worker()
        env = os.environ | {
            "JOBS": str(self.jobs),
            "PORTS": ports,
            "DONE": str(self._done),
            "SLOW": str(self._slow),
            "WORK_S": "2",
        }
        log = self.bed.enter_context((self.bed.directory / f"{name}.log").open("w"))
        worker = subprocess.Popen(command, env=env, cwd=ROOT, stdout=log, stderr=log)
        self.bed.callback(worker.wait)
        self.bed.callback(worker.kill)
        self.bed.wait("the worker runs", self._finished, PATIENCE_S)

    def _finished(self):
        return set(map(int, self._done.read_text().split()))

    def _has_backlog(self):
        with self.bed.admin() as client:
            return client("LLEN", self.queue) > 0

    def after_fault(self):
        assert self._has_backlog(), "the run needs more jobs"

    def is_drained(self):
        self._slow.unlink(missing_ok=True)
        return not self._has_backlog()

    def check(self):
        def lost():
            return sorted(set(range(self.jobs)) - self._finished())

        try:
            self.bed.wait("the last jobs are done", lambda: not lost(), 30)
        finally:
            assert not lost(), f"{type(self).__name__} has lost the jobs {lost()}"
        self.bed.count(f"jobs of {type(self).__name__}", self.jobs)


class Sidekiq(Library):
    """The open-source edition fetches with BRPOP, and keeps no trace of a job."""

    queue = "queue:default"

    def worker(self):
        provide("sidekiq")
        return ["sidekiq", "--require", SIDEKIQ_JOBS, "--concurrency", "20", "--environment", "production"]


class OfCelery(Library):
    queue = "celery"

    def worker(self):
        return [sys.executable, "-c", f"import {__name__} as it; it.run_celery()"]


def execute(number):
    if Path(os.environ["SLOW"]).exists():
        time.sleep(random.uniform(0, float(os.environ["WORK_S"])))
    with Path(os.environ["DONE"]).open("a") as file:
        file.write(f"{number}\n")


def run_celery():
    app = Celery("jobs", broker=";".join(f"sentinel://127.0.0.1:{port}" for port in os.environ["PORTS"].split(",")))
    app.conf.broker_transport_options = {"master_name": "mymaster", **REDELIVERY}
    task = app.task(execute, name="execute", ignore_result=True)
    with ThreadPoolExecutor(10) as threads:
        list(threads.map(task.delay, range(int(os.environ["JOBS"]))))
    alone = ["--without-gossip", "--without-mingle", "--without-heartbeat"]
    app.worker_main(["worker", "--pool=threads", "--concurrency=8", "--loglevel=WARNING", *alone])


@pytest.mark.parametrize(
    ("shards", "faults"),
    [(1, ["restart", "restart-leader", "restart-leader"] * 6), (2, ["restart", "restart-leader", "restart-leader"])],
    ids=["30 stops", "10 stops with two shards"],
)
def test_no_job_is_lost(tmp_path, report, shards, faults):
    stops = 30 if shards == 1 else 10
    plain = [Queues("BRPOP", producers=2, consumers_each=15, pause_ms=25, work_ms=600), Lists(writers=29, pause_ms=200)]
    workloads = [OfCelery(120 * stops), Sidekiq(400 * stops), *plain]
    counts = run(tmp_path, workloads, Topology(shards=shards), faults, requests=1)
    report(dict(counts))
    assert counts["clean stops"] == stops
    assert not counts["jobs lost, but excused"]
