"""Checks this member's user code against the recorded schemas, and decides which ones to record.

The leader of group 1 records a schema once its version is in force and all members offer it. It marks an extension as
removed once no member offers it. The other groups copy these decisions with the versions of the extensions.
"""

from __future__ import annotations

from msgspec.structs import replace

from raftkv.group.system.machine_record import MachineRecord
from raftkv.machine.declared.machine import declared_machine
from raftkv.machine.interface import StateMachine
from raftkv.machine.options import Options
from raftkv.machine.schemas.schema import CodeSchema


class LoadedSchemas:
    def __init__(self, machine: StateMachine, options: Options) -> None:
        self._declared = declared_machine(machine)
        self._options = options
        schema = CodeSchema() if self._declared is None else self._declared._stored_form.schema()
        self._of_machine = replace(schema, options=tuple(options.to_record(options.in_use)))
        own = [self._of_machine, *machine.inspection_part.extensions.schemas]
        self._checksums = {each: each.checksum() for each in own if each != CodeSchema()}
        self.offered = list(self._checksums.values())

    def follow(self, record: MachineRecord | None) -> None:
        """Raises SchemaChanged. `LoadedExtensions.activate` does the same for extensions."""
        recorded = next((each for each in record.all_schemas if not each.extension), None) if record else None
        self._options.check_names(recorded, record.options if record else {})
        if self._declared is not None:
            self._declared._stored_form.follow(recorded)
