"""Checks this member's user code against the recorded schemas, and decides which ones to record.

The leader of group 1 records a schema once its version is in force and all members offer it. It marks an extension as
removed once no member offers it. The other groups copy these decisions with the versions of the extensions.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from raftkv.group.system.formats import FORMAT_0_6, FORMAT_0_7
from raftkv.group.system.machine_record import MachineRecord
from raftkv.machine.declared.machine import declared_machine
from raftkv.machine.declared.returned_values import ReplyTypes
from raftkv.machine.interface import StateMachine
from raftkv.machine.options import Options
from raftkv.machine.schemas.schema import CodeSchema, Schemas
from raftkv.wire.peer import MachineOffer


class LoadedSchemas:
    def __init__(self, machine: StateMachine, options: Options) -> None:
        self._declared = declared_machine(machine)
        self._options = options
        schema = CodeSchema()
        if self._declared is not None:
            schema = self._declared._stored_form.schema(machine.version)
            self._declared._stored_form.reply_types = ReplyTypes.PLAIN
        self._extensions = machine.inspection_part.extensions
        own = [replace(schema, options=tuple(options.to_record(options.in_use))), *self._extensions.schemas]
        self._by_checksum = {each.checksum(): each for each in own if each != CodeSchema()}
        self.offered = list(self._by_checksum)

    def agrees_with(self, offer: MachineOffer) -> bool:
        """Whether another member has the same schemas in the newest versions."""
        newest = {schema.extension: checksum for checksum, schema in self._by_checksum.items()}
        return all(checksum in offer.schemas for checksum in newest.values())

    def pending(self, record: MachineRecord | None) -> list[str]:
        """Name the changes within the active versions that are not recorded yet."""
        if record is None or record.format < FORMAT_0_6:
            return []
        own = [each for each in self._by_checksum.values() if _is_in_force(each, record)]
        removed = [replace(each, is_removed=True) for each in self._extensions.missing]
        return [_name(each) for each in (*own, *removed) if each not in record.all_schemas]

    def follow(self, record: MachineRecord | None) -> None:
        """Raises SchemaChanged. `LoadedExtensions.activate` does the same for extensions."""
        recorded = next((each for each in record.all_schemas if not each.extension), None) if record else None
        self._options.check_names(recorded, record.options if record else {})
        if self._declared is not None:
            self._declared._stored_form.follow(recorded)
            has_all = record is not None and record.format >= FORMAT_0_7
            self._declared._stored_form.reply_types = ReplyTypes.ALL if has_all else ReplyTypes.PLAIN

    def wanted(self, record: MachineRecord, offers: Sequence[MachineOffer]) -> Schemas | None:
        """Return the schemas for a new record, which has the present ones so far. `offers`: those of all members."""
        present = {each.key: each for each in record.all_schemas}
        wanted = dict(present)
        for checksum, schema in self._by_checksum.items():
            if _is_in_force(schema, record) and all(checksum in each.schemas for each in offers):
                wanted[schema.key] = schema
        for key, schema in present.items():
            if schema.extension and not any(schema.extension in each.extensions for each in offers):
                wanted[key] = replace(schema, is_removed=True)
        if wanted == present:
            return record.schemas
        revision = record.schemas.revision if record.schemas else 0
        return Schemas(revision + 1, tuple(wanted[key] for key in sorted(wanted)))


def active_schemas(record: MachineRecord | None) -> list[str]:
    """The names are those of `LoadedSchemas.pending`."""
    return [_name(each) for each in record.all_schemas if _is_in_force(each, record)] if record else []


def _name(schema: CodeSchema) -> str:
    owner = f"extension {schema.extension}" if schema.extension else "machine"
    return f"{owner} removal" if schema.is_removed else f"{owner} schema {schema.checksum():08x}"


def _is_in_force(schema: CodeSchema, record: MachineRecord) -> bool:
    if schema.extension:
        return schema.version == record.extensions.get(schema.extension, (0, 0))[0]
    return schema.version in (0, record.version)
