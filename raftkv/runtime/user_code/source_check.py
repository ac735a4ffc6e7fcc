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
from raftkv.runtime.user_code.init_check import check_initial_state
from raftkv.storage.files import Files

SOURCE: Final = "SOURCE"


class SourceCheck:
    def __init__(self, member: Member, code: UserCode, executed: int) -> None:
        """`executed`: the last entry that an earlier incarnation has applied."""
        self.is_unconfirmed = False
        """Whether the state comes from a replay with changed code, and is in no snapshot yet."""

        self._member = member
        self._data_dir = member.settings.node.data_dir
        self._code = code
        self._executed = executed
        self._stored: str | None = None
        """The content of the file."""

        check_initial_state(member)
        machine = member.replica.machine
        if is_custom(machine) and not issubclass(class_of(machine), Machine):
            self._compare()

    def on_tick(self) -> None:
        if self.is_unconfirmed and self._member.replica.snapshots.newest_index >= self._executed:
            self.is_unconfirmed = False
            self._store()
        elif self._stored == self._code.source_hash != self._hash and not self.is_unconfirmed:
            self._store()  # the upgrade has been finalized

    @property
    def _hash(self) -> str:
        return self._member.replica.system_machine.code_hash(self._code)

    def _compare(self) -> None:
        with suppress(OSError, ValueError):
            self._stored = Files().read_json(self._data_dir, SOURCE, str)
        if self._stored in (self._code.source_hash, self._code.full_hash):
            return
        first = self._member.replica.snapshots.newest_index + 1
        if self._stored is None or first > self._executed:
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
        self._stored = self._hash
        try:
            Files().replace_whole(self._data_dir, SOURCE, msgspec.json.encode(self._hash) + b"\n")
        except OSError as error:
            self._member.log.warning("source_hash_not_stored", data_dir=self._data_dir, reason=str(error))
