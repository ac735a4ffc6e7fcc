"""Lists everything of raftkv that programs, scripts and settings files of its users can name.

    python -m tests.support.surface CHECKOUT > tests/data/COMMIT/surface.txt

makes the list for a checkout. `tests/test_released_surfaces.py` compares the list of the last release with this
version.

Names that begin with an underscore are not in the list. Nor are modules that users do not need to import.
"""

from __future__ import annotations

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
from types import ModuleType
from typing import Any

from tests.support.ports import free_ports

WHOLE_MODULES = (
    *("raftkv.errors", "raftkv.testing.conformance"),
    *(f"raftkv.commands.{name}" for name in ("command", "numbers", "refusals", "replies")),
    *(f"raftkv.machine.{name}" for name in ("changes", "digests", "eviction", "interface", "register", "waiting")),
)
"""Modules for hand-written state machines and for tests."""

OTHER_MODULES = (
    *("raftkv.client.client", "raftkv.client.sync", "raftkv.server.embed", "raftkv.server.handle"),
    *(f"raftkv.machine.declared.{name}" for name in ("decorators", "machine", "signatures", "state")),
)
"""Users may have imported the names of `raftkv` from here."""

REDIS_MACHINE = "raftkv.redis.machine"
"""The module of `RedisMachine`, which a state machine may hold or derive from."""

MADE_BY_RAFTKV = ("Batch", "Client", "EmbeddedServer", "Map", "SyncClient")
"""Classes that users do not call."""


def surface() -> list[str]:
    """Return the lines for the raftkv that Python imports here."""
    return sorted({*python_names(), *scripts(), *program(), *settings(), *server()})


# ---- Python


def python_names() -> Iterator[str]:
    import raftkv

    exported = {id(getattr(raftkv, name)): f"raftkv.{name}" for name in raftkv.__all__}
    for name in raftkv.__all__:
        yield from described(f"raftkv.{name}", getattr(raftkv, name))
    yield from described("raftkv.config.load", importlib.import_module("raftkv.config").load)
    testing = importlib.import_module("raftkv.testing")
    for name in testing.__all__:
        yield from described(f"raftkv.testing.{name}", getattr(testing, name))
    for name in (*WHOLE_MODULES, *OTHER_MODULES, REDIS_MACHINE):
        module = importlib.import_module(name)
        for each in defined_in(module):
            value = getattr(module, each)
            if id(value) in exported:
                yield f"python {name}.{each} is {exported[id(value)]}"
            elif name in WHOLE_MODULES or each == "RedisMachine":
                yield from described(f"{name}.{each}", value)


def defined_in(module: ModuleType) -> Iterator[str]:
    for node in ast.parse(inspect.getsource(module)).body:
        if isinstance(node, ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef):
            names = [node.name]
        elif isinstance(node, ast.Assign | ast.AnnAssign):
            targets = node.targets if isinstance(node, ast.Assign) else [node.target]
            names = [each.id for target in targets for each in ast.walk(target) if isinstance(each, ast.Name)]
        else:
            names = []
        yield from (name for name in names if not name.startswith("_"))


def described(path: str, value: Any) -> Iterator[str]:
    yield f"python {path}" + ("" if path.endswith(MADE_BY_RAFTKV) else signature(value))
    if isinstance(value, type):
        for name in attributes(value):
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
