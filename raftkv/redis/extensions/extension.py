"""`raftkv.Extension`: collects the commands and types of one version of an extension."""

import builtins
import re
import zlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, Literal, overload

import msgspec

from raftkv.commands.specs import CATEGORIES, Spec
from raftkv.machine.declared.constraints import warn_of_constraints
from raftkv.machine.declared.signatures import DeclarationError
from raftkv.machine.extensions import ExtensionVersion
from raftkv.redis.engine.extension_settings import SettingRange
from raftkv.redis.extensions.commands import CostBound, DeclaredCommand
from raftkv.redis.extensions.migrations import Migration, Migrations, converting, declared_migration, with_migrations
from raftkv.redis.extensions.procedures import DeclaredProcedure
from raftkv.redis.extensions.value_types import ValueType, value_type
from raftkv.redis.extensions.views.interface import OpenView, ViewFactory
from raftkv.redis.types.module.value import is_redis_name

_is_name: Final = re.compile(r"[a-z][a-z0-9_-]{0,31}").fullmatch
_is_dotted_name: Final = re.compile(r"[a-z][a-z0-9_-]{0,31}\.[a-z0-9_.-]{1,64}").fullmatch
_RESERVED: Final = frozenset({"raft", "all", *CATEGORIES})
_DECLARABLE_CATEGORIES: Final = frozenset(CATEGORIES) - {"read", "write", "slow"}
"""The others follow from the kind of a command, and from "fast"."""

_WRITE_FLAGS: Final = {"uses": "write denyoom", "frees": "write"}
_VERSION_MAX: Final = 2**31 - 1


@dataclass(frozen=True, eq=False)
class Definition:
    """A complete version, with all that it inherits."""

    name: str
    version: ExtensionVersion
    commands: Mapping[str, DeclaredCommand]
    types: Mapping[type, ValueType]
    specs: tuple[Spec, ...]
    procedures: Mapping[str, DeclaredProcedure]
    view: ViewFactory | None
    module: tuple[str, int]
    settings: Mapping[str, SettingRange]
    migrations: Migrations

    @property
    def all_specs(self) -> tuple[Spec, ...]:
        """The specs of the commands, and those of the procedures, which the machine does not execute."""
        return (*self.specs, *(each.spec(self.name, self.version[0]) for each in self.procedures.values()))


