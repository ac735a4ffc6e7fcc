"""Simulated clients. Each client sends a request to some member, waits for the answer, pauses, and sends the next one.

Every written value is unique, so a reply shows which writes it has seen. APPEND finds most: the value of the key shows
all writes in their order, and also lost and repeated ones. The first letter of a key says what happens to it:

  a   is appended to
  c   is a counter
  r   is set and read
  t   is set with a time to live
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from random import Random
from typing import ClassVar, Final

from raftkv.commands.command import Kind
from raftkv.group.admission import DISKS_FULL
from raftkv.group.request import OUTCOME_UNKNOWN
from raftkv.testing.failure import RuleBroken
from raftkv.testing.simulator.event_recorder import EventRecorder
from raftkv.testing.simulator.history import Operation, Outcome, RecordingResponder
from raftkv.testing.simulator.member import SimulatedMember
from raftkv.testing.simulator.scenario import Scenario
from raftkv.testing.simulator.schedule import Schedule

Commands = list[list[bytes]]

DISK_FULL_REPLY: Final = ("error", DISKS_FULL.text)
"""When the disks of too many members are full, some commands of a request are refused and the others are carried out.
"""


OUTCOME_UNKNOWN_REPLY: Final = ("error", OUTCOME_UNKNOWN.text)
"""A member may say this only if a snapshot has taken the place of entries."""


class Clients:
    """All ordinary clients of a run. `operations` has every request that they sent, with its answer."""

    def __init__(
        self,
        schedule: Schedule,
        random: Random,
        scenario: Scenario,
        members: Mapping[int, SimulatedMember],
        events: EventRecorder,
    ) -> None:
        self.operations: list[Operation] = []
        self.outstanding = 0
        """Number of requests that have no answer yet and whose member is still running."""
        self.working = True
        """Set to False to make the clients stop."""
        self._schedule = schedule
        self._random = random
        self._scenario = scenario
        self._members = members
        self._events = events
        self._tokens = 0
        self._draw = self._draw_register if scenario.machine == "register" else self._draw_redis

    def start(self) -> None:
        for _ in range(self._scenario.clients):
            self._think(None)

    def _think(self, last: Operation | None) -> None:
        redirected_to = None if last is None else last.redirected_to
        self._schedule.after(self._random.randint(*self._scenario.think_us), self._act, redirected_to)

    def _act(self, member_id: int | None) -> None:
        if self.working:
            kind, commands = self._draw()
            member = self._members[member_id or self._random.choice(sorted(self._members))]
            database = 0 if self._scenario.machine == "register" else self._random.choice((0, 0, 0, 1))
            self.ask(member, kind, commands, self._think, database)

    # ---- one request

    def ask(
        self,
        member: SimulatedMember,
        kind: Kind,
        commands: Commands,
        then: Callable[[Operation], None],
        database: int = 0,
    ) -> Operation:
        """Send `commands` to `member` as one request. `then` is called once: when the answer comes, or when the client
        stops waiting for it."""
        operation = Operation(len(self.operations), kind, commands, self._schedule.now_us, database)
        self.operations.append(operation)
        request = _ClientRequest(self, self._schedule, operation, member, then)
        self._events.record("ask", operation.number, member.id, kind.name, database, commands)
        if not member.is_up:
            request.end(Outcome.NOT_DONE, [])  # connection refused
            return operation
        request.begin(RecordingResponder(operation, self._random.random() < 0.5, request.on_answer))
        self._schedule.after(self._scenario.client_timeout_ms * 1000, request.on_timeout)
        return operation

    def record(self, *what: object) -> None:
        self._events.record(*what)

    # ---- choosing the commands

    def token(self) -> bytes:
        """Return a value that no other write of this run has."""
        self._tokens += 1
        return b"<%d>" % self._tokens

    def _draw_register(self) -> tuple[Kind, Commands]:
        if self._random.random() < 0.5:
            return Kind.READ, [[b"GET"]]
        return Kind.WRITE, [[b"SET", self.token()]]

    def _draw_redis(self) -> tuple[Kind, Commands]:
        """Return one command, sometimes a pipeline of several. A pipeline that has a write goes through the log, with
        its reads."""
        random = self._random
        count = random.choice((1, 1, 1, 2, 4))
        if random.random() < 0.4:
            return Kind.READ, [[random.choice((b"GET", b"GET", b"STRLEN")), self._key()] for _ in range(count)]
        return Kind.WRITE, [self.draw_write(), *(self._draw_any() for _ in range(count - 1))]

    def _draw_any(self) -> list[bytes]:
        return [b"GET", self._key()] if self._random.random() < 0.3 else self.draw_write()

    def draw_write(self) -> list[bytes]:
        """Return a random write command for the Redis machine."""
        key = self._key()
        if key.startswith(b"c"):
            return [b"INCR", key] if self._random.random() < 0.97 else [b"DEL", key]
        if key.startswith(b"a"):
            return [b"APPEND", key, self.token()]
        if key.startswith(b"t"):
            return self._draw_expiring(key)
        name = self._random.choice((b"SET", b"SET", b"GETSET", b"SETNX", b"DEL"))
        return [name, key] if name == b"DEL" else [name, key, self.token()]

    def _draw_expiring(self, key: bytes) -> list[bytes]:
        if self._random.random() < 0.3:
            return [b"APPEND", key, self.token()]
        return [b"SET", key, self.token(), b"PX", b"%d" % self._random.choice((1, 30, 200))]

    def _key(self) -> bytes:
        keys = (b"a1", b"a2", b"c1", b"r1", b"r2")
        return self._random.choice((*keys, b"t1", b"t2") if self._scenario.expiring else keys)


class _ClientRequest:
    """One request, from the moment when the client sends it until the client has an answer or stops waiting."""

    def __init__(
        self,
        clients: Clients,
        schedule: Schedule,
        operation: Operation,
        member: SimulatedMember,
        then: Callable[[Operation], None],
    ) -> None:
        self._clients = clients
        self._schedule = schedule
        self._operation = operation
        self._member = member
        self._then = then
        self._snapshot_index = 0
        self._open = False
        self._ended = False

    def begin(self, responder: RecordingResponder) -> None:
        self._open = True
        self._snapshot_index = self._member.snapshot_index
        self._clients.outstanding += 1
        self._member.open_requests[self._operation.number] = self.on_process_died
        self._member.submit(self._operation.kind, self._operation.commands, self._operation.database, responder)

    def on_answer(self, outcome: Outcome, replies: list[object]) -> None:
        if not self._open:
            raise RuleBroken("no answer from the dead", f"a crashed member answers operation {self._operation.number}")
        self._close()
        del self._member.open_requests[self._operation.number]
        if OUTCOME_UNKNOWN_REPLY in replies and self._member.snapshot_index == self._snapshot_index:
            raise RuleBroken(
                "a living member knows", f"member {self._member.id} lost operation {self._operation.number}"
            )
        if DISK_FULL_REPLY in replies:
            outcome, replies = self._without_refused(replies)
        self.end(outcome, replies)

    def _without_refused(self, replies: list[object]) -> tuple[Outcome, list[object]]:
        """Remove the commands that were refused because disks are full. They were never carried out."""
        answered = zip(self._operation.commands, replies, strict=True)
        done = [(argv, reply) for argv, reply in answered if reply != DISK_FULL_REPLY]
        if not done:
            return Outcome.NOT_DONE, []
        self._operation.commands = [argv for argv, _ in done]
        return Outcome.OK, [reply for _, reply in done]

    def on_process_died(self) -> None:
        self._close()
        self.end(Outcome.UNKNOWN, [])

    def on_timeout(self) -> None:
        self.end(Outcome.UNKNOWN, [])

    def _close(self) -> None:
        self._open = False
        self._clients.outstanding -= 1

    def end(self, outcome: Outcome, replies: list[object]) -> None:
        """Give the client its answer. An answer that comes after the client has stopped waiting is ignored."""
        if self._ended:
            return
        self._ended = True
        self._operation.outcome = outcome
        self._operation.returned_us = self._schedule.now_us
        self._operation.replies = replies
        self._clients.record("told", self._operation.number, outcome.name, replies)
        self._then(self._operation)


class SpecialClients:
    """The common part of all clients that do more than single reads and writes. They send their commands through the
    ordinary clients (`clients`).

    kind: begins the seed of the random numbers, so that one kind of clients does not change what another does.
    operations: one for each thing that such a client does, for the checker.
    """

    kind: ClassVar[str]

    def __init__(
        self, schedule: Schedule, scenario: Scenario, members: Mapping[int, SimulatedMember], clients: Clients
    ) -> None:
        self.schedule = schedule
        self.scenario = scenario
        self.members = members
        self.clients = clients
        self.random = Random(f"{self.kind}/{scenario.seed}")
        self.operations: list[Operation] = []

    def any_member(self, redirected_to: int | None = None) -> SimulatedMember:
        return self.members[redirected_to or self.random.choice(sorted(self.members))]

    def operations_to_check(self) -> list[Operation]:
        """Return all operations. One that was never answered has an unknown outcome."""
        for operation in self.operations:
            operation.outcome = operation.outcome or Outcome.UNKNOWN
        return self.operations
