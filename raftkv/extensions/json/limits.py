"""The limits of JSON, and the cost of a command. A cost unit is about a microsecond."""

import re
from collections.abc import Callable
from typing import Final

from raftkv import Refused

BYTES_SETTING, BYTES_DEFAULT, BYTES_MAX = "json-bytes-max", 16 << 20, 32 << 20
VALUES_SETTING, VALUES_DEFAULT, VALUES_MAX = "json-values-max", 500_000, 2_000_000

DEPTH_MAX: Final = 128
PATH_BYTES_MAX: Final = 4096
PATH_STEPS_MAX: Final = 200_000
FILTER_DEPTH_MAX: Final = 16
REGEX_DEPTH_MAX: Final = 16
REPLY_BYTES_MAX: Final = 64 << 20
COMMAND_COST_MAX: Final = 2_000_000
"""It limits commands that repeat their work for many keys or paths. It grows with `values_max`."""

ERROR_POSITIONS_SINCE: Final = 14
"""A `DatabaseHandle.machine_version`."""

REVISED_SINCE: Final = 14
"""Another one, for `Path.is_revised`. It also changes JSON.MERGE with null, JSON.ARRTRIM before the start, and an
error of JSON.GET."""

ROOT_IS_NOT_READ_SINCE: Final = 15
"""Another one. A command that replaces or deletes a whole document is not charged for reading it."""

BYTES_PER_UNIT: Final = 64
CONTAINERS_PER_UNIT: Final = 4

_UNITS_PER_ARGUMENT: Final = 10
_UNITS_PER_PATH_BYTE: Final = 4
_may_have_many_matches: Final = re.compile(rb"[*?:,]|\.\.").search


def cost_bound(argv: list[bytes], value_bytes: int) -> int | None:
    """Return an upper bound on a command's cost, or None if only a dry run can tell (see `Extension`). If a path has
    one match, a pass over a text or a document costs at most a unit per byte."""
    name = argv[0].lower()
    if name in (b"json.arrindex", b"json.mget", b"json.mset") or (name == b"json.get" and len(argv) > 3):
        return None
    path = argv[2] if len(argv) > 2 else b"."
    if _may_have_many_matches(path):
        return None
    argument_bytes = sum(map(len, argv))
    parsing = _UNITS_PER_ARGUMENT * len(argv) + _UNITS_PER_PATH_BYTE * len(path) + argument_bytes
    if name == b"json.set" and path in (b"$", b"."):  # it does not decode the old document
        return parsing + value_bytes // 16
    return parsing + argument_bytes + value_bytes


class Allowance:
    """What one command may still use. Its methods raise Refused at a limit.

    charge: reports cost units to the server.
    locates_errors: whether to spend work on the position of a syntax error.
    is_revised: see `REVISED_SINCE`.
    """

    __slots__ = ("_charge", "_cost_left", "_reply_bytes", "bytes_max", "is_revised", "locates_errors", "values_max")

    def __init__(
        self,
        bytes_max: int = BYTES_MAX,
        values_max: int = VALUES_MAX,
        charge: Callable[[int], None] = lambda _: None,
        locates_errors: bool = False,
        is_revised: bool = False,
    ) -> None:
        self.bytes_max = bytes_max
        self.values_max = values_max
        self.locates_errors = locates_errors
        self.is_revised = is_revised
        self._charge = charge
        self._cost_left = COMMAND_COST_MAX + values_max
        self._reply_bytes = 0

    def spend(self, units: int, already_charged: int = 0) -> None:
        """Count work, and refuse the command once its allowance is exceeded.

        `already_charged`: further units, which the server has counted in `get` or will count in `put`.
        """
        self._charge(units)
        self._cost_left -= units + already_charged
        if self._cost_left < 0:
            raise Refused(
                "ERR the command is too much work, and was not executed: use fewer keys, paths or values", is_limit=True
            )

    def check_size(self, size_bytes: int, values: int = 0) -> None:
        if size_bytes > self.bytes_max:
            raise Refused(
                f"ERR a JSON document can have at most {self.bytes_max} bytes ({BYTES_SETTING})", is_limit=True
            )
        if values > self.values_max:
            raise Refused(
                f"ERR a JSON document can have at most {self.values_max} values ({VALUES_SETTING})", is_limit=True
            )

    def add_to_reply(self, size_bytes: int) -> None:
        self._reply_bytes += size_bytes
        if self._reply_bytes > REPLY_BYTES_MAX:
            raise Refused(
                f"ERR a JSON reply can have at most {REPLY_BYTES_MAX >> 20} MiB: ask for less at a time", is_limit=True
            )
