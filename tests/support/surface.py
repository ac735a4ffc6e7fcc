"""Lists everything of raftkv that programs, scripts and settings files of its users can name.

    python -m tests.support.surface CHECKOUT > tests/data/COMMIT/surface.txt

makes the list for a checkout. `tests/test_released_surfaces.py` compares the list of the last release with this
version.

Its Python names are those of `PUBLIC_MODULES` and `PUBLIC_MEMBERS`, from which `docs/python_api.py` writes their pages.
"""

import ast
import enum
import importlib
import inspect
import sys
import tempfile
import tomllib
import urllib.error
import urllib.request
from collections.abc import Iterator
from functools import cache, partial
from pathlib import Path
from typing import Any

from tests.support.ports import free_ports

PUBLIC_MODULES = {
    "raftkv": "the client library, embedding, extensions, and state machines",
    "raftkv.errors": "all exceptions",
    "raftkv.config": "reading settings",
    "raftkv.commands.command": "the commands of a `StateMachine`",
    "raftkv.commands.replies": "their replies",
    "raftkv.machine.interface": "the contract of a `StateMachine`",
    "raftkv.machine.waiting": "its blocking commands",
    "raftkv.machine.changes": "its invalidations and keyspace notifications",
    "raftkv.machine.eviction": "its eviction",
    "raftkv.machine.register": "the smallest example of one",
    "raftkv.redis.machine": "wrapping or subclassing the Redis machine",
    "raftkv.testing": "tests of your own code",
    "raftkv.testing.fixtures": "pytest",
    "raftkv.testing.conformance": "finding nondeterminism in a state machine or an extension",
}
"""Module -> what it is for. The names in its `__all__` are public."""

PUBLIC_MEMBERS = {
    "StateMachine": "init is_command handle_write handle_read handle_system_write transition terminate"
    " name version commands replicated_options state_hash digests snapshot restore has_incremental_snapshots"
    " run_effect deadline_ms waiting_part changes_part may_grow checks_memory checks_memory_since evictor info",
    "Context": "index term time_ms date_ms members databases session version waiters memory_is_full"
    " has_automatic_limit wants_replies date seed random uuid4 add_effect record_change publish contain serve"
    " still_waiting removed note_change",
    "Command": "name arity kind handler flags keys since group summary complexity categories arguments subcommands"
    " version new_options later_options wait_ms check_arguments takes chosen",
    "Changes": "reports_changes report_changes report_events",
    "Map": "between with_prefix clear",
    "RedisMachine": "name",
}
"""Class that also has members for raftkv itself -> its public ones, in the order of the manual."""

MADE_BY_RAFTKV = ("Client", "EmbeddedServer", "Map", "SyncClient")
"""Classes that users do not call."""


def surface() -> list[str]:
    """Return the lines for the raftkv that Python imports here."""
    return sorted({*python_names(), *scripts(), *program(), *settings(), *server()})


# ---- Python


def public_names() -> Iterator[tuple[str, str]]:
    """Yield (module, name). A name that two modules export comes twice."""
    for module in PUBLIC_MODULES:
        yield from ((module, name) for name in importlib.import_module(module).__all__)


def is_public_member(owner: str, name: str) -> bool:
    return owner not in PUBLIC_MEMBERS or name in PUBLIC_MEMBERS[owner].split()


def python_names() -> Iterator[str]:
    paths: dict[int, str] = {}
    for module, name in public_names():
        path, value = f"{module}.{name}", getattr(importlib.import_module(module), name)
        first = paths.setdefault(id(value), path)
        yield from described(path, value) if first == path else [f"python {path} is {first}"]


def described(path: str, value: Any) -> Iterator[str]:
    yield f"python {path}" + ("" if path.endswith(MADE_BY_RAFTKV) else signature(value))
    if isinstance(value, type):
        for name in attributes(value):
            owners = [each.__name__ for each in value.__mro__ if name in attributes(each)]
            if is_public_member(owners[-1], name):
                yield f"python {path}.{name}{signature(inspect.getattr_static(value, name, None))}"


def signature(value: Any) -> str:
    value = getattr(value, "__func__", value)  # of a static method or a class method
    if not callable(value):
        return ""
    if isinstance(value, enum.EnumType):  # its arguments are those of Python's own class, and change with Python
        return "(...)"
    try:
        found = inspect.signature(value)
    except ValueError:
        return "(...)"
    parameters = [
        each.replace(annotation=each.empty, default=each.empty if each.default is each.empty else Default(each.default))
        for each in found.parameters.values()
        if not each.name.startswith("_")
    ]
    return str(found.replace(parameters=parameters, return_annotation=found.empty))


