"""Producers push numbered jobs at all members, and consumers block for them at all members.

An acknowledged job may be missing only if a consumer got an unknown outcome (`connection.py`), and never if it was
pushed more than two seconds into the fault of a disk. With commands like BLMOVE none may be missing, because a
job is in the second list before the consumer gets it.
"""

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from itertools import count
from random import Random
from typing import Any, NamedTuple

from tests.faults.connection import Command, Failure, failed
from tests.faults.topology import InvalidRun
from tests.faults.workloads.base import PAUSE_S, Workload

JOBS, DONE = "{queue}jobs", "{queue}done"
BAD_DISK_EXCUSES_S = 2


class Queue(NamedTuple):
    push: Callable[[int], Command]
    """Returns the command for a job's number, without the job."""

    arguments: Command
    """Of the blocking command."""

    job_in: Callable[[Any], bytes]


QUEUES = {
    "BLPOP": Queue(lambda _: ("RPUSH", JOBS), (JOBS, 1), lambda reply: reply[1]),
    "BRPOP": Queue(lambda _: ("LPUSH", JOBS), (JOBS, 1), lambda reply: reply[1]),
    "BLMPOP": Queue(lambda _: ("RPUSH", JOBS), (1, 1, JOBS, "LEFT"), lambda reply: reply[1][0]),
    "BLMOVE": Queue(lambda _: ("RPUSH", JOBS), (JOBS, DONE, "LEFT", "RIGHT", 1), lambda reply: reply),
    "BRPOPLPUSH": Queue(lambda _: ("LPUSH", JOBS), (JOBS, DONE, 1), lambda reply: reply),
    "BZPOPMIN": Queue(lambda number: ("ZADD", JOBS, number), (JOBS, 1), lambda reply: reply[1]),
    "BZPOPMAX": Queue(lambda number: ("ZADD", JOBS, -number), (JOBS, 1), lambda reply: reply[1]),
    "BZMOVE": Queue(lambda number: ("ZADD", JOBS, number), (JOBS, DONE, "MIN", 1), lambda reply: reply[0][0]),
    "BZMPOP": Queue(lambda number: ("ZADD", JOBS, number), (1, 1, JOBS, "MIN"), lambda reply: reply[1][0][0]),
}


class PushedJobs:
    def __init__(self):
        self.acknowledged = set()
        self._uncertain = set()
        self._inexcusable = set()

    def push(self, connection, command, number, may_be_lost=True):
        job = b"%d:%d" % (connection.number, number)
        if not may_be_lost:
            self._inexcusable.add(job)
        reply = connection.ask(*command, job)
        if reply is Failure.UNKNOWN:
            self._uncertain.add(job)
        elif not failed(reply):
            self.acknowledged.add(job)

    def check_delivery(self, delivered, missing_max):
        twice = [job for job, times in Counter(delivered).items() if times > 1]
        assert not twice, f"delivered twice: {twice[:5]}"
        lost = self.acknowledged - set(delivered)
        assert len(lost) <= missing_max, f"acknowledged, but lost: {sorted(lost)[:5]}"
        assert not lost & self._inexcusable, f"lost during a lasting fault: {sorted(lost & self._inexcusable)[:5]}"
        invented = set(delivered) - self.acknowledged - self._uncertain
        assert not invented, f"delivered, but never pushed: {sorted(invented)[:5]}"
        return len(lost)


def check_order(jobs):
    latest = {}
    for job in jobs:
        producer, number = map(int, job.split(b":"))
        assert number > latest.get(producer, -1), f"the job {job} was delivered out of order"
        latest[producer] = number


@dataclass
class Queues(Workload):
    """A job queue with a blocking command. Each job is delivered once, and in order."""

    command: str = "BLMOVE"
    jobs: int = 600
    producers: int = 3
    consumers_each: int = 2
    """For each producer."""

    pause_ms: int = round(1000 * PAUSE_S)
    """Between two jobs of a producer."""

    work_ms: int = 0
    """The longest pause of a consumer after a job. If consumers are slower than producers, a backlog grows."""

    roams: bool = True
    """Whether consumers reconnect to the next member."""

    def validate(self, topology, faults):
        if self.command not in QUEUES:
            raise InvalidRun(f"the command of queues must be one of {', '.join(QUEUES)}")

    def prepare(self):
        self._queue = QUEUES[self.command]
        self._pushed = PushedJobs()
        self._received = [[] for _ in range(self.consumers_each * self.producers)]

    def clients(self):
        return map(self._produce, self.bed.connect(self.producers, roams=True))

    def consumers(self):
        return map(self._consume, self.bed.connect(len(self._received), roams=self.roams))

    def _produce(self, connection):
        for number in count():
            may_be_lost = not self.bed.has_bad_disk_for(BAD_DISK_EXCUSES_S)
            self._pushed.push(connection, self._queue.push(number), number, may_be_lost)
            yield self.pause_ms / 1000

    def _consume(self, connection):
        random = Random(connection.number)
        while True:
            reply = connection.ask(self.command, *self._queue.arguments)
            if reply is Failure.UNKNOWN:
                self.bed.count("replies lost by consumers")
            elif reply and not failed(reply):
                self._received[connection.number].append(self._queue.job_in(reply))
            yield random.uniform(0, self.work_ms / 1000)

    def has_done_enough(self):
        return len(self._pushed.acknowledged) >= self.jobs

    def is_drained(self):
        with self.bed.admin() as client:
            return not client("EXISTS", JOBS)

    def check(self):
        received = [job for jobs in self._received for job in jobs]
        lost = self._pushed.check_delivery(received, missing_max=self.bed.counts["replies lost by consumers"])
        self.bed.count("jobs lost, but excused", lost)
        if DONE in self._queue.arguments:
            with self.bed.admin() as client:
                done = client("ZRANGE" if self.command == "BZMOVE" else "LRANGE", DONE, 0, -1)
                self._pushed.check_delivery(done, missing_max=0)
        for jobs in self._received:
            check_order(jobs)
        self.bed.count("jobs delivered", len(received))
