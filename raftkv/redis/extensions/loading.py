"""Makes the registries of a machine with extensions.

Entries are executed with a registry that has only the active versions. So until its activation, an extension is as
unknown to a member that has loaded it as to one that has not, also in scripts and transactions.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import cache

from raftkv.commands.command import command_table
from raftkv.machine.declared.signatures import DeclarationError
from raftkv.machine.extensions import ActiveVersions, LoadedExtensions, LoadedVersion
from raftkv.redis.engine.database import Keyspace
from raftkv.redis.extensions.extension import Definition, Extension, definitions_of
from raftkv.redis.extensions.views.keeper import ViewKeeper
from raftkv.redis.types.registry import Registry


def load(base: Registry, extensions: Sequence[Extension], use: Callable[[Registry], None]) -> LoadedExtensions:
    """Call `use` with the registry to execute entries with: now, and at each activation. Raises DeclarationError."""
    definitions = [each for extension in extensions for each in definitions_of(extension)]
    newest = tuple(definitions_of(extension)[-1] for extension in extensions)
    _check_names(newest)

    def activate(versions: ActiveVersions) -> None:
        active = tuple(each for each in definitions if versions.get(each.name) == each.version)
        use(_registry(base, active, newest))

    activate({})
    versions = [LoadedVersion(each.name, each.version, command_table(each.all_specs)) for each in definitions]
    return LoadedExtensions(versions, activate)


def view_keeper(
    extensions: Sequence[Extension], loaded: LoadedExtensions, keyspace: Callable[[], Keyspace]
) -> ViewKeeper | None:
    """None: no extension has views."""
    definitions = [each for extension in extensions for each in definitions_of(extension)]
    factories = {(each.name, each.version[0]): each.view for each in definitions if each.view is not None}
    types = {cls: kind for each in definitions for cls, kind in each.types.items()}
    return ViewKeeper(keyspace, lambda: loaded.active, factories, types) if factories else None


def _check_names(definitions: Sequence[Definition]) -> None:
    taken: set[str] = set()
    for definition in definitions:
        names = {f"the name {definition.name!r}"}
        names |= {f"the command {name!r}" for name in (*definition.commands, *definition.procedures)}
        names |= {f"the type {each.name!r}" for each in definition.types.values()}
        if shared := sorted(names & taken):
            raise DeclarationError(f"two extensions have {' and '.join(shared)}")
        taken |= names


@cache
def _registry(base: Registry, active: tuple[Definition, ...], newest: tuple[Definition, ...]) -> Registry:
    return base.with_extensions(
        active=[spec for each in active for spec in each.specs],
        loaded=[spec for each in newest for spec in each.specs],
        type_versions={kind.name: each.version[0] for each in active for kind in each.types.values()},
    )
