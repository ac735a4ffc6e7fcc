"""Checks this member's user code against the recorded schemas, and decides which ones to record.

The leader of group 1 records a schema once its version is in force and all members offer it. It marks an extension as
removed once no member offers it. The other groups copy these decisions with the versions of the extensions.
If members disagree when outcomes begin, and their `Machine` has no recorded schema, the leader's counts.

Members need not agree on defaults. The leader's are recorded for new fields, and never change afterwards.
"""

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from raftkv.machine.declared.machine import Machine, declared_machine, executor_of
from raftkv.machine.declared.recording import apply_schema, check_history, next_history
from raftkv.machine.declared.returned_values import ReplyTypes
from raftkv.machine.interface import Effect, StateMachine
from raftkv.machine.options import Options
from raftkv.machine.schemas.schema import CodeSchema, Schemas
from raftkv.replica.system.formats import FORMAT_0_7, FORMAT_0_8, FORMAT_0_9, FORMAT_0_10, FORMAT_0_17, FORMAT_0_18
from raftkv.replica.system.machine_record import MachineRecord
from raftkv.wire.peer import MachineOffer


class LoadedSchemas:
    def __init__(self, machine: StateMachine, options: Options) -> None:
        self._declared = declared_machine(machine)
        self._options = options
        self._extensions = machine.inspection_part.extensions
        self._option_names = tuple(options.to_record(options.in_use))
        self._next_of_machine = CodeSchema(options=self._option_names)
        if self._declared is not None:
            self._version = machine.version
            self._follow_declared(self._declared, None, keeps_state=False)
        self._checksums = {each.key: each.checksum_without_defaults() for each in self._next_schemas()}
        self.offered = list(self._checksums.values())

    def _next_schemas(self) -> list[CodeSchema]:
        return [each for each in (self._next_of_machine, *self._extensions.next_schemas) if each != CodeSchema()]

    def _in_force(self, record: MachineRecord) -> dict[int, CodeSchema]:
        """Return what this member would record, by the checksum that the others must offer."""
        return {self._checksums[each.key]: each for each in self._next_schemas() if _is_in_force(each, record)}

    @property
    def has_retyped_maps(self) -> bool:
        """Whether a write would stop this member if it stored a row before the schema is recorded."""
        return self._declared is not None and bool(executor_of(self._declared).stored_form.retyped)

    @property
    def differs_from_record(self) -> bool:
        """Whether a write could store something that the recorded schema cannot express."""
        return self._declared is not None and executor_of(self._declared).stored_form.differs_from_record

    @staticmethod
    def has_recorded_schema(offer: MachineOffer, record: MachineRecord | None) -> bool:
        """Whether the `Machine` of another member has it."""
        recorded = _of_machine(record)
        return recorded is not None and recorded.checksum_without_defaults() in offer.schemas

    def agrees_with(self, offer: MachineOffer) -> bool:
        """Whether another member has the same schemas in the newest versions."""
        newest = {extension: checksum for (extension, _), checksum in self._checksums.items()}
        return all(checksum in offer.schemas for checksum in newest.values())

    def pending(self, record: MachineRecord | None) -> list[str]:
        """Name the changes within the active versions that are not recorded yet."""
        if record is None:
            return []
        removed = [replace(each, is_removed=True) for each in self._extensions.missing]
        recorded = [each.without_history() for each in record.all_schemas]
        return [_name(each) for each in (*self._in_force(record).values(), *removed) if each not in recorded]

    def follow(self, record: MachineRecord | None, *, keeps_state: bool = False) -> None:
        """Check the loaded code against a machine record, and adopt the record's schemas and format. Raises
        SchemaChanged. `LoadedExtensions.activate` does the same for extensions. Without `keeps_state`, a snapshot
        follows, whose data is checked as it is loaded."""
        self._options.check_names(_of_machine(record), record.options if record else {})
        if self._declared is not None:
            self._follow_declared(self._declared, record, keeps_state=keeps_state)

    def _follow_declared(self, machine: Machine, record: MachineRecord | None, *, keeps_state: bool) -> None:
        check_history(machine, _of_machine(record))
        executor_of(machine).wake_all()  # each new version, option and schema comes with a record
        form = executor_of(machine).stored_form
        form.has_format_0_9 = record is not None and record.format >= FORMAT_0_9
        form.has_format_0_10 = record is not None and record.format >= FORMAT_0_10
        form.has_format_0_18 = record is not None and record.format >= FORMAT_0_18
        if keeps_state:
            apply_schema(machine, _of_machine(record))
        else:
            form.follow(_of_machine(record))
        form.reply_types = _reply_types(record.format if record else 0)
        self._next_of_machine = replace(form.next_schema(self._version), options=self._option_names)

    def assume_recorded(self) -> None:
        """Use the next schema as if it were recorded, for a trial of the migrations, which follow the record in their
        entry."""
        if self._declared is not None:
            form = executor_of(self._declared).stored_form
            form.has_format_0_9 = form.has_format_0_10 = True
            apply_schema(self._declared, self._next_of_machine)

    def check_effects(self, pending: Iterable[Effect]) -> None:
        """Check that this code would drop no data from the effects in a snapshot. Raises SchemaChanged."""
        if self._declared is not None:
            for effect in pending:
                executor_of(self._declared).stored_form.loaded_arguments(effect.name, effect.arguments)

    def wanted(self, record: MachineRecord, offers: Sequence[MachineOffer]) -> Schemas | None:
        """Return the schemas for a new record, which has the present ones so far. `offers`: those of all members."""
        present = {each.key: each for each in record.all_schemas}
        wanted = dict(present)
        for checksum, schema in self._in_force(record).items():
            if all(checksum in each.schemas for each in offers):
                wanted[schema.key] = self._with_history(schema, record)
        own = self._next_of_machine
        if self._declared is not None and record.format >= FORMAT_0_18 and own != CodeSchema():
            # Without a schema, members with other code would silently drop parts of outcomes.
            wanted.setdefault(own.key, replace(own, version=record.version))
        for key, schema in present.items():
            if schema.extension and not any(schema.extension in each.extensions for each in offers):
                wanted[key] = replace(schema, is_removed=True)
        if wanted == present:
            return record.schemas
        revision = record.schemas.revision if record.schemas else 0
        return Schemas(revision + 1, tuple(wanted[key] for key in sorted(wanted)))

    def _with_history(self, schema: CodeSchema, record: MachineRecord) -> CodeSchema:
        if self._declared is None or schema.extension or record.format < FORMAT_0_17:
            return schema
        return replace(schema, history=next_history(self._declared, _of_machine(record)))


