"""Makes the state machine that the setting `machine.class` names, with the extensions of `redis.extensions`."""

import importlib
import os
import re
import sys
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any

import msgspec

from raftkv.errors import ConfigError
from raftkv.frontend.local_commands import is_free
from raftkv.machine.construction import signature_of
from raftkv.machine.declared.annotations import annotations_of
from raftkv.machine.declared.machine import declared_machine
from raftkv.machine.declared.signatures import DeclarationError
from raftkv.machine.determinism.imports import compile_like_bytecode_files, resolve_lazy_imports
from raftkv.machine.interface import StateMachine, as_state_machine
from raftkv.machine.schemas.declarations import stored_name
from raftkv.machine.strict import watch
from raftkv.machine.user_code import user_code_of
from raftkv.redis.extensions.defaults import default_extensions
from raftkv.redis.extensions.extension import Extension
from raftkv.redis.extensions.loading import command_names
from raftkv.redis.machine import RedisMachine
from raftkv.settings import Settings

SHIPPED = {
    "redis": "raftkv.redis.machine:RedisMachine",
    "register": "raftkv.machine.register:RegisterMachine",
}
NAME = re.compile(r"[a-z0-9][a-z0-9._-]{0,63}").fullmatch


def make_machine(
    settings: Settings, recorded: Mapping[str, object] | None = None, extensions: Sequence[Extension | str] = ()
) -> StateMachine:
    """Make the state machine that `machine.class` names, with its options. `recorded`: the options that a
    backup has. Raises ConfigError."""
    name = settings.machine.class_
    options: dict[str, object] = dict(settings.machine.options)
    if name == "redis":
        options = {"databases": settings.redis.databases}
    kind = load_class(name)
    parameters = {stored_name(kind, each): each for each in signature_of(kind).parameters}
    options |= {parameters[option]: value for option, value in (recorded or {}).items() if option in parameters}
    return ready(_instance(name, kind, options), settings, extensions)


def ready(machine: StateMachine, settings: Settings, extensions: Sequence[Extension | str] = ()) -> StateMachine:
    """Return a state machine that is ready to be served: its names are checked, and with `machine.strict` its calls are
    checked as well. `extensions` are loaded in addition to those of the settings. Raises ConfigError."""
    wanted = [*settings.redis.extensions.replace(",", " ").split(), *extensions]
    if wanted or isinstance(machine, RedisMachine):
        _extend(machine, wanted, with_defaults=settings.redis.default_extensions)
    _check_names(settings.machine.class_, machine)
    machine = as_state_machine(machine)
    if (code := user_code_of(machine)) is not None:
        resolve_lazy_imports(code.modules)
    return watch(machine, has_outcomes=declared_machine(machine) is not None) if settings.machine.strict else machine


def _extend(machine: StateMachine, wanted: Sequence[Extension | str], *, with_defaults: bool) -> None:
    wrong = partial(_wrong_extension, ",".join(map(str, wanted)))
    if not isinstance(machine, RedisMachine):
        raise wrong("extensions add to the Redis commands, so they need machine.class = redis")
    defaults = _defaults_for(machine) if with_defaults else ()
    try:
        machine._load_extensions(list(dict.fromkeys([*defaults, *map(load_extension, wanted)])))
    except DeclarationError as error:
        raise wrong(str(error)) from error


def _defaults_for(machine: RedisMachine) -> Sequence[Extension]:
    """A subclass that has one of their commands keeps it, and gets none of them."""
    own_commands = machine.commands.keys() - machine.keyspace.registry.loaded.keys()
    return () if own_commands & command_names(default_extensions()) else default_extensions()


def load_extension(name: Extension | str) -> Extension:
    """Return the extension for ``package.module:name``. Raises ConfigError."""
    wrong = partial(_wrong_extension, name)
    found = _imported(name, wrong) if isinstance(name, str) else name
    if not isinstance(found, Extension):
        raise wrong(f"is {_article(type(found).__name__)}, not a raftkv.Extension")
    return found


