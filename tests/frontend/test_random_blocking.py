"""No blocked client is overtaken or answered early, during crashes, partitions and moves. For more seeds:

python -m tests.frontend.test_random_blocking COUNT FIRST_SEED
"""

import re
import socket
import sys
from collections import Counter
from contextlib import closing
from itertools import count

import pytest

from raftkv.commands.refusals import WRONG_TYPE
from raftkv.commands.replies import NULL_ARRAY
from raftkv.frontend import fast_path
from raftkv.frontend.client_batch import ClientBatch
from raftkv.frontend.fast_path import FastPath
from raftkv.frontend.parts.blocking.first_tries import FirstTries
from raftkv.frontend.parts.blocking.put_backs import PutBacks
from raftkv.machine.interface import Context
from raftkv.redis import machine
from raftkv.replica.parts.blocking.queue import WaitingQueue
from tests.frontend.test_random_sessions import SETTINGS, STEPS, Run
from tests.frontend.test_random_watches import count_calls
from tests.simulation.text_mutants import put_back
from tests.support import internal_errors
from tests.support.cluster import Cluster
from tests.support.leftovers import leftovers
from tests.support.sessions import PREFIXES, Sessions

pytestmark = pytest.mark.long

QUEUES = [
    ("RPUSH {key} {job}", ["BLPOP {key} {s}", "BRPOP {key}:empty {key} {s}", "BLMOVE {key} {key}:done LEFT LEFT {s}"]),
    ("ZADD {key} 1 {job}", ["BZPOPMIN {key} {s}", "BZMPOP {s} 1 {key} MAX", "BZMOVE {key} {key}:done MIN {s}"]),
    (
        "XADD {key} * job {job}",
        ["XREADGROUP GROUP g c COUNT 1 BLOCK {ms} STREAMS {key} >"] * 3 + ["XREAD BLOCK {ms} STREAMS {key} $"],
    ),
]
"""How a producer adds a job, and the ways to wait for one."""

SEEDS_WITH_POPS = [seed for seed in range(40) if seed % len(QUEUES) < 2]
"""Reading a stream removes no job."""

WITH_FAST_PATH = {"log_slow_us_min": "-1"}
"""A slow log for every command would send them all through the dispatcher."""

KEY = PREFIXES[0] + "{contended}"


class QueueSessions(Sessions):
    def __init__(self, run, seed):
        super().__init__(run.chance)
        self.kinds = [self.work, self.work, self.produce]
        self._run = run
        self._push, self._pops = QUEUES[seed % len(QUEUES)]
        self._jobs, self._pushed, self._delivered = count(), set(), set()

    def set_up(self):
        yield from super().set_up()
        if self._push.startswith("XADD"):
            yield [f"XGROUP CREATE {KEY} g $ MKSTREAM"]

    def finish(self):
        yield from super().finish()
        yield [f"DEL {KEY} {KEY}:done"]

    def produce(self):
        yield ["PING"]  # the first command of a connection never takes the fast path
        for _ in range(4):
            jobs = [f"job-{next(self._jobs)}" for _ in range(self._chance.randint(1, 3))]
            yield [self._push.format(key=KEY, job=job) for job in jobs]
            self._pushed.update(jobs)

    def count_jobs(self):
        replies = yield [f"{name} {key} 0 -1" for name in ("LRANGE", "ZRANGE") for key in (KEY, f"{KEY}:done")]
        assert self._delivered
        assert not self._pushed - self._delivered - set(re.findall(r"job-\d+", repr(replies))), "lost"

    def work(self):
        run = self._run
        yield [f"HELLO {self._chance.choice([2, 3])}"]
        for _ in range(8):
            timeout_ms = self._chance.choice([100, 300, 2000])
            line = self._chance.choice(self._pops).format(key=KEY, s=timeout_ms / 1000, ms=timeout_ms)
            sent_ms, ahead = run.cluster.now_ms, run.blocked_clients()
            [reply] = yield [line]
            if reply in (None, NULL_ARRAY):
                assert run.cluster.now_ms >= sent_ms + timeout_ms, "answered early"
                run.counts["timed out"] += 1
            elif not line.startswith("XREAD "):
                assert not ahead & run.blocked_clients(), "overtaken"
                [job] = re.findall(r"job-\d+", repr(reply))
                assert job not in self._delivered, "delivered twice"
                self._delivered.add(job)
                run.counts["served behind others" if ahead else "served"] += 1


class QueueRun(Run):
    def __init__(self, cluster, seed):
        super().__init__(cluster, seed)
        self.has_faults = True
        self.sessions = QueueSessions(self, seed)
        self._unreachable = set()
        self._served = set()

    def run(self):
        serve = Context.serve

        def note_and_serve(context, ticket, reply):
            self._served.update(each for each in self.blocked_clients() if each.waiter.ticket == ticket)
            serve(context, ticket, reply)

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(Context, "serve", note_and_serve)
            super().run()

    def step(self):
        for leader, queue in self._queues():
            self._unreachable.update(each for each in queue if self.cluster.cut_off & {leader, each.member})
        super().step()

    def blocked_clients(self):
        """Return the clients that a leader knows. It skips those that it cannot reach, so these are left out. So are
        those that are served already: a follower can apply an entry before its leader does."""
        return {client for _, queue in self._queues() for client in queue} - self._unreachable - self._served

    def _queues(self):
        return [(member, each._proposer._waiting.clients.values()) for member, each in self.cluster.replicas.items()]