class Extension:
    """Commands and value types to add to those of Redis. Load it with ``--extension module:variable``.

    name: identifies the extension in the log and in MODULE LIST. It is also the ACL category of its commands.
    version: raise it to change what a command does in a running cluster (docs/guides/changing-code.md).
    previous: the version before this one, whose commands and types this one inherits. It executes the log entries from
        before the upgrade. Without it, a member refuses data of earlier versions.
    module: another name and version for MODULE LIST, for clients that look for a Redis module.
    cost_bound: takes a command as a list of bytes, and the size that its stored values may have. It returns the most
        units that the command can `charge`, or None if only a dry run can tell. Transactions are admitted by it, so
        it is part of the version's behavior. The default is three units for 64 bytes of arguments and values.
    """

    def __init__(
        self,
        name: str,
        *,
        version: int = 1,
        previous: Extension | None = None,
        module: tuple[str, int] | None = None,
        cost_bound: CostBound | None = None,
    ) -> None:
        if not _is_name(name):
            raise DeclarationError(f"{name!r} cannot name an extension: use a letter and up to 31 of a-z, 0-9, _ and -")
        if name in _RESERVED:
            raise DeclarationError(f"{name!r} cannot name an extension: it is a built-in prefix or ACL category")
        if type(version) is not int or not 1 <= version <= _VERSION_MAX:
            raise DeclarationError(f"{name}: the version must be an integer from 1 to {_VERSION_MAX}, not {version!r}")
        if previous is not None and not _precedes(previous, name, version):
            raise DeclarationError(f"{name}: previous must be an Extension with the same name and a lower version")
        self.name: Final = name
        self.version: Final = version
        self._previous = previous
        self._module = module
        self._cost_bound = cost_bound
        self._settings: dict[str, SettingRange] = {}
        if previous is not None:
            self._module = module or previous._module
            self._cost_bound = cost_bound or previous._cost_bound
        self._commands: dict[str, DeclaredCommand] = {}
        self._types: dict[type, ValueType] = {}
        self._procedures: dict[str, DeclaredProcedure] = {}
        self._migrations: list[Migration] = []
        self._view: ViewFactory | None = None
        self._definitions: tuple[Definition, ...] = ()

    def __repr__(self) -> str:
        return f"Extension({self.name!r}, version={self.version})"

    @overload
    def write[Function: Callable[..., Any]](self, function: Function, /) -> Function: ...

    @overload
    def write[Function: Callable[..., Any]](
        self,
        /,
        *,
        name: str | None = None,
        memory: Literal["uses", "frees"] = "uses",
        keys: slice | None = None,
        acl: Sequence[str] = (),
    ) -> Callable[[Function], Function]: ...

    def write(
        self,
        function: Any = None,
        /,
        *,
        name: str | None = None,
        memory: str = "uses",
        keys: slice | None = None,
        acl: Sequence[str] = (),
    ) -> Any:
        """Declare a write command, which every member executes from the log. The function takes a `DatabaseHandle`,
        and then the command's arguments.

        name: the command's name, which must contain a dot. The default is ``extension.function``.
        memory: "uses" if the command gets -OOM above `maxmemory`, "frees" if it still runs.
        keys: which arguments are keys, if the parameter names cannot say it. ``slice(0, None, 2)`` is every other one.
        acl: further ACL categories of Redis, such as ``["dangerous"]``. Changing them needs a new version.
        """
        if memory not in _WRITE_FLAGS:
            raise DeclarationError(f'memory must be "uses" or "frees", not {memory!r}')
        return _decorate(function, lambda each: self._add_command(each, name, _WRITE_FLAGS[memory], keys, acl))

    @overload
    def read[Function: Callable[..., Any]](self, function: Function, /) -> Function: ...

    @overload
    def read[Function: Callable[..., Any]](
        self, /, *, name: str | None = None, keys: slice | None = None, split: bool = False, acl: Sequence[str] = ()
    ) -> Callable[[Function], Function]: ...

    def read(
        self,
        function: Any = None,
        /,
        *,
        name: str | None = None,
        keys: slice | None = None,
        split: bool = False,
        acl: Sequence[str] = (),
    ) -> Any:
        """Declare a linearizable read, which needs no log entry. `name`, `keys` and `acl` are as in `write`.

        split: like MGET, it replies a list with a string, integer or null for each key. So each shard can execute it
            for its own keys.
        """
        return _decorate(function, lambda each: self._add_command(each, name, "readonly", keys, acl, split=split))

    @overload
    def type[Class: builtins.type](self, cls: Class, /) -> Class: ...

    @overload
    def type[Class: builtins.type](
        self, /, *, name: str | None = None, redis_name: str | None = None
    ) -> Callable[[Class], Class]: ...

    def type(self, cls: Any = None, /, *, name: str | None = None, redis_name: str | None = None) -> Any:
        """Declare a value type for `DatabaseHandle.get` and `DatabaseHandle.put`.

        A dataclass, model or `msgspec.Struct` is stored as MessagePack. To encode a class yourself, give it the method
        ``to_chunks(self) -> list[bytes]`` and the class method ``from_chunks(cls, chunks, version)``, which gets the
        version of the extension that wrote the chunks.

        name: the reply of TYPE, which must contain a dot. The default is ``extension.class``, in lowercase.
        redis_name: instead of `name`, the nine-character type name of a Redis module, whose RDB form DUMP and RESTORE
            then use. The class needs ``to_rdb(self) -> (fields, encoding_version)`` and the class method
            ``from_rdb(cls, fields, encoding_version)``, which may raise `Refused`. Fields are bytes or unsigned
            integers. Imports prefer ``from_rdb_file``, if it exists, which need not be deterministic.
        """
        return _decorate(cls, lambda each: self._add_type(each, name, redis_name))

    def migrate[Function: Callable[..., Any]](self, *, version: int) -> Callable[[Function], Function]:
        """Declare a function ``(old: OldClass) -> NewClass`` that converts the values written before `version`. It runs
        whenever a command gets such a value, until one stores the result, and must be deterministic."""
        if type(version) is not int or not 2 <= version <= self.version:
            raise DeclarationError(f"{self!r}: the version of a migration must be from 2 to its own, not {version!r}")

        def add(function: Function) -> Function:
            self._check_not_loaded(function.__name__)
            self._migrations.append(declared_migration(function, version))
            return function

        return add

    def setting(self, name: str, /, *, default: int, maximum: int) -> None:
        """Declare an integer from 1 to `maximum` that CONFIG SET changes on all members, and that
        `DatabaseHandle.setting` reads. Its name begins with that of the extension and a hyphen."""
        self._check_not_loaded(name)
        if not re.fullmatch(rf"{self.name}-[a-z0-9-]+", name) or name in self._settings:
            raise DeclarationError(f"{name!r} must be a new name of the form {self.name}-name, with a-z, 0-9 and -")
        if not 1 <= default <= maximum < 2**63:
            raise DeclarationError(f"{name}: the default must be from 1 to the maximum, which must fit into 64 bits")
        self._settings[name] = SettingRange(default, maximum)

    @overload
    def procedure[Function: Callable[..., Any]](self, function: Function, /) -> Function: ...

    @overload
    def procedure[Function: Callable[..., Any]](
        self,
        /,
        *,
        name: str | None = None,
        writes: bool = False,
        in_transactions: bool = False,
        imports: Sequence[str] = (),
        syntax: str = "",
        acl: Sequence[str] = (),
        hides_command: bool = False,
    ) -> Callable[[Function], Function]: ...

    def procedure(
        self,
        function: Any = None,
        /,
        *,
        name: str | None = None,
        writes: bool = False,
        in_transactions: bool = False,
        imports: Sequence[str] = (),
        syntax: str = "",
        acl: Sequence[str] = (),
        hides_command: bool = False,
    ) -> Any:
        """Declare a command without keys that runs at the client's member. The function takes a `ClientHandle`, and
        then the command's arguments. It may be a generator, is not atomic, and need not be deterministic. Its reply may
        also be a set of bytes.

        name: as in `write`.
        acl: as in `write`, but they can change within a version.
        writes: whether it may change keys or the catalog.
        in_transactions: allow it in read-only transactions. EXEC may repeat it, so it must have no side effects.
        imports: modules to import in a thread before its first call.
        syntax: the arguments for COMMAND DOCS, if the function parses them itself: ``name [LIMIT count] [(ASC|DESC)]``.
        hides_command: it answers clients in place of a read or write with its name, which remains for scripts and logs.
        """

        def add(each: Callable[..., Any]) -> None:
            full_name = self._new_name(each, name, list(self._procedures))
            self._procedures[full_name] = DeclaredProcedure(
                each,
                full_name,
                self.version,
                _modules(imports),
                syntax,
                writes=writes,
                in_transactions=in_transactions,
                categories=_categories(acl),
                hides_command=hides_command,
            )

        return _decorate(function, add)

    @overload
    def view[Opener: OpenView](self, function: Opener, /) -> Opener: ...

    @overload
    def view[Opener: OpenView](self, /, *, imports: Sequence[str] = ()) -> Callable[[Opener], Opener]: ...

    def view(self, function: Any = None, /, *, imports: Sequence[str] = ()) -> Any:
        """Declare the function or class that makes the `View` of a catalog entry. It takes a `KeyReader`, and the
        entry's name and definition. It returns None for an entry without a view. `imports` is as in `procedure`."""

        def add(each: OpenView) -> None:
            if self._view is not None or self._definitions:
                raise DeclarationError(f"{self!r} can have one view function, declared before it is loaded")
            self._view = ViewFactory(each, _modules(imports))

        return _decorate(function, add)

    def _add_command(
        self,
        function: Callable[..., Any],
        name: str | None,
        flags: str,
        keys: slice | None,
        acl: Sequence[str],
        *,
        split: bool = False,
    ) -> None:
        name = self._new_name(function, name, list(self._commands))
        self._commands[name] = DeclaredCommand(
            function, name, flags, self.version, keys, split=split, categories=_categories(acl)
        )

    def _add_type(self, cls: builtins.type, name: str | None, redis_name: str | None) -> None:
        warn_of_constraints(cls, cls.__name__)
        where, taken = cls.__name__, [each.name for each in self._types.values()]
        self._check_not_loaded(where)
        if redis_name is None:
            name = self._new_name(cls, name, taken)
        elif name is not None or not is_redis_name(redis_name) or redis_name in taken:
            raise DeclarationError(
                f"{where}: give either name, or a new redis_name of nine characters like 'MyType-01'"
            )
        elif not (hasattr(cls, "to_rdb") and hasattr(cls, "from_rdb")):
            raise DeclarationError(f"{where} has a redis_name, so it needs to_rdb and from_rdb")
        else:
            name = redis_name
        self._types[cls] = value_type(cls, name, self.version)

    def _check_not_loaded(self, where: str) -> None:
        if self._definitions:
            raise DeclarationError(f"{where}: {self!r} is already loaded. Declare everything when it is imported")

    def _new_name(self, declared: Callable[..., Any], given: str | None, taken: list[str]) -> str:
        where = declared.__name__
        name = (given or f"{self.name}.{where}").lower()
        self._check_not_loaded(where)
        if not _is_dotted_name(name):
            raise DeclarationError(f"{where}: {name!r} must have the form prefix.name, with a-z, 0-9, _ and -")
        if name in taken:
            raise DeclarationError(f"{where}: {self!r} already has {name!r}")
        return name