class Default:
    """A default value. Only plain values are the same in each run."""

    def __init__(self, value: Any) -> None:
        self.text = repr(value) if isinstance(value, None | bool | int | float | str | bytes | tuple) else "..."

    def __repr__(self) -> str:
        return self.text


@cache
def attributes(owner: type) -> set[str]:
    """The public names that raftkv has given the class, and those that its methods set."""
    names = set()
    for each in owner.__mro__:
        if each.__module__.startswith("raftkv"):
            names |= {*vars(each), *inspect.get_annotations(each)}
            for node in ast.walk(ast.parse(inspect.getsource(each))):
                if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store):
                    names |= {node.attr} if ast.unparse(node.value) == "self" else set()
    return {name for name in names if not name.startswith("_")}


# ---- the programs


def scripts() -> Iterator[str]:
    """The programs that pip installs. The flags of `raftkv-server` are the names of CONFIG."""
    project = Path(importlib.import_module("raftkv").__file__ or "").parent.parent / "pyproject.toml"
    yield from (f"script {name}" for name in tomllib.loads(project.read_text("utf-8"))["project"]["scripts"])


def program() -> Iterator[str]:
    import typer.main

    from raftkv.cli import commands, serve

    yield from command_line("raftkv", typer.main.get_command(commands.app))
    yield from command_line("raftkv serve", serve.command())


def command_line(name: str, command: Any) -> Iterator[str]:
    arguments = [each for each in command.params if each.param_type_name == "argument"]
    most = 3 if any(each.nargs < 0 for each in arguments) else len(arguments)
    for count in range(sum(each.required for each in arguments), most + 1):
        yield " ".join(["program", name, *["WORD"] * count])
    for each in command.params:
        if each.param_type_name == "option":
            value = "" if each.is_flag else " VALUE"
            yield from (f"program {name} {flag}{value}" for flag in (*each.opts, *each.secondary_opts))
    for subcommand, spec in getattr(command, "commands", {}).items():
        yield from command_line(f"{name} {subcommand}", spec)


def settings() -> Iterator[str]:
    from raftkv.settings import SETTINGS

    for setting in SETTINGS:
        yield from (f"setting {setting.name}={text}" for text in setting.choices or [setting.text(setting.default)])


# ---- a running member


def server() -> Iterator[str]:
    import trio

    import raftkv

    [port] = free_ports(1)

    async def ask() -> list[str]:
        with tempfile.TemporaryDirectory() as data:
            async with raftkv.open_server(data=data, settings={"http.port": port}) as member:
                address = f"127.0.0.1:{member.port}"
                lines = await trio.to_thread.run_sync(partial(list, ask_as_client(address)))
                lines += await trio.to_thread.run_sync(partial(list, ask_as_browser(f"http://127.0.0.1:{port}")))
                return lines

    yield from trio.run(ask)


def ask_as_client(address: str) -> Iterator[str]:
    import raftkv

    with raftkv.connect_sync([address]) as client:
        client.call("DEL", "none")  # the first write follows the activation of the extensions
        for spec in client.call("COMMAND"):
            yield f"command {spec[0].decode()} {spec[1]}"
            yield from (f"command {each[0].decode()} {each[1]}" for each in spec[9])
        shown = client.call("CONFIG", "GET", "*")
        yield from (f"config {name.decode()}" for name in shown)
        for line in client.call("INFO").decode().splitlines():
            if ":" in line:
                yield f"info {line.partition(':')[0]}"


def ask_as_browser(address: str) -> Iterator[str]:
    """The routes are those strings in the code that get an answer, and /metrics tells the names of its figures."""
    web = Path(importlib.import_module("raftkv.web").__file__ or "").parent
    words = {
        node.value
        for file in web.glob("*.py")
        for node in ast.walk(ast.parse(file.read_text("utf-8")))
        if isinstance(node, ast.Constant) and isinstance(node.value, str) and node.value.startswith("/")
    }
    for path in sorted(word for word in words if word.isascii() and " " not in word):
        try:
            with urllib.request.urlopen(address + path) as answer:
                text = answer.read().decode("utf-8", "replace")
        except urllib.error.HTTPError as error:
            error.close()
            if error.code == 404:
                continue
            text = ""
        yield f"route {path}"
        if path == "/metrics":
            yield from (f"metric {line.split()[2]}" for line in text.splitlines() if line.startswith("# TYPE "))


if __name__ == "__main__":
    sys.path.insert(0, str(Path(sys.argv[1]).resolve()))
    print("\n".join(surface()))
