"""COMMAND: the command table for clients, made from the rows in `ServingMember.commands`.

Key specs and arguments are plain mappings in the rows. What remains is to choose the RESP3 type that Redis gives to
each list: flags, categories and the like are sets of status lines, others are arrays.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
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


def find_full_name(server: ServingMember, name: bytes) -> Command | None:
    """The row of a name such as `get` or `client|kill`."""
    parts = name.split(b"|")
    row = server.commands.find(parts)
    return row if row is not None and row.name.count("|") + 1 == len(parts) else None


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
    rows = client.server.commands.with_subcommands()
    if len(argv) == 5 and argv[2].lower() == b"filterby":
        rows = _filtered(rows, argv[3].lower(), argv[4])
    elif len(argv) != 2:
        return SYNTAX
    return [row.name.encode() for row in rows]


def _filtered(rows: list[Command], kind: bytes, value: bytes) -> list[Command]:
    """Raises Refused."""
    if kind == b"module":
        return []  # there are no modules
    if kind == b"aclcat":
        category = "@" + value.decode("utf-8", "replace").lower()
        return [row for row in rows if category in row.categories]
    if kind != b"pattern":
        raise Refused(SYNTAX)
    try:
        matches = glob_matcher(value.lower())
    except Refused:  # the pattern is longer than any name
        return []
    return [row for row in rows if matches(row.name.encode())]


@command("command|getkeys", -4, "loading stale", takes_many_words=True)
def get_keys(client: ClientState, argv: list[bytes]) -> Reply:
    return [key for key, _ in _find_keys(client, argv[2:])]


@command("command|getkeysandflags", -4, "loading stale", takes_many_words=True)
def get_keys_and_flags(client: ClientState, argv: list[bytes]) -> Reply:
    return [[key, words(flags)] for key, flags in _find_keys(client, argv[2:])]


def _find_keys(client: ClientState, argv: list[bytes]) -> list[tuple[bytes, list[str]]]:
    """Raises Refused."""
    row = client.server.commands.find(argv)
    if row is None:
        raise Refused(NO_SUCH_COMMAND)
    has_keys = any("not_key" not in spec["flags"] for spec in row.key_specs) if row.key_specs else row.keys[0]
    if not has_keys:
        raise Refused(NO_KEYS)
    if not row.takes(len(argv)):
        raise Refused(WRONG_COUNT)
    keys = keys_of(row, argv)
    if keys is None:
        raise Refused(UNCLEAR_KEYS)
    return keys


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
