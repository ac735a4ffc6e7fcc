"""Bounds the cost of each command of a transaction before any of them has run.

A dry run has to execute the writes of a transaction to learn their cost. A bound follows from the sizes of arguments
and values, so nearly all transactions need no dry run.
"""

from collections.abc import Callable, Mapping
from typing import Final

from raftkv.commands.command import WRITE, Command, fits
from raftkv.errors import ONE_MEMBER_ALONE
from raftkv.redis.admission.calls import FIRST_OPTION, QueuedCall, has_metered_option
from raftkv.redis.engine.database import Database, Keyspace
from raftkv.redis.engine.limits import NEW_BYTES_PER_UNIT
from raftkv.redis.registry import BUILT_IN
from raftkv.redis.types.module.value import processed_bytes
from raftkv.redis.types.string.rope import EDIT_BYTES_MAX

_COST_DEPENDS_ON_CONTENT: Final = frozenset(
    {"restore", "sort", "xreadgroup", "zdiffstore", "zinterstore", "zunionstore"}
)
"""These writes add to the cost of their spec while they run."""

_NEVER_GROWING: Final = frozenset({"del", "expire", "lrem", "ltrim", "pexpire", "unlink"})


EMPTY: Final = Database(Keyspace(0, BUILT_IN), 0)
"""Only cost functions see this database, so it stays empty."""


def _declared_bound(bound_of: Callable[[list[bytes], int], object], argv: list[bytes], value_bytes: int) -> int | None:
    """An extension's function sees unchecked arguments. If it fails, the bound is unknown: a vote must not raise."""
    try:
        units = bound_of(argv, value_bytes)
    except ONE_MEMBER_ALONE:
        raise
    except Exception:
        return None
    return units if isinstance(units, int) and units >= 0 else None


def _edit_bound(creation_units: int, argv: list[bytes]) -> int:
    """An edit, such as SETBIT, costs the most if it has to create its string."""
    return creation_units + len(argv) * EDIT_BYTES_MAX // NEW_BYTES_PER_UNIT


def bound_of_edits(keyspace: Keyspace, commands: list[list[bytes]]) -> int | None:
    """Bound the cost without looking at any key, as a shortcut for `Forecast`. None: there is a script, a wrapper or
    other metered work."""
    specs = keyspace.registry.commands
    units = 0
    for argv in commands:
        spec = specs.get(argv[0]) if argv else None
        if spec is None or spec.group == "scripting":
            return None
        if spec.cost is None:
            if spec.name in FIRST_OPTION and len(argv) > FIRST_OPTION[spec.name] and has_metered_option(spec, argv):
                return None
        elif spec.cost_use == "spent by handler" and fits(spec.arity, len(argv)):
            units += _edit_bound(spec.cost(EMPTY, argv).units, argv)
        else:
            return None
    return units


def bound_of_extensions(keyspace: Keyspace, commands: list[list[bytes]], databases: Mapping[int, int]) -> int | None:
    """Add up the declared bounds, as a shortcut for `Forecast` with the same sum. None: not all commands have one key
    and a declared bound."""
    specs, with_one_key = keyspace.registry.commands, keyspace.registry.keys.with_one_key
    added_bytes: dict[bytes, int] = {}
    total = 0
    for position, argv in enumerate(commands):
        spec = specs.get(argv[0]) if argv and argv[0] in with_one_key else None
        if spec is None or spec.cost_bound is None or not fits(spec.arity, len(argv)):
            return None
        number, key = databases.get(position, 0), argv[1]
        if not 0 <= number < len(keyspace.databases):
            return None
        added = added_bytes.get(key, 0)
        stored = processed_bytes(keyspace.databases[number].values, [key])
        units = _declared_bound(spec.cost_bound, argv, stored + added)
        if units is None:
            return None
        total += units
        if spec.kind is WRITE:
            added_bytes[key] = added + sum(map(len, argv))
    return total


class Forecast:
    """What the commands so far may have done to their keys."""

    def __init__(self, keyspace: Keyspace) -> None:
        self._databases = keyspace.databases
        self._added_bytes = dict[bytes, int]()
        """Key -> the size of the arguments of its writes."""

        self._unknown: set[bytes] = set()
        """The keys that may hold a value of any size."""

        self._are_all_unknown = False

    def add(self, call: QueuedCall) -> int | None:
        """Note the next command, and return the most that it can cost. None: this is unknown."""
        units = self._bound(call.spec, call) if call.spec is not None and call.is_metered else 0
        if call.writes:
            self._note_write(call, is_bounded=units is not None)
        return units

    def _bound(self, spec: Command, call: QueuedCall) -> int | None:
        db = self._databases[call.database]
        if spec.cost is None:
            return None
        if spec.cost_use == "spent by handler":
            return _edit_bound(spec.cost(EMPTY, call.argv).units, call.argv)
        if call.keys is None or self._are_all_unknown or not self._unknown.isdisjoint(call.keys):
            return None
        added_bytes = 0
        for key in call.keys:
            added_bytes += self._added_bytes.get(key, 0)
        if spec.cost_bound is not None:
            return _declared_bound(spec.cost_bound, call.argv, processed_bytes(db.values, call.keys) + added_bytes)
        if added_bytes or spec.cost_use == "upper limit" or spec.name in _COST_DEPENDS_ON_CONTENT:
            return None
        return int(spec.cost(db, call.argv).estimate)

    def _note_write(self, call: QueuedCall, *, is_bounded: bool) -> None:
        if call.spec is None or call.keys is None:
            self._are_all_unknown = True
        elif call.spec.name in _NEVER_GROWING:
            return
        elif is_bounded and len(call.keys) == 1 and call.spec.name != "move":
            [key] = call.keys
            self._added_bytes[key] = self._added_bytes.get(key, 0) + sum(map(len, call.argv))
        else:
            self._unknown.update(call.keys)
