"""How the connection's own commands get their rows (see `commands/rows.py`).

A handler is a function (client, argv) -> reply. The number of words is checked before it is called. Most RAFT.*
commands are refused in a transaction: they ask other members, and a transaction waits for nobody.
"""

from __future__ import annotations

from raftkv.clients.member import ClientState
from raftkv.commands.command import Command, Kind
from raftkv.commands.numbers import parse_integer
from raftkv.commands.replies import Error, printable
from raftkv.commands.rows import Rows


class LocalRows(Rows):
    """The rows of a file whose commands the connection carries out itself."""

    def _kind(self, flags: list[str]) -> Kind:  # noqa: ARG002
        return Kind.LOCAL

    def _on_chosen(self, subject: ClientState, subcommand: Command) -> None:
        subject.last_command = subcommand.name.encode()


def wrong_words(argv: list[bytes]) -> Error:
    """Redis's reply to a subcommand whose words do not fit."""
    name, subcommand = printable(argv[0]).upper(), printable(argv[1])
    return Error(f"ERR unknown subcommand or wrong number of arguments for '{subcommand}'. Try {name} HELP.")


def timeout_ms_in(word: bytes) -> int | Error:
    timeout_ms = parse_integer(word)
    if timeout_ms is None:
        return Error("ERR timeout is not an integer or out of range")
    return Error("ERR timeout is negative") if timeout_ms < 0 else timeout_ms
