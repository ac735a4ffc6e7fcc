"""How the connection's own commands get their rows (see `commands/rows.py`).

A handler is a function (client, argv) -> reply. The number of words is checked before it is called. Most RAFT.*
commands are refused in a transaction: they ask other members, and a transaction waits for nobody.
"""

from __future__ import annotations

from typing import Final

from raftkv.clients.member import ClientState
from raftkv.commands.command import Command, Kind
from raftkv.commands.replies import Error
from raftkv.commands.rows import Rows

SYNTAX_ERROR: Final = Error("ERR syntax error")
NOT_AN_INTEGER: Final = Error("ERR value is not an integer or out of range")


class LocalRows(Rows):
    """The rows of a file whose commands the connection carries out itself."""

    def _kind(self, flags: list[str]) -> Kind:  # noqa: ARG002
        return Kind.LOCAL

    def _on_chosen(self, subject: ClientState, subcommand: Command) -> None:
        subject.last_command = subcommand.name.encode()
