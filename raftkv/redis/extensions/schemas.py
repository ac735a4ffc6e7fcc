"""The schema of an extension, and what a loaded version may do under the recorded one.

A version may gain commands, optional arguments, settings, types and fields. It executes entries without them until all
members have them and they are recorded.
"""

import dataclasses
from collections.abc import Iterable, Sequence
from functools import cache
from typing import Final

from msgspec.structs import replace

from raftkv.errors import SchemaChanged
from raftkv.machine.extensions import ActiveVersions
from raftkv.machine.schemas.codec import ClassChanges
from raftkv.machine.schemas.comparison import Comparison, warn_unrecorded
from raftkv.machine.schemas.schema import CodeSchema, CommandShape, FieldShape, TypeShape
from raftkv.machine.schemas.shapes import shape_of
from raftkv.redis.engine.database import Keyspace
from raftkv.redis.extensions.extension import Definition, can_replace
from raftkv.redis.extensions.migrations import changes_of, converting
from raftkv.redis.extensions.value_types import ValueType, stored_type
from raftkv.redis.types.module.value import ModuleValue

_OWN_ENCODING: Final = TypeShape("chunks")


@cache
def schema_of(definition: Definition) -> CodeSchema:
    """Return the schema of an extension's version, in format 0.6."""
    commands = sorted(definition.commands.items())
    return CodeSchema(
        definition.name,
        definition.version[0],
        types=tuple(FieldShape(name, _shape(cls)) for name, cls in sorted(_classes(definition).items())),
        commands=tuple(
            CommandShape(name, each.arity, tuple(map(int, each.routing)), each.categories) for name, each in commands
        ),
        settings=tuple(
            (name, int(each.default), int(each.maximum)) for name, each in sorted(definition.settings.items())
        ),
    )


def next_schema_of(definition: Definition, schemas: Sequence[CodeSchema]) -> CodeSchema:
    """Return what replaces the recorded schema of this version."""
    number = definition.version[0]
    is_superseded = any(each.extension == definition.name and each.version > number for each in schemas)
    types = []
    for name, cls in sorted(_classes(definition).items()):
        shapes = {} if is_superseded else _recorded_shapes(definition, name, schemas)
        types.append(FieldShape(name, _shape(cls, changes_of(cls, shapes, number, number))))
    return replace(schema_of(definition), types=tuple(types))


def _recorded_shapes(definition: Definition, type_name: str, schemas: Sequence[CodeSchema]) -> dict[int, TypeShape]:
    own = (each for each in schemas if each.extension == definition.name)
    return {each.version: stored.shape for each in own for stored in each.types if stored.name == type_name}


def _classes(definition: Definition) -> dict[str, type]:
    return {kind.name: cls for cls, kind in definition.types.items() if kind.version == definition.version[0]}


def _shape(cls: type, changed: ClassChanges | None = None) -> TypeShape:
    return _OWN_ENCODING if hasattr(cls, "to_chunks") else shape_of(stored_type(cls), changed)


def check_versions(loaded: Sequence[Definition], active: ActiveVersions, schemas: Sequence[CodeSchema]) -> None:
    """Check that the active versions and all later ones read the stored values. Raises SchemaChanged."""
    for definition in loaded:
        name, number = definition.name, definition.version[0]
        recorded = [each for each in schemas if each.extension == name]
        if all(each.version <= number for each in recorded):
            for schema in recorded:
                _check_types(schema, definition, is_newest=schema.version == max(each.version for each in recorded))
        if not recorded and active.get(name) == definition.version:
            newest = [each for each in loaded if each.name == name][-1]
            try:
                _check_types(schema_of(definition), newest, is_newest=True)
            except SchemaChanged as change:
                warn_unrecorded(change)


