"""The table of all commands that the clients of a member may send. `command_table.py` collects its rows."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from raftkv.clients.parts.audit import is_audited
from raftkv.commands.command import DIRTY, LOCAL, Command
from raftkv.compiled import has_compiled
from raftkv.member.member import Member
from raftkv.settings import FRAME_SLACK_BYTES, Settings

LONG_KIND: Final = 10
"""See `CommandTable.kinds`."""


def command_bytes_max(settings: Settings) -> int:
    """The largest command that is carried out. It has to fit into a frame between members."""
    return settings.peer.frame_bytes_max - FRAME_SLACK_BYTES


class CommandTable(dict[bytes, Command]):
    """Name -> row. Every name is there in upper and in lower case."""

    def __init__(self, member: Member, commands: Mapping[bytes, Command]) -> None:
        super().__init__(commands)
        self._of_group = member.replica.commands
        self.rows = tuple({row.name: row for row in commands.values()}.values())
        self.bytes_max = command_bytes_max(member.settings)
        machine = member.replica.machine
        self.kinds = {
            name: (
                abs(row.arity) if row.kind is DIRTY else row.arity,
                int(row.kind) - LONG_KIND * (name.lower() in machine.long_commands),
            )
            for name, row in commands.items()
            if row.kind is not LOCAL
            and row.wait_ms is None
            and name in machine.commands
            and not (member.audit is not None and is_audited(row))
        }
        """The index for the hot loops: name -> (arity, kind), for the commands that need no dispatcher.

        The kind of a command that may take long is lower by LONG_KIND, and so negative. The pipeline is then examined
        again. A dirty read with more words than it must have, as by MAXLAG, does not fit its arity here."""

        self.checked_in_multi = frozenset(
            name
            for name, row in commands.items()
            if row.kind is DIRTY or row.subcommands or row.in_transaction != "queued" or "no_multi" in row.flags
        )
        """The names that MULTI does not queue without a closer look."""

    def lookup(self, name: bytes) -> Command | None:
        """The row of a command, in whatever case its name is written."""
        return self.get(name) or self.get(name.lower())

    def find(self, argv: list[bytes]) -> Command | None:
        """The row that [name] or [container, subcommand, ...] means. Further words are arguments."""
        row = self.lookup(argv[0])
        return row.subcommand(argv[1]) if row is not None and row.subcommands and len(argv) > 1 else row

    def with_subcommands(self) -> list[Command]:
        """All rows, each followed by those of its subcommands."""
        return [each for row in self.rows for each in (row, *row.subcommands)]

    def row_of(self, argv: list[bytes]) -> Command | None:
        """The row by which `argv` is carried out."""
        row = self.lookup(argv[0])
        if row is None or not row.is_divided or len(argv) == 1:
            return row
        meant = row.subcommand(argv[1])
        return row if meant is None or meant.kind is LOCAL else self._of_group[row.name.encode()]


@has_compiled
def lowest_kind(commands: list[list[bytes]], rows: dict[bytes, tuple[int, int]]) -> int | None:
    """Return the lowest kind of `commands`, which decides how they are carried out together. None: at least one of them
    is not in `rows` (`CommandTable.kinds`), or has a wrong number of words. Hot."""
    find = rows.get
    lowest = int(DIRTY)
    for argv in commands:
        found = find(argv[0])
        if found is None:
            return None
        arity, kind = found
        length = len(argv)
        if length != arity and (arity > 0 or length < -arity):
            return None
        if kind < lowest:
            lowest = kind
    return lowest
