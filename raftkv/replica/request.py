"""Requests: commands on their way through the replica, and the `Responder` that waits for their replies.

A failed command such as INCR may be retried only if it was certainly not executed. So a responder has one method for
each outcome. Exactly one of them is called, exactly once:

``on_replies``   The commands were executed here. The replies are values: a slice of a longer list.
``on_encoded``   The commands were executed by another member, which has encoded the replies.
``on_redirect``  The commands were not executed. Ask the named member.
``on_not_done``  The commands were certainly not executed, and never will be.
``on_unknown``   This member cannot tell whether the commands were, or still will be, executed.

**Requests that wait** are in `PendingRequests`: they are not in the log, in no read round, and not on their way to the
leader. A request that was certainly not executed comes back there, and is tried again under its old deadline, by
this member or by the next leader. Requests of other members do not come back: their own member decides.
`pace.py` says when the waiting requests leave as a batch.
"""

from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from operator import itemgetter
from typing import Any, Final, Protocol, cast

import msgspec

from raftkv.commands.command import Kind
from raftkv.commands.failures import LEADERSHIP_LOST, Failure
from raftkv.commands.replies import Encoded, Error, Reply
from raftkv.compiled import has_compiled
from raftkv.machine.internal_commands import LAST_CHANGE
from raftkv.replica.expected_clients import ExpectedClients
from raftkv.replica.pace import Pace, ReadPace
from raftkv.wire.resp_values import error_in

BAD_ADDRESS: Final = Error("ERR invalid address: host:port is wanted, with a host name or IP address")
TOO_LONG_TO_WAIT: Final = Error("ERR the command is too long to wait; it was not carried out")
TOO_MANY_WAIT: Final = Error(
    "ERR too many clients of this member wait; the command was not carried out, try again later"
)


BYTES_PER_COST: Final = 40
"""What one cost unit counts in `Request.weight`. An entry of the log is limited by weight (`raft.append_bytes_max`),
so it holds the long commands of one pipeline."""

LONG_WEIGHT: Final = 2 * 1024 * 1024
"""A request of more weight is long: it has 2 MB, or takes about 50 ms."""

WAITER_BYTES_MAX: Final = 1024 * 1024
"""The maximum size of one blocked command, such as a BLPOP, by `waiting_bytes`."""

_WAITING_ARG_BYTES: Final = 256


def waiting_bytes(command: list[bytes]) -> int:
    """Return the size that a blocked command counts for. Each argument counts more than its length, because it may be a
    key, and members have a queue for each key that clients wait for."""
    return sum(map(len, command)) + _WAITING_ARG_BYTES * len(command)


def refusal_to_wait(size_bytes: int, others_bytes: int, all_bytes_max: int) -> Error | None:
    """Return why a command may not block, or None if it may. `others_bytes`: the size of the commands that are blocked
    already. `all_bytes_max`: the limit for all together."""
    if size_bytes > WAITER_BYTES_MAX:
        return TOO_LONG_TO_WAIT
    return TOO_MANY_WAIT if others_bytes + size_bytes > all_bytes_max else None


class Responder(Protocol):
    """The receiver of a request's result. The module's docstring explains the methods."""

    __slots__ = ()

    resp3: bool
    """The protocol version for the replies, if another member has to encode them."""

    remote: bool
    """Whether the commands came from another member. They are then refused instead of being sent to a third member."""

    readonly: bool
    """Whether reads may go to another member in `client.routing = "redirect"`, where other commands are redirected
    (READONLY)."""

    def on_replies(self, replies: list[Reply], start: int, stop: int) -> None: ...

    def on_encoded(self, replies: Sequence[bytes]) -> None: ...

    def on_redirect(self, leader_id: int) -> None: ...

    def on_not_done(self, error: Failure) -> None: ...

    def on_unknown(self, error: Failure) -> None: ...


MATCHES: Final = b"RAFT.MATCHES"
"""An internal command of kind ADMIN. The leader replies with a line of numbers: its `commit_bound`, and for each other
member the last entry that is certainly on its disk."""


