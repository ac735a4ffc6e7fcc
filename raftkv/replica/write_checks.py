"""The leader's checks of queued writes, which follow those of `sharding/`.

A refused command gets an error, and the rest of its pipeline continues. Add a new check to the list in
`WriteChecks.__init__`, and not to the proposer. Blocking commands and the results of effects have their own checks,
`Admission.refusal_of` and `refusal_of_result`.
"""

from collections.abc import Callable, Iterable

from raftkv.machine.batch import Batch
from raftkv.machine.declared.machine import declared_machine
from raftkv.machine.envelope import is_once
from raftkv.replica.part import ReplicaContext, WriteFilter
from raftkv.replica.request import Request
from raftkv.replica.write_trials import WriteTrials


class WriteChecks:
    """Runs the checks in order. `in_flight` returns the batches that this member has proposed, but not applied yet."""

    def __init__(self, replica_context: ReplicaContext, in_flight: Callable[[], Iterable[Batch]]) -> None:
        self._admission = replica_context.admission
        self._system_machine = replica_context.state.system_machine
        self._pending = replica_context.pending
        self._in_flight = in_flight
        self._checks: list[WriteFilter] = [self._check_admission]
        if (machine := declared_machine(replica_context.state.machine)) is not None:
            trials = WriteTrials(replica_context, machine, in_flight)
            replica_context.admission.trial = trials.refusal
            self._checks.append(trials.admit)  # after the admission, because a trial executes the write
        self._checks.append(self._check_cooldown)

    def admit(self, requests: list[Request]) -> list[Request]:
        """Return the requests of which at least one command has passed all checks. The others have their replies."""
        admitted = requests
        for check in self._checks:
            admitted = check(admitted)
        if not admitted:
            self._pending.writes.on_answered(requests)
        return admitted

    def _check_admission(self, requests: list[Request]) -> list[Request]:
        """Refuse what must not enter the log, such as a write while memory is full (`admission.py`)."""
        return self._admission.admit(requests) if self._admission.concerns(requests) else requests

    def _check_cooldown(self, requests: list[Request]) -> list[Request]:
        """After an undo, refuse the commands that could cause the next one (`undo_limits.py`)."""
        if not self._admission.undo_limits.is_active:
            return requests
        return self._admission.admit_in_cooldown(requests, self._may_be_repeat)

    def _may_be_repeat(self, argv: list[bytes]) -> bool:
        """Whether this is a RAFT.ONCE that is applied already, or in flight."""
        if not is_once(argv):
            return False
        is_in_flight = any(argv[1:3] == other[1:3] for batch in self._in_flight() for other in batch.commands)
        return is_in_flight or not self._system_machine.is_new(argv)
