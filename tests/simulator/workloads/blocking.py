"""A worker blocks on a queue. A transaction adds a job to it, and stores the job's data in another shard.

served afterwards   The worker is not served in the middle of the transaction.
job after its data  A worker that has got the job finds its data.
no idle queue       In the end, no worker is blocked on a queue that has its job.
"""

from functools import partial
from itertools import count
from typing import Final, NamedTuple

from raftkv.commands.command import READ, WRITE
from raftkv.replica.events import ClientServed, Event, WaitEnded, WaitLost
from tests.simulator.member import SimulatedMember
from tests.simulator.workloads.base import Steps, Testbed, Workload, parse_line

QUEUES: Final = (
    ("BLPOP {key} 0", "RPUSH {key} job", "LLEN {key}"),
    ("BLMPOP 0 1 {key} RIGHT", "LPUSH {key} job", "LLEN {key}"),
    ("BZPOPMIN {key} 0", "ZADD {key} 1 job", "ZCARD {key}"),
)


class _Worker(NamedTuple):
    member: SimulatedMember
    data_key: str


class BlockingWorkload(Workload):
    kind = "blocking"

    def __init__(self, testbed: Testbed) -> None:
        super().__init__(testbed)
        self._tickets = count(1)
        self._blocked: dict[int, _Worker] = {}
        self._with_job: set[int] = set()

    def start(self) -> None:
        self.repeat(self._pass_job, clients=2, pause_ms_max=250)

    def _pass_job(self) -> Steps[None]:
        member, ticket = self.pick_member(), next(self._tickets)
        if not member.is_up:
            return
        queue, data_key = self.new_keys(2)
        pop, push, length = (line.format(key=queue) for line in self.random.choice(QUEUES))
        self._blocked[ticket] = _Worker(member, data_key)
        member.open_waits[ticket] = partial(self._forget, ticket)
        self.think(self._block, ticket, pop, between_us=(0, 2 * self.scenario.commit_us))
        yield from self.sleep_about_a_commit()
        answer = yield from self.multi(WRITE, [push, f"SET {data_key} 1", length])
        if answer.is_ok:
            self._with_job.add(ticket)
            self.require(answer.reply[-1] == 1, "served afterwards", f"{length} replied {answer.reply[-1]}")

    def _block(self, ticket: int, line: str) -> None:
        if worker := self._blocked.get(ticket):
            worker.member.wait(ticket, parse_line(line), self.database)

    def _forget(self, ticket: int) -> None:
        self._blocked.pop(ticket, None)

    def on_event(self, member: SimulatedMember, event: Event) -> None:
        if not isinstance(event, ClientServed | WaitEnded | WaitLost):
            return
        worker = self._blocked.get(event.ticket)
        if worker is None or worker.member is not member:
            return
        self._forget(event.ticket)
        if isinstance(event, ClientServed):
            self.spawn(self._take_data(worker))
        else:
            self.require(not self.is_undisturbed, "only a pause", f"a worker got {event}")

    def _take_data(self, worker: _Worker) -> Steps[None]:
        answer = yield from self.call(READ, f"EXISTS {worker.data_key}", worker.member)
        if answer.is_ok:
            self.require(answer.reply, "job after its data", f"{worker.data_key} is missing")

    def _idle(self) -> list[int]:
        return sorted(self._with_job & self._blocked.keys())

    def verify(self) -> Steps[None]:
        are_served = yield from self.wait_for(lambda: not self._idle(), self.scenario.converge_ms_max / 2)
        self.require(are_served, "no idle queue", f"the workers {self._idle()} are still blocked")