def active_schemas(record: MachineRecord | None) -> list[str]:
    """The names are those of `LoadedSchemas.pending`."""
    if record is None:
        return []
    in_force = (each for each in record.all_schemas if _is_in_force(each, record))
    return [_name(each) for each in in_force]


def _reply_types(data_format: int) -> ReplyTypes:
    if data_format >= FORMAT_0_8:
        return ReplyTypes.ALL if data_format >= FORMAT_0_9 else ReplyTypes.ITERATORS
    return ReplyTypes.STANDARD if data_format >= FORMAT_0_7 else ReplyTypes.PLAIN


def _of_machine(record: MachineRecord | None) -> CodeSchema | None:
    return next((each for each in record.all_schemas if not each.extension), None) if record else None


def _name(schema: CodeSchema) -> str:
    """Members with equal code need equal names, because `raftkv upgrade finalize` compares them."""
    checksum = schema.checksum_without_defaults()
    owner = f"extension {schema.extension}" if schema.extension else "machine"
    return f"{owner} removal" if schema.is_removed else f"{owner} schema {checksum:08x}"


def _is_in_force(schema: CodeSchema, record: MachineRecord) -> bool:
    if schema.extension:
        return schema.version == record.extensions.get(schema.extension, (0, 0))[0]
    return schema.version in (0, record.version)
