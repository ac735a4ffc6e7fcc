"""What a member does during the deployment of an edited `Machine`.

A leader with a new schema refuses the writes that need it, until the schema is recorded. That waits for the members
with the old code, which can execute these commands. So the leader hands over to one of them.

A migration is a replicated command. A snapshot follows it, so that no replay meets it with later code.
"""

from collections.abc import Sequence
from typing import Final

from raftkv.machine.declared.migrations import migrations_between
from raftkv.raft.state import Role
from raftkv.replica.part import Applied, Part, ReplicaContext, Tick
from raftkv.replica.snapshots.manager import Snapshots

HAND_OVER_AFTER_MS: Final = 1000
"""The last member with the old code may just be stopping. The schema is recorded as soon as it has left."""


class EditedCode(Part):
    def __init__(self, replica_context: ReplicaContext, snapshots: Snapshots) -> None:
        super().__init__(replica_context)
        self._snapshots = snapshots
        self._system = replica_context.state.system_machine
        self._version = self._system.own_version

    def on_applied(self, applied: Applied) -> None:
        before, self._version = self._version, self._system.own_version
        if applied.context.digests and migrations_between(self._system.machine, before, self._version):
            self._snapshots.request(applied.context.index)

    def on_restored(self) -> None:
        self._version = self._system.own_version

    def on_role(self, entered: Sequence[Role]) -> None:
        self.replica_context.unrecorded_since_ms = None

    def on_tick(self, tick: Tick) -> None:
        replica_context, node = self.replica_context, self.replica_context.node
        if (
            replica_context.unrecorded_since_ms is None
            or tick.now_ms < replica_context.unrecorded_since_ms + HAND_OVER_AFTER_MS
        ):
            return
        replica_context.unrecorded_since_ms = None
        able = [each for each in node.voter_peers if self._can_take_over(each)]
        if able and replica_context.may_propose and self._system.loaded_schemas.differs_from_record:
            node.transfer_leadership(node.best_successor(able))

    def _can_take_over(self, member: int) -> bool:
        replica_context, offer = self.replica_context, self.replica_context.admission.versions.offers.get(member)
        if offer is None or member not in replica_context.links.connected or not replica_context.keeps_up(member):
            return False
        return self._system.loaded_schemas.has_recorded_schema(offer, self._system.record)