@cache
def _check_types(recorded: CodeSchema, definition: Definition, *, is_newest: bool) -> None:
    """Check that this version reads all values of the recorded one, which is the same or older. Raises SchemaChanged.
    `is_newest`: no later version is recorded, which could have the default of a new field."""
    classes = _classes(definition)
    for stored in recorded.types:
        if stored.name not in classes:
            raise SchemaChanged(
                f"the type {stored.name} of the extension {recorded.extension!r}, which this code lacks",
                f'declare it again. A renamed class keeps its type with .type(name="{stored.name}")',
            )
        shape, version = stored.shape, recorded.version
        for migration in definition.migrations.get(stored.name, ()):
            if version < migration.version:
                _compare(shape, migration.source, Comparison(version, checks_factories=is_newest))
                shape, version = _shape(migration.target, {}), migration.version
        cls = classes[stored.name]
        decodes_old_versions = _shape(cls) == _OWN_ENCODING and version < definition.version[0]
        if not decodes_old_versions:
            is_same = version == definition.version[0]  # an older version may still put data into a field
            _compare(shape, cls, Comparison(version, may_drop_unused=is_same, checks_factories=is_newest))


def _compare(recorded: TypeShape, cls: type, comparison: Comparison) -> None:
    if (recorded == _OWN_ENCODING) != (_shape(cls) == _OWN_ENCODING):
        raise SchemaChanged(f"another encoding of {cls.__name__}", "add or remove to_chunks only with a migration")
    if recorded != _OWN_ENCODING:
        comparison.check(recorded, stored_type(cls), cls.__name__)


def recorded_types(definition: Definition, schemas: Sequence[CodeSchema]) -> dict[type, ValueType]:
    """Return `Definition.types` under the recorded schemas. Raises SchemaChanged."""
    types = dict(definition.types)
    for cls, kind in definition.types.items():
        if shapes := _recorded_shapes(definition, kind.name, schemas):
            if kind.version in shapes and kind.version < definition.version[0]:  # a replaced class
                _compare(shapes[kind.version], cls, Comparison(kind.version))
            types[cls] = converting(cls, kind, definition.migrations, shapes)
    return types


def check_values(keyspace: Keyspace, kinds: Iterable[ValueType]) -> None:
    """Check that no class would drop or reinterpret data in the stored keys. Raises SchemaChanged."""
    for kind in (each for each in kinds if each.depends_on_data):
        for value in (each for database in keyspace.with_hidden for each in database.values.values()):
            if type(value) is ModuleValue and value.type_name == kind.name and value.version <= kind.version:
                try:
                    kind.from_chunks(list(value.chunks), value.version)
                except SchemaChanged:
                    raise
                except Exception:  # RESTORE accepts any bytes, and a migration may fail
                    continue


def as_recorded(definition: Definition, schemas: Sequence[CodeSchema]) -> Definition:
    """Return what executes the entries of this version. Raises SchemaChanged."""
    own = tuple(each for each in schemas if each.extension == definition.name)
    return _as_recorded(definition, own) if own else definition


@cache
def _as_recorded(definition: Definition, schemas: tuple[CodeSchema, ...]) -> Definition:
    types = recorded_types(definition, schemas)
    recorded = next((each for each in schemas if each.version == definition.version[0]), schema_of(definition))
    _check_interface(recorded, definition)
    arities = {each.name: each.arity for each in recorded.commands}
    specs = [definition.commands[each.name].spec(definition.name, types, each.cost_bound) for each in definition.specs]
    return dataclasses.replace(
        definition,
        types=types,
        specs=tuple(replace(each, arity=arities[each.name]) for each in specs if each.name in arities),
        settings={name: definition.settings[name] for name, _, _ in recorded.settings},
    )


def _check_interface(recorded: CodeSchema, definition: Definition) -> None:
    where = f"in version {recorded.version} of the extension {recorded.extension!r}"
    for old in recorded.commands:
        new = definition.commands.get(old.name)
        if new is None:
            raise SchemaChanged(f"the command {old.name} {where}, which this code lacks", "declare it again")
        if not can_replace(new, old.arity, old.routing):
            raise SchemaChanged(
                f"another signature of {old.name} {where}",
                "keep its kind (read or write) and its keys, and give new parameters defaults. Or add a new command",
            )
        if new.categories != old.categories:
            raise SchemaChanged(f"other ACL categories of {old.name} {where}", "change them only in a new version")
    for name, default, maximum in recorded.settings:
        if definition.settings.get(name) != (default, maximum):
            raise SchemaChanged(
                f"the setting {name} (default {default}, maximum {maximum}) {where}", "change it only in a new version"
            )
