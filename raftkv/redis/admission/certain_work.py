"""Counts the work that is known without executing anything, so that refusing an absurd transaction takes no time.

A thousand SUNIONSTOREs of a set that the transaction does not change cost exactly a thousand times as much as one.
"""

from typing import Final

from raftkv.commands.command import Command
from raftkv.redis.admission.allowance import WriteAllowance
from raftkv.redis.admission.calls import QueuedCall
from raftkv.redis.engine.database import Keyspace
from raftkv.redis.engine.limits import REPEATED_COST_MAX

_EXACT_EDITS: Final = frozenset({"setbit", "setrange"})
_INDEPENDENT_OF_DATA: Final = frozenset({"flushall", "flushdb", "swapdb"})


def exceeds_allowance(keyspace: Keyspace, writes: list[QueuedCall], base: int) -> bool:
    allowance = WriteAllowance(keyspace, base)
    changed: set[bytes] = set()
    are_all_changed = False
    for call in writes:
        allowance.begin(call)
        are_all_changed = are_all_changed or call.keys is None
        if (spec := call.spec) is None:
            continue
        sources, targets = _sources_and_targets(spec, call)
        is_known = spec.name in _INDEPENDENT_OF_DATA or (not are_all_changed and changed.isdisjoint(sources))
        if is_known and spec.cost is not None and (spec.cost_use == "spent first" or spec.name in _EXACT_EDITS):
            cost = spec.cost(keyspace.databases[call.database], call.argv)
            if cost.repeated <= REPEATED_COST_MAX and not allowance.spend(cost.units):
                return True
        changed.update(targets)
    return False


def _sources_and_targets(spec: Command, call: QueuedCall) -> tuple[list[bytes], list[bytes]]:
    """Return the keys on which the cost of a write depends, and those that it may change."""
    keys = call.keys or []
    if spec.name in ("copy", "sort"):
        return keys[:1], keys[1:]
    if spec.name == "bitop" or (spec.name.endswith("store") and not call.edits_in_place):
        return keys[1:], keys[:1]
    return keys, keys
