"""Measures the cost of writes by executing them on a lazy copy of the keyspace.

One ZADD would copy a whole sorted set. So the first run skips such edits of large collections, and
assumes that each later command processes all their arguments. That is an estimate: if it does not fit, an exact run
decides.
"""

from contextlib import closing
from typing import Final

from raftkv.redis.admission.allowance import WriteAllowance
from raftkv.redis.admission.calls import QueuedCall, relevant_calls
from raftkv.redis.admission.certain_work import exceeds_allowance
from raftkv.redis.admission.keyspace_copy import KeyspaceCopy, is_slow_to_copy
from raftkv.redis.engine.database import Database, Keyspace
from raftkv.redis.engine.limits import NEW_BYTES_PER_UNIT, Budget
from raftkv.redis.handlers import costs

_EDITING_GROUPS: Final = frozenset({"geo", "hash", "set", "sorted-set"})


def fits(keyspace: Keyspace, writes: list[QueuedCall], base: int) -> bool:
    """Whether these writes stay within their allowance. The work of finding out counts for the present entry."""
    calls = relevant_calls(writes)
    if exceeds_allowance(keyspace, calls, base):
        return False
    first = _DryRun(keyspace, skips_edits=True)
    if first.fits(calls, base):
        return True
    return first.skipped_units > 0 and _DryRun(keyspace, skips_edits=False).fits(calls, base)


class _DryRun:
    def __init__(self, keyspace: Keyspace, *, skips_edits: bool) -> None:
        self._keyspace = keyspace
        self._skips_edits = skips_edits
        self._copied: set[tuple[int, bytes]] = set()
        self.skipped_units = 0
        """The cost of one pass over what the skipped edits may have added."""

    def fits(self, calls: list[QueuedCall], base: int) -> bool:
        allowance = WriteAllowance(self._keyspace, base)
        with closing(KeyspaceCopy(self._keyspace)) as keyspace_copy:
            budget = keyspace_copy.budget = Budget()
            for call in calls:
                before = budget.units
                budget.units_max = before + allowance.begin(call)
                if self._skips_edits and _edits_large_collection(keyspace_copy.databases[call.database], call):
                    self.skipped_units += len(call.argv) - 1 + sum(map(len, call.argv)) // NEW_BYTES_PER_UNIT
                    continue
                keyspace_copy.execute(call)
                units = budget.units - before
                self._keyspace.budget.add(units + self._copying_cost(call))
                if call.is_metered:
                    units += self.skipped_units * len(call.keys or call.argv)
                if budget.has_refused or not allowance.spend(units):
                    return False
        return True

    def _copying_cost(self, call: QueuedCall) -> int:
        if not call.edits_in_place:
            return 0
        new = {(call.database, key) for key in call.keys or ()} - self._copied
        self._copied |= new
        return sum(costs.copy(self._keyspace.databases[number], [b"COPY", key]).units for number, key in new)


def _edits_large_collection(db: Database, call: QueuedCall) -> bool:
    if call.is_metered or call.spec is None or call.spec.group not in _EDITING_GROUPS:
        return False
    return any(is_slow_to_copy(db.values.get(key)) for key in call.keys or ())
