"""Puts WATCH commands into the log after the leader has answered them (`machine/provisional_watches.py`).

A WATCH often needs no log entry of its own. The leader answers it like a read, and adds the watched keys to its next
batch, which may have the client's own EXEC. That field of the batch is the *guard*, and it is applied before the
commands. Until then, the watch is *provisional*.

No write may be applied between the WATCH and a guard, or EXEC could miss a change of the key. Two rules ensure that:

1. The leader answers WATCH in this way only while it has applied its whole log. So the next batch has the guard.
2. If that batch is never committed, the keys are lost. So the first batch of each term always has a guard, after which
   the stamp of a lost watch cannot match by mistake (`redis/provisional_watches.py`).
"""

from raftkv.machine.provisional_watches import Guard
from raftkv.replica.part import ReplicaContext


class Guards:
    def __init__(self, replica_context: ReplicaContext) -> None:
        self._node = replica_context.node
        self._state = replica_context.state
        self._watches = replica_context.state.machine.__raftkv_watches__
        self._term = 0
        self._begins_term = False

    def begin_speculation(self) -> int:
        """Decide whether the leader may answer WATCH without an entry. Return the number of keys collected so far,
        which `roll_back` takes."""
        if self._watches is None:
            return 0
        self._follow_term()
        self._watches.are_allowed = self._state.applied == self._node.log.last_index
        return len(self._watches.unlogged)

    def roll_back(self, mark: int) -> None:
        """Forget the keys collected since `mark`. Their stamps reach no client, so no client would release them."""
        if self._watches is not None:
            del self._watches.unlogged[mark:]

    def take(self) -> Guard | None:
        """Return the guard for the batch that is appended now, or None if it needs none."""
        self._follow_term()
        watches = self._watches
        if watches is None or not (watches.unlogged or self._begins_term):
            return None
        guard = Guard(watches.unlogged, self._begins_term)
        watches.unlogged = []
        self._begins_term = False
        return guard

    def _follow_term(self) -> None:
        """In a new term, forget the unlogged keys. Their watches are lost, so no client would release them."""
        if self._term != self._node.term:
            self._term = self._node.term
            self._begins_term = True
            self.roll_back(0)
