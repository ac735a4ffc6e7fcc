"""Starts a state machine with the configuration that its data was written with.

The first recorded value of an option also holds for all entries before the record, and for `init`. So the log is
searched for it before anything is executed.
"""

from collections.abc import Iterable, Iterator, Mapping
from contextlib import closing, suppress
from itertools import chain
from typing import Final

import msgspec

from raftkv.errors import StorageCorrupt
from raftkv.machine.batch import Batch
from raftkv.machine.interface import StateMachine
from raftkv.machine.options import Values
from raftkv.replica.callbacks import initialise
from raftkv.replica.snapshots.slices import Slices
from raftkv.replica.state import commands_of
from raftkv.replica.system.machine import SystemMachine
from raftkv.replica.system.machine_record import SET_VERSION, MachineRecord, record_in
from raftkv.replica.system.state import machine_record_in
from raftkv.storage.interface import LogStore, SnapshotStore

READ_BYTES: Final = 1024 * 1024


def start_machine(machine: StateMachine, records: Iterable[MachineRecord]) -> SystemMachine:
    """Give the machine its first recorded options, call its `init`, and return its `SystemMachine`. `records`: those of
    the snapshot and of the log after it, read only as far as needed. Raises WrongMachine and MemberFailed."""
    system = SystemMachine(machine)
    first_values: Values = {}
    for record in records if system.needs_record else ():
        record.check(system.lineage)
        first_values = record.options | first_values
        if first_values.keys() >= system.options.in_use.keys():
            break
    system.options.use(first_values, keeps_state=False)
    initialise(machine)
    return system


def check_schema(machine: StateMachine, record: MachineRecord | None) -> None:
    """Check the machine against the schema in `record`. Raises SchemaChanged, as loading the data would."""
    SystemMachine(machine).loaded_schemas.follow(record)


def record_of_snapshot(slices: Slices) -> MachineRecord | None:
    """Return the snapshot's machine record, if it has one. Damage is left for the restore to report."""
    with suppress(msgspec.DecodeError, StorageCorrupt):
        _, head = next(slices, (0, b""))
        return machine_record_in(head)
    return None


def records_of(batches: Iterable[Batch | None]) -> Iterator[MachineRecord]:
    """Yield the machine records in these batches. Damage is left for the replay to report."""
    with suppress(StorageCorrupt):
        for argv in chain.from_iterable(batch.commands for batch in batches if batch is not None and batch.system):
            with suppress(msgspec.DecodeError):
                if record := record_in(argv):
                    yield record


def stored_records(store: LogStore, snapshots: SnapshotStore, skipped: Mapping[int, int]) -> Iterator[MachineRecord]:
    """Yield the records of a member's newest snapshot, and of its log from there."""
    after = store.recovered.snapshot_position[0]
    if newest := next(iter(snapshots.list()), None):
        after = max(after, newest.meta.index)
        with closing(snapshots.open(newest)) as reader:
            record = record_of_snapshot(reader.slices())
        if record is not None:
            yield record
    yield from records_of(_batches_with_versions(store, after, skipped))


def _batches_with_versions(store: LogStore, after: int, skipped: Mapping[int, int]) -> Iterator[Batch | None]:
    while after < store.recovered.last_index:
        entries = store.read(after + 1, store.recovered.last_index, READ_BYTES)
        after = entries[-1].index
        for entry in entries:
            if SET_VERSION in entry.data:
                yield commands_of(entry, is_skipped=skipped.get(entry.index) == entry.term)
