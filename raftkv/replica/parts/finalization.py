"""RAFT.UPGRADE FINALIZE: the leader of group 1 activates what all members have loaded, although the upgrade is held.

One log entry decides it for the whole cluster (`machine_config.py`). Nothing else is stored, so the command is
idempotent, and the next upgrade is held again.
"""

from typing import Final

from raftkv.commands.failures import LEADERSHIP_LOST, OUTCOME_UNKNOWN
from raftkv.commands.replies import OK, Error, Reply
from raftkv.errors import HOW_TO_REPAIR_MIGRATION
from raftkv.raft.state import Role
from raftkv.replica.migration_trial import MigrationTrial
from raftkv.replica.part import Applied, Part, ReplicaContext
from raftkv.replica.parts.machine_config import MachineConfig
from raftkv.replica.proposer import Proposer
from raftkv.replica.request import Request
from raftkv.replica.system.levels import pending_versions

FINALIZE: Final = [b"RAFT.UPGRADE", b"FINALIZE"]
FINALIZE_BY_FORCE: Final = [*FINALIZE, b"FORCE"]


def is_finalize(request: Request) -> bool:
    return request.commands in ([FINALIZE], [FINALIZE_BY_FORCE])


class Finalization(Part):
    def __init__(self, replica_context: ReplicaContext, proposer: Proposer, config: MachineConfig) -> None:
        super().__init__(replica_context)
        self._proposer = proposer
        self._config = config
        self._trial = MigrationTrial(replica_context, proposer, config)
        self._requests: list[Request] = []
        self._has_proposed = False

    def take(self, request: Request) -> None:
        self._requests.append(request)
        self.wake()

    def on_applied(self, applied: Applied) -> None:
        if self._requests:
            self.wake()

    def poll(self) -> bool:
        if not self._requests:
            return False
        reply = self._advance()
        if reply is None:
            return True
        requests, self._requests = self._requests, []
        self._has_proposed = False
        for request in requests:
            request.responder.on_replies([reply], 0, 1)
        return False

    def _advance(self) -> Reply | None:
        """Return the reply, or None to wait."""
        if self.replica_context.node.role is not Role.LEADER:
            return OUTCOME_UNKNOWN if self._has_proposed else LEADERSHIP_LOST
        if not self.replica_context.may_propose:
            return None
        if self._has_proposed and not pending_versions(self.replica_context.state.system_machine):
            return OK
        is_forced = any(request.commands == [FINALIZE_BY_FORCE] for request in self._requests)
        if obstacle := self._config.obstacle(is_forced=is_forced):
            return _refusal(obstacle)
        command = self._config.command(is_new=False, finalizes=True)
        if command is None:
            return OK
        propose = self._trial.propose if self._trial.is_needed(command) else self._proposer.propose_alone
        is_proposed = propose(command)
        if is_proposed is False:
            return _refusal(f"{self._config.migration_failure}. {HOW_TO_REPAIR_MIGRATION}")
        if is_proposed:
            self._has_proposed = True
        return None


def _refusal(reason: str) -> Error:
    return Error(f"ERR the upgrade cannot be finalized: {reason}; nothing was changed")
