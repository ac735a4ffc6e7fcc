"""Bugs that prove the checks of the simulator's workloads. Random runs with one workload must find each by its rule."""

from collections.abc import Callable
from typing import NamedTuple

import pytest
from msgspec.structs import replace

from raftkv.archive import merging
from raftkv.machine.eviction import EvictionSettings
from raftkv.redis import eviction, undoing
from raftkv.redis.copies import effects, needs
from raftkv.redis.engine.database import Database
from raftkv.redis.engine.reach import Reach
from raftkv.redis.scripting import pubsub
from raftkv.replica.parts.machine_config import MachineConfig
from raftkv.replica.parts.moment_snapshots import MomentSnapshots
from raftkv.replica.rewind import Rewinder
from raftkv.sharding import gathering, pipelines
from raftkv.sharding.cross_shard_waits import CrossShardWaits
from raftkv.sharding.foreign_updates import ForeignUpdates
from raftkv.sharding.groups import Groups
from raftkv.sharding.remote_group import RemoteGroup
from raftkv.sharding.routing import Routing
from raftkv.sharding.scripts import messages
from raftkv.sharding.scripts.routing import ScriptRouting
from raftkv.sharding.state_hook import ShardingHook
from raftkv.sharding.transactions import apply, dry_run, sequencer, voting
from raftkv.sharding.transactions.batches import Batches
from raftkv.sharding.transactions.branches import Branches
from raftkv.sharding.transactions.locking import Locking
from raftkv.sharding.transactions.splitting import SplitRequest
from raftkv.sharding.wait_timeouts import WaitTimeouts
from tests.simulation.text_mutants import put_back, wrong_code
from tests.simulator.failure import SimulationFailed
from tests.simulator.scenario import Scenario
from tests.simulator.simulation import Simulation


class Bug(NamedTuple):
    workload: str
    rule: str
    function: Callable
    right: str
    wrong: str


LATE_SNAPSHOT = MomentSnapshots.plan, "ask_ms = ", "moment_us += 20_000 * replica_context.settings.group; ask_ms = "

