"""Commands that raised an exception while an entry was applied (`Context.contain`). The exception is logged, and the
members compare their states.

Every member that has seen such an exception asks for the comparison, as a client would with RAFT.VERIFY. Perhaps the
command raised on this member alone, so the leader's look is not enough.

Exceptions of work that is no part of the state are only logged (`Meter.contained`).
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from raftkv.commands.replies import Error, Reply
from raftkv.group.parts.callbacks import Report
from raftkv.group.request import OwnResponder

COMPARISON_INTERVAL_MS: Final = 60_000
"""How often to compare. A comparison takes a quarter of each member's time for some seconds, and a client may repeat
the command again and again."""


class ContainedExceptions(OwnResponder):
    """Also the `Responder` of the RAFT.VERIFY that it asks for. The result is logged where it is found."""

    def __init__(self, report: Report) -> None:
        self._report = report
        self._is_wanted = False
        self._not_before_ms = 0

    def on_raised(self, exceptions: Sequence[tuple[str, Exception]]) -> None:
        """These commands of an entry have raised exceptions."""
        self._is_wanted = True
        for name, error in exceptions:
            self._report(f"write {name}", error)

    def take_request(self, now_ms: int) -> bool:
        """Whether to ask for a comparison now."""
        if not self._is_wanted or now_ms < self._not_before_ms:
            return False
        self._is_wanted, self._not_before_ms = False, now_ms + COMPARISON_INTERVAL_MS
        return True

    def on_replies(self, replies: list[Reply], start: int, stop: int) -> None:
        pass

    def on_encoded(self, replies: Sequence[bytes]) -> None:
        pass

    def on_failed(self, error: Error) -> None:  # noqa: ARG002
        """There was no leader, or it was lost: ask again."""
        self._is_wanted, self._not_before_ms = True, 0
