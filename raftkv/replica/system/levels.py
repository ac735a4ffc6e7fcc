"""Compares the `Level` that each member supports with the one that is active, for `parts/machine_config.py`."""

from collections.abc import Sequence

from raftkv.machine.extensions import ActiveVersions
from raftkv.replica.system.formats import MINIMUM_FORMAT, NEWEST_FORMAT
from raftkv.replica.system.schemas import active_schemas
from raftkv.replica.system.state import SystemState
from raftkv.wire.peer import Level


def loaded_level(system: SystemState) -> Level:
    lineage = system.lineage
    is_subclass = bool(lineage.subclass)
    return Level(int(system.machine.version), lineage.base_version, NEWEST_FORMAT, is_subclass)


def active_level(system: SystemState) -> Level:
    record = system.record
    is_subclass = record is not None and bool(record.subclass)
    return Level(system.logged_version, system.version, system.format, is_subclass)


def lowest_level(system: SystemState) -> Level:
    """Return the active level, but at least the minimum level, which is that of the previous release."""
    active = active_level(system)
    version, base_version = system.lineage.at_least_minimum(active.version, active.base_version)
    return Level(version, base_version, max(active.format, MINIMUM_FORMAT), active.is_subclass)


def raised_level(system: SystemState, supported: Sequence[Level]) -> Level:
    """Return the highest level that is within all of `supported`. No part of the active level ever falls."""
    active, lineage = lowest_level(system), system.lineage
    version, base_version = lineage.common([(each.version, each.base_version) for each in supported])
    if lineage.renumbered(version, base_version) < system.own_version or base_version < active.base_version:
        version, base_version = active.version, active.base_version
    return Level(
        version,
        base_version,
        format=max(active.format, min(each.format for each in supported)),
        is_subclass=active.is_subclass or all(each.is_subclass for each in supported),
    )


def active_versions(system: SystemState) -> list[str]:
    return version_names(system, active_level(system), system.loaded_extensions.active) + active_schemas(system.record)


def pending_versions(system: SystemState) -> list[str]:
    """Name what this member has loaded, but its group has not activated. A member without data has nothing pending."""
    if not system.history:
        return []
    loaded = version_names(system, loaded_level(system), system.loaded_extensions.newest)
    active = active_versions(system)
    return [name for name in loaded if name not in active] + system.loaded_schemas.pending(system.record)


def version_names(system: SystemState, level: Level, extensions: ActiveVersions) -> list[str]:
    names = [f"data format {level.format}", f"machine {system.machine.name} version {level.base_version}"]
    if level.is_subclass:
        names.append(f"machine subclass version {system.lineage.renumbered(level.version, level.base_version)}")
    return names + [f"extension {name} version {number}" for name, (number, _) in sorted(extensions.items())]
