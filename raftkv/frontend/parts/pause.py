"""CLIENT PAUSE: the clients of this member are paused for some time, all of them or only those that write.

The command of a paused client stays where it is, in the client's queue, and nothing more is read from the connection.
During a pause, all commands take the way of the dispatcher, which asks `Pause.stops`.

Writes that were submitted before the pause still change the data. CLIENT PAUSE waits for their clients, the *writers*.
"""

from collections.abc import Callable, Mapping
from typing import Final, Protocol

from raftkv.commands.command import Command, Kind
from raftkv.frontend.huge_replies import HugeReplySender
from raftkv.frontend.part import FrontendPart, PartClient
from raftkv.frontend.parts.blocking.clients import WaitingClient
from raftkv.runtime.member import Member

_LIKE_WRITES: Final = frozenset({"publish", "spublish", "pfcount"})
"""Commands that change no data here, but that Redis passes on to its replicas, and so pauses."""


class PausedClient(PartClient, Protocol):
    can_take_fast_path: bool
    huge_reply: HugeReplySender | None
    last_command: bytes
    waiting: WaitingClient | None


class Pause(FrontendPart[PausedClient]):
    """The state of CLIENT PAUSE.

    until_ms: 0 while there is no pause. clients: those that are paused. (A dict is a set with an order.)
    """

    def __init__(
        self, member: Member, all_clients: Mapping[int, PausedClient], lookup: Callable[[bytes], Command | None]
    ) -> None:
        super().__init__(member)
        self._all_clients, self._lookup = all_clients, lookup
        self.writers: dict[PausedClient, int] = {}
        """Clients whose writes were in flight when a pause began, or when they were closed -> since when (ms). A
        connection removes itself when it has the replies."""

        self.clients: dict[PartClient, None] = {}
        self.until_ms = 0
        self.stops_reads = False

    def begin(self, until_ms: int, *, stops_reads: bool) -> None:
        """Pause until `until_ms`. As in Redis, a second pause never makes the first one shorter or weaker."""
        self.until_ms = max(self.until_ms, until_ms)
        self.stops_reads = self.stops_reads or stops_reads
        self.watch(True)
        for client in filter(self._may_be_writing, self._all_clients.values()):
            client.can_take_fast_path = False  # the fast path would not remove it from `writers`
            self.writers[client] = self.member.now_ms()

    def find_writers(self) -> list[PausedClient]:
        """Return the clients that may have a write in flight, connected or not."""
        closed = [client for client in self.writers if client.closed and client.busy]
        return [*closed, *filter(self._may_be_writing, self._all_clients.values())]

    def is_writing(self, client: PausedClient) -> bool:
        """Whether the writes that a client had in flight at `begin` have not ended yet."""
        return client in self.writers and self._awaits_replies(client)

    def _awaits_replies(self, client: PausedClient) -> bool:
        return client.busy and client.waiting is None and client.huge_reply is None and client not in self.clients

    def _may_be_writing(self, client: PausedClient) -> bool:
        if not self._awaits_replies(client):
            return False
        last_name, _, _subcommand = client.last_command.partition(b"|")
        specs = map(self._lookup, {last_name, *(argv[0] for argv in client.pipeline)})
        return any(spec is None or spec.may_write or spec.name == "exec" for spec in specs)  # None: a wrapper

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
        # Some commands, such as procedures, end without a reply when their client is closed.
        ended_ms = now_ms - self.member.settings.raft.request_timeout_ms
        for client in [each for each, since_ms in self.writers.items() if each.closed and since_ms < ended_ms]:
            del self.writers[client]
        return bool(self.clients)

    def on_closed(self, client: PausedClient) -> None:
        if self._may_be_writing(client):
            self.writers[client] = self.member.now_ms()
        else:
            self.writers.pop(client, None)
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
            return not self.member.replica.machine_info.has_no_writes_flag(argv)
        return spec.name in _LIKE_WRITES or ("module" in spec.flags and "write" in spec.flags)
