"""Rules for transactions across groups. They are raftkv's own (`sharding/transactions/entries.py`), and hold after each
entry.

all groups or none   A transaction is decided while all its other groups have it prepared. Then none of them aborts it.
                     No group commits it before, and its note goes only when all have.
stored effects       When a transaction is decided, each group has the effects of its commands on copies.
whole at any moment  The moments of these entries have the same order. So logs that are cut at one moment have each
                     transaction whole, or not at all (`replica/moments.py`).
locked keys          A locked key does not change. It may expire only in an unbatched transaction, if not watched.
own locks            A group has locks only in a sharded database, and only in its own slots.
nothing left         In the end, there is no lock, prepared branch or note. A group that is removed has none.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator

from raftkv.addresses import FIRST_GROUP
from raftkv.commands.keys import hash_slot
from raftkv.machine.interface import ReadContext
from raftkv.machine.internal_commands import GROUPS, ON_COPIES
from raftkv.raft.messages import Entry
from raftkv.redis.engine.database import Database
from raftkv.redis.engine.locks import EVERYTHING
from raftkv.redis.types.expiring import Expiring
from raftkv.replica.state import commands_of
from raftkv.sharding.entries import Change, decode_change
from raftkv.sharding.replica import ShardedReplica
from raftkv.sharding.state import keyspace_of, shard_state
from raftkv.sharding.transactions.entries import Abort, Commit, DecideRound, PrepareRound
from raftkv.sharding.transactions.unbatched.entries import Prepare
from raftkv.testing.failure import RuleBroken
from tests.simulator.member import Observer, SimulatedMember
from tests.simulator.scenario import Scenario

EntryName = tuple[int, int, int]
"""(group, index, term)"""

_Contents = dict[bytes, object]


def changes_in(entry: Entry) -> Iterator[Change]:
    batch = commands_of(entry) if GROUPS in entry.data else None
    return (decode_change(argv[1]) for argv in (batch.commands if batch else ()) if argv[0] == GROUPS)


class AcrossGroups(Observer):
    def __init__(self, scenario: Scenario) -> None:
        self.decided: dict[int, EntryName] = {}
        """Round or unbatched transaction -> the entry that has committed it."""

        self.left_out: dict[int, set[int]] = {}
        """The same -> the transactions that are left out of it."""

        self._branches: dict[tuple[int, int], set[int]] = {}
        """(the same, group) -> the transactions that the group has prepared."""

        self._without_effects: dict[tuple[int, int], set[int]] = {}
        """The same, for those that still have commands on copies."""

        self.aborted = 0
        """How many prepared branches were dropped."""

        self._has_moments = "wall_jump" not in scenario.faults  # a moment that is hours ahead does not count
        self._applied = defaultdict[int, int](int)
        self._locked = defaultdict[int, dict[int, _Contents]](dict)
        """Group -> each of its prepared transactions -> the contents of its keys."""

        self._notes = defaultdict[int, dict[int, list[int]]](dict)
        self._moments: dict[tuple[str, int, int], int] = {}
        """(step, transaction, group) -> the moment of the entry in which this step took effect."""

    def between_entries(self, member: SimulatedMember) -> None:
        replica, group = member.replica, member.group
        if replica is None or replica.applied <= self._applied[group] or replica.groups.table is None:
            return
        self._applied[group], entry = replica.applied, member.log[replica.applied - 1]
        self._follow_notes(replica, group, entry)
        self._follow_locks(replica, group, entry)
        for number, listed in replica.groups.table.groups.items() if group == FIRST_GROUP else ():
            if not listed.addresses and (self._locked[number] or self._notes[number]):
                raise RuleBroken("nothing left", f"group {number} is removed, but has locks or notes")

    def _follow_locks(self, replica: ShardedReplica, group: int, entry: Entry) -> None:
        prepared, before = shard_state(replica.system_machine).transactions.prepared, self._locked[group]
        self._locked[group] = {id_: _contents_of(replica, each.prepare) for id_, each in prepared.items()}
        for id_, contents in self._locked[group].items():
            _require_own(replica, group, prepared[id_].prepare)
            self._without_effects[id_, group] = _with_copies(prepared[id_].prepare)
            if id_ not in before:
                self._branches[id_, group] = _transactions_of(prepared[id_].prepare)
                self._on_step(replica, "Prepare", id_, group)
            elif contents != before[id_] and id_ not in shard_state(replica.system_machine).transactions.executed:
                raise RuleBroken("locked keys", f"entry {entry.index} of group {group}: {before[id_]} -> {contents}")
        for id_ in sorted(before.keys() - prepared.keys()):
            ends = (each for each in changes_in(entry) if isinstance(each, Commit | Abort | DecideRound))
            self._on_end(replica, group, next(each for each in ends if each.id == id_ and self._has_effect(each)))

    def _has_effect(self, end: Commit | Abort | DecideRound) -> bool:
        return not isinstance(end, DecideRound) or end.id in self.decided

    def _on_end(self, replica: ShardedReplica, group: int, end: Commit | Abort | DecideRound) -> None:
        prepared = self._branches.pop((end.id, group))
        executed = set() if isinstance(end, Abort) else prepared.difference(end.left_out)
        if executed != prepared - self.left_out.get(end.id, prepared):
            raise RuleBroken("all groups or none", f"{end} in group {group}; decision: {self.decided.get(end.id)}")
        if isinstance(end, Abort):
            self.aborted += 1
        else:
            self._on_step(replica, "Commit", end.id, group, "Decide", {self.decided[end.id][0]} - {group})

    def _follow_notes(self, replica: ShardedReplica, group: int, entry: Entry) -> None:
        notes, before = dict(shard_state(replica.system_machine).transactions.committed), self._notes[group]
        self._notes[group] = notes
        for id_ in sorted(notes.keys() - before.keys()):
            if lacking := [other for other in notes[id_] if id_ not in self._locked[other]]:
                raise RuleBroken("all groups or none", f"{id_} is decided, but not prepared in groups {lacking}")
            self.decided[id_] = group, entry.index, entry.term
            self.left_out[id_] = {*shard_state(replica.system_machine).transactions.left_out.get(id_, ())}
            if lacking := [other for other in notes[id_] if self._without_effects[id_, other] - self.left_out[id_]]:
                raise RuleBroken("stored effects", f"{id_} is decided, but groups {lacking} lack its effects")
            self._on_step(replica, "Decide", id_, group, "Prepare", notes[id_])
        for id_ in sorted(before.keys() - notes.keys()):
            self._on_step(replica, "Forget", id_, group, "Commit", before[id_])

    def _on_step(
        self, replica: ShardedReplica, step: str, id_: int, group: int, earlier: str = "", others: Iterable[int] = ()
    ) -> None:
        """`earlier`: the step that the `others` must have taken."""
        moment_us = self._moments[step, id_, group] = replica.state.time.applied_moment_us
        for other in others:
            if (earlier, id_, other) not in self._moments:
                raise RuleBroken("all groups or none", f"{step} of {id_} comes before {earlier} in group {other}")
            if self._has_moments and self._moments[earlier, id_, other] >= moment_us:
                raise RuleBroken("whole at any moment", f"{step} of {id_} is not later than {earlier} in group {other}")

    def are_over(self, members: Iterable[SimulatedMember]) -> bool:
        """Whether no group has a prepared branch or a note, and none of these members a lock."""
        if any(self._locked.values()) or any(self._notes.values()):
            return False
        keyspaces = (keyspace_of(member.replica.system_machine) for member in members if member.replica)
        return not any(keyspace.locks or keyspace.write_locks for keyspace in keyspaces)


def _transactions_of(prepare: PrepareRound | Prepare) -> set[int]:
    return {prepare.id} if isinstance(prepare, Prepare) else {branch.id for branch in prepare.work.branches()}


def _with_copies(prepare: PrepareRound | Prepare) -> set[int]:
    if isinstance(prepare, Prepare) or not prepare.copy_bytes_max:
        return set()
    return {branch.id for branch in prepare.work.branches() if ON_COPIES in branch.commands[0][-1]}


def _require_own(replica: ShardedReplica, group: int, prepare: PrepareRound | Prepare) -> None:
    used = prepare.used
    if used == EVERYTHING:
        return
    owner = keyspace_of(replica.system_machine).sharded.get(used.database)
    if owner is None or any(owner.group_of(key) != group for key in used.keys):
        raise RuleBroken("own locks", f"group {group} has locked {used}, and the database has {owner}")


def _contents_of(replica: ShardedReplica, prepare: PrepareRound | Prepare) -> _Contents:
    """Return the value of each key that exists, and that may not expire."""
    keyspace, used = keyspace_of(replica.system_machine), prepare.used
    if used == EVERYTHING:
        return {}
    database = keyspace.databases[used.database]
    # DUMP shows the times of a stream as dates, so the real offset would make a clock correction look like a write.
    context = ReadContext(keyspace.log_time_ms, {0: used.database}, date_ahead_ms=0)
    slot_of = keyspace.sharded[used.database].slot_of if used.database in keyspace.sharded else hash_slot
    in_slots = [key for key in database.values if slot_of(key) in used.slots] if used.slots else []
    return {
        key: value if isinstance(value, bytes) else replica.machine.handle_read(context, [[b"DUMP", key]])
        for key in (*used.keys, *in_slots)
        if (value := database.values.get(key)) is not None and not isinstance(value, Expiring)
        if not _may_expire(database, key, prepare)
    }


def _may_expire(database: Database, key: bytes, prepare: PrepareRound | Prepare) -> bool:
    if isinstance(prepare, PrepareRound):
        return database.is_due(key)  # it had expired when it was locked
    is_watched = prepare.branch.writes and any(key == watched for _, watched, _ in prepare.branch.watched)
    return key in database.expires and not is_watched
