"""Takes backups as `archive/backup.py` does, and restores them, while transactions increment counters in all shards.

consistent backup   The restored counters are equal.
complete backup     They count each transaction that was acknowledged before the backup began.
"""

from collections.abc import Sequence
from typing import Any, Final

from raftkv.addresses import FIRST_GROUP
from raftkv.archive.merging import GroupSnapshot, merge
from raftkv.commands.command import WRITE
from raftkv.machine.interface import ReadContext
from raftkv.redis.machine import RedisMachine
from raftkv.replica.snapshots.slices import MACHINE
from raftkv.sharding.state import groups_in, transactions_in
from raftkv.wire.resp_encode import encode
from tests.simulator.history import parse_reply
from tests.simulator.member import SimulatedMember
from tests.simulator.workloads.base import Steps, Workload, parse_line

PATIENCE_MS: Final = 1000


class BackupWorkload(Workload):
    kind = "backups"

    def start(self) -> None:
        self._counters = self.new_keys(4)
        self._acknowledged = 0
        self.repeat(self._back_up, pause_ms_max=400)

    def _increment(self) -> Steps[None]:
        for _ in range(3):
            answer = yield from self.multi(WRITE, [f"INCR {key}" for key in self._counters])
            if not answer.is_ok:
                return
            self._acknowledged = max(self._acknowledged, *answer.reply)

    def _back_up(self) -> Steps[None]:
        least = self._acknowledged
        self.spawn(self._increment())
        yield from self.sleep_about_a_commit()
        values = yield from read_from_backup(self, [f"GET {key}" for key in self._counters])
        if values is None:
            return
        self.require_equal(values, "consistent backup")
        self.require(int(values[0] or 0) >= least, "complete backup", f"it has {values}, but {least} was acknowledged")


def read_from_backup(workload: Workload, lines: Sequence[str]) -> Steps[list[Any] | None]:
    """Take a backup, restore it, and return its replies to these reads. None: a fault has prevented the backup."""
    snapshots = yield from _take_snapshots(workload)
    if snapshots is None:
        return None
    _, slices = merge(snapshots[FIRST_GROUP], lambda group, _: snapshots[group])
    restored = RedisMachine()
    restored.restore(data for kind, data in slices if kind == MACHINE)
    context = ReadContext(restored.keyspace.log_time_ms, dict.fromkeys(range(len(lines)), workload.database))
    replies = restored.handle_read(context, list(map(parse_line, lines)))
    return [parse_reply(encode(reply, resp3=False)) for reply in replies]


def _take_snapshots(workload: Workload) -> Steps[dict[int, GroupSnapshot] | None]:
    """Return a snapshot of each group, all of one moment. None: a fault has prevented that."""
    members = [workload.random.choice(workload.members_of(group)) for group in workload.testbed.groups]
    replicas = {member: member.replica for member in members if member.replica is not None}
    committed = {member: len(workload.testbed.groups[member.group].committed) for member in members}

    def are_current() -> bool:
        return all(replica.applied >= committed[member] for member, replica in replicas.items())

    if len(replicas) < len(members) or not (yield from workload.wait_for(are_current, PATIENCE_MS)):
        return None
    takers = {member: replica.moment_snapshots for member, replica in replicas.items()}
    moment_us = max(taker.now_us for taker in takers.values()) + workload.random.randint(1, workload.scenario.commit_us)
    plans = {member: taker.plan(moment_us) for member, taker in takers.items()}
    snapshots: dict[int, GroupSnapshot | None] = {}

    def collect() -> bool:
        for member, taker in takers.items():
            if member.group not in snapshots and (outcome := taker.outcome_of(plans[member])) is not None:
                snapshots[member.group] = _copy(member, outcome) if isinstance(outcome, int) else None
        return len(snapshots) == len(members)

    yield from workload.wait_for(collect, PATIENCE_MS)
    copied = {group: snapshot for group, snapshot in snapshots.items() if snapshot is not None}
    return copied if len(copied) == len(members) else None


def _copy(member: SimulatedMember, index: int) -> GroupSnapshot | None:
    """None: a newer snapshot has replaced it."""
    for info in member.snapshots.list():
        if info.meta.index == index:
            slices = member.snapshots.open(info).slices
            _, head = next(slices())
            return GroupSnapshot(info.meta, groups_in(head), transactions_in(head), slices)
    return None
