"""``raftkv help``: the commands that clients can send. They come from the command tables, like the hints of redis-cli.

The output is a table on a terminal, and otherwise one command on each line, with tabs. With the name of a command, it
is the command's usage and the rest of its docstring.
"""

import inspect
import sys
from collections.abc import Iterable, Sequence
from typing import Any

import typer
from rich.console import Console
from rich.table import Table
from rich.text import Text

from raftkv.commands.command import Command, Kind
from raftkv.commands.documentation import usage
from raftkv.errors import InvalidRequest
from raftkv.extensions import DEFAULTS
from raftkv.frontend.local_commands import LOCAL_COMMANDS
from raftkv.redis.extensions.extension import definitions_of
from raftkv.replica.system.commands import SYSTEM_COMMANDS
from raftkv.server.machine_loading import load_class, load_extension

KINDS = {Kind.WRITE: "write", Kind.READ: "read", Kind.DIRTY: "dirty read", Kind.LOCAL: ""}


def show_commands(args: list[str], machine: str, extensions: Sequence[str] = ()) -> None:
    """Print the usage of a command such as GET or CLIENT LIST. For CLIENT, or without arguments, print a list. Raises
    InvalidRequest for an unknown command."""
    specs = _extension_specs(extensions) if extensions else _specs(machine)
    console = Console(highlight=False, soft_wrap=not sys.stdout.isatty())
    name = " ".join(args).lower()
    if name in specs:
        _show(console, specs[name])
        return
    found = [spec for each, spec in specs.items() if not name or each.startswith(f"{name} ")]
    if not found:
        raise InvalidRequest(f"there is no command {name!r}. `raftkv help` lists all commands")
    _list(console, found)


def example_write(machine: str) -> list[str]:
    """Return the first write that a machine declares, with made-up arguments. Empty if it has none."""
    spec = next((each for each in _table_of(machine).values() if each.kind is Kind.WRITE), None)
    if spec is None:
        return []
    words = [spec.name.upper()]
    for argument in spec.arguments:
        if "optional" not in argument.get("flags", ()):
            words += argument.get("token", "").split()
            made_up = argument["name"] if argument["type"] in ("key", "string") else "1"
            words.append(argument["examples"][0].decode() if "examples" in argument else made_up)
    return words + ["1"] * (abs(spec.arity) - len(words))  # a low-level machine need not document its arguments


def _table_of(machine: str) -> Any:
    kind: Any = load_class(machine)
    return getattr(kind, "commands", None) or kind().commands


def _extension_specs(names: Sequence[str]) -> dict[str, Command]:
    return {spec.name: spec for name in names for spec in definitions_of(load_extension(name))[-1].all_specs}


def _specs(machine: str) -> dict[str, Command]:
    """Return all commands by name. Subcommands have names such as "client list", and stand in the place of CLIENT."""
    tables = [_table_of(machine)]
    if machine == "redis":  # the commands of one's own machine would be lost among the others
        tables += [LOCAL_COMMANDS, SYSTEM_COMMANDS, _extension_specs(DEFAULTS)]
    specs = [spec for table in tables for whole in table.values() for spec in whole.subcommands or (whole,)]
    return {spec.name.replace("|", " "): spec for spec in sorted(specs, key=lambda spec: spec.name.split("|"))}


def _list(console: Console, specs: Iterable[Command]) -> None:
    if not console.is_terminal:
        for spec in specs:
            typer.echo(f"{usage(spec)}\t{KINDS[spec.kind]}\t{spec.summary}")  # rich would replace the tabs by spaces
        return
    table = Table("command", "", "what it does", box=None, header_style="bold", pad_edge=False)
    for spec in specs:
        table.add_row(Text(usage(spec), "cyan"), Text(KINDS[spec.kind], "dim"), Text(spec.summary))
    console.print(table)


def _show(console: Console, spec: Command) -> None:
    console.print(Text(usage(spec), "bold cyan"))
    console.print(f"  {spec.summary}", markup=False)
    text = inspect.cleandoc(spec.handler.__doc__ or "")
    details = text.partition("\n")[2].strip()
    if details and spec.summary and text.startswith(spec.summary):
        console.print("\n" + "\n".join(f"  {line}" for line in details.splitlines()), markup=False)
    facts = [
        KINDS[spec.kind],
        f"since {spec.since}",
        f"version {spec.version} of the machine" if spec.version > 1 else "",
    ]
    console.print(Text("  " + ", ".join(filter(None, facts)), "dim"))
