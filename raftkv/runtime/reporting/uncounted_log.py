"""Logs the members that count for no quorum, because they have another data directory (`raft/directories.py`)."""

from typing import Any, Final

from raftkv.errors import HOW_TO_BE_COUNTED
from raftkv.replica.replica import Replica

QUIET_MS: Final = 2000
"""A cluster with a quorum lists a new directory within this time."""


class UncountedLog:
    def __init__(self, replica: Replica, log: Any) -> None:
        self._replica = replica
        self._log = log
        self._members: tuple[int, ...] = ()
        self._due_ms: int | None = None

    def on_tick(self, now_ms: int) -> None:
        if (members := self._replica.uncounted) != self._members:
            self._members, self._due_ms = members, now_ms + QUIET_MS if members else None
        elif self._due_ms is not None and now_ms >= self._due_ms:
            self._due_ms = None
            self._log.warning(
                "members_not_counted",
                members=list(members),
                reason="they have another data directory than the one that the cluster has recorded",
                to_do=HOW_TO_BE_COUNTED,
            )
