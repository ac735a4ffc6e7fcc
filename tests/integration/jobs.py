"""An account of numbered jobs: producers push them at all members, consumers wait for them at all members, and
meanwhile leaders are killed, paused and cut off. ``python -m tests.integration.jobs --jobs 100000`` does it at length.

At the end every job must be accounted for:

- No job was delivered twice, and none that nobody pushed.
- An acknowledged job is missing only if a consumer has lost a reply: its connection ended, or the reply was -UNKNOWN.
  With BLMOVE none is missing, because a job is in the second list before the consumer hears of it.
- Each consumer gets the jobs of a producer in their order.
"""

from __future__ import annotations

import argparse
import tempfile
import threading
import time
from abc import abstractmethod
from collections import Counter
from collections.abc import Callable, Sequence
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

from tests.integration.cluster import Client, Cluster, Member, ReplyError, wait_until


class Queue(NamedTuple):
    """How jobs are pushed and taken. push: returns the command that adds a job. job_of: finds the job in the reply.
    keeps: whether a lost reply loses no job, because the command puts it into the list "done"."""

    push: Callable[[int, bytes], tuple[object, ...]]
    take: tuple[object, ...]
    job_of: Callable[[Any], bytes]
    keeps: bool = False


QUEUES = {
    "BLPOP": Queue(lambda number, job: ("RPUSH", "jobs", job), ("BLPOP", "jobs", "1"), lambda reply: reply[1]),
    "BRPOP": Queue(lambda number, job: ("LPUSH", "jobs", job), ("BRPOP", "jobs", "1"), lambda reply: reply[1]),
    "BLMPOP": Queue(
        lambda number, job: ("RPUSH", "jobs", job), ("BLMPOP", "1", "1", "jobs", "LEFT"), lambda reply: reply[1][0]
    ),
    "BLMOVE": Queue(
        lambda number, job: ("RPUSH", "jobs", job),
        ("BLMOVE", "jobs", "done", "LEFT", "RIGHT", "1"),
        lambda reply: reply,
        keeps=True,
    ),
    "BRPOPLPUSH": Queue(
        lambda number, job: ("LPUSH", "jobs", job), ("BRPOPLPUSH", "jobs", "done", "1"), lambda reply: reply, keeps=True
    ),
    "BZPOPMIN": Queue(
        lambda number, job: ("ZADD", "jobs", number, job), ("BZPOPMIN", "jobs", "1"), lambda reply: reply[1]
    ),
    "BZPOPMAX": Queue(
        lambda number, job: ("ZADD", "jobs", -number, job), ("BZPOPMAX", "jobs", "1"), lambda reply: reply[1]
    ),
    "BZMPOP": Queue(
        lambda number, job: ("ZADD", "jobs", number, job),
        ("BZMPOP", "1", "1", "jobs", "MIN"),
        lambda reply: reply[1][0][0],
    ),
}


class Worker(threading.Thread):
    """A client that goes on when its member does not answer: it then connects to the next one."""

    def __init__(self, members: list[Member], first: int) -> None:
        super().__init__(daemon=True)
        self._members = members
        self._next = first
        self._client: Client | None = None
        self.unknown = 0
        """How many commands ended without anybody knowing whether they were executed."""

    def run(self) -> None:
        self.work()
        self.hang_up()

    @abstractmethod
    def work(self) -> None: ...

    def ask(self, *command: object) -> tuple[bool, Any]:
        """Return (whether the reply is certain, the reply). An error says that the command was not executed."""
        [answer] = self.ask_all([command])
        return answer

    def ask_all(self, pipeline: Sequence[tuple[object, ...]]) -> list[tuple[bool, Any]]:
        """Send all commands at once. Return what `ask` returns, for each of them."""
        if self._client is None:
            try:
                self._client = self._members[self._next % len(self._members)].client(timeout_s=20)
            except OSError:
                self._next += 1
                time.sleep(0.05)
                return [(True, None)] * len(pipeline)
        answers: list[tuple[bool, Any]] = []
        has_errors = False
        try:
            self._client.send_all(pipeline)
            while len(answers) < len(pipeline):
                try:
                    answers.append((True, self._client.receive()))
                except ReplyError as error:
                    answers.append((not str(error).startswith("UNKNOWN"), None))
                    has_errors = True
        except OSError:
            self.hang_up()
            answers += [(False, None)] * (len(pipeline) - len(answers))
        self.unknown += sum(not certain for certain, _ in answers)
        if has_errors:
            time.sleep(0.02)
        return answers

    def hang_up(self) -> None:
        """End the connection. The next command goes to the next member."""
        if self._client is not None:
            self._client.sock.close()
            self._client = None
            self._next += 1


class Producer(Worker):
    def __init__(self, members: list[Member], number: int, queue: Queue, jobs: int) -> None:
        super().__init__(members, number)
        self._queue = queue
        self._prefix = b"p%d" % number
        self._jobs = jobs
        self.acknowledged: list[bytes] = []
        self.uncertain: set[bytes] = set()

    def work(self) -> None:
        for number in range(self._jobs):
            job = b"%b:%d" % (self._prefix, number)
            certain, reply = False, None
            while reply is None:
                certain, reply = self.ask(*self._queue.push(number, job))
                if not certain:
                    self.uncertain.add(job)
                    break
            else:
                self.acknowledged.append(job)


