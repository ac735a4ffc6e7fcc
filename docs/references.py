"""The references that are generated from the source. `REFERENCES` yields each page's Markdown blocks."""

from __future__ import annotations

import inspect
import itertools
import re
import textwrap
import typing
from collections.abc import Iterator
from typing import Any

from typer.main import get_command

import raftkv
import raftkv.testing
from raftkv.cli.commands import app
from raftkv.commands.documentation import usage
from raftkv.frontend.command_table import LOCAL_COMMANDS
from raftkv.group.system import commands as system_commands
from raftkv.redis.registry import SPECS
from raftkv.settings import SETTINGS, Setting, Settings
from tests.support.surface import WHOLE_MODULES


def escaped(text: str) -> str:
    """Plain text as Markdown. Backticks keep their meaning."""
    return re.sub(r"([*<|])", r"\\\1", text)


def fenced(text: str, language: str = "text") -> str:
    return f"```{language}\n{text}\n```"


def settings() -> Iterator[str]:
    sections = typing.get_type_hints(Settings)
    for section, members in itertools.groupby(SETTINGS, lambda setting: setting.section):
        yield f"## [{section}]"
        yield escaped(sections[section].__doc__)
        for setting in members:
            yield f"### {setting.name}"
            yield escaped(setting.doc)
            yield "\n".join(setting_facts(setting))


def setting_facts(setting: Setting) -> Iterator[str]:
    default = setting.text(setting.default)
    unit = f" ({setting.unit})" if setting.unit else ""
    flags = " or ".join(f"`--{name}`" for name in (setting.dashed, setting.alias) if name)
    changes = {
        "cluster": f"`CONFIG SET {setting.dashed}` changes it on all members, persistently, and overrides the file.",
        "member": f"`CONFIG SET {setting.dashed}` changes it on one member until it restarts. SIGHUP reloads it.",
        "": "Changing it requires a restart.",
    }
    yield f"- Default: `{default}`{unit}." if default else "- Default: empty."
    if not setting.expects.endswith("text"):
        yield f"  Accepts {setting.expects}."
    yield f"- Flag: {flags}. Variable: `{setting.variable}`."
    yield f"- {changes[setting.set_for]}"


def cli() -> Iterator[str]:
    return cli_command(get_command(app), "raftkv", None)


def cli_command(command: Any, name: str, parent: Any) -> Iterator[str]:
    context = command.context_class(command, info_name=name, parent=parent)
    yield f"## {context.command_path}"
    yield fenced(" ".join([context.command_path, *command.collect_usage_pieces(context)]))
    for paragraph in inspect.cleandoc(command.help).split("\n\n"):
        is_example = paragraph.startswith("\b")
        yield fenced(paragraph.lstrip("\b\n")) if is_example else escaped(paragraph)
    records = filter(None, (parameter.get_help_record(context) for parameter in command.params))
    yield "\n".join(f"- `{option}`: {escaped(meaning)}" for option, meaning in records)
    if hasattr(command, "commands"):
        for child in command.list_commands(context):
            yield from cli_command(command.commands[child], child, context)


def commands() -> Iterator[str]:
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


def python() -> Iterator[str]:
    yield "## raftkv"
    for name in raftkv.__all__:  # automodule would miss them, because they are imported lazily
        if inspect.isclass(getattr(raftkv, name)):
            yield autodoc(f"autoclass:: raftkv.{name}", ":members:")
        elif callable(getattr(raftkv, name)):
            yield autodoc(f"autofunction:: raftkv.{name}")
        else:
            yield autodoc(f"py:data:: raftkv.{name}")
    yield "## raftkv.config"
    yield autodoc("autofunction:: raftkv.config.load")
    yield "## raftkv.testing"
    for name in raftkv.testing.__all__:
        yield autodoc(f"autoclass:: raftkv.testing.{name}", ":members:")
    already_shown = [name for name in raftkv.__all__ if name[0].isupper()]
    excluded = ", ".join([*already_shown, "main"])
    for module in WHOLE_MODULES:
        is_old_name = module.startswith("raftkv.machines.")
        if not is_old_name:
            yield f"## {module}"
            yield autodoc(f"automodule:: {module}", ":members:", f":exclude-members: {excluded}")


def autodoc(directive: str, *options: str) -> str:
    return fenced("\n   ".join([f".. {directive}", *options]), "{eval-rst}")


def as_rst(docstring: str) -> Iterator[str]:
    """Docstrings are plain text with indented examples, but autodoc expects reStructuredText."""
    for block in re.split(r"\n\n(?=\S)", docstring):
        paragraph, _, example = block.partition("\n\n")
        yield paragraph_as_rst(paragraph)
        if example.strip():
            yield example if paragraph.endswith("::") else f"::\n\n{example}"


def paragraph_as_rst(paragraph: str) -> str:
    """Turn `name: meaning` lines into a list, and keep other layouts as they are."""
    field = re.compile(r"^([a-z_]+(?:, [a-z_]+)*): ", re.MULTILINE)
    if field.match(paragraph):
        continued = re.sub(r"\n +", " ", paragraph)
        items = field.sub(r"- ``\1``: ", continued)
        return re.sub(r"\n(?!- |$)", " ", items)
    is_rst = re.match(r"[-*] |\d\. |===", paragraph)
    is_aligned = "\n " in paragraph or "   " in paragraph
    if is_aligned and not is_rst:
        return "::\n\n" + textwrap.indent(paragraph, "    ")
    return paragraph


REFERENCES = {"settings": settings, "cli": cli, "commands": commands, "python": python}
