"""Blocked workers move jobs between lists of different shards, and pop them from several lists. Some time out.

no job twice     A job is popped at most once, and only if it may have been pushed.
no lost job      Each acknowledged job is popped. A pop with an unknown outcome excuses one.
no idle queue    In the end, the workers empty all lists.
"""

from functools import partial
from itertools import count
from typing import Final, NamedTuple

from raftkv.commands.command import WRITE
from raftkv.replica.events import ClientServed, Event, WaitEnded, WaitLost
from tests.simulator.history import Outcome
from tests.simulator.member import SimulatedMember
from tests.simulator.workloads.base import Steps, Testbed, Workload, parse_line

BACKLOG_MAX: Final = 5
FIRST_TICKET: Final = 1 << 32
"""Above those of other workloads."""


class _Worker(NamedTuple):
    member: SimulatedMember
    line: str

    @property
    def pops(self) -> bool:
        return self.line.startswith(("BLPOP ", "BRPOP "))


class JobWorkload(Workload):
    kind = "jobs"

    def __init__(self, testbed: Testbed) -> None:
        super().__init__(testbed)
        self._tickets = count(FIRST_TICKET)
        self._blocked: dict[int, _Worker] = {}
        self._resting: list[str] = []
        """The commands of the workers that pause between the load and `verify`."""

        self._is_verifying = False
        self._possible: set[bytes] = set()
        self._acknowledged: set[bytes] = set()
        self._popped: set[bytes] = set()
        self._unknown_pops = 0

    def start(self) -> None:
        inbox, first, second = self._lists = self.new_keys(3)
        self._block(f"BLMOVE {inbox} {first} LEFT RIGHT 0")
        self._block(f"BRPOPLPUSH {inbox} {self.random.choice((first, second))} 0")
        self._block(f"BLPOP {first} {second} 0")
        self._block(f"BRPOP {second} {first} 0")
        self.repeat(self._push, pause_ms_max=200)
        self.repeat(self._shift, pause_ms_max=400)

    @property
    def _backlog(self) -> int:
        return len(self._acknowledged - self._popped) - self._unknown_pops

    def _push(self) -> Steps[None]:
        if self._backlog >= BACKLOG_MAX:
            return
        jobs = [self.clients.token() for _ in range(self.random.choice((1, 1, 3)))]
        self._possible.update(jobs)
        answer = yield from self.call(WRITE, f"RPUSH {self._lists[0]} {b' '.join(jobs).decode()}")
        if answer.is_ok:
            self._acknowledged.update(jobs)
        elif answer.outcome is Outcome.NOT_DONE:
            self._possible.difference_update(jobs)

    def _shift(self) -> Steps[None]:
        source, target = self.random.sample(self._lists, 2)
        yield from self.call(WRITE, f"LMOVE {source} {target} RIGHT LEFT")

    # ---- workers

    def _block(self, line: str) -> None:
        member, ticket = self.pick_member(), next(self._tickets)
        if not (self.clients.working or self._is_verifying):
            self._resting.append(line)
        elif not member.is_up:
            self._block_soon(line)
        else:
            self._blocked[ticket] = _Worker(member, line)
            member.open_waits[ticket] = partial(self._end, ticket, is_unknown=True)
            member.wait(ticket, parse_line(line), self.database)
            if self.clients.working and self.random.random() < 0.4:
                self.think(self._time_out, ticket, between_us=(0, 10 * self.scenario.commit_us))

    def _block_soon(self, line: str) -> None:
        self.think(self._block, line, between_us=(1000, 50_000))

    def _time_out(self, ticket: int) -> None:
        if worker := self._blocked.get(ticket):
            worker.member.stop_waiting(ticket)

    def _end(self, ticket: int, *, is_unknown: bool) -> None:
        if worker := self._blocked.pop(ticket, None):
            self._unknown_pops += is_unknown and worker.pops
            self._block_soon(worker.line)

    def on_event(self, member: SimulatedMember, event: Event) -> None:
        if not isinstance(event, ClientServed | WaitEnded | WaitLost):
            return
        worker = self._blocked.get(event.ticket)
        if worker is None or worker.member is not member:
            return
        self._end(event.ticket, is_unknown=isinstance(event, WaitLost))
        if not isinstance(event, ClientServed):
            has_timed_out = event == WaitEnded(event.ticket)
            self.require(has_timed_out or not self.is_undisturbed, "only a pause", f"a worker got {event}")
        elif worker.pops:
            assert isinstance(event.reply, list | tuple)
            job = event.reply[1]
            assert isinstance(job, bytes)
            self.require(job in self._possible - self._popped, "no job twice", f"{worker.line} got {job!r}")
            self._popped.add(job)

    def verify(self) -> Steps[None]:
        self._is_verifying = True
        for line in self._resting:
            self._block(line)
        end_ms = self.now_ms + self.scenario.converge_ms_max * 3 / 4
        while any(lengths := (yield from self.read_finally([f"LLEN {key}" for key in self._lists]))):
            self.require(self.now_ms < end_ms, "no idle queue", f"{self._lists} still have {lengths} jobs")
            yield from self.sleep(200)
        is_complete = yield from self.wait_for(lambda: self._backlog <= 0, end_ms - self.now_ms)
        what = f"{sorted(self._acknowledged - self._popped)} are gone, after {self._unknown_pops} unknown pops"
        self.require(is_complete, "no lost job", what)
