"""The base class of workloads. A client is a generator, which the schedule resumes when its reply has arrived::

    def _count(self) -> Steps[None]:
        answer = yield from self.multi(WRITE, ["INCR a", "INCR b"])
        if answer.is_ok:
            self.require_equal(answer.reply, "all or nothing")

Two rules hold for all workloads:

  no other errors    The only errors are raftkv's own failures, and those that the workload expects.
  only a pause       Contention, resharding and failovers cause no error at all (`Scenario.expects_no_errors`).
"""

import shlex
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Generator, Mapping, Sequence
from functools import partial
from typing import Any, ClassVar, Final, NamedTuple

from raftkv.addresses import FIRST_GROUP
from raftkv.commands.command import Kind
from raftkv.commands.failures import recognize
from raftkv.machine.internal_commands import WatchStamp
from raftkv.testing.failure import RuleBroken
from tests.simulator.clients import Clients, Commands, SpecialClients, transaction
from tests.simulator.history import Operation, Outcome, outcomes_of
from tests.simulator.invariants.base import ObservedCluster
from tests.simulator.invariants.between_groups import BetweenGroups
from tests.simulator.invariants.time_to_live import TimeToLive
from tests.simulator.member import Observer, SimulatedMember
from tests.simulator.network import Network

POLL_MS: Final = 10

type Steps[Result] = Generator[Callable[[Callable[..., None]], object], Any, Result]
"""It yields functions that start something, and that take the callback for its end."""


class Testbed(NamedTuple):
    """What workloads use of a simulation."""

    clients: Clients
    network: Network
    groups: Mapping[int, ObservedCluster]
    between: BetweenGroups
    times: Sequence[TimeToLive]


class CommandResult(NamedTuple):
    """The result of one command. An error is ("error", text), also in the reply to EXEC."""

    outcome: Outcome
    reply: Any

    @property
    def is_ok(self) -> bool:
        return self.outcome is Outcome.OK


def parse_line(line: str) -> list[bytes]:
    return [word.encode() for word in shlex.split(line)]


def mset(keys: Sequence[str], value: int) -> str:
    return "MSET " + " ".join(f"{key} {value}" for key in keys)


def is_error(reply: object) -> bool:
    return isinstance(reply, tuple)


