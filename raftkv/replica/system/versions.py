"""Which version of the state machine each member has. A command is used only when all members know it.

Members are upgraded one after another. If a new kind of write were committed while some member still runs the old
software, that member would not know the command, and its state would differ for ever. So the cluster has a *version in
force* (`SystemState.version`, changed by a committed entry): the lowest version of all members. The leader refuses
commands of newer versions. The version in force rises when an upgrade is finalized (`parts/machine_config.py`), and
never falls: a member that comes back with older software stops (`MachineTooOld`).

A new cluster does not wait for a first member that has not started: its first version is the lowest of the members that
the leader has heard. The missing member has no data yet, so it loses nothing if it has to be upgraded first.
"""

from collections.abc import Callable, Iterable

from raftkv.commands.command import Kind
from raftkv.commands.replies import Error
from raftkv.machine.interface import StateMachine
from raftkv.replica.system.activation import Activation
from raftkv.replica.system.machine import SystemMachine
from raftkv.wire.peer import MachineOffer

Check = Callable[[Kind, list[bytes]], Error | None]
"""(kind of the request, a command for the machine) -> why it may not be executed now. None: it may."""


class Versions:
    def __init__(
        self, own_id: int, members: Callable[[], Iterable[int]], machine: StateMachine, system_machine: SystemMachine
    ) -> None:
        """`members`: voters and learners, also those that are just being added."""
        self.known = {own_id: machine.version}
        """Member -> the version that it named in its newest handshake."""

        self.offers: dict[int, MachineOffer] = {}
        """Member -> what it has said since that handshake (`parts/machine_config.py`)."""

        self.activation = Activation(system_machine.loaded_extensions, members, self.offers)
        self._lineage = system_machine.lineage
        self._members = members
        self._machine = machine
        self._system_machine = system_machine
        specs = [each for spec in machine.commands.values() for each in (spec, *spec.subcommands)]
        of_options = [each[0] for spec in specs if spec.new_options for each in (spec.new_options, *spec.later_options)]
        self._newest = max([spec.version for spec in specs] + of_options, default=1)

    @property
    def has_too_new(self) -> bool:
        """Whether any command has to be refused."""
        system = self._system_machine
        if system.loaded_extensions.has_pending or self._is_subclass_pending:
            return True
        return self._lacks_commands(system.own_version, system.version)

    @property
    def _is_subclass_pending(self) -> bool:
        """Whether this member runs a subclass, but may still be rolled back to the base class."""
        record = self._system_machine.record
        return bool(self._lineage.subclass) and record is not None and not record.subclass

    def _lacks_commands(self, own_version: int, base_version: int) -> bool:
        if self._newest > own_version or min(self._newest, self._lineage.base_version) > base_version:
            return True
        return self._plain_member() is not None

    def _plain_member(self) -> int | None:
        """A member that runs the base class, and would skip the commands of this subclass without noticing."""
        record = self._system_machine.record
        if not self._lineage.subclass or (record is not None and record.subclass):
            return None
        return next(
            (each for each in self._members() if each in self.offers and not self.offers[each].is_subclass), None
        )

    def _versions_of(self, member: int) -> tuple[int, int]:
        """Return the own version and the base version of a member's machine (`machine/lineage.py`)."""
        version, offer = self.known.get(member, 1), self.offers.get(member)
        base_version = self._lineage.base_of_unrecorded(version) if offer is None else min(version, offer.base_version)
        return self._lineage.renumbered(version, base_version), base_version

    def refusal(self, kind: Kind, argv: list[bytes]) -> Error | None:
        system = self._system_machine
        return (
            self.activation.refusal(argv)
            or self._refusal_above(system.own_version, system.version, argv)
            or self._pending_subclass_refusal(argv)
        )

    def _pending_subclass_refusal(self, argv: list[bytes]) -> Error | None:
        spec = self._machine.commands.get(argv[0].lower()) if argv and self._is_subclass_pending else None
        if spec is None or self._lineage.is_inherited(spec):
            return None
        return self._needs_subclass(spec.name, self.activation.why_inactive())

    def _needs_subclass(self, command: str, reason: str) -> Error:
        return Error(
            f"ERR unknown command for now: '{command}' needs the machine {self._lineage.subclass} on every"
            f" member, and {reason}; it was not carried out"
        )

    def refusal_for(self, leader_id: int) -> Check | None:
        """Return what finds the commands that another member must not send to this leader. None: it knows all.

        A leader with older software takes a newer command for a wrong one, and lets it into the log. Newer members
        would execute it, and older ones would not."""
        by_version = self._version_check_for(leader_id)
        if not self._system_machine.loaded_extensions.has_pending:
            return by_version

        def check(kind: Kind, argv: list[bytes]) -> Error | None:
            return self.activation.refusal(argv, leader_id) or (by_version(kind, argv) if by_version else None)

        return check

    def _version_check_for(self, leader_id: int) -> Check | None:
        if not self._lineage.subclass and self.known.get(leader_id, 1) >= self._newest:
            return None
        versions = self._versions_of(leader_id)
        return (lambda _kind, argv: self._refusal_above(*versions, argv)) if self._lacks_commands(*versions) else None

    def _refusal_above(self, own_version: int, base_version: int, argv: list[bytes]) -> Error | None:
        spec = self._machine.commands.get(argv[0].lower()) if argv else None
        if spec is None:
            return None
        is_inherited = self._lineage.is_inherited(spec)
        if not is_inherited and (member := self._plain_member()) is not None:
            return self._needs_subclass(spec.name, f"member {member} runs without it")
        needed = spec.version_for(argv)
        if needed <= (base_version if is_inherited else own_version):
            return None
        # Libraries such as phpredis look for the words "unknown command", and then take an older way.
        what = f"unknown command for now: '{spec.name}'" if needed == spec.version else f"this form of '{spec.name}'"
        return Error(
            f"ERR {what} needs version {needed} of the machine {self._machine.name!r} on every member, and"
            f" {self._who_lacks(needed)}; it was not carried out"
        )

    def _who_lacks(self, version: int) -> str:
        for member in sorted(self._members()):
            known = self.known.get(member)
            if known is None:
                return f"member {member} has not been heard since this leader started"
            if known < version:
                return f"member {member} has version {known}"
        return self.activation.why_inactive()
