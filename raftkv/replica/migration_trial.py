"""The leader tries the migrations of a new version before it proposes that version.

A migration that raises in a committed entry stops every member. So the leader holds writes until its whole log is
applied, runs the migrations with the index, time and seed of the next entry, and undoes them. If that entry is ever
committed, it meets the same state, and succeeds as well. See docs/decisions/state-machines.md#stops-and-migrations.
"""

from functools import partial

from raftkv.machine.batch import Batch
from raftkv.machine.declared.migrations import migrations_between, try_migrations
from raftkv.machine.interface import Context
from raftkv.replica.part import ReplicaContext
from raftkv.replica.parts.machine_config import MachineConfig
from raftkv.replica.proposer import Proposer
from raftkv.replica.system.machine_record import record_in


class MigrationTrial:
    """Proposes a new version only if its migrations succeed. Each `command` is one from `MachineConfig.command`."""

    def __init__(self, replica_context: ReplicaContext, proposer: Proposer, config: MachineConfig) -> None:
        self._replica_context = replica_context
        self._proposer = proposer
        self._config = config

    def is_needed(self, command: list[bytes]) -> bool:
        return bool(migrations_between(self._replica_context.state.machine, *self._versions(command)))

    def propose(self, command: list[bytes]) -> bool | None:
        """Return whether the migrations work, so that the command is in the log. None: writes are held, and the caller
        must repeat the call as soon as the leader `may_propose`."""
        replica_context = self._replica_context
        if replica_context.state.applied < replica_context.node.log.last_index:
            replica_context.barrier_index = replica_context.node.log.last_index
            return None
        if options := self._config.command_without_upgrade():  # a migration may read them
            self._proposer.propose_alone(options)
            return None
        return self._proposer.propose_alone(command, only_if=partial(self._succeeds, *self._versions(command)))

    def _versions(self, command: list[bytes]) -> tuple[int, int]:
        record = record_in(command)
        assert record is not None
        return self._replica_context.state.system_machine.own_version, record.version

    def _succeeds(self, before: int, after: int, batch: Batch) -> bool:
        state = self._replica_context.state
        lag_ms = state.context_lag_ms(batch.date_lag_ms)
        context = Context(
            index=state.applied + 1,
            term=self._replica_context.node.term,
            time_ms=batch.time_ms,
            date_ms=batch.date_ms + lag_ms,
            date_lag_ms=lag_ms,
            seed=batch.seed,
            members=state.voters,
        )
        failure = try_migrations(state.machine, context, before, after)
        for name, error in context.exceptions:
            self._replica_context.report(name, error)
        if failure:
            self._config.on_migration_failed(failure)
        return not failure