BUGS = {
    "locked keys expire": Bug("ttls", "no expiry in a transaction", Database.time_of, "return time_ms", "break"),
    "new TTLs count from an earlier time": Bug(
        "ttls",
        "no early expiry",
        Database.expire_at,
        "_set_deadline(key, deadline_ms)",
        "_set_deadline(key, deadline_ms - 20)",
    ),
    "a transaction sets no TTL": Bug(
        "ttls", "no lost TTL", Database.expire_at, "self._set_deadline(key, deadline_ms)", "self.persist(key)"
    ),
    "a round is executed twice": Bug(
        "types", "exactly once", apply._run, "mark = ", "machine.handle_write(context, commands); mark = "
    ),
    "one shard commits its batches in reverse": Bug(
        "contention",
        "all or nothing",
        apply._commit,
        "prepare.work.sub_batches",
        "prepare.work.sub_batches[:: 3 - 2 * machine.keyspace.group]",
    ),
    "a backup has no strings": Bug(
        "backups", "complete backup", merging._Selection.of_strings, "if self.has(name)", "if False"
    ),
    "shards execute a round in different orders": Bug(
        "types",
        "equal copies",
        sequencer._work_of,
        "for work in own for each",
        "for work in own[:: 3 - 2 * number] for each",
    ),
    "a transaction does not carry its scripts": Bug(
        "scripts", "one script cache", ScriptRouting._crossing, "is Fanout.CROSS_SHARD", "is None"
    ),
    "shards vote without comparing libraries": Bug(
        "functions", "one library version", voting._Voter.refusal_of, "if branch.libraries and", "if False and"
    ),
    "FUNCTION LOAD does not wait for the other shards": Bug(
        "functions", "newest library", Routing._is_shared, "return all(", "return True or all("
    ),
    "a flush takes no round": Bug(
        "flushes", "never half an MSET", gathering.needs_round, "return is_flush", "return False"
    ),
    "a flush skips its work": Bug(
        "flushes",
        "flushed keys",
        SplitRequest.__init__,
        "add_to_each(contents.commands[0],",
        "add_to_each([b'DBSIZE'],",
    ),
    "a locked key causes an error": Bug(
        "contention", "only a pause", Locking._hold, "self._waiting[request] = needs", "return _refuse(request, LOCKED)"
    ),
    "reads ignore locks": Bug(
        "blocking", "job after its data", Locking.hold_back_reads, "not keyspace_of(self._state).write_locks", "True"
    ),
    "a timeout asks no shard": Bug(
        "timeouts", "no null beside a job", WaitTimeouts.begin, "self._read(client)", "self._end(client, None)"
    ),
    "a commit wakes no blocked client": Bug(
        "blocking", "no idle queue", ShardingHook.may_serve_waiters, "return ", "return False and "
    ),
    "shards publish by themselves": Bug(
        "publishers", "publisher order", messages.may_publish, "return text is not None", "return False"
    ),
    "messages are sent in reverse": Bug(
        "publishers", "publisher order", messages.take_messages, "return messages", "return messages[::-1]"
    ),
    "a message is dropped": Bug(
        "publishers", "certain messages", messages.take_messages, "return messages", "return messages[1:]"
    ),
    "entries count by the member's own subscriptions": Bug(
        "publishers", "state machine safety", pubsub._table, "keyspace.entry is None", "True"
    ),
    "a cross-shard transaction gets no subscriber counts": Bug(
        "publishers", "subscriber counts", Groups.prepared_commands, "return found", "return []"
    ),
    "shards vote without checking watches": Bug(
        "eviction", "watched keys", voting._Voter.refusal_of, "if (failure :=", "if False and (failure :="
    ),
    "any lost shard stops all transactions": Bug(
        "outage", "healthy shards work", Batches._with_leaders, "if group in request.of_group]", "]"
    ),
    "eviction ignores a late PERSIST": Bug(
        "eviction", "only volatile keys", eviction.evict, "not evicted.only_expiring or key in database.expires", "True"
    ),
    "eviction ignores a late BLESS": Bug(
        "eviction", "only volatile keys", eviction.evict, "key in database.protected.members or", ""
    ),
    "a leader tells no other shard of changed keys": Bug(
        "tracking", "no stale cache", ForeignUpdates.on_entry, "context.changed and self._watching", "False"
    ),
    "one shard takes its snapshot late": Bug("backups", "consistent backup", *LATE_SNAPSHOT),
    "copies lack an earlier write": Bug(
        "copies", "as in one shard", Branches._writes_on_copies, "if crosses or", "if crosses or False and"
    ),
    "a backup cuts a round with copies": Bug("copies", "consistent backup", *LATE_SNAPSHOT),
    "effects delete no key": Bug("renames", "one winner", effects._write, "db.remove(write.name)", "pass"),
    "effects set no TTL": Bug("renames", "no lost TTL", effects._write, "copy.ttl_ms is None", "True"),
    "effects shorten a TTL": Bug(
        "renames", "no early expiry", effects._write, "ttl_ms, now_ms)", "ttl_ms, now_ms - 40)"
    ),
    "a move does not pop": Bug("jobs", "no job twice", needs._lmove, "% len(moved)", "% 0"),
    "a move does not push": Bug("jobs", "no lost job", needs._lmove, "(target, push), ", ""),
    "a ready key causes no attempt": Bug(
        "jobs", "no idle queue", CrossShardWaits._on_probe, "queue.probe = None", "return"
    ),
    "a whole prefix is not one slot": Bug(
        "prefixes", "whole prefix", Reach.__contains__, " or self._is_in_slot(key)", ""
    ),
    "a backup cuts a transaction with a script": Bug("prefixes", "all or nothing", *LATE_SNAPSHOT),
    "an undo keeps the writes": Bug("undos", "nothing written", undoing.end_attempt, "raise UndoNeeded(", "("),
    "a rewind skips the log": Bug(
        "undos", "nothing written", Rewinder._rewind, "state.replay(logged)", "state.applied = logged.entry.index"
    ),
    "a commit may meet a limit": Bug("undos", "nothing written", dry_run.dry_run, "if not planned", "if True"),
    "the version never rises": Bug(
        "upgrade",
        "upgraded",
        MachineConfig._wanted_level,
        "if deciding else",
        "if deciding and not self._system.history else",
    ),
    "the hold is ignored": Bug(
        "upgrade", "held", MachineConfig._deciding_members, "if finalizes or", "if reported == members or"
    ),
    "shards do not follow a finalization": Bug(
        "upgrade", "upgraded", MachineConfig._wanted_level, "is not None:", "is not None and not self._system.format:"
    ),
    "commands wait for a shard that is down": Bug(
        "outage", "fails at once", RemoteGroup._on_down, "self._leaderless_ms < tick.leaderless_ms", "False"
    ),
    "a failed read ends its pipeline": Bug(
        "outage",
        "healthy shards work",
        pipelines.in_order,
        " and (failure in (SHED, SHED_AS_OLD) or not _only_reads(part, keys))",
        "",
    ),
}


def with_only(workload: str, seed: int) -> Scenario:
    """Shards whose slots move, without faults."""
    policy = "volatile-lru" if workload == "eviction" else "noeviction"
    return Scenario(
        seed=seed,
        groups=3 if workload == "outage" else 2,
        replica=replace(Scenario().replica, eviction=EvictionSettings(eviction_policy=policy)),
        workloads=("types" if workload == "outage" else workload,),
        prefixes=("prefixes:",) if workload == "prefixes" else (),
        outage_ms=10_000 if workload == "outage" else 0,
        expects_no_errors=workload != "upgrade",  # which crashes members, also in the simulator's own scenarios
        clients=0,
        has_data_client=False,
        operator_pause_us=(100_000, 1_000_000),
        duration_ms=2000,
        client_timeout_ms=60_000,
    )


def test_each_bug_fits_the_text_of_its_function() -> None:
    for bug in BUGS.values():
        wrong_code(bug.function, bug.right, bug.wrong)


@pytest.mark.long
@pytest.mark.deep
@pytest.mark.parametrize("name", BUGS)
def test_a_workload_finds_the_bug(name: str, monkeypatch) -> None:
    bug, others = BUGS[name], set()
    for seed in range(24):  # most bugs need one or two
        scenario = with_only(bug.workload, seed)
        with monkeypatch.context() as patch:
            put_back(patch, bug.function, bug.right, bug.wrong)
            rule = broken_rule(scenario)
        if rule == bug.rule:
            assert broken_rule(scenario) is None, "the run also fails without the bug"
            return
        others.add(rule)
    pytest.fail(f"no seed found it by this rule; broken instead: {others}")


def broken_rule(scenario: Scenario) -> str | None:
    try:
        Simulation(scenario).run()
    except SimulationFailed as failed:
        print(str(failed)[:300])
        return failed.rule
    return None
