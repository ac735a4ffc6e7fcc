"""Logs provisional watches (`machine/provisional_watches.py`).

Their stamps rely on one rule: the first batch that is applied after a provisional WATCH has a guard. So the leader
allows them only while it has applied its whole log, and adds a guard to its next batch. If that batch is never
committed, another leader's first batch takes its place, and this always has a guard.
"""

from __future__ import annotations

from raftkv.machine.provisional_watches import Guard
from raftkv.replica.part import ReplicaContext


class Guards:
    def __init__(self, group: ReplicaContext) -> None:
        self._node = group.node
        self._state = group.state
        self._watches = group.state.machine.__raftkv_watches__
        self._term = 0
        self._begins_term = False

    def begin_speculation(self) -> int:
        """Return a mark for `roll_back`. Hot."""
        if self._watches is None:
            return 0
        self._follow_term()
        self._watches.are_allowed = self._state.applied == self._node.log.last_index
        return len(self._watches.unlogged)

    def roll_back(self, mark: int) -> None:
        """Forget watches whose stamps reach no client, because nobody would release them."""
        if self._watches is not None:
            del self._watches.unlogged[mark:]

    def take(self) -> Guard | None:
        """Return the guard for the batch that is appended now. Hot."""
        self._follow_term()
        watches = self._watches
        if watches is None or not (watches.unlogged or self._begins_term):
            return None
        guard = Guard(watches.unlogged, self._begins_term)
        watches.unlogged = []
        self._begins_term = False
        return guard

    def _follow_term(self) -> None:
        if self._term != self._node.term:
            self._term = self._node.term
            self._begins_term = True
            self.roll_back(0)
