"""How much work the writes of a transaction may do, apart from its scripts.

Work that is proportional to the request and to the stored data always fits. Beyond a base, there are two parts:

- Each stored key adds enough for a pass over its value, once. Data that the transaction creates adds nothing.
- Each command has a share that follows from its arguments. No other command can use it, so padding buys no work.
"""

from typing import Final

from raftkv.redis.admission.bound import EMPTY
from raftkv.redis.admission.calls import QueuedCall
from raftkv.redis.engine.database import Database, Keyspace
from raftkv.redis.handlers.costs import length_of
from raftkv.redis.types.module.value import ModuleValue, processed_bytes
from raftkv.redis.types.string.rope import String

_UNITS_PER_ARGUMENT: Final = 8
_UNITS_PER_MEMBER: Final = 4
_STRING_BYTES_PER_UNIT: Final = 128
_PARSED_BYTES_PER_UNIT: Final = 2
"""For arguments, and for the values of extensions."""


class WriteAllowance:
    """Call `begin` and `spend` for each write, in order."""

    def __init__(self, keyspace: Keyspace, base: int) -> None:
        self._keyspace = keyspace
        self._left = base
        self._share = 0
        self._seen: set[tuple[int, bytes]] = set()
        self.granted = 0
        """All that keys and arguments have added to the base."""

    def begin(self, call: QueuedCall) -> int:
        """Return the most that this command may cost."""
        keys = call.keys or self._keyspace.registry.keys.named_keys(call.argv)
        for key in keys:
            if (call.database, key) not in self._seen:
                self._seen.add((call.database, key))
                units = _units_for_key(self._keyspace.databases[call.database], key)
                self._left += units
                self.granted += units
        self._share = _share_of(call) if call.is_metered else 0
        self.granted += self._share
        return self._left + self._share

    def spend(self, units: int) -> bool:
        """Count the cost of that command. Return whether it fits."""
        self._left -= max(0, units - self._share)
        return self._left >= 0


def _units_for_key(db: Database, key: bytes) -> int:
    value = db.values.get(key)
    if value is None:
        return 0
    if isinstance(value, String):
        return len(value) // _STRING_BYTES_PER_UNIT
    if type(value) is ModuleValue:
        return processed_bytes(db.values, [key]) // _PARSED_BYTES_PER_UNIT
    return _UNITS_PER_MEMBER * length_of(value)


def _share_of(call: QueuedCall) -> int:
    spec, argv = call.spec, call.argv
    units = _UNITS_PER_ARGUMENT * len(argv) + sum(map(len, argv)) // _PARSED_BYTES_PER_UNIT
    if spec is not None and spec.cost is not None and spec.cost_use == "spent first":
        fixed = spec.cost(EMPTY, argv)  # such as that of each ID of XCLAIM
        units += max(0, fixed.units - fixed.repeated)
    return units
