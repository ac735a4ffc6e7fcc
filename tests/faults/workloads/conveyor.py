"""Jobs go by BLMOVE from a list in the last shard to one in shard 1, and on to a third list in the last shard.

Each of the two stages has two workers at every member. They block without a timeout, which would hide a lost wakeup. A
worker starves if the others of its stage get too many jobs during one of its commands. In the end, each worker must
get a job that tells it to stop.
"""

from dataclasses import dataclass
from itertools import count, pairwise

from tests.faults.connection import Failure, failed
from tests.faults.topology import Need
from tests.faults.workloads.base import Workload
from tests.faults.workloads.queues import PushedJobs, check_order

LISTS = ["{a}conveyor:new", "{f}conveyor:active", "{a}conveyor:done"]
"""Their slots are 15495 and 3168."""

STOP = b"stop"
PRODUCERS = 3


class Stage:
    def __init__(self, source, target, connections):
        self.command = ("BLMOVE", source, target, "LEFT", "RIGHT", 0)
        self.connections = connections
        self.received = []
        self.lost_replies = []
        self.waiting_since = dict.fromkeys(connections, 0)
        """Worker that has not stopped -> how many jobs were received before its current command."""

        self.overtaken_max = 0


@dataclass
class Conveyor(Workload):
    """Jobs go between lists of two shards by BLMOVE. None is lost or doubled, and no client starves."""

    jobs: int = 300
    rate: int = 30
    """Jobs per second, at most."""

    turns: int = 40
    """How many jobs the other workers may get on average while one waits."""

    def validate(self, topology, faults):
        topology.require(Need.SHARDS, "conveyor")

    def prepare(self):
        self._workers = 2 * len(self.bed.cluster.members)
        self._stages = [Stage(*lists, self.bed.connect(self._workers)) for lists in pairwise(LISTS)]
        self._pushed = PushedJobs()
        self._is_stopping = False

    def clients(self):
        return map(self._produce, self.bed.connect(PRODUCERS, roams=True))

    def consumers(self):
        return [self._work(stage, connection) for stage in self._stages for connection in stage.connections]

    def _produce(self, connection):
        random = self.bed.new_random()
        for number in count():
            self._pushed.push(connection, ("RPUSH", LISTS[0]), number)
            yield random.uniform(0, 2 * PRODUCERS / self.rate)

    def _work(self, stage, connection):
        while (reply := connection.ask(*stage.command)) != STOP:
            assert reply is not None, "BLMOVE without a timeout has returned no job"
            if reply is Failure.UNKNOWN:
                stage.lost_replies.append(connection)
            elif not failed(reply):
                self._check_starvation(stage)
                stage.received.append(reply)
            stage.waiting_since[connection] = len(stage.received)
            yield 0
        del stage.waiting_since[connection]

    def _check_starvation(self, stage):
        received = len(stage.received)
        for connection, since in stage.waiting_since.copy().items():
            overtaken = received - since
            stage.overtaken_max = max(stage.overtaken_max, overtaken)
            assert overtaken <= self.turns * self._workers, (
                f"a client of member {connection.member.id} starves: others got {overtaken} jobs by {stage.command}"
            )

    def has_done_enough(self):
        return len(self._pushed.acknowledged) >= self.jobs

    def is_drained(self):
        if not self._is_stopping:
            self._is_stopping = True
            with self.bed.admin() as client:
                client("RPUSH", LISTS[0], *[STOP] * self._workers)
        return not any(stage.waiting_since for stage in self._stages)

    def check(self):
        with self.bed.admin() as client:
            *earlier, last = (client("LRANGE", name, 0, -1) for name in LISTS)
        done = [job for job in last if job != STOP]
        self._pushed.check_delivery(done, missing_max=0)
        assert not any(earlier), f"left behind: {earlier}"
        check_order(job for job in done if job in self._pushed.acknowledged)
        for stage in self._stages:
            self._pushed.check_delivery(stage.received, missing_max=len(stage.lost_replies))
            self.bed.count("replies lost by workers", len(stage.lost_replies))
        self.bed.count("jobs conveyed", len(done))
        self.bed.count("most jobs that passed a waiting worker", max(each.overtaken_max for each in self._stages))
