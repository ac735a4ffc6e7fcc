"""Rules for a cluster with several groups. They are raftkv's own (`sharding/entries.py`), and hold after each entry.

one owner          No two groups have the same slot. In the end, each slot has an owner that was not removed.
only its own       A group has no keys in slots that it does not have.
nothing left       In the end, there is no move, no portion on its way, and no hidden key.
shared state       What groups share never goes back in any group. In the end, all members have the same.
"""

from collections.abc import Mapping, Sequence

from raftkv.addresses import FIRST_GROUP
from raftkv.commands.shares import Share
from raftkv.sharding.apply import shared_of
from raftkv.sharding.state import keyspace_of, shard_state
from raftkv.sharding.table import GroupTable
from raftkv.testing.failure import RuleBroken
from tests.simulator.invariants.moved_keys import MovedKeys
from tests.simulator.member import Observer, SimulatedMember


class BetweenGroups(Observer):
    """`observers`: group -> those that see only its members."""

    def __init__(self, observers: Mapping[int, Sequence[Observer]], moved_keys: MovedKeys) -> None:
        self.tables = {number: GroupTable(number, {}) for number in observers}
        """Group -> its table, at the member that has applied most."""

        self.moves = self.portions = 0
        """How many have begun, and how many have arrived."""

        self._applied = dict.fromkeys(observers, 0)
        self._observers = [observer for of_group in observers.values() for observer in of_group]
        self._moved_keys = moved_keys

    @property
    def present(self) -> list[int]:
        """The groups that were added, and not removed."""
        return self.tables[FIRST_GROUP].present or [FIRST_GROUP]

    def owners_of(self, database: int) -> list[int]:
        """Return the groups that have slots of a database."""
        return [number for number, table in self.tables.items() if number in table.owner_of(database).groups]

    def on_submit(self, commands: list[list[bytes]]) -> None:
        for observer in self._observers:  # any group may get them
            observer.on_submit(commands)

    def between_entries(self, member: SimulatedMember) -> None:
        replica, group = member.replica, member.group
        if replica is None or replica.applied < self._applied[group] or (table := replica.groups.table) is None:
            return
        if table.move and any(b"give" in entry.data for entry in member.log[replica.applied : replica.applied + 1]):
            self._moved_keys.before_give(replica, table.move.database)
        if replica.applied == self._applied[group]:
            return
        before, self.tables[group], self._applied[group] = self.tables[group], table, replica.applied
        if table.shared_index < before.shared_index:
            raise RuleBroken("shared state", f"group {group} goes from {before.shared_index} to {table.shared_index}")
        self.moves += group == FIRST_GROUP and table.move is not None and before.move is None
        for number, database in enumerate(keyspace_of(replica.system_machine).databases):
            owner = table.owner_of(number)
            if owner.group != group and any(owner.group_of(key) != group for key in database.values):
                raise RuleBroken("only its own", f"group {group} has keys of another group in database {number}")
            if owner != before.owner_of(number):
                self._on_owner(member, number, before)

    def _on_owner(self, member: SimulatedMember, database: int, before: GroupTable) -> None:
        own = {number: _share_of(table, database) for number, table in self.tables.items()}
        had, has = _share_of(before, database), own.pop(member.group)
        if others := [number for number, slots in own.items() if slots & has]:
            raise RuleBroken("one owner", f"groups {member.group} and {others} have a slot of database {database}")
        if had - has:
            self._moved_keys.on_given(had - has)
        if has - had:
            self.portions += 1
            self._moved_keys.on_taken(member, database, has - had, is_returned=has - had == before.in_transit)

    def are_settled(self, members: Sequence[SimulatedMember]) -> bool:
        """Whether no move is left, and these members have the same shared state."""
        first, shared, left = self.tables[FIRST_GROUP], [], []
        for member in members:
            table = None if (replica := member.replica) is None else replica.groups.table
            if replica is None or table is None or table.move or table.shared_index != first.shared_index:
                return not first.groups
            each = shared_of(shard_state(replica.system_machine), table)
            shared.append(
                (table.groups, table.owners, each.settings, each.users, each.machine_settings, each.libraries)
            )
            if table.given or table.arrival or keyspace_of(replica.system_machine).hidden.values:
                left.append(member.id)
        if left:
            raise RuleBroken("nothing left", f"members {left} have hidden keys, or a portion on its way")
        if any(each != shared[0] for each in shared):
            raise RuleBroken("shared state", f"members differ: {shared}")
        for database, owner in first.owners.items():
            own = [self.tables[number].owner_of(database).share_of(number) for number in self.present]
            if own != list(map(owner.share_of, self.present)) or not {*owner.groups} <= {*self.present}:
                raise RuleBroken("one owner", f"database {database} is listed as {owner}, but the groups have {own}")
        return True


def _share_of(table: GroupTable, database: int) -> Share:
    return table.owner_of(database).share_of(table.number)
