"""Finishes the transactions across groups that are open in the snapshot of one group.

A branch is committed if its decider has the note at the same moment, and aborted otherwise. Leaders would do the same
(`sharding/transactions/entries.py`). No note is missing: it is forgotten at a later moment than the last `Commit`.
"""

from collections.abc import Callable
from functools import partial
from itertools import count

from raftkv.machine.interface import Context
from raftkv.redis.machine import RedisMachine
from raftkv.redis.snapshot import SnapshotHead, records_in
from raftkv.redis.types.registry import Registry
from raftkv.replica.snapshots.slices import MACHINE, Slices, all_slices, restore
from raftkv.replica.system.machine import SystemMachine
from raftkv.sharding.state import shard_state
from raftkv.sharding.state_hook import with_sharding
from raftkv.sharding.transactions import apply as transaction_changes
from raftkv.sharding.transactions.entries import Abort, Commit, Decisions
from raftkv.storage.interface import SnapshotMeta


def settled(meta: SnapshotMeta, slices: Callable[[], Slices], committed: Decisions, registry: Registry) -> Slices:
    """Yield the snapshot without prepared branches. Its state is in memory from the first slice to the last. Raises
    WrongMachine."""
    head = records_in(next(data for kind, data in slices() if kind == MACHINE))[0]
    assert isinstance(head, SnapshotHead)
    machine = RedisMachine(head.databases, _registry=registry)
    system = with_sharding(SystemMachine(machine, only_copies=True))
    restore(meta.index, slices(), system, machine)
    if not registry.loaded and system.record is not None:  # the commands of extensions would be skipped as unknown
        system.loaded_extensions.activate(system.active_extensions, system.record.all_schemas)
    system.hook.on_machine_restored()
    context = partial(Context, term=meta.term, time_ms=meta.time_ms, date_ms=meta.taken_ms, version=system.version)
    state, indexes = shard_state(system), count(meta.index + 1)
    decisions = {**committed, **state.transactions.decisions}
    while (id_ := next(iter(state.transactions.prepared), None)) is not None:  # a round may take several entries
        change = Commit(id_, decisions[id_]) if id_ in decisions else Abort(id_)
        transaction_changes.execute(state, machine, context(index=next(indexes), seed=id_), change)
    yield from all_slices(system.snapshot(), machine.snapshot())
    machine.restore(RedisMachine(head.databases).snapshot())  # this frees the keys before the next group is loaded
