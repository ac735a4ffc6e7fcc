"""The leader refuses commands that must not enter the log.

A committed entry cannot be refused any more, and every member has to execute it. So everything that can be known to be
wrong is refused before: a malformed command, a command that some members do not know yet, a write while memory is full.
Only that command is refused; the rest of its pipeline goes on::

    admit(requests)    sets `Request.refusals`, and answers requests of which nothing is left
    join(requests)     leaves the refused commands out
    answer(requests)   puts their errors between the replies

Usually no check applies, and `Admission.concerns` finds that out cheaply, so that `admit` is skipped.
"""

from collections.abc import Callable

import msgspec

from raftkv.commands.command import Kind
from raftkv.commands.failures import AUTOMATIC_MEMORY_FULL, DISKS_FULL, MEMORY_FULL, OUTBOX_FULL, Failure, Reason
from raftkv.commands.replies import Error, Reply, unknown_command
from raftkv.machine.batch import Batch
from raftkv.machine.envelope import is_put_back
from raftkv.machine.interface import IN_DATABASE_0, ReadContext, has_denyoom_commands, only_moves
from raftkv.machine.transactions import commands_inside
from raftkv.replica.argument_checks import ArgumentChecks
from raftkv.replica.request import Request, answer
from raftkv.replica.settings import GroupSettings
from raftkv.replica.state import ReplicatedState
from raftkv.replica.system.versions import Check, Versions
from raftkv.replica.undo_limits import UndoLimits

Read = Callable[[ReadContext, list[list[bytes]]], list[Reply]]


