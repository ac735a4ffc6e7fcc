"""Finds out whether this member is far behind: it gets a snapshot, or applies a long log. The leader then answers its
clients (`forwarding/router.py`). If they waited for this member's own state, their time would run out."""

from __future__ import annotations

from typing import Final

from raftkv.group.part import Part, ReplicaContext, Tick
from raftkv.group.snapshots.manager import Snapshots

LAG_MS_MAX: Final = 500
"""A member is far behind if it has not applied an entry so long after it has heard of its commit."""

CAUTION_MS: Final = 2000
"""How long it counts as far behind afterwards. More entries may have gathered at the leader than it knows of."""


class CatchingUp(Part):
    def __init__(self, group: ReplicaContext, snapshots: Snapshots) -> None:
        super().__init__(group)
        self._receiver = snapshots.receiver
        self._commit = self._commit_ms = 0
        """A commit index that is to be applied next, and since when it is known."""

        self._until_ms = 0
        self._was_restored = False

    def on_restored(self) -> None:
        self.group.is_catching_up = self._was_restored = True  # only the next tick knows how long that has taken

    def on_tick(self, tick: Tick) -> None:
        group = self.group
        if group.state.applied >= self._commit:
            self._commit, self._commit_ms = group.node.log.commit, tick.now_ms
        if self._was_restored or self._receiver.reception is not None or tick.now_ms - self._commit_ms >= LAG_MS_MAX:
            self._was_restored, self._until_ms = False, tick.now_ms + CAUTION_MS
        group.is_catching_up = tick.now_ms < self._until_ms
