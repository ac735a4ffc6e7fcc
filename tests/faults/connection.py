"""The connection of a workload's client. It survives faults, and says what is certain about each command."""

from __future__ import annotations

import enum
import time
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from tests.integration.cluster import Client, Member, ReplyError
from tests.integration.groups import PATIENCE_S

if TYPE_CHECKING:
    from tests.faults.testbed import Testbed

Command = tuple[Any, ...]

BACKOFF_S = 0.03


class Failure(enum.Enum):
    """Takes the place of a reply."""

    NOT_DONE = "not done"
    UNKNOWN = "unknown"


FAILURES = dict.fromkeys(("TRYAGAIN", "CLUSTERDOWN", "LOADING", "EXECABORT"), Failure.NOT_DONE)
FAILURES["UNKNOWN"] = Failure.UNKNOWN
"""The errors that a fault may cause. Any other error fails the run, and so does a missing reply."""


def failed(reply: object) -> bool:
    return isinstance(reply, Failure)


class Connection:
    """roams: whether it reconnects to the next member. Otherwise it waits for its own."""

    def __init__(
        self, bed: Testbed, number: int, roams: bool = False, database: int = 0, timeout_s: float = PATIENCE_S
    ) -> None:
        self.number = number
        self.database = database
        self.successes = 0
        self.errors: list[str] = []
        """Error replies and disconnections, except those of a member that a fault has stopped."""

        self._bed = bed
        self._roams = roams
        self._timeout_s = timeout_s
        self._members = list(bed.cluster)
        self._position = number
        self._client: Client | None = None
        self._stops_at_connect = 0
        self._latencies_s: list[float] = []

    @property
    def member(self) -> Member:
        return self._members[self._position % len(self._members)]

    @property
    def can_be_served(self) -> bool:
        return self._roams or self.member not in self._bed.down

    def ask(self, *command: object) -> Any:
        [reply] = self.ask_all([command])
        return reply

    def transact(self, *commands: Command) -> Any:
        """Return the reply to EXEC."""
        return self.ask_all([("MULTI",), *commands, ("EXEC",)])[-1]

    def ask_all(self, pipeline: Sequence[Command]) -> list[Any]:
        """Return a reply or a `Failure` for each command."""
        if self._client or self._connect():
            replies = self._exchange(pipeline)
        else:
            self.hang_up()
            replies = [Failure.NOT_DONE] * len(pipeline)
        if any(map(failed, replies)):
            time.sleep(BACKOFF_S)
        else:
            self.successes += 1
        return replies

    def hang_up(self) -> None:
        client, self._client = self._client, None
        if client is not None:
            client.sock.close()
        if self._roams:
            self._position += 1

    def take_latencies_s(self) -> list[float]:
        taken, self._latencies_s = self._latencies_s, []
        return taken

    def _connect(self) -> bool:
        self._stops_at_connect = self._bed.stops[self.member]
        if self.member in self._bed.down:
            return False
        try:
            self._client = self.member.client(self._timeout_s)
        except ConnectionError as error:
            self._record(error)
            return False
        return not self.database or self._exchange([("SELECT", self.database)]) == [b"OK"]

    def _exchange(self, pipeline: Sequence[Command]) -> list[Any]:
        replies = [Failure.UNKNOWN] * len(pipeline)
        began_s = time.monotonic()
        try:
            self._client.send_all(pipeline)
            for position in range(len(pipeline)):
                replies[position] = self._receive()
            self._latencies_s.append(time.monotonic() - began_s)
        except ConnectionError as error:
            self._record(error)
            self.hang_up()
        return replies

    def _receive(self) -> Any:
        try:
            return self._client.receive()
        except ReplyError as error:
            code = str(error).split()[0]
            if code not in FAILURES:
                raise
            self._bed.count(f"errors {code}")
            self._record(error)
            return FAILURES[code]

    def _record(self, error: Exception) -> None:
        was_stopped = self._bed.stops[self.member] > self._stops_at_connect
        if not was_stopped:
            self.errors.append(f"member {self.member.id}: {error!r}")
