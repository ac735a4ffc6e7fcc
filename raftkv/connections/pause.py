"""CLIENT PAUSE: the commands of this member's clients wait for some time, all of them or only those that write.

A client that has to wait is *held*. Its command stays where it is, in the client's queue, and nothing more is read from
the connection. During a pause, all commands take the way of the dispatcher, which asks `Pause.holds`.
"""

from __future__ import annotations

from typing import Final, Protocol

from raftkv.commands.command import Command, Kind

_LIKE_WRITES: Final = frozenset({"publish", "spublish", "pfcount"})
"""Commands that change no data here, but that Redis passes on to its replicas, and so holds."""


class Held(Protocol):
    def resume(self) -> None:
        """Go on with the command that was held."""
        ...


class Pause:
    """The pause that is in force, if there is one.

    held: the clients that wait for its end. (A dict is a set with an order.)
    """

    def __init__(self) -> None:
        self.held: dict[Held, None] = {}
        self.until_ms = 0
        self._holds_reads = False

    def __bool__(self) -> bool:
        return self.until_ms > 0

    def begin(self, until_ms: int, *, holds_reads: bool) -> None:
        """Pause until `until_ms`. As in Redis, a second pause never makes the first one shorter or weaker."""
        self.until_ms = max(self.until_ms, until_ms)
        self._holds_reads = self._holds_reads or holds_reads

    def end(self) -> None:
        self.until_ms, self._holds_reads = 0, False
        held, self.held = self.held, {}
        for client in held:
            client.resume()

    def holds(self, row: Command | None, argv: list[bytes], queued: list[tuple[Command, list[bytes]]]) -> bool:
        """Whether a command has to wait. `queued`: the commands of the client's transaction. CLIENT UNPAUSE never
        waits."""
        if self._holds_reads:
            return row is None or row.name != "client" or len(argv) < 2 or argv[1].lower() != b"unpause"
        if row is None:
            return False
        return _writes(row) or (row.name == "exec" and any(_writes(each) for each, _ in queued))


def _writes(row: Command) -> bool:
    """Whether CLIENT PAUSE WRITE holds a command."""
    return row.kind is Kind.WRITE or row.name in _LIKE_WRITES
