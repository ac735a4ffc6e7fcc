"""COMMAND: the command table for clients, made from the specs in `Frontend.commands`.

Key specs and arguments are plain mappings there. What remains is to choose the RESP3 type that Redis gives to each
list: flags, categories and the like are sets of status lines, others are arrays.
"""

from collections.abc import Iterable, Mapping
from functools import cache
from typing import Any, Final

from raftkv.commands.command import Command
from raftkv.commands.glob import glob_matcher
from raftkv.commands.keys import keys_of
from raftkv.commands.refusals import SYNTAX, Refused
from raftkv.commands.replies import Error, Reply, SetReply, Simple
from raftkv.frontend.frontend import ClientState, Frontend
from raftkv.frontend.specs import LocalSpecs

command: Final = LocalSpecs("server", acl="connection")


NO_SUCH_COMMAND: Final = Error("ERR Invalid command specified")
NO_KEYS: Final = Error("ERR The command has no key arguments")
WRONG_COUNT: Final = Error("ERR Invalid number of arguments specified for command")
UNCLEAR_KEYS: Final = Error("ERR Invalid arguments specified for command")


def find_full_name(frontend: Frontend, name: bytes) -> Command | None:
    """The spec of a name such as `get` or `client|kill`."""
    parts = name.split(b"|")
    spec = frontend.commands.find(parts)
    return spec if spec is not None and spec.name.count("|") + 1 == len(parts) else None


def everything(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    return [command_info(spec) for spec in client.frontend.commands.specs]


@command("command|count", 2, "loading stale", is_quick=True)
def count(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    return len(client.frontend.commands.specs)


@command("command|info", -2, "loading stale", is_quick=True)
def info(client: ClientState, argv: list[bytes]) -> Reply:
    if len(argv) == 2:
        return everything(client, argv)
    specs = (find_full_name(client.frontend, name) for name in argv[2:])
    return [None if spec is None else command_info(spec) for spec in specs]


@command("command|docs", -2, "loading stale")
def docs(client: ClientState, argv: list[bytes]) -> Reply:
    if len(argv) == 2:
        specs = list(client.frontend.commands.specs)
    else:
        found = (find_full_name(client.frontend, name) for name in argv[2:])
        specs = [spec for spec in found if spec is not None]
    return {spec.name.encode(): command_docs(spec) for spec in specs}


@command("command|list", -2, "loading stale")
def list_(client: ClientState, argv: list[bytes]) -> Reply:
    specs = client.frontend.commands.with_subcommands()
    if len(argv) == 5 and argv[2].lower() == b"filterby":
        specs = _filtered(client.frontend, specs, argv[3].lower(), argv[4])
    elif len(argv) != 2:
        return SYNTAX
    return [spec.name.encode() for spec in specs]


def _filtered(frontend: Frontend, specs: list[Command], kind: bytes, value: bytes) -> list[Command]:
    """Apply the FILTERBY option of COMMAND LIST. Raises Refused."""
    if kind == b"module":
        named = [each for each in frontend.replica.machine_info.extensions.in_force if each.module[0].encode() == value]
        return [spec for each in named for spec in specs if spec.name.encode() in each.commands]
    if kind == b"aclcat":
        category = "@" + value.decode("utf-8", "replace").lower()
        return [spec for spec in specs if category in spec.categories]
    if kind != b"pattern":
        raise Refused(SYNTAX)
    try:
        matches = glob_matcher(value.lower())
    except Refused:  # the pattern is longer than any name
        return []
    return [spec for spec in specs if matches(spec.name.encode())]


@command("command|getkeys", -4, "loading stale", takes_many_words=True)
def get_keys(client: ClientState, argv: list[bytes]) -> Reply:
    return [key for key, _ in _find_keys(client, argv[2:])]


@command("command|getkeysandflags", -4, "loading stale", takes_many_words=True)
def get_keys_and_flags(client: ClientState, argv: list[bytes]) -> Reply:
    return [[key, args(flags)] for key, flags in _find_keys(client, argv[2:])]


def _find_keys(client: ClientState, argv: list[bytes]) -> list[tuple[bytes, list[str]]]:
    """Return the keys of the command `argv`, each with its flags. Raises Refused."""
    spec = client.frontend.commands.find(argv)
    if spec is None:
        raise Refused(NO_SUCH_COMMAND)
    has_keys = (
        any("not_key" not in key_spec["flags"] for key_spec in spec.key_specs) if spec.key_specs else spec.keys[0]
    )
    if not has_keys:
        raise Refused(NO_KEYS)
    if not spec.takes(len(argv)):
        raise Refused(WRONG_COUNT)
    if spec.name == "pfmerge" and len(argv) == 2:  # its key spec for the sources demands at least one
        return [(argv[1], spec.key_specs[0]["flags"])]
    keys = keys_of(spec, argv)
    if keys is None:
        raise Refused(UNCLEAR_KEYS)
    return keys


@cache
def command_info(spec: Command) -> Reply:
    """[name, arity, flags, first key, last key, step, categories, tips, key specs, subcommands]"""
    return [
        spec.name.encode(),
        spec.arity,
        args(spec.flags),
        *spec.keys,
        args(spec.categories),
        SetReply([tip.encode() for tip in spec.tips]),
        SetReply([described(key_spec) for key_spec in spec.key_specs]),
        SetReply([command_info(each) for each in spec.subcommands]),
    ]


@cache
def command_docs(spec: Command) -> Reply:
    """The documentation of one command. Unknown facts are left out."""
    reply: dict[bytes, Reply] = {
        b"summary": spec.summary.encode(),
        b"since": spec.since.encode(),
        b"group": spec.group.encode(),
    }
    if spec.complexity:
        reply[b"complexity"] = spec.complexity.encode()
    if spec.doc_flags:
        reply[b"doc_flags"] = args(spec.doc_flags)
    if spec.deprecated_since:
        reply[b"deprecated_since"] = spec.deprecated_since.encode()
    if spec.replaced_by:
        reply[b"replaced_by"] = spec.replaced_by.encode()
    if spec.history:
        reply[b"history"] = SetReply([[since.encode(), change.encode()] for since, change in spec.history])
    if spec.arguments:
        reply[b"arguments"] = [described(each) for each in spec.arguments]
    if spec.subcommands:
        reply[b"subcommands"] = {each.name.encode(): command_docs(each) for each in spec.subcommands}
    return reply


def args(names: Iterable[str]) -> SetReply:
    return SetReply([Simple(name) for name in names])


def described(value: Any) -> Reply:
    """A key spec or an argument with everything inside it."""
    if isinstance(value, Mapping):
        parts = {name: part for name, part in value.items() if name != "examples"}  # Redis has no such field
        return {name.encode(): args(part) if name == "flags" else described(part) for name, part in parts.items()}
    if isinstance(value, list | tuple):
        return [described(each) for each in value]
    return value.encode() if isinstance(value, str) else int(value)


command.container(
    "command", arity=-1, flags="loading stale", help_acl="connection", otherwise=everything, acl="connection"
)
