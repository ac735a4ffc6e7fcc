"""The schema of an extension, and what a loaded version may do under the recorded one.

A version may gain commands, optional arguments, settings, types and fields. It executes entries without them until all
members have them and they are recorded.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Sequence
from functools import cache
from typing import Final

from msgspec.inspect import type_info
from msgspec.structs import replace

from raftkv.errors import SchemaChanged
from raftkv.machine.extensions import ActiveVersions
from raftkv.machine.schemas.comparison import Comparison, warn_unrecorded
from raftkv.machine.schemas.schema import CodeSchema, CommandShape, FieldShape, TypeShape
from raftkv.machine.schemas.shapes import shape_of
from raftkv.redis.extensions.extension import Definition, can_replace
from raftkv.redis.extensions.migrations import converting

_OWN_ENCODING: Final = TypeShape("chunks")


@cache
def schema_of(definition: Definition) -> CodeSchema:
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


def _classes(definition: Definition) -> dict[str, type]:
    return {kind.name: cls for cls, kind in definition.types.items() if kind.version == definition.version[0]}


def _shape(cls: type) -> TypeShape:
    return _OWN_ENCODING if hasattr(cls, "to_chunks") else shape_of(type_info(cls))


def check_versions(loaded: Sequence[Definition], active: ActiveVersions, schemas: Sequence[CodeSchema]) -> None:
    """Raises SchemaChanged unless the active versions and all later ones read the stored values."""
    for definition in loaded:
        name, number = definition.name, definition.version[0]
        recorded = [each for each in schemas if each.extension == name]
        if all(each.version <= number for each in recorded):
            for schema in recorded:
                _check_types(schema, definition)
        if not recorded and active.get(name) == definition.version:
            newest = [each for each in loaded if each.name == name][-1]
            try:
                _check_types(schema_of(definition), newest)
            except SchemaChanged as change:
                warn_unrecorded(change)


@cache
def _check_types(recorded: CodeSchema, definition: Definition) -> None:
    """Raises SchemaChanged unless this version reads all values of the recorded one, which is the same or older."""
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
                _compared(shape, version, migration.source)
                shape, version = _shape(migration.target), migration.version
        cls = classes[stored.name]
        decodes_old_versions = _shape(cls) == _OWN_ENCODING and version < definition.version[0]
        if not decodes_old_versions:
            _compared(shape, version, cls)


def _compared(recorded: TypeShape, version: int, cls: type) -> Comparison:
    comparison = Comparison(version)
    if (recorded == _OWN_ENCODING) != (_shape(cls) == _OWN_ENCODING):
        raise SchemaChanged(f"another encoding of {cls.__name__}", "add or remove to_chunks only with a migration")
    if recorded != _OWN_ENCODING:
        comparison.check(recorded, type_info(cls), cls.__name__)
    return comparison


def as_recorded(definition: Definition, schemas: Sequence[CodeSchema]) -> Definition:
    """Return what executes the entries of this version. Raises SchemaChanged."""
    own = tuple(each for each in schemas if each.extension == definition.name)
    return _as_recorded(definition, own) if own else definition


@cache
def _as_recorded(definition: Definition, schemas: tuple[CodeSchema, ...]) -> Definition:
    shapes = {(stored.name, each.version): stored.shape for each in schemas for stored in each.types}
    types = dict(definition.types)
    for cls, kind in definition.types.items():
        if (shape := shapes.get((kind.name, kind.version))) is not None:
            types[cls] = converting(cls, kind, definition.migrations, _compared(shape, kind.version, cls).changed)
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
