"""COMMAND: the command table for clients, made from the rows in `ServingMember.commands`.

Key specs and arguments are plain mappings in the rows. What remains is to choose the RESP3 type that Redis gives to
each list: flags, categories and the like are sets of status lines, others are arrays.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cache
from typing import Any, Final

from raftkv.clients.member import ClientState, ServingMember
from raftkv.clients.rows import LocalRows
from raftkv.commands.command import Command
from raftkv.commands.glob import glob_matcher
from raftkv.commands.keys import keys_of
from raftkv.commands.refusals import SYNTAX, Refused
from raftkv.commands.replies import Error, Reply, SetReply, Simple

command: Final = LocalRows("server", acl="connection")


NO_SUCH_COMMAND: Final = Error("ERR Invalid command specified")
NO_KEYS: Final = Error("ERR The command has no key arguments")
WRONG_COUNT: Final = Error("ERR Invalid number of arguments specified for command")
UNCLEAR_KEYS: Final = Error("ERR Invalid arguments specified for command")


def find(server: ServingMember, argv: list[bytes]) -> Command | None:
    """The row that [name] or [container, subcommand, ...] means. Further words are arguments."""
    row = server.commands.lookup(argv[0])
    if row is None or not row.subcommands or len(argv) == 1:
        return row
    return row.subcommand(argv[1])


def find_full_name(server: ServingMember, name: bytes) -> Command | None:
    """The row of a name such as `get` or `client|kill`."""
    parts = name.split(b"|")
    if len(parts) > 2:
        return None
    row = find(server, parts)
    return None if row is not None and len(parts) == 2 and not _is_subcommand(row) else row


def _is_subcommand(row: Command) -> bool:
    return "|" in row.name


def everything(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    return [command_info(row) for row in client.server.commands.rows]


@command("command|count", 2, "loading stale", is_quick=True)
def count(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    return len(client.server.commands.rows)


@command("command|info", -2, "loading stale", is_quick=True)
def info(client: ClientState, argv: list[bytes]) -> Reply:
    if len(argv) == 2:
        return everything(client, argv)
    rows = (find_full_name(client.server, name) for name in argv[2:])
    return [None if row is None else command_info(row) for row in rows]


@command("command|docs", -2, "loading stale")
def docs(client: ClientState, argv: list[bytes]) -> Reply:
    if len(argv) == 2:
        rows = list(client.server.commands.rows)
    else:
        found = (find_full_name(client.server, name) for name in argv[2:])
        rows = [row for row in found if row is not None]
    return {row.name.encode(): command_docs(row) for row in rows}


@command("command|list", -2, "loading stale")
def list_(client: ClientState, argv: list[bytes]) -> Reply:
    fits: Callable[[Command], bool] | None = None
    if len(argv) == 5 and argv[2].lower() == b"filterby":
        fits = _filter(argv[3].lower(), argv[4])
    elif len(argv) == 2:
        fits = _any
    if fits is None:
        return SYNTAX
    return [row.name.encode() for row in _with_subcommands(client.server.commands.rows) if fits(row)]


def _filter(kind: bytes, value: bytes) -> Callable[[Command], bool] | None:
    if kind == b"module":
        return lambda row: False  # noqa: ARG005 (there are no modules)
    if kind == b"aclcat":
        category = "@" + value.decode("utf-8", "replace").lower()
        return lambda row: category in row.categories
    if kind == b"pattern":
        try:
            matches = glob_matcher(value.lower())
        except Refused:  # the pattern is longer than any name
            return lambda row: False  # noqa: ARG005
        return lambda row: matches(row.name.encode())
    return None


def _any(row: Command) -> bool:  # noqa: ARG001
    return True


def _with_subcommands(rows: Iterable[Command]) -> Iterator[Command]:
    for row in rows:
        yield row
        yield from row.subcommands


@command("command|getkeys", -4, "loading stale", takes_many_words=True)
def get_keys(client: ClientState, argv: list[bytes]) -> Reply:
    found = _find_keys(client, argv[2:])
    return found if isinstance(found, Error) else [key for key, _ in found]


@command("command|getkeysandflags", -4, "loading stale", takes_many_words=True)
def get_keys_and_flags(client: ClientState, argv: list[bytes]) -> Reply:
    found = _find_keys(client, argv[2:])
    if isinstance(found, Error):
        return found
    return [[key, words(flags)] for key, flags in found]


def _find_keys(client: ClientState, argv: list[bytes]) -> list[tuple[bytes, list[str]]] | Error:
    row = find(client.server, argv)
    if row is None:
        return NO_SUCH_COMMAND
    has_keys = any("not_key" not in spec["flags"] for spec in row.key_specs) if row.key_specs else row.keys[0]
    if not has_keys:
        return NO_KEYS
    if not row.takes(len(argv)):
        return WRONG_COUNT
    keys = keys_of(row, argv)
    return UNCLEAR_KEYS if keys is None else keys


@cache
def command_info(row: Command) -> Reply:
    """[name, arity, flags, first key, last key, step, categories, tips, key specs, subcommands]"""
    return [
        row.name.encode(),
        row.arity,
        words(row.flags),
        *row.keys,
        words(row.categories),
        SetReply([tip.encode() for tip in row.tips]),
        SetReply([described(spec) for spec in row.key_specs]),
        SetReply([command_info(each) for each in row.subcommands]),
    ]


@cache
def command_docs(row: Command) -> Reply:
    """The documentation of one command. Unknown facts are left out."""
    reply: dict[bytes, Reply] = {
        b"summary": row.summary.encode(),
        b"since": row.since.encode(),
        b"group": row.group.encode(),
    }
    if row.complexity:
        reply[b"complexity"] = row.complexity.encode()
    if row.doc_flags:
        reply[b"doc_flags"] = words(row.doc_flags)
    if row.deprecated_since:
        reply[b"deprecated_since"] = row.deprecated_since.encode()
    if row.replaced_by:
        reply[b"replaced_by"] = row.replaced_by.encode()
    if row.history:
        reply[b"history"] = SetReply([[since.encode(), change.encode()] for since, change in row.history])
    if row.arguments:
        reply[b"arguments"] = [described(each) for each in row.arguments]
    if row.subcommands:
        reply[b"subcommands"] = {each.name.encode(): command_docs(each) for each in row.subcommands}
    return reply


def words(names: Iterable[str]) -> SetReply:
    return SetReply([Simple(name) for name in names])


def described(value: Any) -> Reply:
    """A key spec or an argument with everything inside it."""
    if isinstance(value, Mapping):
        return {name.encode(): words(part) if name == "flags" else described(part) for name, part in value.items()}
    if isinstance(value, list | tuple):
        return [described(each) for each in value]
    return value.encode() if isinstance(value, str) else int(value)


command.container(
    "command", arity=-1, flags="loading stale", help_acl="connection", otherwise=everything, acl="connection"
)
