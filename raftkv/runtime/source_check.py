"""Warns before a low-level `StateMachine` replays its log with changed code, because the result may go unchecked.

The file SOURCE has the hash of the code that executed the entries after the newest snapshot. After a warning, the
member takes no early snapshots, so the previous code can still bring the data back.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

import msgspec

from raftkv.errors import HOW_TO_DEPLOY
from raftkv.machine.declared.machine import Machine
from raftkv.machine.user_code import UserCode, class_of, is_custom
from raftkv.runtime.member import Member
from raftkv.storage.files import Files

SOURCE: Final = "SOURCE"


class SourceCheck:
    def __init__(self, member: Member, code: UserCode, executed: int) -> None:
        """`executed`: the last entry that an earlier incarnation has applied."""
        self.is_unconfirmed = False
        """Whether the state comes from a replay with changed code, and is in no snapshot yet."""

        self._member = member
        self._data_dir = member.settings.node.data_dir
        self._hash = code.source_hash
        self._executed = executed
        machine = member.replica.machine
        if is_custom(machine) and not issubclass(class_of(machine), Machine):
            self._compare()

    def on_tick(self) -> None:
        if self.is_unconfirmed and self._member.replica.snapshots.newest_index >= self._executed:
            self.is_unconfirmed = False
            self._store()

    def _compare(self) -> None:
        stored = None
        with suppress(OSError, ValueError):
            stored = Files().read_json(self._data_dir, SOURCE, str)
        if stored == self._hash:
            return
        first = self._member.replica.snapshots.newest_index + 1
        if stored is None or first > self._executed:
            self._store()
            return
        self.is_unconfirmed = True
        self._member.log.warning(
            "replay_with_changed_code",
            reason=f"the source code has changed since entries {first} to {self._executed} were executed, so the replay"
            " may give other data",
            to_do="If writes behave the same, confirm the data with SAVE. Otherwise start the previous code. Then"
            f" {HOW_TO_DEPLOY}",
        )

    def _store(self) -> None:
        try:
            Files().replace_whole(self._data_dir, SOURCE, msgspec.json.encode(self._hash) + b"\n")
        except OSError as error:
            self._member.log.warning("source_hash_not_stored", data_dir=self._data_dir, reason=str(error))
