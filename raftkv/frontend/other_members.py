"""Sends a command about clients, such as CLIENT KILL, to the other members of all shards, and collects their answers.

The command takes no log entry, so it needs no leader, and a member that lags executes it at once. The permissions are
checked only at the client's member. `handlers/all_clients.py` has the commands.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

from raftkv.commands.refusals import Refused
from raftkv.commands.replies import Encoded, Error, Reply
from raftkv.frontend.cluster_view import is_cluster
from raftkv.frontend.frontend import MUST_NOT_WAIT, ClientState
from raftkv.frontend.no_reply import NoReply
from raftkv.frontend.procedures import Await, ProcedureRun, answer_with
from raftkv.redis.extensions.views.interface import Steps
from raftkv.wire.peer import PeerCall
from raftkv.wire.resp_values import error_in, value_of


class OtherMembers:
    """The members that have to execute one command, too. In redirect mode there are none, as in Redis Cluster.

    answers: the replies so far.
    errors: the replies that are errors.
    silent: the members without an answer, which may have executed the command.
    """

    def __init__(self, client: ClientState, argv: list[bytes], *, are_needed: bool = True) -> None:
        """Send `argv`. Raises Refused in a transaction, which cannot wait, so call this before changing anything."""
        self.answers: list[Any] = []
        self.errors: list[Error] = []
        self.silent: list[int] = []
        self._client, self._argv = client, argv
        self._resume: Callable[[None], None] | None = None
        frontend = client.frontend
        peers = frontend.procedures.peers
        members = set(peers.known()) if are_needed and not is_cluster(frontend) else set()
        if members and not client.may_wait:
            raise Refused(MUST_NOT_WAIT)
        self.awaited = len(members)
        for member in sorted(members):
            call = PeerCall("clients", [argv], client.account.name, 0, resp3=False)
            peers.call(member, call, partial(self._on_reply, member))

    def _on_reply(self, member: int, reply: Encoded | None) -> None:
        if reply is None:
            self.silent.append(member)
        elif (error := error_in(reply)) is not None:
            self.silent.append(member)
            self.errors.append(error)
        else:
            self.answers.append(value_of(reply))
        self.awaited -= 1
        if not self.awaited and self._resume is not None:
            resume, self._resume = self._resume, None
            resume(None)

    def wait(self) -> Steps[None]:
        """Wait until each member has answered, or is unreachable."""
        if self.awaited:
            yield Await(partial(setattr, self, "_resume"))

    def answer_with(self, steps: Steps[Reply]) -> NoReply:
        return answer_with(self._client, ProcedureRun(self._client, self._argv), steps)

    def answer(self, merge: Callable[[], Reply]) -> Reply | NoReply:
        """Reply with the result of `merge` after the `wait`. Return this from the handler."""

        def steps() -> Steps[Reply]:
            yield from self.wait()
            return merge()

        return self.answer_with(steps()) if self.awaited else merge()

    def failure(self, done: str) -> Error | None:
        """Return the error for a command that has not covered all members. `done`: what the others have done."""
        if not self.silent:
            return None
        return Error(
            f"ERR {done}, but {_named(self.silent)} did not answer. The outcome there is unknown: send the command"
            " there, or repeat it later"
        )


def _named(members: list[int]) -> str:
    return f"member {members[0]}" if len(members) == 1 else f"members {', '.join(map(str, sorted(members)))}"
