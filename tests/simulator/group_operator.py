"""The operator of a simulated cluster with several groups. It asks any member, and does not wait for the answer.

It moves databases, prefixes and ranges of slots while clients use them. Some faults are aimed at the steps of moves.

The members of all groups run from the start. Those of a group that is not added yet, or was removed, have no links to
other groups.
"""

from collections.abc import Mapping
from itertools import filterfalse, islice
from typing import Final

from raftkv.addresses import FIRST_GROUP
from raftkv.commands.command import Kind
from raftkv.commands.keys import SLOTS, hash_slot
from raftkv.commands.slots import ALL_SLOTS, SlotRanges
from raftkv.machine.internal_commands import settings_command, users_command
from raftkv.raft.membership import Membership
from raftkv.sharding.entries import AddGroup, BeginMove, RemoveGroup, StopMove, groups_command
from raftkv.sharding.table import GroupMembers
from raftkv.storage.interface import Write
from tests.simulator.bank_clients import ACCOUNTS
from tests.simulator.clients import KEYS, Clients, Commands, SpecialClients
from tests.simulator.faults import Faults
from tests.simulator.history import Operation
from tests.simulator.invariants.between_groups import BetweenGroups
from tests.simulator.member import Observer, SimulatedMember

BANK_GROUPS_MAX: Final = 4
"""The bank's database is spread over so many groups at the start."""

STEPS: Final = (b"arrive", b"give", b"take", b"done")
AIMED_FAULTS: Final = {
    "crash_leader": 4,
    "isolate_leader": 3,
    "trigger_election": 3,
    "pause_leader": 2,
    "fill_memory": 2,
    "take_snapshot": 2,
    "crash_all": 1,
}