class OwnResponder(ABC):
    """The base of responders for requests that this member makes by itself. All failures mean the same to them."""

    __slots__ = ()

    resp3 = False
    remote = False
    readonly = False

    @abstractmethod
    def on_replies(self, replies: list[Reply], start: int, stop: int) -> None: ...

    @abstractmethod
    def on_encoded(self, replies: Sequence[bytes]) -> None: ...

    @abstractmethod
    def on_failed(self, error: Failure) -> None:
        """The commands were not executed, or their outcome is unknown."""

    def on_redirect(self, leader_id: int) -> None:
        self.on_failed(LEADERSHIP_LOST)

    def on_not_done(self, error: Failure) -> None:
        self.on_failed(error)

    def on_unknown(self, error: Failure) -> None:
        self.on_failed(error)


class ErrorResponder(OwnResponder):
    """A responder that only tells success from failure. `on_end` gets the first error, or None."""

    def __init__(self, on_end: Callable[[Error | None], None]) -> None:
        self._on_end = on_end

    def on_replies(self, replies: list[Reply], start: int, stop: int) -> None:
        self._on_end(next((reply for reply in replies[start:stop] if isinstance(reply, Error)), None))

    def on_encoded(self, replies: Sequence[bytes]) -> None:
        self._on_end(next(filter(None, map(error_in, map(Encoded, replies))), None))

    def on_failed(self, error: Failure) -> None:
        self._on_end(error)


NOBODY: Final = ErrorResponder(lambda _: None)
"""The responder of a request whose outcome does not matter."""


class SharedResponder(Responder, Protocol):
    """The responder of a request that has commands of several clients."""

    def each(self) -> Iterator[tuple[Responder, int]]:
        """The responder of each client and the number of its commands, in the order of the commands."""
        ...

    def on_read_ahead(self, replies: list[Reply], start: int, stop: int) -> None:
        """Prepare the replies that `on_replies` will bring, if the read round is confirmed. It will bring this very
        list."""
        ...


class Requester(Protocol):
    """A client connection."""

    @property
    def name(self) -> bytes: ...

    @property
    def account(self) -> Any:
        """The client's ACL user. Only `Permissions.is_still_allowed` looks at it."""


INTERNAL: Final[Sequence[Requester]] = ()
"""The senders of a request that needs no permissions, or whose permissions another member checks."""


class Route(msgspec.Struct, frozen=True, kw_only=True, eq=False):
    """Marks a request as one of several that carry out a client's request in different groups. It is never redirected.

    slots_digest: a digest of the slots that its group must own. Empty: its keys decide.
    stands_for: the client's request, if permissions cannot be checked by the commands of this one.
    may_be_shed: whether it has whole commands of the client, so that refusing it leaves none half done.
    carries: the clients' requests in a cross-shard batch. If the batch is refused, they are tried again.
    """

    slots_digest: bytes = b""
    stands_for: Request | None = None
    may_be_shed: bool = False
    carries: Sequence[Request] = ()


