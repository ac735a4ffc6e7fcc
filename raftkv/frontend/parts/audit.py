"""Which commands the audit trail shows (`runtime/security/audit.py`), and what it shows of them.

These are all commands in the categories @admin and @dangerous. While there is an audit trail, they take the way of the
dispatcher, also those of the machine, such as FLUSHALL. So the others cost nothing more. Commands that are only
@dangerous are counted: there is one line per second for each user and command.
"""

from typing import Final, Protocol

import msgspec

from raftkv.commands.command import Command
from raftkv.commands.effect_ids import DISCARDED_MAX
from raftkv.commands.replies import Reply, printable
from raftkv.frontend.part import EventHandlers, FrontendPart, PartClient
from raftkv.replica.events import MembersChanged
from raftkv.replica.replica import Replica
from raftkv.runtime.security.audit import AuditTrail
from raftkv.wire.resp_values import error_in

ARGS_MAX: Final = 16
ARG_BYTES_MAX: Final = 100
_CATEGORIES: Final = frozenset({"@admin", "@dangerous"})
_WITHOUT_VALUES: Final = {"restore": slice(1), "config|set": slice(None, None, 2), "acl|dryrun": slice(2)}
"""Command -> those of its arguments that are no values."""


def is_audited(spec: Command) -> bool:
    return not _CATEGORIES.isdisjoint(spec.categories)


class AuditedCommand(msgspec.Struct, eq=False):
    """A command whose outcome is not known yet. Call it with the reply, which it returns."""

    audit: AuditTrail
    replica: Replica
    user: str
    address: str
    spec: Command
    args: list[str]

    def __call__(self, reply: Reply) -> Reply:
        error = error_in(reply)
        self.end("done" if error is None else error.text)
        return reply

    def end(self, outcome: str) -> None:
        """Record the command in the audit trail. `outcome`: "done", or why not. The line also has the last log entry
        that this member has applied by now."""
        command, user, address = self.spec.name, self.user, self.address
        args = self.args
        if command == "acl|setuser" and outcome != "done":
            # A wrong rule may be a password without its prefix, and the error repeats that rule.
            args, outcome = args[:1], outcome.rpartition("': ")[2].partition(" starting at '")[0]
        fields = {"command": command, "words": args, "outcome": outcome, "applied": self.replica.applied}
        if "@admin" in self.spec.categories:
            self.audit.write("command", user=user, address=address, **fields)
        else:  # an application may send KEYS or INFO a thousand times in a second
            self.audit.count("command", user, address, kind=command, **fields)


class AuditedClient(PartClient, Protocol):
    audited: AuditedCommand | None


class Audit(FrontendPart[AuditedClient]):
    def begin(self, user: bytes, address: str, spec: Command, argv: list[bytes]) -> AuditedCommand | None:
        """Return what notes the outcome of a command, if the audit trail shows it."""
        spec = spec.meant(argv)
        if self.member.audit is None or not is_audited(spec):
            return None
        return AuditedCommand(
            self.member.audit, self.member.replica, printable(user), address, spec, _shown(spec, argv)
        )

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


def _shown(spec: Command, argv: list[bytes]) -> list[str]:
    """Return the arguments behind the name, without secrets."""
    args = argv[1 + spec.name.count("|") :]
    args = args[_WITHOUT_VALUES.get(spec.name, slice(None))]
    if spec.name == "acl|setuser":
        args[1:] = [
            rule[:1] + b"(hidden)" if rule.lstrip(b"( ")[:1] in (b">", b"<", b"#", b"!") else rule for rule in args[1:]
        ]
    count = DISCARDED_MAX if spec.name == "raft.outbox|discard" else ARGS_MAX
    return [printable(arg[:ARG_BYTES_MAX]) for arg in args[:count]]
