"""Hands each blocked client of this member to the group that has its keys."""

from collections.abc import Callable
from typing import NamedTuple

from raftkv.commands.failures import Failure
from raftkv.commands.replies import Error
from raftkv.replica.events import WaitEnded
from raftkv.replica.part import Part
from raftkv.replica.parts.blocking.clients import WaitingClients
from raftkv.sharding.cross_shard_waits import CrossShardWaits
from raftkv.sharding.ownership import Ownership
from raftkv.sharding.placement import Fanout


class _Unplaced(NamedTuple):
    due_ms: int
    database: int
    command: list[bytes]


class WaitingRouter:
    """Routes blocked clients to their groups. `begin` and `stop` are those of `WaitingClients`."""

    def __init__(
        self, part: Part, ownership: Ownership, waiting_in: Callable[[int], WaitingClients], crossing: CrossShardWaits
    ) -> None:
        """`part`: calls `poll` while it is awake. `waiting_in`: returns the clients that wait in a group."""
        self.unplaced: dict[int, _Unplaced] = {}
        """The clients that no group has, by their tickets."""

        self._part = part
        self._crossing = crossing
        self._ownership = ownership
        self._waiting_in = waiting_in
        self._groups_used: set[int] = set()

    def begin(self, ticket: int, database: int, command: list[bytes]) -> None:
        route = self._ownership.placement.route_of(command, database)
        if self._ownership.table is None:
            self.back_off(ticket, database, command)
        elif isinstance(route, Error):
            self._end(ticket, route)
        elif isinstance(route, int):
            self._groups_used.add(route)
            self._waiting_in(route).begin(ticket, database, command)
        else:
            assert route is Fanout.CROSS_SHARD, "a blocking command names its keys"
            self._crossing.begin(ticket, database, command)

    def stop(self, ticket: int) -> None:
        self._crossing.stop(ticket)
        if ticket in self.unplaced:
            self._end(ticket, None)
        for waiting in map(self._waiting_in, self._groups_used | {self._ownership.number}):
            if ticket in waiting.tickets:
                waiting.stop(ticket)

    def back_off(self, ticket: int, database: int, command: list[bytes]) -> None:
        self.unplaced[ticket] = _Unplaced(self._ownership.next_attempt_ms(), database, command)
        self._part.wake()

    def hurry(self) -> None:
        now_ms = self._part.replica_context.node.now_ms
        self.unplaced = {ticket: client._replace(due_ms=now_ms) for ticket, client in self.unplaced.items()}

    def poll(self) -> None:
        for ticket in self._due_by(self._part.replica_context.node.now_ms):
            client = self.unplaced.pop(ticket)
            self.begin(ticket, client.database, client.command)

    def refuse_unplaced(self, failure: Failure, due_ms: int | None = None) -> None:
        """Refuse the clients whose next attempt was due by `due_ms`, or all."""
        for ticket in list(self.unplaced) if due_ms is None else self._due_by(due_ms):
            self._end(ticket, failure)

    def _due_by(self, time_ms: int) -> list[int]:
        return [ticket for ticket, client in self.unplaced.items() if client.due_ms <= time_ms]

    def _end(self, ticket: int, refusal: Error | None) -> None:
        self.unplaced.pop(ticket, None)
        self._part.replica_context.events.append(WaitEnded(ticket, refusal))
        self._part.wake()
