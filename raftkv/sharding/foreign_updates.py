"""What a leader tells foreign members beside outcomes.

`GroupState` goes before each leader sync, when it changes, and when the leader steps down. It goes before the outcome
of the entry that has changed it. So a member that has the reply to a change knows what it has to wait for.

`ChangedKeys` go to members whose clients have cached keys of this group, or wait to read a stream. The leader does not
know which keys, so it tells all.
"""

from collections.abc import Container, Sequence
from typing import Final

from raftkv.machine.changes import EVERY_KEY
from raftkv.machine.interface import Context, changes_of
from raftkv.raft.state import Role
from raftkv.replica.forwarding.leader_sync import LeaderSyncSender
from raftkv.replica.part import Handlers, Part, ReplicaContext
from raftkv.replica.system.levels import active_level
from raftkv.replica.system.machine_record import MachineRecord
from raftkv.sharding.state import keyspace_of, shard_state
from raftkv.sharding.table import GroupTable
from raftkv.wire.peer import ChangedKeys, ChangesWanted, GroupState, PeerMessage

CHANGED_BYTES_MAX: Final = 64 * 1024
"""If the names of an entry's changed keys are longer together, the message says that any key may have changed."""

_KEY_BYTES: Final = 16


class ForeignUpdates(Part):
    def __init__(self, replica_context: ReplicaContext, sync_sender: LeaderSyncSender) -> None:
        super().__init__(replica_context)
        sync_sender.forgetting.append(self._forget)
        self._sync_sender = sync_sender
        self._told: GroupTable | None = None
        self._told_record: MachineRecord | None = None
        self._told_version = 0
        self._told_catalogs: dict[int, bytes] = {}
        self._introduced: set[int] = set()
        """The foreign members that take this one for a leader."""

        self._watching: set[int] = set()
        self._watched_here: Container[bytes] | None = None

    def _state(self) -> GroupState:
        system = self.replica_context.state.system_machine
        if (table := shard_state(system).groups) is None:
            return GroupState(True, version=system.version, level=active_level(system))
        return GroupState(
            True, table.owners, table.shared_index, system.version, self._catalogs(), active_level(system)
        )

    def _catalogs(self) -> dict[int, bytes]:
        keyspace = keyspace_of(self.replica_context.state.system_machine)
        return {each: digest for each in keyspace.sharded if (digest := keyspace.databases[each].catalog.digest)}

    def introduce(self, member: int) -> None:
        self._introduced.add(member)
        self.replica_context.links.send(member, self._state())

    def _tell(self, members: set[int], message: PeerMessage) -> None:
        for member in sorted(members):
            self.replica_context.links.send(member, message)

    def on_role(self, entered: Sequence[Role]) -> None:
        if entered:
            self._tell(self._introduced, GroupState(leads=False))
            for member in list(self._introduced):
                self._forget(member)

    def on_entry(self, context: Context) -> None:
        system = self.replica_context.state.system_machine
        table, catalogs = shard_state(system).groups, self._catalogs()
        has_new_level = system.version != self._told_version or system.record is not self._told_record
        if table is not self._told or has_new_level or catalogs != self._told_catalogs:
            self._told, self._told_version, self._told_catalogs = table, system.version, catalogs
            self._told_record = system.record
            self._tell(self._introduced, self._state())
        if context.changed and self._watching:
            size_bytes = sum([len(key or b"") + _KEY_BYTES for key, _ in context.changed])
            self._tell(self._watching, ChangedKeys(context.changed if size_bytes <= CHANGED_BYTES_MAX else [(None, 0)]))

    # ---- changed keys

    def messages(self) -> Handlers:
        return {ChangesWanted: self._on_changes_wanted}

    def report_changes(self, keys: Container[bytes] | None) -> None:
        """Clients of this member want to hear of these keys (`Changes.report_changes`)."""
        self._watched_here = keys
        changes_of(self.replica_context.state.machine).report_changes(EVERY_KEY if self._watching else keys)

    def _on_changes_wanted(self, member: int, message: ChangesWanted) -> None:
        was_watched = bool(self._watching)
        (self._watching.add if message.is_wanted and member in self._introduced else self._watching.discard)(member)
        if was_watched != bool(self._watching):
            self.report_changes(self._watched_here)

    def _forget(self, member: int) -> None:
        self._introduced.discard(member)
        self._on_changes_wanted(member, ChangesWanted(is_wanted=False))