class Workload(SpecialClients, Observer, ABC):
    expected_errors: ClassVar[tuple[str, ...]] = ()
    """The beginnings of the errors that the workload judges itself."""

    def __init__(self, testbed: Testbed) -> None:
        super().__init__(testbed.clients)
        self.testbed = testbed
        self.database = self.scenario.bank_database
        self.running = 0
        """The number of clients that have not finished."""

        self.checks: Counter[str] = Counter()
        """Rule -> how often it was checked."""

        self._keys = 0

    @abstractmethod
    def start(self) -> None:
        """Start the clients."""

    def verify(self) -> Steps[None]:
        """The last client. It runs when the cluster has recovered, and all others have finished."""
        yield from ()

    # ---- clients

    def spawn(self, client: Steps[None]) -> None:
        self.running += 1
        self.schedule.after(0, self._resume, client)

    def _resume(self, client: Steps[None], result: object = None) -> None:
        try:
            begin = client.send(result)
        except StopIteration:
            self.running -= 1
        else:
            begin(partial(self.schedule.after, 0, self._resume, client))

    def repeat(self, action: Callable[[], Steps[None]], *, clients: int = 1, pause_ms_max: int = 150) -> None:
        """Start clients that repeat `action` until the load ends."""

        def client() -> Steps[None]:
            while self.clients.working:
                yield from action()
                yield from self.sleep(self.random.uniform(0, pause_ms_max))

        for _ in range(clients):
            self.spawn(client())

    @property
    def now_ms(self) -> float:
        return self.schedule.now_us / 1000

    def sleep(self, duration_ms: float) -> Steps[None]:
        yield partial(self.schedule.after, int(duration_ms * 1000))

    def sleep_about_a_commit(self) -> Steps[None]:
        """Let the next request meet any step of one that is sent now."""
        return self.sleep(self.random.uniform(0, 2 * self.scenario.commit_us / 1000))

    def wait_for(self, condition: Callable[[], object], within_ms: float) -> Steps[bool]:
        """Return whether the condition came true in time."""
        end_ms = self.now_ms + within_ms
        while not condition():
            if self.now_ms > end_ms:
                return False
            yield from self.sleep(POLL_MS)
        return True

    # ---- keys and members

    def group_of(self, key: str) -> int:
        owner = self.testbed.between.tables[FIRST_GROUP].owner_of(self.database)
        return owner.group_of(key.encode())

    def new_key(self, group: int = 0) -> str:
        """Return an unused key. With `group`, one that this group owns. It must own many slots."""
        while True:
            self._keys += 1
            key = f"{self.kind}:{self._keys}"
            if group in (0, self.group_of(key)):
                return key

    def new_keys(self, count: int) -> list[str]:
        """Return unused keys. Neighbors are in different shards, unless one shard has nearly all slots."""
        keys = [self.new_key()]
        while len(keys) < count:
            candidates = (self.new_key() for _ in range(20))
            elsewhere = (key for key in candidates if self.group_of(key) != self.group_of(keys[-1]))
            keys.append(next(elsewhere, None) or self.new_key())
        return keys

    def members_of(self, group: int) -> list[SimulatedMember]:
        return list(self.testbed.groups[group].members.values())

    def pick_member(self) -> SimulatedMember:
        return self.random.choice(self.members_of(self.random.choice(self.testbed.between.present)))

    # ---- requests. Without `at`, they go to any member

    def call(self, kind: Kind, line: str, at: SimulatedMember | None = None) -> Steps[CommandResult]:
        [answer] = yield from self.pipeline(kind, [line], at)
        return answer

    def pipeline(
        self, kind: Kind, lines: Sequence[str], at: SimulatedMember | None = None
    ) -> Steps[list[CommandResult]]:
        return self._request(kind, list(map(parse_line, lines)), at)

    def multi(
        self, kind: Kind, lines: Sequence[str], at: SimulatedMember | None = None, watched: Sequence[WatchStamp] = ()
    ) -> Steps[CommandResult]:
        command = transaction(self.database, list(map(parse_line, lines)), list(watched))
        [answer] = yield from self._request(kind, [command], at)
        return answer

    def read_finally(self, lines: Sequence[str]) -> Steps[list[Any]]:
        """Repeat a read-only transaction until it succeeds."""
        while not (answer := (yield from self.multi(Kind.READ, lines))).is_ok:
            yield from self.sleep(POLL_MS)
        return list(answer.reply)

    def _request(self, kind: Kind, commands: Commands, at: SimulatedMember | None) -> Steps[list[CommandResult]]:
        def send(then: Callable[[Operation], None]) -> None:
            self.clients.ask(at or self.pick_member(), kind, commands, then, self.database).is_part = True

        operation: Operation = yield send
        replies = list(map(_with_plain_errors, operation.replies))
        for reply in replies:
            self._check_errors(operation, reply)
        if len(replies) != len(commands):
            replies = (replies or [None]) * len(commands)
        return list(map(CommandResult, outcomes_of(operation), replies, strict=False))

    # ---- checks

    @property
    def is_undisturbed(self) -> bool:
        """Whether the cluster has had no reason for an error. An outage begins when the load ends."""
        may_be_down = self.scenario.outage_ms > 0 and not self.clients.working
        return self.scenario.expects_no_errors and not may_be_down

    def _check_errors(self, operation: Operation, reply: Any) -> None:
        what = f"operation {operation.number}, {operation.commands}, got {reply}"
        if is_error(reply) and recognize(reply[1]) is not None:
            if self.is_undisturbed:
                raise RuleBroken("only a pause", what)
            return
        for _, text in filter(is_error, reply if isinstance(reply, list) else [reply]):
            if not text.startswith(self.expected_errors):
                raise RuleBroken("no other errors", what)

    def require(self, condition: object, rule: str, what: str) -> None:
        self.checks[rule] += 1
        if not condition:
            raise RuleBroken(rule, f"{self.kind}: {what}")

    def require_equal(self, replies: Sequence[object], rule: str) -> None:
        self.require(all(reply == replies[0] for reply in replies), rule, f"these should be equal: {replies}")


def _with_plain_errors(reply: object) -> Any:
    if isinstance(reply, list):
        return [("error", str(each)) if isinstance(each, Exception) else each for each in reply]
    return reply


class Tally:
    """Counts the outcomes of writes that each add 1 to a counter."""

    def __init__(self) -> None:
        self.acknowledged = self.possible = 0

    def add(self, answer: CommandResult) -> None:
        self.acknowledged += answer.is_ok
        self.possible += answer.outcome is not Outcome.NOT_DONE

    def verify(self, workload: Workload, counters: Sequence[str]) -> Steps[None]:
        values = yield from workload.read_finally([f"GET {key}" for key in counters])
        counts = [int(value or 0) for value in values]
        workload.require_equal(counts, "all or nothing")
        count = counts[0]
        what = f"{count} writes took effect, not {self.acknowledged} to {self.possible}"
        workload.require(self.acknowledged <= count <= self.possible, "exactly once", what)
