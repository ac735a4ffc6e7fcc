"""Simulated clients. Each client sends a request to some member, waits for the answer, pauses, and sends the next one.

Every written value is unique, so a reply shows which writes it has seen. APPEND finds most: the value of the key shows
all writes in their order, and also lost and repeated ones. The first letter of a key says what happens to it:

  a   is appended to
  c   is a counter
  r   is set and read
  t   is set with a time to live
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from random import Random
from typing import ClassVar, Final

from raftkv.commands.command import Kind
from raftkv.commands.failures import DISKS_FULL, OUTCOME_UNKNOWN, Failure
from raftkv.commands.replies import Reply
from raftkv.machine.internal_commands import WatchStamp, exec_command
from raftkv.testing.failure import RuleBroken
from raftkv.wire.resp_encode import encode
from tests.simulator.event_recorder import EventRecorder
from tests.simulator.history import Operation, Outcome, outcome_of, parse_reply, parts_of
from tests.simulator.member import SimulatedMember
from tests.simulator.scenario import Scenario
from tests.simulator.schedule import Schedule

Commands = list[list[bytes]]

DISK_FULL_REPLY: Final = ("error", DISKS_FULL.text)
"""When the disks of too many members are full, some commands of a request are refused and the others are executed.
"""

KEYS: Final = (b"a1", b"a2", b"c1", b"r1", b"r2", b"t1", b"t2")


def transaction(database: int, lines: Commands, watched: list[WatchStamp]) -> list[bytes]:
    return exec_command(lines, dict.fromkeys(range(len(lines)), database) if database else {}, watched)


@dataclass
class Clients:
    """All ordinary clients of a run. `operations` has every request that they sent, with its answer."""

    schedule: Schedule
    _random: Random
    scenario: Scenario
    members: Mapping[int, SimulatedMember]
    events: EventRecorder

    def __post_init__(self) -> None:
        self.operations: list[Operation] = []
        self.outstanding = 0
        """Number of requests that have no answer yet and whose member is still running."""
        self.working = True
        """Set to False to make the clients stop."""
        self._tokens = 0
        self._draw = self._draw_register if self.scenario.machine == "register" else self._draw_redis

    def start(self) -> None:
        for _ in range(self.scenario.clients):
            self._think(None)

    def _think(self, last: Operation | None) -> None:
        redirected_to = None if last is None else last.redirected_to
        self.schedule.after(self._random.randint(*self.scenario.think_us), self._act, redirected_to)

    def _act(self, member_id: int | None) -> None:
        if self.working:
            kind, commands = self._draw()
            member = self.members[member_id or self._random.choice(sorted(self.members))]
            self.ask(member, kind, commands, self._think, self._database())

    def _database(self) -> int:
        if self.scenario.groups == 1:
            return 0 if self.scenario.machine == "register" else self._random.choice((0, 0, 0, 1))
        return self._random.choice(self.scenario.databases)

    def operations_to_check(self) -> list[Operation]:
        if self.scenario.groups == 1:
            return self.operations + self._deletions_alone()
        return [part for operation in self.operations + self._deletions_alone() for part in parts_of(operation)]

    def _deletions_alone(self) -> list[Operation]:
        """While disks are full, only the deletions of a pipeline are let in. If its outcome is unknown, so is that."""
        unknown = [each for each in self.operations if each.outcome in (None, Outcome.UNKNOWN)]
        return [
            replace(each, commands=deletions)
            for each in (unknown if "fill_disk" in self.scenario.faults else ())
            if isinstance(each.database, int)
            and 0 < len(deletions := [argv for argv in each.commands if argv[0] == b"DEL"]) < len(each.commands)
        ]

    # ---- one request

    def ask(
        self,
        member: SimulatedMember,
        kind: Kind,
        commands: Commands,
        then: Callable[[Operation], None],
        database: int | list[int] = 0,
        resp3: bool | None = None,
    ) -> Operation:
        """Send `commands` to `member` as one request. `then` is called once: when the answer comes, or when the client
        stops waiting for it. By default, the RESP version is random. Only requests with the same one share a batch."""
        operation = Operation(len(self.operations), kind, commands, self.schedule.now_us, database)
        operation.is_part = commands[0][0].startswith((b"RAFT.", b"EXEC", b"WATCH", b"PROVISIONAL", b"EVAL", b"RPUSH"))
        self.operations.append(operation)
        request = _ClientRequest(self, operation, member, then)
        self.events.record("ask", operation.number, member.id, kind.name, database, commands)
        if not member.is_up:
            request.end(Outcome.NOT_DONE, [])  # connection refused
            return operation
        request.begin(resp3=self._random.random() < 0.5 if resp3 is None else resp3)
        self.schedule.after(self.scenario.client_timeout_ms * 1000, request.end, Outcome.UNKNOWN, [])
        return operation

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
        return self._random.choice(KEYS if self.scenario.expiring else KEYS[:-2])


@dataclass
class _ClientRequest:
    """One request, from the moment when the client sends it until the client has an answer or stops waiting.

    It is the `Responder` of its commands. Every reply is encoded and parsed again, so that both ways in which a member
    may answer (objects and encoded bytes) give comparable results.
    """

    _clients: Clients
    _operation: Operation
    _member: SimulatedMember
    _then: Callable[[Operation], None]
    remote = readonly = False

    def begin(self, *, resp3: bool) -> None:
        self.resp3 = resp3
        self._snapshot_index = self._member.snapshot_index
        self._clients.outstanding += 1
        self._member.open_requests[self._operation.number] = self._on_process_died
        self._member.submit(self._operation.kind, self._operation.commands, self._operation.database, self)

    def on_replies(self, replies: list[Reply], start: int, stop: int) -> None:
        self._on_answer(Outcome.OK, [encode(reply, self.resp3) for reply in replies[start:stop]])

    def on_encoded(self, replies: Sequence[bytes]) -> None:
        self._on_answer(Outcome.OK, replies)

    def on_redirect(self, leader_id: int) -> None:
        self._operation.redirected_to = leader_id
        self._on_answer(Outcome.NOT_DONE, [])

    def on_not_done(self, error: Failure) -> None:
        self._on_answer(Outcome.NOT_DONE, [encode(error, self.resp3)])

    def on_unknown(self, error: Failure) -> None:
        self._on_answer(Outcome.UNKNOWN, [encode(error, self.resp3)])

    def _on_answer(self, outcome: Outcome, encoded: Sequence[bytes]) -> None:
        number = self._operation.number
        if self._member.open_requests.pop(number, None) is None:
            raise RuleBroken("one answer", f"operation {number} is answered again, or by a member that has crashed")
        if outcome is Outcome.OK and len(encoded) != len(self._operation.commands):
            raise RuleBroken("one reply each", f"{len(encoded)} replies to {self._operation.commands}")
        self._clients.outstanding -= 1
        replies = [parse_reply(reply) for reply in encoded]
        if any(("error", error.text) in replies for error in self._without_excuse()):
            raise RuleBroken("a living member knows", f"member {self._member.id} lost operation {number}")
        if outcome is Outcome.OK and self._clients.scenario.groups > 1:
            outcomes = set(map(outcome_of, replies))
            outcome = outcomes.pop() if len(outcomes) == 1 else outcome
        elif DISK_FULL_REPLY in replies:
            outcome, replies = self._without_refused(replies)
        self.end(outcome, replies)

    def _without_excuse(self) -> list[Failure]:
        """A failover may leave an outcome unknown only if a snapshot has taken the place of entries: at this member, or
        at the leader of another group. Return the errors for which this is not so."""
        own, members = self._member.group, self._clients.members.values()
        errors = [OUTCOME_UNKNOWN, OUTCOME_UNKNOWN.in_group(own)]
        errors = errors if self._member.snapshot_index == self._snapshot_index else []
        others = {each.group for each in members} - {own, *(each.group for each in members if each.snapshots.list())}
        return errors + [OUTCOME_UNKNOWN.in_group(group) for group in others]

    def _without_refused(self, replies: list[object]) -> tuple[Outcome, list[object]]:
        """Remove the commands that were refused because disks are full. They were never executed."""
        answered = zip(self._operation.commands, replies, strict=True)
        done = [(argv, reply) for argv, reply in answered if reply != DISK_FULL_REPLY]
        if not done:
            return Outcome.NOT_DONE, []
        self._operation.commands = [argv for argv, _ in done]
        return Outcome.OK, [reply for _, reply in done]

    def _on_process_died(self) -> None:
        self._clients.outstanding -= 1
        self.end(Outcome.UNKNOWN, [])

    def end(self, outcome: Outcome, replies: list[object]) -> None:
        """Give the client its answer. An answer that comes after the client has stopped waiting is ignored."""
        if self._operation.outcome is not None:
            return
        self._operation.outcome = outcome
        self._operation.returned_us = self._clients.schedule.now_us
        self._operation.replies = replies
        self._clients.events.record("told", self._operation.number, outcome.name, replies)
        self._then(self._operation)


class SpecialClients:
    """The common part of all clients that do more than single reads and writes. They send their commands through the
    ordinary clients (`clients`).

    kind: begins the seed of the random numbers, so that one kind of clients does not change what another does.
    operations: one for each thing that such a client does, for the checker.
    """

    kind: ClassVar[str]

    def __init__(self, clients: Clients) -> None:
        self.clients = clients
        self.schedule = clients.schedule
        self.scenario = clients.scenario
        self.random = Random(f"{self.kind}/{self.scenario.seed}")
        self.operations: list[Operation] = []

    def any_member(self, redirected_to: int | None = None) -> SimulatedMember:
        return self.clients.members[redirected_to or self.random.choice(sorted(self.clients.members))]

    def any_database(self) -> int:
        """Return one for a new write. With one group, these clients stay in database 0."""
        return self.random.choice(self.scenario.databases) if self.scenario.groups > 1 else 0

    def in_one_slot(self, keys: Sequence[bytes]) -> list[bytes]:
        """Return the names for keys that are used together. With several groups, their first letter is a hash tag."""
        return [b"{%b}%b" % (key[:1], key[1:]) if self.scenario.groups > 1 else key for key in keys]

    def ask(
        self,
        kind: Kind,
        commands: Commands,
        then: Callable[[Operation], None],
        redirected_to: int | None,
        database: int | list[int] = 0,
    ) -> None:
        """Send a request to any member, unless the clients have stopped."""
        if self.clients.working:
            self.clients.ask(self.any_member(redirected_to), kind, commands, then, database)

    def think(self, then: Callable[..., None], *arguments: object, between_us: tuple[int, int] | None = None) -> None:
        """Call `then` after a random pause, by default the one of the scenario."""
        self.schedule.after(self.random.randint(*(between_us or self.scenario.think_us)), then, *arguments)

    def new_write(self, argv: list[bytes], database: int) -> Operation:
        """Return a new operation for the checker, which begins now."""
        self.operations.append(Operation(len(self.operations), Kind.WRITE, [argv], self.schedule.now_us, database))
        return self.operations[-1]

    def operations_to_check(self) -> list[Operation]:
        """Return all operations. One that was never answered has an unknown outcome."""
        for operation in self.operations:
            operation.outcome = operation.outcome or Outcome.UNKNOWN
        return self.operations
