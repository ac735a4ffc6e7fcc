"""Commits a shared setting in the background, after CONFIG SET has given it the value that it has on this member.

The entry is needed, because the member may be behind, or may have the value only from its own settings. Nobody waits
for it, so a later change must: after a failover, the entry could be sent again behind that change, and would revert it.

The entry in flight may already precede another member's change in the log. So it cannot stand for a repetition that
arrives meanwhile, which gets the next entry.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from raftkv.commands.replies import Error

Propose = Callable[[list[list[bytes]], Callable[[Error | None], None]], None]


class RepeatedSetting:
    """At most one entry is in flight, however often clients repeat the command."""

    def __init__(self, propose: Propose, log: Any) -> None:
        self._propose = propose
        self._log = log
        self._in_flight: list[list[bytes]] | None = None
        self._is_repeated = False
        self._changes: list[Callable[[], None]] = []

    def try_commit(self, commands: list[list[bytes]]) -> bool:
        """Return False, and do nothing, if another value is in flight."""
        if self._in_flight is not None:
            self._is_repeated |= self._in_flight == commands
            return self._in_flight == commands
        self._in_flight = commands
        self._propose(commands, self._on_end)
        return True

    def when_done(self, submit_change: Callable[[], None]) -> None:
        """Call `submit_change` as soon as no entry is in flight."""
        if self._in_flight is None:
            submit_change()
        else:
            self._changes.append(submit_change)

    def _on_end(self, error: Error | None) -> None:
        if error is not None:
            self._log.warning("repeated_setting_unconfirmed", reason=error.text)
        repeated = self._in_flight if self._is_repeated else None
        self._in_flight, self._is_repeated = None, False
        changes, self._changes = self._changes, []
        if repeated is not None and not changes:  # a change overwrites the repetition
            self.try_commit(repeated)
        for submit_change in changes:
            submit_change()
