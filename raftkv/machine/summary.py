"""Describe the commands of a log entry for an operator: their names, first keys and sizes. Values are left out, because
the text goes into logs and reports."""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Final

from raftkv.commands.command import Command
from raftkv.commands.replies import printable
from raftkv.machine.interface import StateMachine
from raftkv.machine.transactions import commands_inside
from raftkv.wording import counted

KEY_CHARACTERS_MAX: Final = 40
COMMANDS_MAX: Final = 20
"""At most this many commands are described one by one. The rest is only counted."""


def summary(commands: Sequence[list[bytes]], machine: StateMachine | None) -> list[str]:
    """Return one text for each command. `machine` is needed to know which arguments are keys; without it no keys are
    shown."""
    if machine is not None:
        commands = [inner for argv in commands for inner in commands_inside(machine, argv)]
    specs = {} if machine is None else machine.commands
    texts = [_text(argv, specs) for argv in commands[:COMMANDS_MAX]]
    rest = Counter(_name(argv) for argv in commands[COMMANDS_MAX:])
    if rest:
        names = ", ".join(f"{name} {counted(count, 'time')}" for name, count in rest.most_common(COMMANDS_MAX))
        texts.append(f"and {rest.total()} more: {names}")
    return texts


def _text(argv: list[bytes], specs: Mapping[bytes, Command]) -> str:
    size = f"({counted(len(argv), 'word')}, {counted(sum(map(len, argv)), 'byte')})"
    spec = specs.get(argv[0].lower()) if argv else None
    if spec is None or not 0 < spec.keys[0] < len(argv):
        return f"{_name(argv)} {size}"
    key = printable(argv[spec.keys[0]])
    if len(key) > KEY_CHARACTERS_MAX:
        key = f"{key[:KEY_CHARACTERS_MAX]}..."
    return f"{_name(argv)} {key} {size}"


def _name(argv: list[bytes]) -> str:
    return printable(argv[0][:KEY_CHARACTERS_MAX]).upper() if argv else "(no command)"
