"""A command for the machine that a connection sends alone, while its client waits: CONFIG SET, and some transactions.

The connection does something itself when the machine has replied, before the client gets its answer.
"""

from abc import ABC, abstractmethod
from collections.abc import Sequence
from itertools import chain

from raftkv.commands.command import Kind
from raftkv.commands.failures import Failure
from raftkv.commands.replies import Error, Reply
from raftkv.frontend.access import moved
from raftkv.frontend.frontend import ClientState
from raftkv.frontend.no_reply import NoReply
from raftkv.machine.interface import IN_DATABASE_0
from raftkv.replica.request import Request
from raftkv.wire.resp_encode import encode


class InternalRequest(ABC):
    """One command, and the `Responder` that gets its result. argv: what the client has sent. Its key tells the hash
    slot, for a redirection."""

    remote = False
    may_redirect = True

    def __init__(self, client: ClientState, argv: list[bytes]) -> None:
        self.client = client
        self.argv = argv
        self.resp3 = client.resp3
        self.readonly = client.readonly

    def submit(self, kind: Kind, argv: list[bytes], size_bytes: int, cost: int = 0) -> NoReply:
        """Send `argv` to the machine. Nothing else of this client is executed until it has its answer."""
        client = self.client
        databases = {0: client.db} if client.db else IN_DATABASE_0
        commands = [client.signed(kind, argv)]
        client.submit_request(
            Request(kind, commands, databases, size_bytes, self, [client], cost=cost, may_redirect=self.may_redirect)
        )
        return client.answer_later()

    def submit_to_system(self, commands: list[list[bytes]]) -> None:
        """Send commands that change raftkv's own state."""
        size_bytes = sum(map(len, chain(*commands)))
        self.client.frontend.replica.router.submit(
            Request(Kind.WRITE, commands, IN_DATABASE_0, size_bytes, self, [self.client], system=True)
        )

    def on_replies(self, replies: list[Reply], start: int, stop: int) -> None:
        self.on_encoded([encode(reply, self.resp3) for reply in replies[start:stop]])

    @abstractmethod
    def on_encoded(self, replies: Sequence[bytes]) -> None: ...

    def fail(self, error: Error) -> None:
        """The command was not executed, or nobody knows whether it was."""
        self.client.end_wait(error)

    def on_redirect(self, leader_id: int) -> None:
        self.fail(moved(self.client.frontend, self.argv, leader_id))

    def on_not_done(self, error: Failure) -> None:
        self.client.frontend.stats.commands_not_done += 1
        self.fail(error)

    def on_unknown(self, error: Failure) -> None:
        self.client.frontend.stats.commands_unknown += 1
        self.fail(error)