class GroupOperator(SpecialClients, Observer):
    """`founders`: group -> its first members. `faults`: group -> its faults."""

    kind = "groups"

    def __init__(
        self, clients: Clients, founders: Mapping[int, Membership], faults: Mapping[int, Faults], between: BetweenGroups
    ) -> None:
        super().__init__(clients)
        self.is_set_up = False
        self._founders = founders
        self._between = between
        self._faults = faults
        self._wish: BeginMove | None = None
        self._prefix_plan: list[BeginMove] = []
        self._started_us: int | None = None

    def _adding(self, group: int) -> AddGroup:
        new, first = (GroupMembers(f"log{each}", self._founders[each].addresses) for each in (group, FIRST_GROUP))
        return AddGroup(group, new, first)

    # ---- before clients and faults

    def set_up(self, groups: int) -> None:
        """See `Simulation.set_up_groups`. Ask for what is missing, again and again."""
        between = self._between
        additions = [self._adding(group) for group in range(2, groups + 1) if group not in between.present]
        wanted = [BeginMove(database, 1 + database % groups) for database in self.scenario.databases]
        missing = [move for move in wanted if between.owners_of(move.database) != [move.target]]
        changes = additions or (missing or self._spreading(min(groups, BANK_GROUPS_MAX)))[:1]
        self.is_set_up = not changes
        leaders = [member for member in self.clients.members.values() if member.leads and member.group == FIRST_GROUP]
        if changes and leaders and between.tables[FIRST_GROUP].move is None:
            commands = list(map(groups_command, changes))
            self.clients.ask(leaders[0], Kind.WRITE, commands, lambda _: self.schedule.after(5000, self.set_up, groups))
        elif changes:
            self.schedule.after(5000, self.set_up, groups)

    def _spreading(self, groups: int) -> list[BeginMove]:
        """Return the next move, if any is missing until these groups have equal parts of the sharded databases."""
        size = SLOTS // groups
        moves = (
            BeginMove(database, n + 1, ((n * size, (n + 1) * size - 1),))
            for database in self.scenario.sharded_databases
            for n in range(groups)
        )
        return list(islice(filterfalse(self._is_met, moves), 1))

    # ---- under load

    def start(self) -> None:
        self._started_us = self.schedule.now_us
        self.think(self._act, between_us=self.scenario.operator_pause_us)

    def _act(self) -> None:
        if self.clients.working:
            if self.scenario.groups not in self._between.tables[FIRST_GROUP].groups:
                self._send([groups_command(self._adding(self.scenario.groups))])
            actions = (self._move, self._stop_move, self._change_users, self._change_setting, self._remove)
            self.random.choices(actions, (20, 1, 2, 2, 2))[0]()
            self.think(self._act, between_us=self.scenario.operator_pause_us)

    def _send(self, commands: Commands, redirected_to: int | None = None) -> None:
        def on_answer(operation: Operation) -> None:
            if operation.redirected_to:
                self._send(commands, operation.redirected_to)

        self.ask(Kind.WRITE, commands, on_answer, redirected_to)

    def _move(self) -> None:
        """One move takes the slots of one source. So a wish is often repeated."""
        if self._between.tables[FIRST_GROUP].move is not None and self.random.random() < 0.9:
            return
        if self._may_place_prefixes and self.random.random() < 0.7:
            self._prefix_plan = list(filterfalse(self._is_met, self._prefix_plan)) or self._plan_prefix()
            self._send([groups_command(self._prefix_plan[0])])
            return
        if self._wish is None or self.random.random() < 0.7 or self._is_met(self._wish):
            database = self._any_database()
            owners = self._between.owners_of(database)
            target = self.random.choice([group for group in self._founders if [group] != owners])
            self._wish = BeginMove(database, target, self._any_slots(database), is_forced=self.random.random() < 0.5)
        self._send([groups_command(self._wish)])

    @property
    def _may_place_prefixes(self) -> bool:
        return bool(self.scenario.prefixes)

    def _plan_prefix(self) -> list[BeginMove]:
        """Return the moves that make a prefix whole in one group, spread it, or drop it."""
        database, prefix = self.scenario.bank_database, self.random.choice(self.scenario.prefixes).encode()
        owner = self._between.tables[FIRST_GROUP].owner_of(database)
        target = self.random.choice([group for group in self._founders if owner.slots_of(group, prefix) != ALL_SLOTS])
        whole, spread = {target: ALL_SLOTS}, {target: self._any_slots(database)}
        like_parent = {group: owner.slots_of(group, prefix[:-1]) for group in owner.groups}
        weights = (2 if owner.is_whole(prefix) else 6, 1, prefix in owner.runs_by_prefix)
        [plan] = self.random.choices((whole, spread, like_parent), weights)
        return [
            BeginMove(database, group, slots, is_forced=True, prefix=prefix) for group, slots in plan.items() if slots
        ]

    def _is_met(self, wish: BeginMove) -> bool:
        owner = self._between.tables[FIRST_GROUP].owner_of(wish.database)
        own = owner.share_of(wish.target)
        return not any(owner.keys_in(prefix, wish.slots) - own for prefix in wish.prefixes_in(owner))

    def _any_database(self) -> int:
        """The bank's accounts should be in several groups most of the time."""
        scenario = self.scenario
        owner = self._between.tables[FIRST_GROUP].owner_of(scenario.bank_database)
        are_apart = len({*map(owner.group_of, ACCOUNTS)}) > 1
        users = scenario.bank_clients + 3 * len(scenario.workloads)
        bank = [scenario.bank_database] * users * (1 if are_apart else 20)
        flushed = [scenario.flush_database] * 3 if "flushes" in scenario.workloads else []
        return self.random.choice([*scenario.databases, *[scenario.data_database] * 2, *bank, *flushed])

    def _any_slots(self, database: int) -> SlotRanges:
        is_bank = database == self.scenario.bank_database
        first, last = sorted(self.random.sample(range(1, SLOTS - 1), 2))
        of_key = hash_slot(self.random.choice(ACCOUNTS if is_bank else (*KEYS, b"n", b"q", b"one")))
        choices = (ALL_SLOTS, ((first, last),), ((0, first), (last + 1, SLOTS - 1)), ((of_key, of_key),))
        if self.scenario.workloads:  # their keys are in all slots
            return self.random.choices(choices, (1, 8, 4, 1))[0]
        return self.random.choices(choices, (1, 2, 1, 6) if is_bank else (4, 2, 2, 1))[0]

    def _stop_move(self) -> None:
        self._send([groups_command(StopMove())])

    def on_write(self, member: SimulatedMember, write: Write) -> None:
        """A leader writes a step of a move. The fault comes before or soon after its commit, in either group."""
        move = self._between.tables[member.group].move
        if move is None or self._started_us is None or not member.leads:
            return
        is_step = any(step in entry.data for entry in write.entries for step in STEPS)
        if is_step and self.random.random() < self.scenario.aimed_faults:
            faults = self._faults[self.random.choice((move.source, move.target))]
            self.think(faults.start_one_of, AIMED_FAULTS, between_us=(0, 2 * self.scenario.commit_us))

    def _change_users(self) -> None:
        index = max((each.replica.users.index for each in self.clients.members.values() if each.replica), default=0)
        self._send([users_command(index, {b"ann": b"on nopass ~%b +@all" % self.clients.token()})])

    def _change_setting(self) -> None:
        self._send([settings_command({"any": self.clients.token().decode()})])

    def _remove(self) -> None:
        """A group that was removed stays away, so removals come late. Workloads need all groups."""
        if self.scenario.workloads:
            return
        if self.schedule.now_us >= (self._started_us or 0) + self.scenario.duration_ms * 1000 // 2:
            self._send([groups_command(RemoveGroup(self.random.randint(2, self.scenario.groups)))])