def _modules(imports: Sequence[str]) -> tuple[str, ...]:
    if isinstance(imports, str):
        raise DeclarationError(f"imports must be a list of module names, such as [{imports!r}]")
    return tuple(imports)


def _categories(acl: Sequence[str]) -> tuple[str, ...]:
    if not _DECLARABLE_CATEGORIES.issuperset(acl):
        raise DeclarationError(f"acl must be a list out of {', '.join(sorted(_DECLARABLE_CATEGORIES))}, not {acl!r}")
    return tuple(sorted({*acl}))


def _precedes(previous: object, name: str, version: int) -> bool:
    return isinstance(previous, Extension) and previous.name == name and previous.version < version


def _decorate(declared: Any, add: Callable[[Any], None]) -> Any:
    def decorator(declared: Any) -> Any:
        if not callable(declared):
            raise DeclarationError(f"{declared!r} is not a function or class. To set a name, write name={declared!r}")
        add(declared)
        return declared

    return decorator if declared is None else decorator(declared)


def definitions_of(extension: Extension) -> tuple[Definition, ...]:
    """Return all its versions, the oldest first. They accept no further declarations. Raises DeclarationError."""
    if not extension._definitions:
        earlier = () if extension._previous is None else definitions_of(extension._previous)
        extension._definitions = (*earlier, _definition(extension, earlier[-1] if earlier else None))
    return extension._definitions