class Request(msgspec.Struct, eq=False):
    """Commands that go through the group together.

    kind: WRITE, READ or ADMIN. There may be reads among writes. They then go through the log, and keep their place.
    databases: position of a command -> its database, if that is not 0.
    responder: gets the result of all commands, once.
    senders: the clients, in the order of their commands. Their permissions are checked again if the request waits.
    since_ms: when the request arrived, by the member's monotonic clock. `Replica.submit` sets it.
    since_work_ns: when the request arrived, by `Meter.work_ns` (`parts/shedding.py`).
    size_bytes: about how much room it takes in an entry of the log.
    system: whether any command is for raftkv's own state (`replica/system/machine.py`).
    refusals: position of a command that the leader does not let into the log -> the error for the client. None: all
        commands may go. `Admission` sets this for each attempt.
    clients: how many clients wait. If there are several, the commands of each stand together.
    cost: about how many microseconds its long commands take (`StateMachine.steps_of`).
    goes_alone: whether it gets a `Forward` of its own, because a group has refused it, or may let it wait.
    may_redirect: False if a follower serves it even with `client.routing = "redirect"`.
    has_client: False if the reply prompts no client to send another request, so that no batch should wait for one.
    route: set if the request is one of several for different shards.
    held_ms: how long this long request was already told to wait for short ones (`Timeouts.hold_long`).
    """

    kind: Kind
    commands: list[list[bytes]]
    databases: Mapping[int, int]
    size_bytes: int
    responder: Responder
    senders: Sequence[Requester]
    system: bool = False
    clients: int = 1
    cost: int = 0
    since_ms: int = 0
    refusals: dict[int, Error] | None = None
    goes_alone: bool = False
    route: Route | None = None
    may_redirect: bool = True
    has_client: bool = True
    since_work_ns: int | None = None
    held_ms: int = 0

    @property
    def slots_digest(self) -> bytes:
        return b"" if self.route is None else self.route.slots_digest

    @property
    def is_part(self) -> bool:
        """Whether this is one shard's part of cross-shard commands. A part is timed, but is no call in the statistics,
        because the client's member counts the whole commands."""
        return bool(self.commands) and (bool(self.slots_digest) or self.commands[0][:1] == [LAST_CHANGE])

    @property
    def original(self) -> Request:
        """The request whose commands need the permissions of the senders."""
        return self if self.route is None or self.route.stands_for is None else self.route.stands_for.original

    @property
    def weight(self) -> int:
        """Size and cost together. It limits what goes into one entry, read round or message."""
        return self.size_bytes + self.cost * BYTES_PER_COST

    @property
    def admitted(self) -> int:
        """How many commands are not refused."""
        return len(self.commands) - len(self.refusals or ())


Submit = Callable[[Request], None]
"""A function that queues a request, such as `Replica.submit`."""


def split_weight(weight: int, size_bytes: int) -> tuple[int, int]:
    """Return size and cost of a request that has about `size_bytes`, and that must weigh at least `weight`."""
    cost, rest = divmod(max(0, weight - size_bytes), BYTES_PER_COST)
    return size_bytes + rest, cost


def join(requests: Sequence[Request]) -> tuple[list[list[bytes]], dict[int, int]]:
    """All commands of `requests` that are not refused, in order, and their databases by the new positions."""
    commands: list[list[bytes]] = []
    databases: dict[int, int] = {}
    for request in requests:
        if request.refusals:
            _join_admitted(request, request.refusals, commands, databases)
            continue
        if request.databases:
            first = len(commands)
            for position, database in request.databases.items():
                databases[first + position] = database
        commands += request.commands
    return commands, databases


def _join_admitted(
    request: Request, refusals: Mapping[int, Error], commands: list[list[bytes]], databases: dict[int, int]
) -> None:
    for position, argv in enumerate(request.commands):
        if position not in refusals:
            if position in request.databases:
                databases[len(commands)] = request.databases[position]
            commands.append(argv)


def part_ids(requests: Iterable[Request]) -> set[int]:
    """The `id` of each command that is one shard's part of a cross-shard command, for `Meter.parts`."""
    return {id(argv) for request in requests if request.is_part for argv in request.commands}


def by_age(requests: Iterable[Request], since_ms: int) -> tuple[list[Request], list[Request]]:
    """The requests that arrived before `since_ms`, and all others."""
    late: list[Request] = []
    rest: list[Request] = []
    for request in requests:
        (late if request.since_ms < since_ms else rest).append(request)
    return late, rest


def apart(request: Request) -> list[Request]:
    """Split a request of several clients into one request for each client."""
    if request.clients <= 1:
        return [request]
    parts: list[Request] = []
    start = 0
    for number, (responder, count) in enumerate(cast(SharedResponder, request.responder).each()):
        part = part_of(request, start, start + count)
        part.responder, part.senders = responder, request.senders[number : number + 1]
        parts.append(part)
        start += count
    return parts


