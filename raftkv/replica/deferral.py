"""Commands that the machine has deferred, because those before them in the entry were too much work.

Members estimate the work of commands, and cut long pipelines by that. But a script that was always short may suddenly
be endless, and a pipeline may make a value large before it copies the value twenty times. So the machine counts the
real work, and all members stop at the same command (`machine.interface.DEFERRED`). The member that has the client then
submits the rest again, and other clients come in between::

    entry 7    EVAL  EVAL  EVAL  INCR of another client       reply  DEFERRED  DEFERRED  DEFERRED
    entry 8    INCR of the other client
    entry 9    EVAL  EVAL                                     reply  DEFERRED
    entry 10   EVAL                                           reply             the client gets all three replies
"""

from collections.abc import Callable, Iterable, Mapping, Sequence

import msgspec

from raftkv.commands.failures import LEADERSHIP_LOST, Failure
from raftkv.commands.replies import Encoded, Reply
from raftkv.machine.interface import DEFERRED
from raftkv.machine.transactions import commands_inside
from raftkv.replica.request import BYTES_PER_COST, LONG_WEIGHT, Request, Responder, Submit, apart, part_of, split_weight
from raftkv.replica.state import ReplicatedState
from raftkv.wire.resp_encode import encode


def estimated_cost(state: ReplicatedState, commands: list[list[bytes]], databases: Mapping[int, int]) -> int:
    """Return the cost of commands by what this member knows now. A RAFT.ONCE or a transaction costs what the commands
    in it cost."""
    machine, cost = state.machine, 0
    with state.meter.contained("estimating costs"):
        for position, argv in enumerate(commands):
            for inner in commands_inside(machine, state.system_machine.inner(argv) or argv):
                cost += machine.steps_of(inner, databases.get(position, 0))
    return cost


def estimating(submit: Submit, state: ReplicatedState) -> Submit:
    """Return a `submit` that first estimates the cost anew: the member knows more about these commands by now."""

    def submit_again(request: Request) -> None:
        estimate = estimated_cost(state, request.commands, request.databases)
        request.size_bytes, more = split_weight((estimate - request.cost) * BYTES_PER_COST, request.size_bytes)
        request.cost += more
        submit(request)
        request.since_ms = state.time.read_clock()  # `submit` has set a time from before the long command

    return submit_again


def continued(requests: Iterable[Request], submit: Submit) -> list[Request]:
    """Return the requests, split by client, with responders that resubmit the deferred commands. Other members do that
    themselves for their clients."""
    found = []
    for request in (part for whole in requests for part in apart(whole)):
        if not request.responder.remote and not isinstance(request.responder, _Continuation):
            request = msgspec.structs.replace(request, responder=_Continuation(request, submit))
        found.append(request)
    return found


def give_replies(responder: Responder, replies: list[Reply]) -> None:
    """Answer with replies of several requests, some of which another member may have encoded."""
    if any(isinstance(reply, Encoded) for reply in replies):
        resp3 = responder.resp3
        responder.on_encoded([each.data if isinstance(each, Encoded) else encode(each, resp3) for each in replies])
    else:
        responder.on_replies(replies, 0, len(replies))


class _Continuation:
    """Collects the replies to one client's commands from several entries."""

    remote = False

    def __init__(self, request: Request, submit: Submit) -> None:
        self.resp3, self.readonly = request.responder.resp3, request.responder.readonly
        self._request = request
        self._submit = submit
        self._replies: list[Reply] = []

    def on_replies(self, replies: list[Reply], start: int, stop: int) -> None:
        done = next((at for at in range(start, stop) if replies[at] is DEFERRED), stop) - start
        self._replies += replies[start : start + done]
        # The commands that are deferred again take room in the log each time. So send only twice as many as got
        # through.
        self._submit_next(2 * done or stop - start, is_long=0 < done < stop - start)

    def on_encoded(self, replies: Sequence[bytes]) -> None:
        self.on_replies([Encoded(reply) if reply else DEFERRED for reply in replies], 0, len(replies))

    def _submit_next(self, count: int, *, is_long: bool) -> None:
        request, start = self._request, len(self._replies)
        stop = min(start + count, len(request.commands))
        if start < stop:
            rest = part_of(request, start, stop)
            rest.responder = self
            rest.refusals = None  # the leader judges the commands again
            weight = max(request.weight, (2 * LONG_WEIGHT + 1) * is_long)
            rest.size_bytes, rest.cost = split_weight(weight, request.size_bytes)
            self._submit(rest)
        else:
            give_replies(request.responder, self._replies)

    def on_redirect(self, leader_id: int) -> None:
        self.on_not_done(LEADERSHIP_LOST)

    def on_not_done(self, error: Failure) -> None:
        self._fail(error, self._request.responder.on_not_done)

    def on_unknown(self, error: Failure) -> None:
        self._fail(error, self._request.responder.on_unknown)

    def _fail(self, error: Failure, fail_all: Callable[[Failure], None]) -> None:
        if self._replies:
            self._replies += [error] * (len(self._request.commands) - len(self._replies))
            self._submit_next(0, is_long=False)
        else:
            fail_all(error)