def _definition(extension: Extension, previous: Definition | None) -> Definition:
    commands, types = extension._commands, extension._types
    procedures, view = extension._procedures, extension._view
    if previous is not None:
        procedures, view = {**previous.procedures, **procedures}, view or previous.view
        for name in sorted(commands.keys() & previous.commands.keys()):
            _check_replacement(previous.commands[name], commands[name])
        commands = {**previous.commands, **commands}
        types = _inherited_types(extension, previous) | types
    if both := commands.keys() & {name for name, each in procedures.items() if not each.hides_command}:
        raise DeclarationError(f"{extension!r} has {min(both)!r} both as a procedure and as a read or write")
    if not commands and not procedures:
        raise DeclarationError(f"{extension!r} has no commands: decorate a function with its .write or .read")
    migrations = with_migrations(previous.migrations if previous else {}, extension._migrations, types)
    types = {cls: converting(cls, kind, migrations, {}) for cls, kind in types.items()}
    specs = tuple(command.spec(extension.name, types, extension._cost_bound) for command in commands.values())
    version = extension.version, _checksum(extension, commands)
    module = extension._module or (extension.name, extension.version)
    settings = {**previous.settings, **extension._settings} if previous else extension._settings
    return Definition(extension.name, version, commands, types, specs, procedures, view, module, settings, migrations)


def _inherited_types(extension: Extension, previous: Definition) -> dict[type, ValueType]:
    """A replaced class keeps its last version, so that it cannot read newer values and drop their fields."""
    replacements = {each.name: cls for cls, each in extension._types.items()}
    types = dict(previous.types)
    for cls, each in previous.types.items():
        if (new := replacements.get(each.name)) is not None:
            types[cls] = each._replace(subclass=new if issubclass(new, cls) else None)
        elif each.version == previous.version[0]:
            types[cls] = each._replace(version=extension.version)
    return types


def can_replace(new: DeclaredCommand, arity: int, routing: tuple[int, ...]) -> bool:
    """A member routes and checks each call by its newest version, whichever version executes it."""
    return new.routing == routing and (new.arity == arity or 0 < -new.arity <= abs(arity))


def _check_replacement(old: DeclaredCommand, new: DeclaredCommand) -> None:
    if not can_replace(new, old.arity, old.routing):
        raise DeclarationError(
            f"{new.name} must keep its kind (read or write) and its keys, and new parameters need defaults."
            " Otherwise, give the command a new name"
        )


def _checksum(extension: Extension, commands: Mapping[str, DeclaredCommand]) -> int:
    """Logs contain the result, so this must never change. ACL categories decide what scripts may call."""
    shapes = sorted((each.name, each.arity, *each.routing, *each.categories) for each in commands.values())
    own_types = sorted(each.name for each in extension._types.values())
    settings = sorted(extension._settings.items())
    return zlib.crc32(msgspec.msgpack.encode((shapes, sorted(extension._commands), own_types, *settings)))
