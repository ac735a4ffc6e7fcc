"""Tells the leader which awaited keys scripts have written. It is no part of the state.

A script may write keys that it does not declare. Without this report, the leader checks every queue after each script.
"""

from collections.abc import Collection

import msgspec

from raftkv.machine.waiting import Waiting


class ScriptWrites(msgspec.Struct):
    """The leader sets `awaited`. The machine adds to the other fields, and the leader clears them.

    awaited: the keys that have blocked clients, in any database.
    keys: those of them that scripts may have written.
    is_all: whether a script has called a write that names no key, such as SWAPDB.
    """

    awaited: Collection[bytes] = ()
    keys: dict[bytes, None] = {}
    is_all: bool = False


class WaitingWithScripts(Waiting):
    """A `waiting_part` that can give this report."""

    @property
    def script_writes(self) -> ScriptWrites | None:
        """Always the same object. None: there is no report."""
        return None
