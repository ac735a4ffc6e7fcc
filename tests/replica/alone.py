"""A cluster of one member, with its log in memory. It shows what the group asks of a state machine, and when.

member = Alone(machine)           starts, becomes leader and applies its first entry
member.write(b"SET", b"a")        returns the reply, or None while the reply is held back
member.restart(other_machine)     starts again with the same log and snapshots
member.do_job()                   executes the oldest job with snapshot files. Until then, the job waits
"""

from collections import deque
from collections.abc import Iterator, Sequence
from random import Random

from raftkv.commands.command import Kind
from raftkv.commands.replies import Error, Reply
from raftkv.machine.interface import IN_DATABASE_0, StateMachine
from raftkv.raft.membership import Membership
from raftkv.replica.events import Event
from raftkv.replica.part_ticks import IDLE_INTERVAL_MS
from raftkv.replica.replica import Replica
from raftkv.replica.request import INTERNAL, Request
from raftkv.replica.settings import GroupSettings
from raftkv.replica.snapshots.file_jobs import Job
from raftkv.sharding.replica import ShardedReplica
from raftkv.storage.interface import Write
from raftkv.storage.memory import MemoryLogStore, MemorySnapshotStore
from tests.support.driving import has_work, instant_driver


class Catch:
    """A responder that keeps the replies it gets."""

    resp3 = True
    remote = False
    readonly = False

    def __init__(self) -> None:
        self.replies: list[Reply] | None = None

    def on_replies(self, replies: list[Reply], start: int, stop: int) -> None:
        assert self.replies is None, "answered twice"
        self.replies = replies[start:stop]

    def on_encoded(self, replies: Sequence[bytes]) -> None:
        raise AssertionError("nothing is forwarded here")

    def on_redirect(self, leader_id: int) -> None:
        raise AssertionError("nobody else leads")

    def on_not_done(self, error: Error) -> None:
        self.replies = [error]

    def on_unknown(self, error: Error) -> None:
        self.replies = [error]


class Together(Catch):
    """The responder of a request that holds commands of several clients."""

    def __init__(self, *counts: int) -> None:
        """`counts`: how many commands each client has sent."""
        super().__init__()
        self.counts = counts
        self.responders = [Catch() for _ in counts]

    def each(self) -> Iterator[tuple[Catch, int]]:
        return zip(self.responders, self.counts, strict=True)


class Alone:
    """See the top of this file."""

    def __init__(self, machine: StateMachine, *, leads: bool = True, **settings: object) -> None:
        self.now_ms = 1000
        self.wall_ahead_ms = 0
        self._writes: list[Write] = []
        self.store = MemoryLogStore()
        self.snapshots = MemorySnapshotStore()
        self.jobs: deque[Job] = deque()
        self.settings = GroupSettings(**settings)  # type: ignore[arg-type]
        self.reported: list[tuple[str, Exception]] = []
        self.skipped: dict[int, int] = {}
        self._start(machine)
        if leads:
            self.advance(10)
            assert self.replica.node.leads_and_is_ready

    def _start(self, machine: StateMachine) -> None:
        self.replica = self._replica(machine)
        self._events: list[Event] = []
        self.driver = instant_driver(
            self.replica,
            now_ms=lambda: self.now_ms,
            wall_ms=lambda: self.now_ms + self.wall_ahead_ms,
            append=self._append,
            submit_jobs=self.jobs.extend,
            on_event=self._events.append,
        )

    def _append(self, writes: list[Write]) -> None:
        self._writes += writes
        self.store.append(writes)

    def _replica(self, machine: StateMachine) -> Replica:
        return ShardedReplica(
            1,
            Membership((1,)),
            machine=machine,
            store=self.store,
            snapshots=self.snapshots,
            settings=self.settings,
            random=Random(1),
            now_ms=self.now_ms,
            report=lambda what, error: self.reported.append((what, error)),
            skipped=self.skipped,
        )

    def restart(self, machine: StateMachine, *, leads: bool = True) -> None:
        self.store = MemoryLogStore(self._writes)
        self.jobs.clear()
        self._start(machine)
        if leads:
            self.advance(10)

    def advance(self, ms: int) -> None:
        end_ms = self.now_ms + ms
        # One large step would look like a pause of this member, after which it judges no other member.
        while self.now_ms < end_ms:
            self.now_ms = min(self.now_ms + 100, end_ms)
            self.run(quiet=True)

    def run(self, quiet: bool = False) -> None:
        self.driver.read_clock()
        self.driver.turn(quiet)
        while has_work(self.replica):
            self.driver.turn()

    def tick_parts(self) -> None:
        """Let time pass until the sleeping parts have had a tick."""
        self.advance(IDLE_INTERVAL_MS)

    def take_events(self) -> list[Event]:
        events = [*self._events, *self.replica.take_events()]
        self._events.clear()
        return events

    def do_job(self) -> str:
        """Execute the oldest job, and return its kind."""
        job = self.jobs.popleft()
        self.replica.snapshots.on_job_done(job, *job.execute())
        self.run()
        return job.what

    def do_jobs(self) -> list[str]:
        """Execute all waiting jobs, and those that follow from them. Return their kinds."""
        done = []
        while self.jobs:
            done.append(self.do_job())
        return done

    def send(self, kind: Kind, *commands: list[bytes], system: bool = False) -> Catch:
        responder = Catch()
        self.replica.submit(Request(kind, list(commands), IN_DATABASE_0, 1, responder, INTERNAL, system=system))
        self.run(quiet=True)
        return responder

    def write(self, *argv: bytes) -> Reply:
        replies = self.send(Kind.WRITE, list(argv)).replies
        return None if replies is None else replies[0]

    def read(self, *argv: bytes) -> Reply:
        replies = self.send(Kind.READ, list(argv)).replies
        return None if replies is None else replies[0]
