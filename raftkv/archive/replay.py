"""Makes the state of a moment: loads the last backup before it, and applies the entries up to there as a member does.

Nothing leaves this process: no reply, no message, no effect. Durable effects only enter the outbox.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from functools import partial
from itertools import chain
from typing import Final, Self

import msgspec

from raftkv.archive.merging import GroupSnapshot, snapshot_at
from raftkv.datadir.backup import TAKE_ANOTHER, OnBytes
from raftkv.errors import StorageCorrupt, WrongMachine
from raftkv.machine.interface import Context, StateMachine
from raftkv.machine.meter import Meter
from raftkv.machine.return_values import snapshot_slices
from raftkv.raft.membership import Membership
from raftkv.redis.machine import RedisMachine
from raftkv.redis.registry import BUILT_IN
from raftkv.redis.types.registry import Registry
from raftkv.replica.log_time import LogTime
from raftkv.replica.machine_start import record_of_snapshot, records_of, start_machine
from raftkv.replica.moments import US_PER_MS
from raftkv.replica.rewind import EntriesAfter, Rewinder, Snapshot
from raftkv.replica.snapshots.slices import Slices, all_slices
from raftkv.replica.state import LoggedEntry, ReplicatedState, commands_of
from raftkv.replica.system.machine_record import MachineRecord
from raftkv.sharding.state import shard_state
from raftkv.sharding.state_hook import with_sharding
from raftkv.sharding.table import GroupTable
from raftkv.storage.archive import Archive, ArchivedFile, LogPart, read_logs, unreadable
from raftkv.storage.files import Files
from raftkv.storage.interface import SnapshotMeta
from raftkv.storage.snapshot_format import SnapshotFile

NEVER: Final = 2**63

MachineFor = Callable[[Files, str], StateMachine]
"""Takes what reads a backup and its path, and makes a new machine that can load it."""


def executable_snapshot(files: Files, path: str, machine_for: MachineFor | None) -> GroupSnapshot:
    """Like `snapshot_at`, with the active extensions, which prepared transactions may use. Raises WrongMachine if one
    is missing. It does so even if none is prepared, so that a backup job does not fail only under load."""
    snapshot = snapshot_at(files, path)
    record = record_of_snapshot(snapshot.slices())
    if record is None or not record.extensions:
        return snapshot
    machine: StateMachine = RedisMachine()  # the default extensions need no code or settings from the user
    try:
        machine.inspection_part.extensions.activate(record.extensions, record.all_schemas)
    except WrongMachine:
        if machine_for is None:
            raise
        machine = machine_for(files, path)
        machine.inspection_part.extensions.activate(record.extensions, record.all_schemas)
        machine.inspection_part.extensions.require_all()
    assert isinstance(machine, RedisMachine)
    return snapshot._replace(registry=machine.keyspace.registry)


class Moment(msgspec.Struct, frozen=True):
    """The end of a replay: the first of these limits that is reached. The default is the end of the archive.

    index: the last entry.
    date_ms: the replay ends before the first entry with a later date.
    commands: how many commands of the entry `index` are executed.
    group: whose entry `index` is, if a user has said so.
    within_us: the last microsecond of `date_ms` that counts. Entries of several groups have such
        (`replica/moments.py`).
    """

    index: int = NEVER
    date_ms: int = NEVER
    commands: int = NEVER
    group: int = 0
    within_us: int = US_PER_MS - 1

    @classmethod
    def at(cls, moment_us: int) -> Self:
        return cls(date_ms=moment_us // US_PER_MS, within_us=moment_us % US_PER_MS)

    @property
    def last_us(self) -> int:
        return self.date_ms * US_PER_MS + self.within_us

    def includes(self, file: ArchivedFile) -> bool:
        """Whether the last entry of a file is wholly a part of this moment."""
        return (file.date_ms + 1) * US_PER_MS <= self.last_us + 1 and (file.last, NEVER) <= (self.index, self.commands)


class Gap(StorageCorrupt):
    """The archive lacks the next entry, or its file is damaged. All entries before it are sound."""


def entries_in(part: LogPart, after: int = 0) -> Iterator[LoggedEntry]:
    """Yield the entries of a log file that come after this index."""
    for entry in part.entries[max(0, after + 1 - part.entries[0].index) :]:
        is_skipped = entry.index in part.skipped
        yield LoggedEntry(entry, commands_of(entry, is_skipped=is_skipped), is_skipped, part.digests.get(entry.index))


def entries_to(
    files: Files, archive: Archive, after: int, moment: Moment, on_file: Callable[[], object]
) -> Iterator[LoggedEntry]:
    """Yield the entries after this index, up to `moment` or to the end of the archive. Raises Gap."""
    damage: list[tuple[ArchivedFile, StorageCorrupt]] = []
    for file, read in read_logs(files, [each for each in archive.logs if each.last > after]):
        if after >= moment.index or file.first > after + 1:
            break
        if file.last <= after:
            continue
        try:
            for archived in entries_in(read(), after):
                if archived.entry.index > moment.index or archived.moment_us > moment.last_us:
                    return
                yield _cut(archived, moment.commands) if archived.entry.index == moment.index else archived
        except StorageCorrupt as error:
            damage.append((file, error))  # another member may have written the same entries
        else:
            after = file.last
            on_file()
    later = [file for file in (*archive.logs, *archive.backups) if file.last > after]
    if later and after < moment.index:
        missing_until = min(file.first - 1 if file.first else file.last for file in later)
        reasons = (str(error) for file, error in damage if file.last > after)
        raise Gap(next(reasons, f"{archive.directory} lacks the entries {after + 1} to {missing_until}"))


def _cut(archived: LoggedEntry, commands: int) -> LoggedEntry:
    """Keep only so many commands. The digests are those of the whole entry."""
    if archived.batch is None or len(archived.batch.commands) <= commands:
        return archived
    del archived.batch.commands[commands:]
    return archived._replace(digests=None)


def empty_state(machine: StateMachine, records: Iterable[MachineRecord], members: Membership) -> ReplicatedState:
    """Start `machine`, and return its state before any entry. `records`: see `start_machine`."""
    system = with_sharding(start_machine(machine, records))
    return ReplicatedState(machine, system, members, LogTime(machine, lambda _what, _error: None, 0), Meter())


def snapshot_in(files: Files, path: str) -> Snapshot:
    """Describe a backup for a rewind."""

    def slices() -> Slices:
        with closing(SnapshotFile(files, path, TAKE_ANOTHER)) as file:
            yield from file.slices()

    with closing(SnapshotFile(files, path, TAKE_ANOTHER)) as file:
        return Snapshot(file.meta, slices)


class Replay:
    """A replicated state outside of any member. It begins with the backup at `path`."""

    def __init__(
        self,
        files: Files,
        path: str,
        machine_for: MachineFor,
        on_bytes: OnBytes,
        entries_after: EntriesAfter = lambda _index: iter(()),
    ) -> None:
        """`entries_after`: yields the later entries. They are searched for options that the backup lacks, and read
        again for an undo.

        Raises StorageCorrupt if the backup is damaged or cannot be read."""
        try:
            with closing(SnapshotFile(files, path, TAKE_ANOTHER)) as file:
                self.machine = machine = machine_for(files, path)
                record = record_of_snapshot(file.slices())
                later_records = records_of(each.batch for each in entries_after(file.meta.index))
                records = chain([record] if record else [], later_records)
                self.state = empty_state(machine, records, Membership.founding({}))
                Rewinder(self.state, partial(snapshot_in, files, path), entries_after)
                self.state.restore_slices(file.meta, _counted(file.slices(), on_bytes))
        except OSError as error:
            raise unreadable(path, error) from error
        self.files, self.path, self._term, self._cluster_id = files, path, file.meta.term, file.meta.cluster_id
        self.is_of_groups = False
        """Whether the state was merged from the snapshots of groups. Then no log index describes it."""

    def apply(self, archived: LoggedEntry) -> Context:
        """Apply one archived entry. Raises ReplayDiffers."""
        self._term = archived.entry.term
        return self.state.replay(archived)

    @property
    def meta(self) -> SnapshotMeta:
        """Describes the present state."""
        return self.state.meta(self._term, self._cluster_id)

    def slices(self) -> Slices:
        """The present state as a snapshot."""
        return all_slices(self.state.system_machine.snapshot(), snapshot_slices(self.machine))

    @property
    def table(self) -> GroupTable | None:
        return shard_state(self.state.system_machine).groups

    @property
    def registry(self) -> Registry:
        return self.machine.keyspace.registry if isinstance(self.machine, RedisMachine) else BUILT_IN

    def snapshot(self) -> GroupSnapshot:
        """The same in memory, where it takes less room than the state."""
        return GroupSnapshot(
            self.meta,
            self.table,
            shard_state(self.state.system_machine).transactions,
            list(self.slices()).__iter__,
            self.registry,
        )

    def replaced(self, meta: SnapshotMeta, slices: Slices) -> Self:
        """Take the state of a snapshot that `merging.py` has made."""
        self.state.restore_slices(meta, slices)
        self._cluster_id, self.is_of_groups = meta.cluster_id, True
        return self


def _counted(slices: Slices, on_bytes: OnBytes) -> Slices:
    for kind, data in slices:
        on_bytes(len(data))
        yield kind, data
