"""Clients that are busy with a command whose reply is asked for at every tick, such as WAIT or SAVE."""

from collections.abc import Callable
from typing import Self

from raftkv.commands.replies import Error, Reply
from raftkv.frontend.no_reply import NoReply
from raftkv.frontend.part import FrontendPart, PartClient
from raftkv.runtime.member import Member

Poll = Callable[[], Reply | NoReply]


class Polling(FrontendPart[PartClient]):
    """Polls for the replies of waiting clients. clients: client -> the arguments of its `ClientState.answer_when`."""

    def __init__(self, member: Member) -> None:
        super().__init__(member)
        self.clients: dict[PartClient, tuple[Poll, Callable[[], Reply] | None]] = {}

    def poll(self, client: PartClient) -> None:
        """Answer the client, if its reply is known by now."""
        if client not in self.clients:
            return None
        if client.ending:  # otherwise a WAIT without a time limit would keep the connection of a client that is gone
            return client.close("closed by client")
        try:
            reply = self.clients[client][0]()
        except Exception as error:
            return client.fail(error)
        if not isinstance(reply, NoReply):
            self.clients.pop(client, None)
            client.answer(reply, client.resp3)
        return None

    def unblock(self, client: PartClient, error: Error | None) -> int:
        """Answer with `error`, or without one as at the end of the time limit. Return 1, or 0 if nothing has ended."""
        _, timeout_reply = self.clients.get(client, (None, None))
        if timeout_reply is None:
            return 0
        del self.clients[client]
        client.answer(error or timeout_reply(), client.resp3)
        return 1

    def on_tick(self, now_ms: int) -> bool:  # noqa: ARG002
        for client in list(self.clients):
            self.poll(client)
        return bool(self.clients)

    def on_closed(self, client: PartClient) -> None:
        self.clients.pop(client, None)

    def adopt(self, client: PartClient, before: Self) -> None:
        if client in before.clients:
            self.clients[client] = before.clients.pop(client)
            self.wake()
