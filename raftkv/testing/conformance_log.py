"""Makes random logs for the conformance suite from a machine's own command table.

The type of each argument comes from the command's spec (`arguments`, in the form of COMMAND DOCS). A spec without
`arguments` gets as many values as its arity asks for. Values come from small sets, so that commands often use the
same keys, and include difficult ones: text that is almost a number, empty arguments, binary data. One command in eight
is malformed on purpose: an unknown name, no name, too few or too many arguments. Time advances a little, not at all, or
sometimes by minutes.
"""

from collections.abc import Callable, Mapping
from itertools import pairwise
from random import Random
from typing import Any, Final

import msgspec

from raftkv.commands.command import Command, Kind
from raftkv.commands.specs import Spec
from raftkv.machine.declared.signatures import DeclarationError
from raftkv.machine.interface import StateMachine
from raftkv.machine.lineage import Lineage

START_MS: Final = 1_700_000_000_000
ENTRY_COMMANDS_MAX: Final = 6

Argv = list[bytes]
CommandGenerator = Callable[[Random], Argv]
"""Makes one command from a generator of random numbers."""

_KEYS: Final = (b"a", b"b", b"c", b"key:1", b"", b"\x00\xff")
_TEXTS: Final = (b"Hello", b"x", b"1", b"-7", b"3.5", b"", b"\r\n", b"\xff\x00", b"word" * 20)
_INTEGERS: Final = (
    *(b"0", b"1", b"-1", b"2", b"10", b"100", b"5000", b"007", b"x", b"", b"1.0"),
    *(b"9223372036854775807", b"-9223372036854775808", b"9223372036854775808"),
)
_DOUBLES: Final = (b"0.5", b"-1.25", b"3", b"1e3", b"inf", b"nan", b"x", b"")
_PATTERNS: Final = (b"*", b"?", b"key:*", b"[ab]", b"\\", b"")
_STEPS_MS: Final = (0, 0, 1, 1, 7, 250, 6000, 200_000)


class LoggedCommands(msgspec.Struct, frozen=True, array_like=True):
    """One entry of the log. The first entry has index 1. `members`: the entry is a change of the members, and has no
    commands. `version`: see `Context.version`. `version_before`: that of the previous entry, if it may differ.
    `changes`: for a `Machine`, the encoded changes of its outcome, once one instance has executed the entry."""

    time_ms: int
    seed: int
    commands: list[Argv]
    databases: dict[int, int]
    members: list[int] | None = None
    version: int = 1
    version_before: int = 0
    changes: list[bytes] | None = None


def make_log(
    machine: StateMachine, seed: int, entries: int, generator: CommandGenerator | None = None
) -> list[LoggedCommands]:
    """Make a log of `entries` entries. Half of the commands come from `generator`, if there is one."""
    random = Random(seed)
    specs = list(_specs(machine, Kind.WRITE, Kind.READ, Kind.DIRTY).values())
    if not specs:
        raise DeclarationError(f"{type(machine).__name__} has no commands: mark its methods with @raftkv.write")
    time_ms = START_MS
    log: list[LoggedCommands] = []
    for _ in range(entries):
        time_ms += random.choice(_STEPS_MS)
        if random.random() < 0.05:
            log.append(LoggedCommands(time_ms, random.getrandbits(63), [], {}, sorted(random.sample(range(1, 6), 3))))
            continue
        commands = [_command(random, specs, time_ms, generator) for _ in range(random.randint(0, ENTRY_COMMANDS_MAX))]
        databases = {position: 1 for position in range(len(commands)) if random.random() < 0.1}
        log.append(LoggedCommands(time_ms, random.getrandbits(63), commands, databases))
    return log if Lineage(machine).has_base else _upgrading(log, machine.version)


