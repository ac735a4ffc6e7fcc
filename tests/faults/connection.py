"""The connection of a workload's client. It survives faults, and says what is certain about each command.

It calls an outcome unknown only where the guarantees do. A command without a reply was not executed if its member has
stopped and given up no reply, or has disconnected a blocked client because of its disk.
"""

import enum
import time
from collections.abc import Sequence
from concurrent.futures import Future
from contextlib import suppress
from typing import Any

from tests.integration.cluster import Client, Member, ReplyError
from tests.integration.groups import PATIENCE_S
lazy from tests.faults.testbed import Testbed

Command = tuple[Any, ...]

BACKOFF_S = 0.03
BLOCKING = {"BLPOP", "BRPOP", "BLMPOP", "BLMOVE", "BRPOPLPUSH", "BZPOPMIN", "BZPOPMAX", "BZMPOP", "BZMOVE"}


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
        if self.member not in self._bed.avoided and (self._client or self._connect()):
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
        self._stops_at_connect = len(self._bed.stops[self.member])
        if self.member in self._bed.down:
            return False
        try:
            self._client = self.member.client(self._timeout_s)
        except ConnectionError as error:
            self._record(error)
            return False
        return not self.database or self._exchange([("SELECT", self.database)]) == [b"OK"]

    def _exchange(self, pipeline: Sequence[Command]) -> list[Any]:
        replies = []
        began_s = time.monotonic()
        try:
            with suppress(ConnectionError):  # the replies to what was sent may still be there
                self._client.send_all(pipeline)
            while len(replies) < len(pipeline):
                replies.append(self._receive())
            self._latencies_s.append(time.monotonic() - began_s)
        except ConnectionError as error:
            self._record(error)
            self._client.sock.close()  # a member that stops waits for that, and the outcome waits for the member
            replies += [self._outcome_without_reply(pipeline[len(replies)])] * (len(pipeline) - len(replies))
            self.hang_up()
        if Failure.UNKNOWN in replies:
            self._bed.count(f"unknown outcomes, excused by {self._bed.fault}")
        return replies

    def _outcome_without_reply(self, command: Command) -> Failure:
        if stops := self._stops_since_connect:
            is_certain = stops[0].result()
        else:
            is_certain = self.member in self._bed.bad_disks and command[0] in BLOCKING
        return Failure.NOT_DONE if is_certain else Failure.UNKNOWN

    @property
    def _stops_since_connect(self) -> list[Future[bool]]:
        return self._bed.stops[self.member][self._stops_at_connect :]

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
        if not self._stops_since_connect:
            self.errors.append(f"member {self.member.id}: {error!r}")
