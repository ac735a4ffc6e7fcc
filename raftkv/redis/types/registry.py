"""The data types and commands of one Redis machine. Code finds them in `Keyspace.registry`."""

from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from raftkv.commands.command import command_table
from raftkv.commands.specs import Spec
from raftkv.errors import StorageCorrupt
from raftkv.redis.engine.extension_settings import SettingRange
from raftkv.redis.engine.values import Stored, type_name
from raftkv.redis.types.data_type import DataType
from raftkv.redis.types.module.rdb import ModuleRdb, RedisForm
from raftkv.redis.types.module.record import module_type
from raftkv.redis.types.module.value import MODULE, is_module_type
from raftkv.redis.used_keys import CommandKeys


class ActiveDeclarations(NamedTuple):
    """What the active extensions declare, besides commands. type_versions: type -> the version of its extension."""

    type_versions: Mapping[str, int]
    redis_forms: Mapping[str, RedisForm]
    settings: Mapping[str, SettingRange]


_NO_DECLARATIONS: Final = ActiveDeclarations({}, {}, {})


class Registry:
    """An immutable table of types and commands. Machines may share one, and tables that are derived from it may be
    cached.

    general: the commands that belong to no data type. Raises TypeError if two types claim the same thing.
    loaded: the newest commands of all extensions, active or not. Clients' commands are routed by them.
    """

    def __init__(
        self,
        general: Iterable[Spec],
        types: Iterable[DataType],
        loaded: Iterable[Spec] = (),
        declared: ActiveDeclarations = _NO_DECLARATIONS,
    ) -> None:
        self.type_versions, self.settings = declared.type_versions, declared.settings
        self.module_rdb = ModuleRdb(declared.redis_forms)
        self._module_type = module_type(self.module_rdb)
        self._general = tuple(general)
        self.types = tuple(types)
        self._by_name = _unique("type name", ((each.name, each) for each in self.types))
        self.specs = (*self._general, *(spec for each in self.types for spec in each.specs))
        by_command = _unique("command", ((spec.name, spec) for spec in self.specs))
        self.commands: Mapping[bytes, Spec] = command_table(by_command.values())
        """Name, in lower and in upper case -> spec."""

        self.long_commands = frozenset(spec.name.encode() for spec in self.specs if spec.cost is not None)
        self.loaded = command_table(loaded)
        self.keys = CommandKeys(self.commands)
        self.routing_keys = CommandKeys({**self.commands, **self.loaded}) if self.loaded else self.keys
        """It differs between members during a rolling restart, so entries must not use it."""

        stored = (*self.types, self._module_type)
        self.rdb_types = _unique("RDB type", ((number, each) for each in stored for number in each.rdb.forms()))
        self.rdb_forms = {number: form for each in stored for number, form in each.rdb.forms().items()}
        of_types = [(spec.group, each.events) for each in self.types for spec in each.specs]
        of_types.append((MODULE, self._module_type.events))
        self.event_classes = _unique("command group", [("generic", "g"), ("server", ""), ("scripting", ""), *of_types])
        """Group of commands -> the class of its keyspace notifications. Scripts, FLUSHALL and SWAPDB have none."""

    def with_types(self, *types: DataType) -> Registry:
        return Registry(self._general, (*self.types, *types))

    def with_extensions(self, active: Iterable[Spec], loaded: Iterable[Spec], declared: ActiveDeclarations) -> Registry:
        return Registry((*self._general, *active), self.types, loaded, declared)

    def type_of(self, value: Stored) -> DataType:
        return self.type_named(type_name(value))

    def type_named(self, name: str) -> DataType:
        """Return the type that stored data names. Raises StorageCorrupt."""
        if name in self._by_name:
            return self._by_name[name]
        if is_module_type(name):
            return self._module_type
        raise StorageCorrupt(f"the snapshot holds a {name!r}, which this version of raftkv does not know")


def _unique[K, T](what: str, pairs: Iterable[tuple[K, T]]) -> dict[K, T]:
    found: dict[K, T] = {}
    for key, value in pairs:
        if found.setdefault(key, value) != value:
            raise TypeError(f"the {what} {key!r} is registered twice")
    return found
