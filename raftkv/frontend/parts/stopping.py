"""The clients of a member that stops. It submits no further command, and answers those that it has submitted.

    busy ──> answered ──> its replies are sent ──> closed, perhaps lingering (`net/lingering.py`)

So a client that reads until the connection ends knows that each command without a reply was not executed. Blocked
clients are withdrawn first (`blocking/clients.py`). `server/clean_stop.py` has the steps and their time limits.
"""

from collections.abc import Mapping
from typing import Final, Protocol

from raftkv.frontend.part import FrontendPart, PartClient
from raftkv.net.lingering import LingeringSockets
from raftkv.runtime.member import Member

HOLD_MS: Final = 500
"""A leader keeps idle connections until its successor leads, or for this long. Clients that look for the leader would
otherwise be sent back to it."""


class StoppingClient(PartClient, Protocol):
    @property
    def has_unsent(self) -> bool: ...


class Stopping(FrontendPart[StoppingClient]):
    def __init__(self, member: Member, clients: Mapping[int, StoppingClient]) -> None:
        super().__init__(member)
        self.lingering = LingeringSockets()
        self._clients = clients
        self._held_until_ms = 0

    def begin(self) -> None:
        if not self.member.is_stopping:
            self.member.is_stopping = True
            self._held_until_ms = self.member.now_ms() + HOLD_MS if self.member.replica.leads else 0
            self.watch(True)  # the fast path would submit commands
            self.wake()

    def release(self) -> None:
        """The leader has handed over, or cannot."""
        self._held_until_ms = 0
        self.on_tick(self.member.now_ms())

    def on_tick(self, now_ms: int) -> bool:
        if self.member.is_stopping and now_ms >= self._held_until_ms:
            for client in [each for each in self._clients.values() if not (each.busy or each.has_unsent)]:
                client.close("stopping")
        self.lingering.poll(now_ms)
        return self.member.is_stopping or bool(self.lingering)

    @property
    def unanswered(self) -> int:
        """How many commands of connected clients are in flight. A blocked client has one."""
        return sum(len(client.pipeline) or 1 for client in self._clients.values() if client.busy)

    @property
    def undelivered(self) -> int:
        """How many other connections have replies that have not arrived yet."""
        unsent = sum(client.has_unsent and not client.busy for client in self._clients.values())
        return unsent + self.lingering.undelivered
