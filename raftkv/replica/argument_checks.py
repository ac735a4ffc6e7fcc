"""Finds arguments that violate their constraints (`Command.check_arguments`), before their command enters the log."""

from raftkv.commands.replies import Error
from raftkv.machine.envelope import ENVELOPE_NAMES
from raftkv.machine.interface import StateMachine
from raftkv.machine.internal_commands import GROUPS
from raftkv.machine.transactions import commands_inside


class ArgumentChecks:
    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self._extensions = machine.inspection_part.extensions
        tables = (machine.commands, *self._extensions.command_tables)
        self._names = {name.lower() for table in tables for name, spec in table.items() if spec.check_arguments}
        self.exist = bool(self._names)
        self._outer_names = self._names | ENVELOPE_NAMES | {GROUPS.lower()}

    def concern(self, commands: list[list[bytes]]) -> bool:
        """Whether any of these commands may have constraints, or contain one that has. It looks only at names."""
        return self.exist and any(argv[0].lower() in self._outer_names for argv in commands if argv)

    def refusal(self, command: list[bytes]) -> Error | None:
        """Return the error for the first violated constraint, or None. A transaction is refused as a whole."""
        for argv in commands_inside(self._machine, command) if self.exist else ():
            name = argv[0].lower() if argv else b""
            if name in self._names:
                spec = self._extensions.active_commands.get(name) or self._machine.commands.get(name)
                if spec is not None and spec.check_arguments and (refusal := spec.check_arguments(argv)):
                    return refusal
        return None
