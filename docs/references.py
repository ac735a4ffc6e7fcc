"""Writes the reference pages that are generated from the source. `make fix` runs it."""

import inspect
import itertools
import typing
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from typer.main import get_command

from docs import python_api
from docs.markdown import escaped, fenced
from raftkv.cli.commands import app
from raftkv.commands.documentation import usage
from raftkv.frontend.local_commands import LOCAL_COMMANDS
from raftkv.redis.registry import SPECS
from raftkv.replica.system import commands as system_commands
from raftkv.settings import SETTINGS, Setting, Settings

DIRECTORY = Path(__file__).parent / "reference"
NOTICE = "<!-- `make fix` generates this page. Edit its source instead: see docs/references.py. -->"
COMMON_USES_MIN = 3
"""An option that this many commands share is described once."""

Option = tuple[str, str]
"""Its syntax, such as "--at HOST:PORT", and its meaning."""


def settings() -> Iterator[str]:
    yield "# Settings"
    yield (
        "Flags of `raftkv serve` override environment variables, which override the TOML file given with `--config`.\n"
        "`raftkv settings` prints this reference as [an annotated settings file](../../conf/raftkv.toml)."
    )
    yield (
        "The setting `client.clients_max` has the flag `--client-clients-max`, the variable\n"
        "`RAFTKV_CLIENT_CLIENTS_MAX`, and the name `client-clients-max` in `CONFIG`. All others follow this pattern."
    )
    yield "Changing a setting requires a restart, unless it has one of these marks:"
    yield (
        "- **Per member:** `CONFIG SET` changes it on one member until that restarts. SIGHUP reloads it.\n"
        "- **Cluster-wide:** `CONFIG SET` changes it on all members, persistently. So does editing it."
    )
    sections = typing.get_type_hints(Settings)
    for section, members in itertools.groupby(SETTINGS, lambda setting: setting.section):
        yield f"## [{section}]"
        yield escaped(inspect.cleandoc(sections[section].__doc__))
        for setting in members:
            yield f"### {setting.name}"
            yield escaped(setting.doc)
            yield " ".join(setting_facts(setting))


def setting_facts(setting: Setting) -> Iterator[str]:
    default = setting.text(setting.default)
    unit = f" ({setting.unit})" if setting.unit else ""
    yield f"Default: `{default}`{unit}." if default else "Default: empty."
    if not setting.expects.endswith("text"):
        yield f"Accepts {setting.expects}."
    if setting.alias:
        yield f"Short flag: `--{setting.alias}`."
    if setting.set_for:
        yield {"cluster": "**Cluster-wide.**", "member": "**Per member.**"}[setting.set_for]


def cli() -> Iterator[str]:
    yield "# Command line"
    yield "Each command's `--help` prints its part. The flags of `raftkv serve` are under [Settings](settings.md)."
    contexts = list(cli_contexts(get_command(app), "raftkv", None))
    uses = Counter(option for context in contexts for option in cli_options(context))
    common = [option for option, count in uses.most_common() if count >= COMMON_USES_MIN and option[0].startswith("--")]
    yield "## Common options"
    yield "\n".join(map(option_line, common))
    for context in contexts:
        yield from cli_command(context, common)


def cli_contexts(command: Any, name: str, parent: Any) -> Iterator[Any]:
    """Yield the context of a command, and those of all its subcommands."""
    context = command.context_class(command, info_name=name, parent=parent)
    yield context
    if hasattr(command, "commands"):
        for child in command.list_commands(context):
            yield from cli_contexts(command.commands[child], child, context)


def cli_options(context: Any) -> list[Option]:
    return [option for parameter in context.command.params if (option := parameter.get_help_record(context))]


def option_line(option: Option) -> str:
    syntax, meaning = option
    return f"- `{syntax}`: {escaped(meaning)}"


def cli_command(context: Any, common: list[Option]) -> Iterator[str]:
    yield f"## {context.command_path}"
    yield fenced(" ".join([context.command_path, *context.command.collect_usage_pieces(context)]))
    for paragraph in inspect.cleandoc(context.command.help).split("\n\n"):
        is_example = paragraph.startswith("\b")
        yield fenced(paragraph.lstrip("\b\n")) if is_example else escaped(paragraph)
    options = cli_options(context)
    lines = [option_line(option) for option in options if option not in common]
    if flags := [f"`{option[0].split()[0]}`" for option in common if option in options]:
        lines.append(f"- [Common options](#common-options): {', '.join(flags)}")
    yield "\n".join(lines)


def commands() -> Iterator[str]:
    yield "# RAFT commands"
    yield "Any Redis client can send `DIRTYGET` and the `RAFT.*` commands. `COMMAND DOCS` returns this reference."
    specs = {spec.name: spec for spec in (*SPECS, *LOCAL_COMMANDS.values(), *system_commands.SPECS)}
    for name in sorted(specs):
        if not name.startswith(("raft.", "dirtyget")):
            continue
        for spec in specs[name].subcommands or [specs[name]]:
            if spec.name.endswith("|help"):
                continue
            yield f"## {spec.name.upper().replace('|', ' ')}"
            yield fenced(usage(spec))
            yield escaped(f"{spec.summary}.")
            yield escaped(f"Time complexity: {spec.complexity}.")


def pages() -> dict[Path, str]:
    blocks = {"settings": settings(), "cli": cli(), "raft-commands": commands(), "python-api": python_api.index()}
    blocks |= {f"python-api/{page}": python_api.subject(page) for page in python_api.SUBJECTS}
    return {
        DIRECTORY / f"{name}.md": "\n\n".join([NOTICE, *filter(None, each)]) + "\n" for name, each in blocks.items()
    }


if __name__ == "__main__":
    for path, text in pages().items():
        path.write_text(text, "utf-8")
