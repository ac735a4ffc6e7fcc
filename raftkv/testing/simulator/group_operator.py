"""The operator of a simulated cluster with several groups. It asks any member, and does not wait for the answer.

Only an empty database moves. So the operator mostly deletes its keys first, and keeps writers away for a while. They
come back when the source writes its `Give`, at the worst moment.

The members of all groups run from the start. Those of a group that is not added yet, or was removed, have no links to
other groups.
"""

from __future__ import annotations

from collections.abc import Mapping

from raftkv.commands.command import Kind
from raftkv.group.system.groups import AddGroup, BeginMove, Give, GroupMembers, RemoveGroup, groups_command
from raftkv.machine.internal_commands import settings_command, users_command
from raftkv.raft.membership import Membership
from raftkv.settings import FIRST_GROUP
from raftkv.storage.interface import Write
from raftkv.testing.simulator.clients import KEYS, Clients, Commands, SpecialClients
from raftkv.testing.simulator.history import Operation
from raftkv.testing.simulator.invariants.between_groups import BetweenGroups
from raftkv.testing.simulator.member import Observer, SimulatedMember
from raftkv.testing.simulator.transaction_clients import PAIR

PAUSE_US = (20_000, 300_000)


class GroupOperator(SpecialClients, Observer):
    """`founders`: group -> its first members."""

    kind = "groups"

    def __init__(self, clients: Clients, founders: Mapping[int, Membership], between: BetweenGroups) -> None:
        super().__init__(clients)
        self.is_set_up = False
        self._founders = founders
        self._between = between
        self._removes_from_us = 0

    def _adding(self, group: int) -> AddGroup:
        new, first = (GroupMembers(f"log{each}", self._founders[each].addresses) for each in (group, FIRST_GROUP))
        return AddGroup(group, new, first)

    # ---- before clients and faults

    def set_up(self, groups: int) -> None:
        """See `Simulation.set_up_groups`. Ask for what is missing, again and again."""
        between = self._between
        additions = [self._adding(group) for group in range(2, groups + 1) if group not in between.present]
        wanted = [BeginMove(database, 1 + database % groups) for database in self.scenario.databases]
        changes = additions or [move for move in wanted if between.owners_of(move.database) != [move.target]][:1]
        self.is_set_up = not changes
        leaders = [member for member in self.clients.members.values() if member.leads and member.group == FIRST_GROUP]
        if changes and leaders and between.tables[FIRST_GROUP].move is None:
            commands = list(map(groups_command, changes))
            self.clients.ask(leaders[0], Kind.WRITE, commands, lambda _: self.schedule.after(5000, self.set_up, groups))
        elif changes:
            self.schedule.after(5000, self.set_up, groups)

    # ---- under load

    def start(self) -> None:
        self._removes_from_us = self.schedule.now_us + self.scenario.duration_ms * 1000 // 2
        self.think(self._act, between_us=PAUSE_US)

    def _act(self) -> None:
        if self.clients.working:
            if self.scenario.groups not in self._between.tables[FIRST_GROUP].groups:
                self._send([groups_command(self._adding(self.scenario.groups))])
            actions = (
                self._move,
                self._move,
                self._move,
                self._change_users,
                self._change_setting,
                self._remove,
            )
            self.random.choice(actions)()
            self.think(self._act, between_us=PAUSE_US)

    def _send(self, commands: Commands, redirected_to: int | None = None) -> None:
        def on_answer(operation: Operation) -> None:
            if operation.redirected_to:
                self._send(commands, operation.redirected_to)

        self.ask(Kind.WRITE, commands, on_answer, redirected_to)

    def _move(self) -> None:
        database = self.random.choice(self.scenario.databases)
        targets = [group for group in self._founders if group not in self._between.owners_of(database)]
        move = [groups_command(BeginMove(database, self.random.choice(targets)))]
        if self.clients.resting is not None or self.random.random() < 0.2:
            return self._send(move) if self.random.random() < 0.3 else None
        self.clients.resting = database
        self.schedule.after(1_000_000, self._end_rest, database)
        emptying = [[b"DEL", *PAIR], *([b"DEL", key] for key in KEYS)]
        return self.think(self.ask, Kind.WRITE, emptying, lambda _: self._send(move), None, database)

    def _end_rest(self, database: int) -> None:
        if self.clients.resting == database:
            self.clients.resting = None

    def on_write(self, member: SimulatedMember, write: Write) -> None:
        if (move := self._between.tables[member.group].move) is not None:
            _, give = groups_command(Give(move))
            if any(give in entry.data for entry in write.entries):
                self._end_rest(move.database)

    def _change_users(self) -> None:
        index = max((each.replica.users.index for each in self.clients.members.values() if each.replica), default=0)
        self._send([users_command(index, {b"ann": b"on nopass ~%b +@all" % self.clients.token()})])

    def _change_setting(self) -> None:
        self._send([settings_command({"any": self.clients.token().decode()})])

    def _remove(self) -> None:
        """A group that was removed stays away, so removals come late."""
        if self.schedule.now_us >= self._removes_from_us:
            self._send([groups_command(RemoveGroup(self.random.randint(2, self.scenario.groups)))])
