"""The hook `StateHook`: how a group executes and admits the entries of this package."""

from typing import get_args

from raftkv.addresses import FIRST_GROUP
from raftkv.commands.replies import Reply
from raftkv.machine.interface import Context
from raftkv.replica.system.state import SystemState
from raftkv.sharding.apply import execute, note_changes, on_restored, versions_of
from raftkv.sharding.entries import OpenSession, change_with_branch, is_change
from raftkv.sharding.moves.entries import Fill
from raftkv.sharding.moves.room import needed_bytes
from raftkv.sharding.recovery.entries import Refill
from raftkv.sharding.state import ShardState
from raftkv.sharding.transactions.entries import Abort, AnyDecision, Commit


def with_sharding[System: SystemState](system: System) -> System:
    """Extend a new state, before anything is restored or applied."""
    system.hook = ShardingHook(system)
    return system


class ShardingHook(ShardState):
    def apply(self, context: Context, position: int, argv: list[bytes]) -> Reply:
        return execute(self, context, position, argv)

    def before_entry(self) -> None:
        self._versions = versions_of(self)

    def after_entry(self, index: int) -> None:
        note_changes(self, index, self._versions)

    def copies_users(self) -> bool:
        return self.groups is not None and self.groups.number != FIRST_GROUP

    def on_machine_restored(self) -> None:
        on_restored(self)

    def spare_bytes_for(self, argv: list[bytes]) -> int:
        return needed_bytes(self.groups, argv)

    def adds_data(self, argv: list[bytes]) -> bool:
        return is_change(argv, Fill) or is_change(argv, Refill)

    def machine_command_in(self, argv: list[bytes]) -> list[bytes] | None:
        change = change_with_branch(argv)
        return None if change is None else change.branch.command

    def opens_session(self, argv: list[bytes]) -> bool:
        return is_change(argv, OpenSession)

    def may_serve_waiters(self, argv: list[bytes]) -> bool:
        return any(is_change(argv, kind) for kind in (Commit, *get_args(AnyDecision), Abort))
