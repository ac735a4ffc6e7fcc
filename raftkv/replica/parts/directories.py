"""The leader lists the token of each member's data directory (`raft/directories.py`), once the upgrade from 0.16.0 is
finalized."""

from __future__ import annotations

from raftkv.raft.directories import list_tokens, unlisted_tokens
from raftkv.replica.part import Applied, Part, Tick
from raftkv.replica.system.formats import FORMAT_0_17


class Directories(Part):
    def on_tick(self, tick: Tick) -> None:
        self._wake_if_due()

    def on_link(self, peer: int, *, is_up: bool) -> None:
        self._wake_if_due()

    def on_applied(self, applied: Applied) -> None:
        if applied.is_system or applied.context.index == self.group.node.membership_index:
            self._wake_if_due()

    def poll(self) -> bool:
        if self._may_list:
            list_tokens(self.group.node, self.group.links.connected)
        return False

    def _wake_if_due(self) -> None:
        if self._may_list and unlisted_tokens(self.group.node, self.group.links.connected):
            self.wake()

    @property
    def _may_list(self) -> bool:
        return self.group.may_propose and self.group.state.system_machine.format >= FORMAT_0_17
