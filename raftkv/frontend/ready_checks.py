"""Holds the first INFO of new connections while a CONFIG SET of notify-keyspace-events is being committed.

ioredis sends INFO as its ready check. ioBroker opens a connection, awaits that CONFIG SET on another one, and only then
listens for the new connection's event "ready". If INFO overtakes the commit, ioBroker never starts.
"""

from collections import deque
from typing import Final, Protocol

HOLD_MS: Final = 1000
"""How long after it has connected a client may be held. Monitoring needs INFO also while nothing is committed."""

HEAD_START_MS: Final = 50
"""How long INFO follows the other reply. A program may read two replies that arrive together in either order."""


class CheckingClient(Protocol):
    busy: bool
    closed: bool
    connected_ms: int
    last_command: bytes


class ReadyChecks:
    def __init__(self) -> None:
        self._setters: deque[CheckingClient] = deque()
        self._until_ms = 0

    def hold_for(self, setter: CheckingClient) -> None:
        """Hold the ready checks until this client has the reply to its CONFIG SET."""
        self._forget_answered()
        self._setters.append(setter)

    def must_wait(self, client: CheckingClient, now_ms: int) -> bool:
        self._forget_answered()
        if self._setters:
            self._until_ms = now_ms + HEAD_START_MS
        return now_ms < min(self._until_ms, client.connected_ms + HOLD_MS)

    def _forget_answered(self) -> None:
        while self._setters and not _is_setting(self._setters[0]):
            self._setters.popleft()


def _is_setting(client: CheckingClient) -> bool:
    return client.busy and not client.closed and client.last_command == b"config|set"