def run_seeds(seeds):
    counts = Counter()
    with pytest.MonkeyPatch.context() as patch:
        count_calls(patch, counts, fast_path, "FirstTry", lambda _: "batched first try")
        count_calls(patch, counts, fast_path, "block_at_once", lambda _: "blocked at once")
        for seed in seeds:
            print(f"seed {seed}")
            with closing(Cluster(voters=3, **SETTINGS | WITH_FAST_PATH)) as cluster:
                run = QueueRun(cluster, seed)
                run.run()
            counts.update(run.counts)
    return counts


def test_no_client_is_overtaken_or_answered_early():
    paths = {"batched first try", "blocked at once", "served behind others", "timed out"}
    assert run_seeds(range(6)).keys() >= paths | {"move", "crash", "partition", "failed"}


class HalfClosingRun(QueueRun):
    """As with TCP, a member sees a client's FIN first, and the reset only later."""

    def __init__(self, cluster, seed):
        super().__init__(cluster, seed)
        self._resets = []

    def start(self, name, session):
        super().start(name, session)
        client = self.cluster.clients[-1]

        def half_close():
            del client.close
            client._socket.shutdown(socket.SHUT_WR)
            self._resets.append(client)

        client.close = half_close

    def step(self):
        super().step()
        if self.cluster.now_ms % 150 == 0:
            self._reset_all()

    def serve_clients(self):
        super().serve_clients()
        self._reset_all()

    def _reset_all(self):
        while self._resets:
            self._resets.pop().close()


def check_that_no_job_is_lost(seed, run_class):
    """Workers leave at any moment, and keys move. There are no faults, because a crash may lose a popped job."""
    with closing(Cluster(voters=3, **WITH_FAST_PATH)) as cluster:
        run = run_class(cluster, seed)
        run.change_faults = lambda: None
        run.blocked_clients = set  # the order of workers is not checked here
        run.serve_clients()
        cluster.advance(3000, 100)
        run.complete(run.sessions.count_jobs())
        run.check_end()


@pytest.mark.parametrize(
    "seed", [seed if seed < 7 else pytest.param(seed, marks=pytest.mark.deep) for seed in SEEDS_WITH_POPS]
)
@pytest.mark.parametrize("run_class", [QueueRun, HalfClosingRun])
def test_workers_that_leave_lose_no_job(seed, run_class):
    check_that_no_job_is_lost(seed, run_class)


@pytest.mark.parametrize(
    ("run_class", "owner", "method"), [(QueueRun, PutBacks, "has_job"), (HalfClosingRun, FirstTries, "on_closed")]
)
def test_a_lost_job_is_found(monkeypatch, run_class, owner, method):
    monkeypatch.setattr(owner, method, lambda *_: False)
    with pytest.raises(AssertionError, match="lost"):
        [check_that_no_job_is_lost(seed, run_class) for seed in SEEDS_WITH_POPS]


def pop_from_a_string():
    """RAFT.ONCE has no first try, so only the leader can notice the type."""
    _, session = yield [f"SET {KEY}:done text EX 3600", "RAFT.SESSION OPEN"]
    assert (yield [f"RAFT.ONCE {session} 1 BLPOP {KEY}:done 0"]) == [WRONG_TYPE]


@pytest.mark.parametrize("seed", [1, 2, *(pytest.param(seed, marks=pytest.mark.deep) for seed in range(3, 13))])
def test_no_client_stays_blocked_on_a_wrong_type(seed):
    with closing(Cluster(voters=3, **SETTINGS)) as cluster:
        run = QueueRun(cluster, seed)
        run.sessions.kinds = [pop_from_a_string]
        for _ in range(STEPS):
            run.change_faults()
            run.change_clients()
            run.step()
        cluster.cut_off_only(set())
        for _ in range(STEPS):
            run.step()
        assert "pop_from_a_string" not in [each.name for each in run.connections]
        assert run.counts["pop_from_a_string"]
        assert "waiter" not in leftovers(cluster)


@pytest.mark.deep
def test_more_seeds():
    run_seeds(range(6, 60))


@pytest.mark.deep
@pytest.mark.parametrize(
    ("mutant", "finding"),
    [
        ((ClientBatch.on_replies, "self._block_unserved()", "pass"), "answered early"),
        ((ClientBatch.on_encoded, "self._block_unserved()", "pass"), "answered early"),
        (
            (FastPath._add_blocking, "once(client, spec, argv, wait_ms)", "once(client, spec, argv, 1)"),
            "answered early",
        ),
        (
            (machine._run_and_serve, "serving.serve_ready()", "position + 1 < len(commands) or serving.serve_ready()"),
            "overtaken",
        ),
        ((WaitingQueue.could_be_overtaken, "bool(self._follow_ups)", "False"), "overtaken"),
        ((WaitingQueue._take, "in queue.clients:", "in queue.clients[::-1]:"), "overtaken"),
    ],
)
def test_a_bug_is_found(monkeypatch, mutant, finding):
    put_back(monkeypatch, *mutant)
    with pytest.raises(AssertionError, match=finding):
        run_seeds(range(60))


if __name__ == "__main__":
    how_many, first = map(int, sys.argv[1:])
    internal_errors.watch_this_process()
    print(dict(run_seeds(range(first, first + how_many))))
