"""CLIENT PAUSE: the clients of this member are paused for some time, all of them or only those that write.

The command of a paused client stays where it is, in the client's queue, and nothing more is read from the connection.
During a pause, all commands take the way of the dispatcher, which asks `Pause.stops`.
"""

from __future__ import annotations

from typing import Final

from raftkv.commands.command import Command, Kind
from raftkv.frontend.part import FrontendPart, PartClient
from raftkv.runtime.member import Member

_LIKE_WRITES: Final = frozenset({"publish", "spublish", "pfcount"})
"""Commands that change no data here, but that Redis passes on to its replicas, and so pauses."""


class Pause(FrontendPart[PartClient]):
    """until_ms: 0 while there is no pause. clients: those that are paused. (A dict is a set with an order.)"""

    def __init__(self, member: Member) -> None:
        super().__init__(member)
        self.clients: dict[PartClient, None] = {}
        self.until_ms = 0
        self.stops_reads = False

    def begin(self, until_ms: int, *, stops_reads: bool) -> None:
        """Pause until `until_ms`. As in Redis, a second pause never makes the first one shorter or weaker."""
        self.until_ms = max(self.until_ms, until_ms)
        self.stops_reads = self.stops_reads or stops_reads
        self.watch(True)

    def add(self, client: PartClient) -> None:
        """Execute no more commands of this client until the pause ends."""
        if client.ending:
            return client.close("closed by client")
        client.busy = True
        self.clients[client] = None
        return self.wake()

    def end(self) -> None:
        self.until_ms, self.stops_reads = 0, False
        self.watch(False)
        clients, self.clients = self.clients, {}
        for client in clients:
            client.finish(b"")

    def on_tick(self, now_ms: int) -> bool:
        if 0 < self.until_ms <= now_ms:
            self.end()
        return bool(self.clients)

    def on_closed(self, client: PartClient) -> None:
        self.clients.pop(client, None)

    def stops(self, spec: Command | None, argv: list[bytes], queued: list[tuple[Command, list[bytes]]]) -> bool:
        """Whether a command is paused. `queued`: the client's transaction. CLIENT UNPAUSE is never paused."""
        if self.stops_reads:
            return spec is None or spec.name != "client" or len(argv) < 2 or argv[1].lower() != b"unpause"
        if spec is None:
            return False
        return self._writes(spec, argv) or (spec.name == "exec" and any(self._writes(*each) for each in queued))

    def _writes(self, spec: Command, argv: list[bytes]) -> bool:
        """Whether CLIENT PAUSE WRITE stops a command."""
        if spec.kind is Kind.WRITE:
            return not self.member.replica.machine_view.has_no_writes_flag(argv)
        return spec.name in _LIKE_WRITES or ("module" in spec.flags and "write" in spec.flags)
