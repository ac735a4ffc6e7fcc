"""Scatter-gather: sends several requests at once, and waits for all their replies.

Whatever needs more than one request is a *plan*: a generator that yields the *steps* of each round::

    replies = yield {group: step_of(request, Step(group=group)) for group in groups}

It gets the replies under the same keys. A step that has failed has its `Failure` as the reply to each command. The plan
answers its client itself.
"""

from collections.abc import Callable, Generator, Mapping, Sequence
from functools import partial
from typing import Protocol

from msgspec.structs import replace

from raftkv.commands.command import WRITE
from raftkv.commands.failures import Failure
from raftkv.commands.replies import Encoded, Reply
from raftkv.machine.interface import IN_DATABASE_0
from raftkv.replica.part import ReplicaContext
from raftkv.replica.request import INTERNAL, NOBODY, OwnResponder, Request, Responder, Route, part_of
from raftkv.replica.retries import Retries
from raftkv.sharding.entries import Change
from raftkv.sharding.placement import Placement
from raftkv.sharding.remote_group import RemoteGroup
from raftkv.sharding.transactions.executor import Executor

type Plan[T] = Generator[Mapping[int, Request], dict[int, list[Reply]], T]


class Step(Route, frozen=True, kw_only=True, eq=False):
    """Where a request of a plan goes.

    group: this group, whatever the commands are. 0: their keys decide.
    placement: the one by which `group` was chosen. If the keys or the `slots_digest` have moved since, the reply is
        OUTDATED.
    awaits_sharing: whether its plan already waits until all members have the change.
    """

    group: int = 0
    placement: Placement | None = None
    awaits_sharing: bool = False


class Routes(Protocol):
    """What plans use of `Routing`."""

    replica_context: ReplicaContext
    retries: Retries
    number: int
    fences: dict[int, int]
    executor: Executor

    @property
    def placement(self) -> Placement: ...

    @property
    def wants_changes(self) -> bool: ...

    def start(self, step: Request) -> None: ...

    def ask(self, group: int, change: Change, then: Callable[[Reply], None]) -> None: ...

    def has_leader(self, number: int) -> bool: ...

    def is_down(self, number: int) -> bool: ...

    def remote_group(self, number: int) -> RemoteGroup: ...

    def groups_that_are_up(self) -> list[int]: ...


def step_of(request: Request, route: Step, start: int = 0, stop: int | None = None) -> Request:
    """Return a step with the commands of `request`, or with some of them. It gets a deadline of its own."""
    step = part_of(request, start, len(request.commands) if stop is None else stop)
    if request.original is not request:
        route = replace(route, stands_for=request.original)
    step.route, step.since_ms = route, 0
    return step


def system_request(argv: list[bytes], responder: Responder = NOBODY) -> Request:
    """Return a request of this member that changes raftkv's own state."""
    return Request(WRITE, [argv], IN_DATABASE_0, sum(map(len, argv)), responder, INTERNAL, system=True)


def run_plan(routes: Routes, plan: Plan[None], replies: dict[int, list[Reply]] | None = None) -> None:
    """Start the next round of a plan. `replies`: those of the round before."""
    try:
        steps = next(plan) if replies is None else plan.send(replies)
    except StopIteration:
        return
    gathered: dict[int, list[Reply]] = {}
    expected = len(steps)

    def on_replies(key: int, own: list[Reply]) -> None:
        gathered[key] = own
        if len(gathered) == expected:
            run_plan(routes, plan, gathered)

    for key, step in steps.items():
        routes.start(replace(step, responder=StepResponder(step, partial(on_replies, key))))


class StepResponder(OwnResponder):
    """A responder that calls `then` with one reply for each command of `step`, also if the step has failed.

    readonly: see `Responder`. It also holds if the step's present responder has it.
    """

    def __init__(self, step: Request, then: Callable[[list[Reply]], None], *, readonly: bool = False) -> None:
        self.resp3, self.readonly = step.responder.resp3, readonly or step.responder.readonly
        self._count = len(step.commands)
        self._then = then

    def on_replies(self, replies: list[Reply], start: int, stop: int) -> None:
        self._then(replies[start:stop])

    def on_encoded(self, replies: Sequence[bytes]) -> None:
        self._then([*map(Encoded, replies)])

    def on_failed(self, error: Failure) -> None:
        self._then([error] * self._count)
