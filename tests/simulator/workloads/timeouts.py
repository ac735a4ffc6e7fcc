"""A worker waits for a queue of its own, perhaps among keys of several shards. Its timeout passes as soon as the push
of a job is acknowledged.

no null beside a job   The worker gets the job or an error, but never null.
null at last           The next worker finds the queue empty, and gets null.
"""

from collections.abc import Callable
from functools import partial
from itertools import count
from typing import Final

from raftkv.commands.command import WRITE
from raftkv.commands.replies import Error
from raftkv.replica.events import ClientServed, Event, WaitEnded, WaitLost
from tests.simulator.member import SimulatedMember
from tests.simulator.workloads.base import Steps, Testbed, Workload, parse_line

FIRST_TICKET: Final = 2 << 32
"""Above those of other workloads."""

_GROUP: Final = "XGROUP CREATE {key} g 0 MKSTREAM"
QUEUES: Final = (
    ("BLPOP {key} 0", "RPUSH {key} job"),
    ("BRPOP {other} {key} 0", "RPUSH {key} job"),
    ("BLMOVE {key} {other} LEFT LEFT 0", "RPUSH {key} job"),
    ("BZPOPMIN {key} 0", "ZADD {key} 1 job"),
    ("BZMPOP 0 2 {other} {key} MAX", "ZADD {key} 1 job"),
    ("XREADGROUP GROUP g c BLOCK 0 STREAMS {key} >", "XADD {key} * job 1"),
)


class _Worker:
    """outcome: None while it waits. error: what it gets instead of null."""

    def __init__(self, member: SimulatedMember, ticket: int, command: list[bytes]) -> None:
        self.member, self.ticket, self.command = member, ticket, command
        self.outcome: Event | None = None
        self.error: Error | None = None
        self.on_end: Callable[[], None] = lambda: None

    def stop(self, error: Error | None) -> None:
        self.error = error
        self.member.stop_waiting(self.ticket)

    @property
    def has_null(self) -> bool:
        return self.outcome == WaitEnded(self.ticket) and self.error is None


class TimeoutWorkload(Workload):
    kind = "timeouts"

    def __init__(self, testbed: Testbed) -> None:
        super().__init__(testbed)
        self._tickets = count(FIRST_TICKET)
        self._workers: dict[int, _Worker] = {}

    def start(self) -> None:
        self.repeat(self._pass_job, clients=2, pause_ms_max=250)

    def _pass_job(self) -> Steps[None]:
        key, other = self.new_keys(2)
        pop, push = (line.format(key=key, other=other) for line in self.random.choice(QUEUES))
        if pop.startswith("XREADGROUP") and not (yield from self.call(WRITE, _GROUP.format(key=key))).is_ok:
            return
        early = self._block(pop) if self.random.random() < 0.5 else None
        is_pushed = (yield from self.call(WRITE, push)).is_ok
        worker = early or self._block(pop)
        yield from self._time_out(worker)
        self.require(not (is_pushed and worker.has_null), "no null beside a job", f"{pop} got null")
        if isinstance(worker.outcome, ClientServed):
            worker = self._block(pop)
            yield from self._time_out(worker)
            what = f"{pop} got {worker.error or worker.outcome}"
            may_fail = not self.is_undisturbed or isinstance(worker.outcome, WaitLost)
            self.require(worker.has_null or may_fail, "null at last", what)

    def _block(self, line: str) -> _Worker:
        worker = _Worker(self.pick_member(), next(self._tickets), parse_line(line))
        self._workers[worker.ticket] = worker
        on_crash = partial(self._end, WaitLost(worker.ticket, Error("the connection is closed")))
        if worker.member.is_up:
            worker.member.open_waits[worker.ticket] = on_crash
            worker.member.wait(worker.ticket, worker.command, self.database)
        else:
            on_crash()
        return worker

    def _time_out(self, worker: _Worker) -> Steps[None]:
        if worker.outcome is None:
            worker.member.time_out(worker.ticket, worker.command, self.database, worker.stop)
            yield partial(setattr, worker, "on_end")

    def _end(self, event: ClientServed | WaitEnded | WaitLost) -> None:
        if worker := self._workers.pop(event.ticket, None):
            worker.outcome = event
            worker.on_end()

    def on_event(self, member: SimulatedMember, event: Event) -> None:
        if isinstance(event, ClientServed | WaitEnded | WaitLost):
            worker = self._workers.get(event.ticket)
            if worker is not None and worker.member is member:
                self._end(event)
