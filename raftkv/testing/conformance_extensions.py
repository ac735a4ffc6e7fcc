"""What the conformance suite needs for an extension: a machine that has it, and a log that reaches its code.

With random arguments, a command would mostly find no key, or one of the wrong type. So the log keeps one key of each
built-in type filled, and tries each call on all of them. Fields, members and arguments come from the same few words.
"""

import pickle
import pkgutil
import sys
from collections.abc import Iterator, Mapping
from random import Random
from typing import Any, Final

import msgspec

from raftkv.commands.command import Command
from raftkv.machine.interface import StateMachine
from raftkv.redis.extensions.extension import Extension
from raftkv.redis.machine import with_extensions
from raftkv.testing.conformance_log import Argv, LoggedCommands, extension_specs, spec_of
from raftkv.testing.conformance_run import ContractBroken, EntryOutcome

_FILLING: Final = (
    b"SET string 100",
    b"HSET hash a 100 b 20 c 3 1 0 2 50",
    b"RPUSH list 1 2 3 10 2",
    b"SADD set a b c 1 2",
    b"ZADD zset 1 a 2 b 2 c 10 1 100 2",
    b"XADD stream * a 1 b 2",
)
_KEYS: Final = (*(line.split()[1] for line in _FILLING), b"free:1", b"free:2")
_VALUES: Final = {
    "key": _KEYS,
    "string": (b"a", b"b", b"c", b"1", b"2"),
    "integer": (b"0", b"1", b"1", b"2", b"3", b"10", b"1000"),
    "double": (b"0.01", b"0.5", b"1", b"20"),
}
_REFILL_ENTRIES: Final = 20


class ExtensionFactory:
    """Makes Redis machines with one extension. Its `repr` is ``module:variable``, and it is pickled by this name."""

    def __init__(self, extension: Extension | str) -> None:
        self._extension: Extension = pkgutil.resolve_name(extension) if isinstance(extension, str) else extension
        self._name = next(_names_of(self._extension), None)

    def __call__(self) -> StateMachine:
        return with_extensions([self._extension])

    def __repr__(self) -> str:
        return self._name or repr(self._extension)

    def __reduce__(self) -> tuple[type, tuple[str]]:
        if self._name is None:
            raise pickle.PicklingError("no module has this extension")
        return ExtensionFactory, (self._name,)


def _names_of(extension: Extension) -> Iterator[str]:
    for module_name, module in list(sys.modules.items()):
        for variable, value in list(getattr(module, "__dict__", {}).items()):
            if value is extension and module_name != "__main__":
                yield f"{module_name}:{variable}"


def with_plausible_calls(log: list[LoggedCommands], machine: StateMachine, seed: int) -> list[LoggedCommands]:
    """Return the log with data, and with calls that fit it."""
    random, specs = Random(seed), extension_specs(machine)
    extended = []
    calls = 0
    for entry in log:
        added: list[Argv] = []
        if entry.members is None:
            if calls % _REFILL_ENTRIES == 0:
                added += [[b"DEL", *_KEYS], *map(bytes.split, _FILLING)]
            if random.random() < 0.2:
                added.append([b"PEXPIRE", random.choice(_KEYS), b"5000"])
            added += _on_each_key(random, specs[calls % len(specs)])
            calls += 1
        extended.append(msgspec.structs.replace(entry, commands=entry.commands + added, version=machine.version))
    return extended


def _on_each_key(random: Random, spec: Command) -> Iterator[Argv]:
    for key in _KEYS:
        argv = [spec.name.encode()]
        for argument in spec.arguments:
            argv += _plausible(random, argument)
        argv[spec.keys[0]] = key
        yield argv


def _plausible(random: Random, argument: Mapping[str, Any]) -> Argv:
    flags = argument.get("flags", ())
    token = [argument["token"].encode()] if "token" in argument else []
    if token and "optional" in flags and random.random() < 0.5:
        return []
    if argument["type"] == "pure-token":
        return token
    count = random.randint(1, 4) if "multiple" in flags else 1
    return token + random.choices(argument.get("examples") or _VALUES[argument["type"]], k=count)


def require_successes(machine: StateMachine, log: list[LoggedCommands], outcomes: list[EntryOutcome]) -> None:
    """Raise ContractBroken if a command of the extension got only errors, because its code was then not checked."""
    untested = {spec.name for spec in extension_specs(machine)}
    for entry, outcome in zip(log, outcomes, strict=True):
        for position, argv in enumerate(entry.commands):
            spec = spec_of(machine, argv)
            if spec is not None and position not in outcome.errors:
                untested.discard(spec.name)
    if untested:
        names = ", ".join(sorted(untested))
        what = f"no random call of {names} succeeded. Supply valid calls and their data with commands= or --commands"
        raise ContractBroken("every command is reached", 0, what)
