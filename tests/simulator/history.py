"""The history of a run: the requests of the clients, and their replies. This is enough to check everything that a
cluster promises.

An operation is one request of one client: some commands, sent together. Times are simulated microseconds. An operation
ends in one of three ways, which are those of `raftkv.replica.request.Responder` as a client sees them:

  ok        executed once, between `invoked_us` and `returned_us`; `replies` has the replies
  unknown   may have been executed at any time after `invoked_us`, may still be executed later, or never
  not_done  never executed
"""

import enum
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from itertools import groupby

import hiredis

from raftkv.commands.command import Kind
from raftkv.testing.failure import RuleBroken
from raftkv.wire.arguments import NOTHING_YET


class Outcome(enum.Enum):
    OK = "ok"
    UNKNOWN = "unknown"
    NOT_DONE = "not done"


@dataclass(eq=False, slots=True)
class Operation:
    """One request. `database`: the Redis database of all its commands, or one for each. `is_part`: the request is one
    step of a numbered write or of a transaction, or its clients check it themselves. The check of linearizability then
    gets the whole as one operation instead, or nothing. pipeline_clients.py checks requests with several databases."""

    number: int
    kind: Kind
    commands: list[list[bytes]]
    invoked_us: int
    database: int | list[int] = 0
    is_part: bool = False
    outcome: Outcome | None = None
    returned_us: int = 0
    replies: list[object] = field(default_factory=list)
    redirected_to: int | None = None


def outcome_of(reply: object) -> Outcome:
    """With several groups, a request is executed in parts. Then each reply tells the outcome of its command."""
    code = reply[1].split()[0] if isinstance(reply, tuple) else ""
    if code in ("CLUSTERDOWN", "TRYAGAIN", "MISCONF", "OOM"):
        return Outcome.NOT_DONE
    return Outcome.UNKNOWN if code == "UNKNOWN" else Outcome.OK


def outcomes_of(operation: Operation) -> list[Outcome]:
    """Return one for each command."""
    if operation.outcome is Outcome.OK:
        return list(map(outcome_of, operation.replies))
    return [operation.outcome or Outcome.UNKNOWN] * len(operation.commands)


def parts_of(operation: Operation) -> Iterator[Operation]:
    """In a sharded database, other clients may come between two commands of a request, unless they have the same
    key."""
    outcomes = outcomes_of(operation)
    for (_, outcome), run in groupby(range(len(outcomes)), lambda at: (operation.commands[at][1:2], outcomes[at])):
        positions = list(run)
        part = slice(positions[0], positions[-1] + 1)
        yield replace(operation, commands=operation.commands[part], replies=operation.replies[part], outcome=outcome)


def parse_reply(encoded: bytes) -> object:
    """Parse an encoded reply with hiredis, the parser of the C client. An error becomes ("error", text)."""
    reader = hiredis.Reader(notEnoughData=NOTHING_YET)
    reader.feed(encoded)
    reply = reader.gets()
    if reply is NOTHING_YET:
        raise RuleBroken("whole replies", repr(encoded))
    return ("error", str(reply)) if isinstance(reply, hiredis.ReplyError) else reply