def part_of(request: Request, start: int, stop: int) -> Request:
    """Return a request with the commands at these positions, and their share of the weight."""
    count, total = stop - start, len(request.commands)
    size_bytes, cost = split_weight(request.weight * count // total, request.size_bytes * count // total)
    return msgspec.structs.replace(
        request,
        commands=request.commands[start:stop],
        databases=between(start, stop, request.databases),
        refusals=between(start, stop, request.refusals or {}) or None,
        size_bytes=size_bytes,
        cost=cost,
        clients=1,
        goes_alone=False,
    )


@has_compiled
def names_of(commands: list[list[bytes]]) -> set[bytes]:
    """The names of these commands, in lower case. Most have the same one."""
    return set(map(bytes.lower, set(map(itemgetter(0), commands))))


def databases_of(commands: list[list[bytes]], databases: Mapping[int, int]) -> set[int]:
    """The databases that the clients of these commands have selected."""
    return {*databases.values()} if len(databases) == len(commands) else {0, *databases.values()}


def between[T](start: int, stop: int, values: Mapping[int, T]) -> dict[int, T]:
    """The values at the positions from `start` to before `stop`, renumbered from 0."""
    return {position - start: values[position] for position in range(start, stop) if position in values}


def prepare(requests: Sequence[Request], replies: list[Reply]) -> None:
    """Let the responders of several clients prepare their replies while the read round is still in flight. If the round
    fails, these replies are never sent."""
    start = 0
    for request in requests:
        stop = start + len(request.commands)
        if request.clients > 1:
            cast(SharedResponder, request.responder).on_read_ahead(replies, start, stop)
        start = stop


def answer(requests: Sequence[Request], replies: list[Reply], start: int = 0) -> None:
    """Give each responder its part of `replies`, which answer `join(requests)` from position `start` on. Refused
    commands get their error."""
    for request in requests:
        if request.refusals:
            stop = start + request.admitted
            request.responder.on_replies(with_errors(request.refusals, replies[start:stop]), 0, len(request.commands))
        else:
            stop = start + len(request.commands)
            request.responder.on_replies(replies, start, stop)
        start = stop


def with_errors(errors: Mapping[int, Error], replies: list[Reply]) -> list[Reply]:
    """Put the errors of refused commands between the replies to the others. `errors`: position -> error."""
    if not errors:
        return replies
    remaining = iter(replies)
    count = len(errors) + len(replies)
    return [errors[position] if position in errors else next(remaining) for position in range(count)]


class PendingRequests:
    """The requests that wait for a turn, by kind. They are certainly not executed yet."""

    __slots__ = ("admin", "reads", "writes")

    def __init__(self) -> None:
        self.writes = RequestBatch(waits_for_rounds=True)
        self.reads = RequestBatch(ReadPace())
        self.writes.expected.other = self.reads.expected
        self.reads.expected.other = self.writes.expected
        self.admin: list[Request] = []

    def __bool__(self) -> bool:
        return bool(self.writes.clients or self.reads.clients or self.admin)

    def on_quiet(self) -> None:
        """Nothing has arrived for a moment, so both batches stop waiting for more clients."""
        self.writes.on_quiet()
        self.reads.on_quiet()

    def requeue(self, requests: list[Request]) -> None:
        """Try these requests again: they were certainly not executed. Requests of other members go back to them.
        For requests that were in flight, use `ReplicaContext.requeue_allowed`."""
        for request in requests:
            request.refusals = None
            if request.responder.remote:
                request.responder.on_not_done(LEADERSHIP_LOST)
            elif request.kind is Kind.WRITE:
                self.writes.add(request)
            elif request.kind is Kind.ADMIN:
                self.admin.append(request)
            else:
                self.reads.add(request)

    def take_all(self) -> list[Request]:
        """Remove and return all requests, because this member does not lead."""
        requests = [*self.writes.take_all(), *self.reads.take_all(), *self.admin]
        self.admin = []
        return requests

    def give_up_older_than(self, since_ms: int) -> list[Request]:
        """Give up the requests that arrived before `since_ms`, and return them. They were certainly not executed."""
        late, self.admin = by_age(self.admin, since_ms)
        return self.writes.take_older_than(since_ms) + self.reads.take_older_than(since_ms) + late


class RequestBatch:
    """The queue of reads or of writes from which the next read round, read index request or entry is taken."""

    __slots__ = ("_is_overtaken", "_requests", "clients", "expected", "holds_long", "pace")

    def __init__(self, pace: Pace | None = None, *, waits_for_rounds: bool = False) -> None:
        self._requests: deque[Request] = deque()
        self.clients = 0
        """How many clients wait. 0 exactly when the batch is empty, so each turn tests this, without a call."""

        self.pace = pace or Pace()
        self.expected = ExpectedClients(self.pace, waits_for_rounds=waits_for_rounds)
        self.holds_long = False
        """Whether long requests have to wait, because the member leaves time to short ones (`Timeouts.hold_long`)."""

        self._is_overtaken = False
        """Whether others have overtaken the oldest request."""

    def __iter__(self) -> Iterator[Request]:
        return iter(self._requests)

    @property
    def is_ready(self) -> bool:
        """Whether requests wait, and should go as soon as there is room."""
        if not self.clients or not self.expected.is_complete:
            return False
        return not self.holds_long or any(request.weight <= LONG_WEIGHT for request in self._requests)

    @property
    def next_long(self) -> Request | None:
        return next((request for request in self._requests if request.weight > LONG_WEIGHT), None)

    def on_arrived(self, request: Request) -> None:
        """Add a request that has not waited here before, and count its clients as back (`expected_clients.py`)."""
        self.add(request)
        self.expected.on_arrived(request.clients, request.senders)

    def add(self, request: Request) -> None:
        assert request.clients > 0, "the batch would look empty, and the request would never be taken"
        self._requests.append(request)
        self.clients += request.clients

    def add_all(self, requests: Iterable[Request]) -> None:
        for request in requests:
            self.add(request)

    def on_quiet(self) -> None:
        self.expected.on_quiet(self.clients)

    def take_all(self) -> list[Request]:
        requests = list(self._requests)
        self._requests.clear()
        self.clients = 0
        return requests

    def take(self, weight_max: int) -> list[Request]:
        """Take the oldest requests, and all others that have room in `weight_max` together. So short requests overtake
        long ones. A request that has no room even alone goes alone, after others have overtaken it once. So no request
        starves. Returns nothing if only long requests wait while `holds_long`."""
        assert (self.clients == 0) == (not self._requests)
        self.expected.on_taken(self.clients)
        if self.holds_long:
            requests = self.take_all()
            self.add_all(request for request in requests if request.weight <= LONG_WEIGHT)
            taken = self._take(weight_max)
            self.add_all(request for request in requests if request.weight > LONG_WEIGHT)
            return taken
        if len(self._requests) == 1:
            self.clients = 0
            return [self._requests.pop()]
        return self._take(weight_max)

    def _take(self, weight_max: int) -> list[Request]:
        if sum([request.weight for request in self._requests]) <= weight_max:
            return self.take_all()
        oldest, *others = self.take_all()
        if oldest.weight > weight_max and self._is_overtaken:
            self._is_overtaken = False
            self.add_all(others)
            return [oldest]
        taken: list[Request] = []
        for request in (oldest, *others):
            if request.weight <= weight_max:
                weight_max -= request.weight
                taken.append(request)
            else:
                self.add(request)
        self._is_overtaken = True
        return taken or self._take(weight_max)

    def forget(self, is_forgotten: Callable[[Request], bool]) -> None:
        """Drop requests, and do not answer them."""
        kept = [request for request in self._requests if not is_forgotten(request)]
        if len(kept) < len(self._requests):
            self.take_all()
            self.add_all(kept)

    def take_older_than(self, since_ms: int) -> list[Request]:
        """Take the requests that arrived before `since_ms`."""
        late, rest = by_age(self._requests, since_ms)
        if late:
            self.take_all()
            self.add_all(rest)
        return late

    def on_begun(self, requests: Iterable[Request], now_ms: int) -> None:
        """Tell the pace that these requests have left as a batch."""
        if not self.pace.waits:
            self.pace.on_begun(sum([request.weight for request in requests]), now_ms)

    def on_answered(self, requests: Iterable[Request]) -> None:
        """Expect the clients of these answered requests to send more, so that the next batch can wait for them."""
        clients, is_forwarded = 0, False
        connections: list[Requester] = []
        for request in requests:
            if request.has_client:
                clients += request.clients
                connections += request.senders
                is_forwarded = is_forwarded or request.responder.remote
        self.expected.on_answered(clients, connections, is_forwarded=is_forwarded)
