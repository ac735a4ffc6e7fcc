"""Rules for a cluster with several groups. They are raftkv's own (`group/system/groups.py`).

one owner          No two groups have the same database. In the end, each database has an owner that was not removed,
                   and no move is left.
only its own       A group has no keys in a database that it does not have.
shared state       What groups share never goes back in any group. In the end, all members have the same.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from raftkv.group.system.group_changes import keyspace_of, shared_of
from raftkv.group.system.groups import GroupTable
from raftkv.settings import FIRST_GROUP
from raftkv.testing.failure import RuleBroken
from raftkv.testing.simulator.member import Observer, SimulatedMember
from raftkv.wire.peer import PeerMessage


class BetweenGroups(Observer):
    """`observers`: group -> those that see only its members."""

    def __init__(self, observers: Mapping[int, Sequence[Observer]]) -> None:
        self.tables = {number: GroupTable(number, {}) for number in observers}
        """Group -> its table, at the member that has applied most."""

        self._applied = dict.fromkeys(observers, 0)
        self._observers = [observer for of_group in observers.values() for observer in of_group]

    @property
    def present(self) -> list[int]:
        """The groups that were added, and not removed."""
        return self.tables[FIRST_GROUP].present or [FIRST_GROUP]

    def owners_of(self, database: int) -> list[int]:
        return [number for number, table in self.tables.items() if table.owner_of(database).group == number]

    def on_submit(self, commands: list[list[bytes]]) -> None:
        for observer in self._observers:  # any group may get them
            observer.on_submit(commands)

    def on_send(self, member: SimulatedMember, peer: int, message: PeerMessage) -> None:  # noqa: ARG002
        self.after_step(member)  # another group may act on this message before the step ends

    def after_step(self, member: SimulatedMember) -> None:
        replica, group = member.replica, member.group
        if replica is None or replica.applied <= self._applied[group] or (table := replica.groups.table) is None:
            return
        before, self.tables[group], self._applied[group] = self.tables[group], table, replica.applied
        if table.shared_index < before.shared_index:
            raise RuleBroken("shared state", f"group {group} goes from {before.shared_index} to {table.shared_index}")
        for number, database in enumerate(keyspace_of(replica.system_machine).databases):
            if database.values and table.owner_of(number).group != group:
                raise RuleBroken("only its own", f"group {group} has keys in database {number}")
            if table is not before and len(owners := self.owners_of(number)) > 1:
                raise RuleBroken("one owner", f"groups {owners} have database {number}")

    def are_settled(self, members: Sequence[SimulatedMember]) -> bool:
        """Whether no move is left, and these members have the same shared state."""
        first, shared = self.tables[FIRST_GROUP], []
        for replica in (member.replica for member in members):
            table = None if replica is None else replica.groups.table
            if replica is None or table is None or table.move or table.shared_index != first.shared_index:
                return not first.groups
            each = shared_of(replica.system_machine, table)
            shared.append(
                (table.groups, table.owners, each.settings, each.users, each.machine_settings, each.libraries)
            )
        if any(each != shared[0] for each in shared):
            raise RuleBroken("shared state", f"members differ: {shared}")
        for database, owner in first.owners.items():
            if self.owners_of(database) != [owner.group] or owner.group not in self.present:
                raise RuleBroken("one owner", f"database {database} is listed for group {owner.group}, which lacks it")
        return True
