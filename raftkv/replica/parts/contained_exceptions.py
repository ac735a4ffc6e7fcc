"""Commands that raised an exception while an entry was applied (`Context.contain`). The exception is logged, and the
members compare their states.

Every member that has seen such an exception asks for the consistency check, as a client would with RAFT.VERIFY. Perhaps
the command raised on this member alone, so the leader's look is not enough.

Exceptions of work that is no part of the state are only logged (`Meter.contained`).
"""

from collections.abc import Sequence
from typing import Final

from raftkv.commands.command import Kind
from raftkv.commands.failures import Failure
from raftkv.commands.replies import Reply
from raftkv.machine.interface import IN_DATABASE_0
from raftkv.replica.part import Applied, Part, ReplicaContext, Tick
from raftkv.replica.request import INTERNAL, OwnResponder, Request

CHECK_INTERVAL_MS: Final = 60_000
"""How often to compare. A consistency check takes a quarter of each member's time for some seconds, and a client may
repeat the command again and again."""


class ContainedExceptions(Part, OwnResponder):
    """Reports contained exceptions, and asks for a RAFT.VERIFY, whose `Responder` it is. The result is logged where it
    is found."""

    def __init__(self, replica_context: ReplicaContext) -> None:
        super().__init__(replica_context)
        self._is_wanted = False
        self._not_before_ms = 0

    def on_applied(self, applied: Applied) -> None:
        for name, error in applied.context.exceptions:
            self._is_wanted = True
            self.replica_context.report(f"write {name}", error)

    def on_tick(self, tick: Tick) -> None:
        if self._is_wanted and tick.now_ms >= self._not_before_ms:
            self._is_wanted, self._not_before_ms = False, tick.now_ms + CHECK_INTERVAL_MS
            request = Request(Kind.ADMIN, [[b"RAFT.VERIFY"]], IN_DATABASE_0, 0, self, INTERNAL, since_ms=tick.now_ms)
            self.replica_context.pending.admin.append(request)

    def on_replies(self, replies: list[Reply], start: int, stop: int) -> None:
        pass

    def on_encoded(self, replies: Sequence[bytes]) -> None:
        pass

    def on_failed(self, error: Failure) -> None:
        """There was no leader, or it was lost: ask again."""
        self._is_wanted, self._not_before_ms = True, 0