class Admission:
    def __init__(
        self, state: ReplicatedState, versions: Versions, settings: GroupSettings, is_settled: Callable[[], bool]
    ) -> None:
        """`is_settled` tells whether everything in the log has been applied here."""
        self.versions = versions
        self.has_system = False
        """Whether any request for raftkv's own state has arrived since the start. Before the first one, there is none
        to look for."""

        self.version_check: Check | None = None
        """Set while there are commands that not all members know (`Versions.refusal`)."""

        self.outbox_is_full = False
        """Whether to refuse writes, because the effects of earlier writes have to be executed first."""

        self.memory_is_full = False
        """Whether to refuse commands that may take more memory (Redis's flag "denyoom")."""

        self.has_automatic_limit = False
        """Whether the limit is not `maxmemory`. -OOM then says so, and commands that only move elements run."""

        self.disks_are_full = False
        """Whether to refuse commands that may add data. Commands that free room are let in."""
        self.look_at_memory: Callable[[], None] | None = None
        """Sets `memory_is_full`. Called before each entry while there is a limit."""

        self.spare_bytes: Callable[[], int] | None = None
        """Measures how much more memory may be used without any eviction or -OOM. None: there is no limit."""

        self.named_group = 0
        """The group that -OOM and -MISCONF name. 0: the cluster has one group."""

        self.checks: list[Check] = []
        """Further checks of writes by the present state. They let everything pass that they cannot judge."""

        self.trial: Callable[[list[bytes]], Error | None] = lambda _: None
        """Tries a write of a `Machine` (`write_trials.py`). It comes last, because it executes the write."""

        self.arguments = ArgumentChecks(state.machine)
        self.undo_limits = UndoLimits(state)
        self._system_machine = state.system_machine
        self._is_settled = is_settled
        self._meter = state.meter
        self._knows_growth = has_denyoom_commands(state.machine)
        """Whether the machine's specs tell which commands may add data."""

        self.follow_settings(settings)

    def follow_settings(self, settings: GroupSettings) -> None:
        self._outbox_max, self._outbox_bytes_max = settings.outbox_max, settings.outbox_bytes_max
        self.follow_system_state()

    def follow_system_state(self) -> None:
        """Update the checks that depend on raftkv's own replicated state: the versions and the outbox. Call this when
        that state has changed."""
        self.version_check = self.versions.refusal if self.versions.has_too_new else None
        outbox = self._system_machine.outbox
        self.outbox_is_full = len(outbox) >= self._outbox_max or outbox.size_bytes >= self._outbox_bytes_max

    def concerns(self, requests: list[Request]) -> bool:
        """Whether any of these writes may be refused, so that `admit` has to check them."""
        if self.look_at_memory is not None:
            self.look_at_memory()
        if self.may_refuse or (self.has_system and any(request.system for request in requests)):
            return True
        return self.arguments.exist and any(self.arguments.concern(request.commands) for request in requests)

    @property
    def may_refuse(self) -> bool:
        """Whether `_machine_refusal` may find anything."""
        return (
            self.version_check is not None
            or self.outbox_is_full
            or self.memory_is_full
            or self.disks_are_full
            or bool(self.checks)
        )

    @property
    def machine_checks_memory(self) -> bool:
        """Whether the machines of all members obey an entry that says that memory is full."""
        since = self._system_machine.machine.checks_memory_since
        return since is not None and self._system_machine.version >= since

    def mark_if_memory_is_full(self, batch: Batch) -> None:
        """Say in a new batch that memory is full, if it is, and if the machines obey that."""
        if self.memory_is_full and self.machine_checks_memory:
            batch.memory_is_full = True
            batch.has_automatic_limit = self.has_automatic_limit

    def admit(self, requests: list[Request]) -> list[Request]:
        """Check each command, and return the requests of which at least one command may be executed."""
        return self._admit(requests, self._refusal)

    def admit_for(self, leader_id: int, requests: list[Request]) -> list[Request]:
        """Like `admit`, at a follower: refuse the writes that the leader's software does not know."""
        check = self.versions.refusal_for(leader_id)
        return requests if check is None else self._admit_by_version(check, requests)

    def admit_in_cooldown(self, requests: list[Request], may_be_repeat: Callable[[list[bytes]], bool]) -> list[Request]:
        """Like `admit`, for the cooldown after an undo (`undo_limits.py`)."""
        return [each for each in requests if self.refuse(each, self.undo_limits.refusals(each, may_be_repeat))]

    def _admit_by_version(self, check: Check, requests: list[Request]) -> list[Request]:
        def refusal(request: Request, argv: list[bytes]) -> Error | None:
            parts = commands_inside(self._system_machine.machine, self._system_machine.inner(argv) or argv)
            found = (check(request.kind, part) for part in parts if request.kind is Kind.WRITE)
            return next((error for error in found if error is not None), None)

        return self._admit(requests, refusal)

    def _admit(
        self, requests: list[Request], refusal_of: Callable[[Request, list[bytes]], Error | None]
    ) -> list[Request]:
        admitted = []
        for request in requests:
            found = ((position, refusal_of(request, argv)) for position, argv in enumerate(request.commands))
            refusals = {position: self._named(error) for position, error in found if error is not None}
            request.refusals = None
            if self.refuse(request, refusals):
                admitted.append(request)
        return admitted

    def refuse(self, request: Request, refusals: dict[int, Error]) -> bool:
        """Refuse further commands of a request, by their positions. Return False if none is left, and answer it."""
        if not refusals:
            return True
        for position, error in refusals.items():
            self._meter.reject(request.commands[position], error)
        request.refusals = dict(sorted((refusals | (request.refusals or {})).items()))
        if len(request.refusals) < len(request.commands):
            return True
        answer([request], [])
        return False

    def _named(self, error: Error) -> Error:
        if error is MEMORY_FULL and self.has_automatic_limit:
            error = AUTOMATIC_MEMORY_FULL
        if self.named_group and isinstance(error, Failure) and error.reason is Reason.FULL:
            return error.in_group(self.named_group)
        return error

    def read_admitted(self, read: Read, context: ReadContext, commands: list[list[bytes]]) -> list[Reply]:
        """Execute reads one by one, and return their replies. A refused read gets its error instead."""

        def read_one(alone: ReadContext, command: list[list[bytes]]) -> list[Reply]:
            refusal = self._machine_refusal(Kind.READ, command[0], by_state=False) or self.arguments.refusal(command[0])
            return read(alone, command) if refusal is None else [refusal]

        return read_one_by_one(read_one, context, commands)

    def refusal_of(self, argv: list[bytes], *, by_version: bool = True) -> Error | None:
        """Why a blocking command must not wait, or None. The rules are those for writes."""
        is_system = self._system_machine.is_system(argv)
        refusal = self._system_machine.refusal(argv) if is_system else None
        inner = self._system_machine.inner(argv) or argv
        return (
            refusal
            or self._machine_refusal(Kind.WRITE, inner, by_version=by_version)
            or self.arguments.refusal(inner)
            or self.trial(argv)
        )

    def refusal_of_result(self, argv: list[bytes]) -> Error | None:
        """Why the write that an effect has returned may not enter the log. It shrinks the outbox, so neither that limit
        nor the memory limit applies."""
        return (
            self._machine_refusal(Kind.WRITE, argv, by_state=False)
            or self._write_refusal(argv, needs_room=True)
            or self.arguments.refusal(argv)
            or self.trial(argv)
        )

    def _refusal(self, request: Request, argv: list[bytes]) -> Error | None:
        if not self._system_machine.is_system(argv):
            return self._machine_refusal(request.kind, argv) or self.arguments.refusal(argv)
        # Requests are joined. A command whose request has no `system` flag must not become raftkv's own by the flag of
        # its neighbour.
        refusal = self._system_machine.refusal(argv) if request.system else unknown_command(argv)
        inner = self._system_machine.inner(argv)
        hook = self._system_machine.hook
        if refusal is None and self._lacks_spare_memory(argv):
            return MEMORY_FULL
        if refusal is None and (self.memory_is_full or self.disks_are_full) and hook.adds_data(argv):
            return MEMORY_FULL if self.memory_is_full else DISKS_FULL
        may_refuse = self.may_refuse or self.arguments.exist
        if refusal is None and may_refuse and (branch := hook.machine_command_in(argv)) is not None:
            return self.branch_refusal(request.kind, branch)
        if refusal is not None or inner is None:
            return refusal
        # The state may have changed since the command was applied, and a repeat must get its first reply nevertheless.
        # Whether the command is a repeat is certain only when no entry is in flight.
        is_new = self._system_machine.is_new(argv)
        refusal = self._machine_refusal(request.kind, inner, by_state=is_new and self._is_settled())
        return refusal or (self.arguments.refusal(inner) if is_new else None)

    def branch_refusal(self, kind: Kind, argv: list[bytes]) -> Error | None:
        """Why this group's part of a cross-shard transaction may not be executed. It must not run out of memory after
        other groups have committed, so it is refused if it might. A pipeline is then sent command by command."""
        machine = self._system_machine.machine
        refusal = self.arguments.refusal(argv) or self._machine_refusal(kind, argv)
        if refusal is None and self.memory_is_full and any(map(self._may_grow, machine.commands_in(argv))):
            return MEMORY_FULL
        return refusal

    def _lacks_spare_memory(self, argv: list[bytes]) -> bool:
        if self.spare_bytes is None:
            return False
        needed_bytes = self._system_machine.hook.spare_bytes_for(argv)
        return needed_bytes > 0 and needed_bytes > self.spare_bytes()

    def _needs_memory(self, argv: list[bytes]) -> bool:
        machine = self._system_machine.machine
        if self.machine_checks_memory and machine.checks_memory(argv):
            return False
        return self._may_grow(argv)

    def _may_grow(self, argv: list[bytes]) -> bool:
        machine = self._system_machine.machine
        return machine.may_grow(argv) and not (self.has_automatic_limit and only_moves(machine, argv))

    def _machine_refusal(
        self, kind: Kind, argv: list[bytes], *, by_state: bool = True, by_version: bool = True
    ) -> Error | None:
        """Why a command may not be executed. A transaction is refused as a whole, for the first of its commands that
        is refused."""
        needs_room = not is_put_back(argv)  # that returns what was there a moment ago, and a refusal would lose a job
        parts = commands_inside(self._system_machine.machine, argv)
        refusals = (
            self._part_refusal(kind, part, by_state=by_state, by_version=by_version, needs_room=needs_room)
            for part in parts
        )
        return next((refusal for refusal in refusals if refusal is not None), None)

    def _part_refusal(
        self, kind: Kind, argv: list[bytes], *, by_state: bool, by_version: bool, needs_room: bool
    ) -> Error | None:
        if by_version and self.version_check is not None:
            refusal = self.version_check(kind, argv)
            if refusal is not None:
                return refusal
        if kind is not Kind.WRITE or not by_state or self._system_machine.only_reads(argv):
            return None
        if self.outbox_is_full:
            return OUTBOX_FULL
        if needs_room and self.memory_is_full and self._needs_memory(argv):
            return MEMORY_FULL
        return self._write_refusal(argv, needs_room=needs_room)

    def _write_refusal(self, argv: list[bytes], *, needs_room: bool) -> Error | None:
        if needs_room and self.disks_are_full and (self._system_machine.may_grow(argv) or not self._knows_growth):
            return DISKS_FULL
        for check in self.checks:
            refusal = check(Kind.WRITE, argv)
            if refusal is not None:
                return refusal
        return None


def read_one_by_one(read: Read, context: ReadContext, commands: list[list[bytes]]) -> list[Reply]:
    """Answer each read by itself."""
    replies: list[Reply] = []
    for position, argv in enumerate(commands):
        database = context.databases.get(position)
        databases = IN_DATABASE_0 if database is None else {0: database}
        replies += read(msgspec.structs.replace(context, databases=databases), [argv])
    return replies
