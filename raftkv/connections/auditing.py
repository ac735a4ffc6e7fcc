"""Which commands the audit trail shows (`member/audit.py`), and what it shows of them.

These are all commands in the categories @admin and @dangerous. While there is an audit trail, they take the way of the
dispatcher, also those of the machine, such as FLUSHALL. So the others cost nothing more. Commands that are only
@dangerous are counted: there is one line per second for each user and command.
"""

from __future__ import annotations

from typing import Final

from raftkv.commands.command import Command
from raftkv.commands.replies import Encoded, Error, Reply, printable
from raftkv.group.replica import Replica
from raftkv.member.audit import AuditTrail

WORDS_MAX: Final = 16
WORD_BYTES_MAX: Final = 100
_CATEGORIES: Final = frozenset({"@admin", "@dangerous"})
_WITHOUT_VALUES: Final = {"restore": slice(1), "config|set": slice(None, None, 2), "acl|dryrun": slice(2)}
"""Command -> those of its words that are no values."""


def is_audited(row: Command) -> bool:
    return not _CATEGORIES.isdisjoint(row.categories)


class AuditedCommand:
    """A command whose outcome is not known yet. Call it with the reply, which it returns."""

    def __init__(
        self, audit: AuditTrail, replica: Replica, user: bytes, address: str, row: Command, argv: list[bytes]
    ) -> None:
        self._audit = audit
        self._replica = replica
        self._user, self._address = printable(user), address
        self._row, self._words = row, _shown(row, argv)

    def __call__(self, reply: Reply) -> Reply:
        if isinstance(reply, Encoded) and reply.data.startswith(b"-"):
            outcome = printable(reply.data[1:].partition(b"\r\n")[0])
        else:
            outcome = reply.text if isinstance(reply, Error) else "done"
        self.end(outcome)
        return reply

    def end(self, outcome: str) -> None:
        """`outcome`: "done", or why not. The line also has the last log entry that this member has applied by now."""
        command, user, address = self._row.name, self._user, self._address
        if command == "acl|setuser":
            outcome = outcome.rpartition("': ")[2]  # the error repeats the wrong rule, which may be a password
        fields = {"command": command, "words": self._words, "outcome": outcome, "applied": self._replica.applied}
        if "@admin" in self._row.categories:
            self._audit.write("command", user=user, address=address, **fields)
        else:  # an application may send KEYS or INFO a thousand times in a second
            self._audit.count("command", user, address, kind=command, **fields)


def _shown(row: Command, argv: list[bytes]) -> list[str]:
    """Return the words behind the name, without secrets."""
    words = argv[1 + row.name.count("|") :]
    words = words[_WITHOUT_VALUES.get(row.name, slice(None))]
    if row.name == "acl|setuser":
        words[1:] = [
            rule[:1] + b"(hidden)" if rule.lstrip(b"( ")[:1] in (b">", b"<", b"#", b"!") else rule for rule in words[1:]
        ]
    return [printable(word[:WORD_BYTES_MAX]) for word in words[:WORDS_MAX]]