class Consumer(Worker):
    def __init__(self, members: list[Member], number: int, queue: Queue) -> None:
        super().__init__(members, number)
        self._queue = queue
        self.jobs: list[bytes] = []
        self.must_stop = False

    def work(self) -> None:
        while not self.must_stop:
            certain, reply = self.ask(*self._queue.take)
            if certain and reply is not None:
                self.jobs.append(self._queue.job_of(reply))


class Account(NamedTuple):
    """What became of all jobs. uncertain: nobody knows whether they were pushed. missing: acknowledged, but delivered
    to nobody. lost_replies: how many replies consumers have lost."""

    acknowledged: int
    uncertain: int
    delivered: int
    missing: int
    lost_replies: int
    faults: int


def work_under_faults(makers: Sequence[Worker], takers: Sequence[Worker], disturb: Callable[[], object]) -> int:
    """Start all workers, and call `disturb` until the makers have finished, but at least once. Return how many calls
    these were."""
    for worker in (*makers, *takers):
        worker.start()
    disturb()
    faults = 1
    while any(maker.is_alive() for maker in makers):
        disturb()
        faults += 1
    return faults


def account_for(
    cluster: Cluster, name: str, jobs: int, disturb: Callable[[], object], consumers: int = 6, producers: int = 3
) -> Account:
    """Push and take `jobs` jobs while `disturb` is called again and again. Raises AssertionError if the account is
    wrong."""
    queue, members = QUEUES[name], list(cluster)
    makers = [Producer(members, number, queue, jobs // producers) for number in range(producers)]
    takers = [Consumer(members, number, queue) for number in range(consumers)]
    faults = work_under_faults(makers, takers, disturb)
    with cluster.wait_leader().client() as client:
        wait_until("the queue is empty", lambda: client("EXISTS", "jobs") == 0, timeout_s=60)
        for taker in takers:
            taker.must_stop = True
        for taker in takers:
            taker.join(timeout=30)
        if queue.keeps:
            delivered: list[bytes] = client("LRANGE", "done", "0", "-1")
        else:
            delivered = [job for taker in takers for job in taker.jobs]
        client("DEL", "jobs", "done")
    acknowledged = {job for maker in makers for job in maker.acknowledged}
    uncertain = {job for maker in makers for job in maker.uncertain}
    twice = [job for job, count in Counter(delivered).items() if count > 1]
    assert not twice, f"delivered twice: {twice[:5]}"
    assert set(delivered) <= acknowledged | uncertain
    missing = acknowledged - set(delivered)
    lost_replies = sum(taker.unknown for taker in takers)
    assert len(missing) <= (0 if queue.keeps else lost_replies), f"lost: {sorted(missing)[:5]}, {lost_replies=}"
    for taker in takers:
        for maker in range(producers):
            numbers = [int(job.split(b":")[1]) for job in taker.jobs if job.startswith(b"p%d:" % maker)]
            assert numbers == sorted(numbers), "the jobs of a producer come in their order"
    return Account(len(acknowledged), len(uncertain), len(delivered), len(missing), lost_replies, faults)


class KillOnce:
    """Kills a member at the first call, and starts it again. Each call returns when all members are linked."""

    def __init__(self, cluster: Cluster, victim: Member) -> None:
        self.killed = False
        self._cluster = cluster
        self._victim = victim

    def __call__(self) -> None:
        if not self.killed:
            self.killed = True
            self._victim.kill()
            self._victim.start()
        self._cluster.wait_linked()


def do_harm(cluster: Cluster, random: Random, pause_s: float = 3.0) -> None:
    """Kill the leader or another member and start it again. Or pause it for a second, or cut it off from the others if
    the cluster has `partitions`. Then wait a while."""
    victim = cluster.wait_leader() if random.random() < 0.7 else random.choice(list(cluster))
    fault = random.random()
    if fault < 0.5:
        victim.kill()
        mend, least_s = victim.start, 0.0
    elif fault < 0.7 and cluster.partitions is not None:
        cluster.partitions.split([victim.id], [member.id for member in cluster if member is not victim])
        mend, least_s = cluster.partitions.heal, 1.0
    else:
        victim.pause()
        mend, least_s = victim.resume, 0.5
    time.sleep(least_s + random.random())
    mend()
    time.sleep(pause_s * random.random())
    cluster.wait_linked(timeout_s=300)  # on a busy machine, a member that starts may get no processor for a long time


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--jobs", type=int, default=100_000, help="for all commands together")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--only", choices=QUEUES, nargs="+", default=list(QUEUES))
    options = parser.parse_args()
    random = Random(options.seed)
    with tempfile.TemporaryDirectory() as directory, Cluster(Path(directory), partitions=True) as cluster:
        cluster.wait_linked()
        for name in options.only:
            jobs = options.jobs // len(options.only)
            account = account_for(cluster, name, jobs, lambda: do_harm(cluster, random), consumers=24, producers=12)
            print(name, *(f"{field}={value}" for field, value in account._asdict().items()), flush=True)


if __name__ == "__main__":
    main()
