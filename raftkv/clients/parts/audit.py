"""Which commands the audit trail shows (`member/audit.py`), and what it shows of them.

These are all commands in the categories @admin and @dangerous. While there is an audit trail, they take the way of the
dispatcher, also those of the machine, such as FLUSHALL. So the others cost nothing more. Commands that are only
@dangerous are counted: there is one line per second for each user and command.
"""

from __future__ import annotations

from typing import Final, Protocol

import msgspec

from raftkv.clients.part import Client, EventHandlers, Part
from raftkv.commands.command import Command
from raftkv.commands.replies import Encoded, Error, Reply, printable
from raftkv.group.events import MembersChanged
from raftkv.group.replica import Replica
from raftkv.member.audit import AuditTrail

WORDS_MAX: Final = 16
WORD_BYTES_MAX: Final = 100
_CATEGORIES: Final = frozenset({"@admin", "@dangerous"})
_WITHOUT_VALUES: Final = {"restore": slice(1), "config|set": slice(None, None, 2), "acl|dryrun": slice(2)}
"""Command -> those of its words that are no values."""


def is_audited(row: Command) -> bool:
    return not _CATEGORIES.isdisjoint(row.categories)


class AuditedCommand(msgspec.Struct, eq=False):
    """A command whose outcome is not known yet. Call it with the reply, which it returns."""

    audit: AuditTrail
    replica: Replica
    user: str
    address: str
    row: Command
    words: list[str]

    def __call__(self, reply: Reply) -> Reply:
        if isinstance(reply, Encoded) and reply.data.startswith(b"-"):
            outcome = printable(reply.data[1:].partition(b"\r\n")[0])
        else:
            outcome = reply.text if isinstance(reply, Error) else "done"
        self.end(outcome)
        return reply

    def end(self, outcome: str) -> None:
        """`outcome`: "done", or why not. The line also has the last log entry that this member has applied by now."""
        command, user, address = self.row.name, self.user, self.address
        if command == "acl|setuser":
            outcome = outcome.rpartition("': ")[2]  # the error repeats the wrong rule, which may be a password
        fields = {"command": command, "words": self.words, "outcome": outcome, "applied": self.replica.applied}
        if "@admin" in self.row.categories:
            self.audit.write("command", user=user, address=address, **fields)
        else:  # an application may send KEYS or INFO a thousand times in a second
            self.audit.count("command", user, address, kind=command, **fields)


class AuditedClient(Client, Protocol):
    audited: AuditedCommand | None


class Audit(Part[AuditedClient]):
    def begin(self, user: bytes, address: str, row: Command, argv: list[bytes]) -> AuditedCommand | None:
        """Return what notes the outcome of a command, if the audit trail shows it."""
        row = row.meant(argv)
        if self.member.audit is None or not is_audited(row):
            return None
        return AuditedCommand(self.member.audit, self.member.replica, printable(user), address, row, _shown(row, argv))

    def events(self) -> EventHandlers:
        return {MembersChanged: self._on_members_changed}

    def _on_members_changed(self, _: MembersChanged) -> None:
        if self.member.audit is not None:
            membership = self.member.replica.status().membership
            self.member.audit.write("members_changed", voters=membership.voters, learners=membership.learners)

    def on_tick(self, now_ms: int) -> bool:
        if self.member.audit is not None:
            self.member.audit.on_tick(now_ms)
        return False

    def on_closed(self, client: AuditedClient) -> None:
        if client.audited is not None:
            client.audited.end("the connection ended before the answer")


def _shown(row: Command, argv: list[bytes]) -> list[str]:
    """Return the words behind the name, without secrets."""
    words = argv[1 + row.name.count("|") :]
    words = words[_WITHOUT_VALUES.get(row.name, slice(None))]
    if row.name == "acl|setuser":
        words[1:] = [
            rule[:1] + b"(hidden)" if rule.lstrip(b"( ")[:1] in (b">", b"<", b"#", b"!") else rule for rule in words[1:]
        ]
    return [printable(word[:WORD_BYTES_MAX]) for word in words[:WORDS_MAX]]