def _upgrading(log: list[LoggedCommands], newest: int) -> list[LoggedCommands]:
    """Raise the version from 1 to `newest` during the first half of the log, to reach the code of each version."""
    versions = (min(newest, 1 + 2 * position * (newest - 1) // len(log)) for position in range(len(log)))
    steps = zip(log, pairwise([1, *versions]), strict=True)
    return [msgspec.structs.replace(entry, version_before=old, version=new) for entry, (old, new) in steps]


def make_reads(machine: StateMachine, random: Random, time_ms: int) -> list[Argv]:
    """Make read commands, some of them malformed. Empty when the machine has no reads."""
    specs = list(_specs(machine, Kind.READ, Kind.DIRTY).values())
    return (
        [_sometimes_malformed(random, _line(random, random.choice(specs), time_ms)) for _ in range(8)] if specs else []
    )


def spec_of(machine: StateMachine, argv: Argv) -> Command | None:
    """Return the spec of a command in the machine's table, whatever the case of its name. None: there is no such
    command."""
    return (machine.commands.get(argv[0]) or machine.commands.get(argv[0].lower())) if argv else None


def extension_specs(machine: StateMachine) -> list[Command]:
    """Return the commands of the machine's extensions. If it has any, only these are checked."""
    specs = {spec.name: spec for spec in machine.commands.values()}
    return [spec for spec in specs.values() if isinstance(spec, Spec) and "module" in spec.flags]


def _specs(machine: StateMachine, *kinds: Kind) -> dict[str, Command]:
    checked = extension_specs(machine) or machine.commands.values()
    specs = (spec for spec in checked if not (isinstance(spec, Spec) and spec.measures_member))
    return {spec.name: spec for spec in specs if spec.kind in kinds}


def _command(random: Random, specs: list[Command], time_ms: int, generator: CommandGenerator | None) -> Argv:
    if generator is not None and random.random() < 0.5:
        return generator(random)
    # Many tables have as many reads as writes. Reads show little here, so a read is drawn again once.
    spec = random.choice(specs)
    return _sometimes_malformed(
        random, _line(random, spec if spec.kind is Kind.WRITE else random.choice(specs), time_ms)
    )


def _sometimes_malformed(random: Random, argv: Argv) -> Argv:
    if random.random() > 1 / 8:
        return argv
    return random.choice(
        [argv[:1], argv[:-1] or argv, [*argv, b"more"], [*argv, *_TEXTS], [argv[0], *[b""] * (len(argv) - 1)]]
        + ([[], [b""], [b"\xff\x00", b"x"], [b"nosuchcommand", *argv]] if random.random() < 0.5 else [])
    )


def _line(random: Random, spec: Command, time_ms: int) -> Argv:
    argv = [spec.name.encode().upper() if random.random() < 0.5 else spec.name.encode()]
    if spec.subcommands:
        sub = random.choice(spec.subcommands)
        # The name in a subcommand's spec is "config|get" or just "get".
        return [*argv, sub.name.rpartition("|")[2].encode(), *_args(random, sub, time_ms, 2)]
    return argv + _args(random, spec, time_ms, 1)


def _args(random: Random, spec: Command, time_ms: int, named: int) -> Argv:
    if spec.arguments:
        return [arg for argument in spec.arguments for arg in _argument(random, argument, time_ms)]
    count = abs(spec.arity) - named + (random.randint(0, 3) if spec.arity < 0 else 0)
    return [random.choice(random.choice((_KEYS, _TEXTS, _INTEGERS))) for _ in range(max(0, count))]


def _argument(random: Random, argument: Mapping[str, Any], time_ms: int) -> Argv:
    flags = argument.get("flags", ())
    if "optional" in flags and random.random() < 0.7:
        return []
    repeats = random.randint(1, 3) if "multiple" in flags or "multiple_token" in flags else 1
    token = [argument["token"].encode()] if argument.get("token") else []
    if argument["type"] == "pure-token":
        return token
    return token + [arg for _ in range(repeats) for arg in _value(random, argument, time_ms)]


def _value(random: Random, argument: Mapping[str, Any], time_ms: int) -> Argv:
    if "examples" in argument:
        return [random.choice(argument["examples"])]
    inner = argument.get("arguments", ())
    match argument["type"]:
        case "block":
            return [arg for each in inner for arg in _argument(random, each, time_ms)]
        case "oneof" if inner:
            return _argument(random, random.choice(inner), time_ms)
        case "unix-time":
            unit = random.choice((1, 1000))
            return [b"%d" % ((time_ms + random.choice((-1000, 0, 500, 5000, 10**9))) // unit)]
        case kind:
            sets = {"key": _KEYS, "integer": _INTEGERS, "double": _DOUBLES, "pattern": _PATTERNS}
            return [random.choice(sets.get(kind, (*_TEXTS, *_INTEGERS)))]