def _imported(name: str, wrong: Callable[[str], ConfigError]) -> object:
    module_name, _, attribute = name.partition(":")
    if not module_name.startswith("raftkv."):
        compile_like_bytecode_files()
        if os.getcwd() not in sys.path:
            # As `python -m` does: a state machine in the current directory can be served without being installed.
            sys.path.insert(0, os.getcwd())
    try:
        module = importlib.import_module(module_name)
    except ModuleNotFoundError as error:
        raise wrong(f"{error}; is it installed, or in the present directory?") from error
    except Exception as error:
        raise wrong(f"importing {module_name!r} raised {type(error).__name__}: {error}") from error
    found = getattr(module, attribute, None)
    if found is None:
        raise wrong(f"the module {module_name!r} has no {attribute!r}")
    return found


def load_class(name: str) -> type[StateMachine]:
    """Return the class for ``package.module:Class``, "redis" or "register". Raises ConfigError."""
    found = _imported(SHIPPED.get(name, name), partial(_wrong, name))
    if isinstance(found, Extension):
        raise _wrong(name, "is an extension: load it with --extension")
    if not isinstance(found, type):
        raise _wrong(name, f"is {_article(type(found).__name__)}, not a class")
    if not issubclass(found, StateMachine):
        raise _wrong(name, "is neither a raftkv.Machine nor a raftkv.StateMachine")
    return found


def _instance(name: str, kind: type[StateMachine], options: dict[str, object]) -> StateMachine:
    if missing := sorted(kind.__abstractmethods__):
        raise _wrong(name, f"lacks {', '.join(missing)} (see raftkv.StateMachine)")
    if options and kind.__init__ is object.__init__:  # `Machine.__new__` takes any options, and ignores them
        raise ConfigError("settings", "machine.options", options, f"{name} has no options")
    try:
        signature_of(kind).bind(**options)
    except TypeError as error:
        raise ConfigError("settings", "machine.options", options, f"{name}: {error}") from error
    typed = _typed(name, kind, options) if options else {}
    try:
        return kind(**typed)
    except Exception as error:
        raise _wrong(name, f"making it raised {type(error).__name__}: {error}") from error


def _typed(name: str, kind: type[StateMachine], options: dict[str, object]) -> dict[str, object]:
    """Convert the options to the types in the annotations of `__init__`. Options from flags and variables are text."""
    parameters = signature_of(kind).parameters
    rest = next((each.name for each in parameters.values() if each.kind is each.VAR_KEYWORD), "")
    taken_by = {option: option if option in parameters else rest for option in options}
    try:
        annotations = annotations_of(kind.__init__, taken_by.values())
    except Exception as error:
        raise _wrong(name, f"the annotations of its __init__ cannot be read: {error}") from error
    wanted = {option: annotations.get(parameter, Any) for option, parameter in taken_by.items()}
    return {option: _converted(name, option, value, wanted[option]) for option, value in options.items()}


def _converted(name: str, option: str, value: object, wanted: Any) -> object:
    try:
        return msgspec.convert(value, wanted, strict=False)
    except msgspec.ValidationError as error:
        shown = wanted.__name__ if isinstance(wanted, type) else wanted
        reason = f"it must be {shown}, as {name} says"
        raise ConfigError("settings", f"machine.options.{option}", value, reason) from error
    except TypeError:
        # msgspec cannot convert to this type, for example a union of two classes. The state machine gets the plain
        # value.
        return value


def _check_names(name: str, machine: StateMachine) -> None:
    if not NAME(getattr(machine, "name", "")):
        shown = getattr(machine, "name", None)
        raise _wrong(name, f"its name is {shown!r}; it must be 1 to 64 of a-z, 0-9, '.', '_' and '-'")
    if not machine.commands:
        raise _wrong(name, "has no commands: mark its methods with @raftkv.write, @raftkv.read or @raftkv.dirty")
    for spelling, spec in machine.commands.items():
        if not is_free(spelling, spec) or spec.name.startswith("raft."):
            raise _wrong(name, f"its command {spec.name!r} is one of raftkv's own: call it something else")


def _wrong(name: str, reason: str) -> ConfigError:
    return ConfigError("settings", "machine.class", name, reason)


def _wrong_extension(name: object, reason: str) -> ConfigError:
    return ConfigError("settings", "redis.extensions", name, reason)


def _article(word: str) -> str:
    return f"an {word}" if word[:1].lower() in "aeiou" else f"a {word}"
