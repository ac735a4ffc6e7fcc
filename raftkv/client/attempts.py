"""One command on its way through the client: what each failed attempt means for the next one.

If the connection breaks after the client has sent INCR, the write may have been executed, and sending it again could
count twice. So a write is repeated only if it was certainly not done, or has a number in an exactly-once session.
"""

import re
from collections.abc import Container
from typing import Any

from raftkv.client.protocol import Command, Lost, reason_of
from raftkv.client.session import OnceSession
from raftkv.commands.failures import REPLY_GONE, Reason
from raftkv.errors import CommandError, NoLeaderFound, NotDone, OutcomeUnknown, RaftkvError
from raftkv.wire.arguments import encode_arguments

CONNECTION_COMMANDS = frozenset(
    b"auth discard exec hello multi psubscribe punsubscribe quit readonly readwrite reset select subscribe unsubscribe"
    b" unwatch watch raft.nowait".split()
)
"""They change a connection for all commands that follow. The client's tasks share its connections."""

UNFLAGGED_READS = frozenset({b"echo", b"info", b"ping", b"time"})
"""Redis flags only commands that read keys as readonly."""

MAY_BE_REFUSAL = re.compile(r"^(NOAUTH|NOPERM|OOM|MISCONF) |(not|Nothing was) carried out")
"""Finds the errors that a member may send without looking at the session. They leave earlier attempts in doubt."""


class PendingCommand:
    """A command until its outcome is settled.

    Each attempt ends in one of these ways::

        a reply, or an error of the command itself      settled
        certainly not done (CLUSTERDOWN, not sent ...)  try again
        no answer, or UNKNOWN, to a read                try again
                               to a numbered write      try again with the same number: it is not done twice
                               to any other command     settled as OutcomeUnknown
        a timeout of a blocking write that is in doubt  try again with the same number, without blocking
    """

    def __init__(self, args: Command) -> None:
        """Raises ValueError if there are no arguments, and TypeError for an argument that is no text, bytes or
        number."""
        if not args:
            raise ValueError("a command needs a name")
        self.args = encode_arguments(args)
        self.name = self.args[0].lower()
        self.only_reads = self.writes = self.may_block = False
        self.has_timed_out = False
        """Whether a retry has blocked until its timeout. That consumes no number, so an earlier attempt is still in
        doubt."""

        self.is_settled = False
        self.outcome: Any = None
        """The reply, or the exception that says what is certain."""

        self._numbered: tuple[OnceSession, int] | None = None
        self._in_doubt = False
        """Whether an earlier attempt may have executed this write."""

        self._failure: RaftkvError = NoLeaderFound("no member could be reached")

    @property
    def request(self) -> Command:
        if self._numbered is None:
            return self.args
        session, number = self._numbered
        return ("RAFT.ONCE", session.id, number, *self.args)

    @property
    def is_repeatable(self) -> bool:
        """Whether it is sent again if it gets no answer."""
        return self.only_reads or self._numbered is not None

    @property
    def was_served(self) -> bool:
        """Whether it has a reply, or an error of its own."""
        return self.is_settled and not isinstance(self.outcome, (NotDone, OutcomeUnknown))

    def set_flags(self, flags: Container[bytes]) -> None:
        """Take the command's flags from the members' command table. A command with neither flag is not repeated, and
        not numbered. Raises ValueError for a command that would disturb other tasks."""
        self.only_reads, self.writes = b"readonly" in flags, b"write" in flags
        if self.name in UNFLAGGED_READS and not self.writes:
            self.only_reads = True
        if b"module" in flags and b"no_multi" in flags:  # RAFT.ONCE does not take an extension's procedure
            self.writes = False
        changes_connection = self.name in CONNECTION_COMMANDS or (
            self.name == b"client" and self.args[1:2] and self.args[1].lower() == b"reply"
        )
        if changes_connection and not self.only_reads and not self.writes:  # a machine may have a command of this name
            name = self.name.decode().upper()
            raise ValueError(f"{name} changes the connection, which other tasks use too; use another Redis client")
        self.may_block = b"blocking" in flags and self._may_wait()

    def _may_wait(self) -> bool:
        """Whether a command with the flag "blocking" may wait. XREAD and XREADGROUP only do with the option BLOCK."""
        return self.name not in (b"xread", b"xreadgroup") or any(arg.upper() == b"BLOCK" for arg in self.args)

    # ---- its number in an exactly-once session

    @property
    def needs_number(self) -> bool:
        """Whether this write has no number, or one that it can exchange because the session has ended."""
        return self.writes and (self._numbered is None or (self._numbered[0].has_ended and not self._in_doubt))

    def set_number(self, session: OnceSession, number: int) -> None:
        self.give_number_back()
        self._numbered = (session, number)

    def give_number_back(self) -> None:
        if self._numbered is not None:
            session, number = self._numbered
            session.give_back(number)
            self._numbered = None

    # ---- how an attempt ended

    def on_reply(self, reply: Any) -> None:
        if isinstance(reply, NotDone):
            self._failure = reply
        elif isinstance(reply, OutcomeUnknown):
            self.on_no_answer(reply)
        elif reply is None and self.may_block and self._in_doubt and not self.has_timed_out:
            self.has_timed_out = True
        elif self._numbered is None or not isinstance(reply, CommandError):
            self._settle(reply)
        elif reason_of(reply) is Reason.NO_SESSION:
            self._on_no_session(reply)
        elif reply.failure == REPLY_GONE:
            self._settle(OutcomeUnknown(str(reply)))
        elif MAY_BE_REFUSAL.search(str(reply)):
            self.give_up(reply)
        else:
            self._settle(reply)

    def on_no_answer(self, error: OutcomeUnknown) -> None:
        """The command was sent, and nobody knows whether it was executed."""
        if self.only_reads:
            self._failure = NotDone(f"no answer: {error}")
            return
        if isinstance(error, Lost):
            error = OutcomeUnknown(f"{error}; the command may have been carried out, read before trying again")
        self._in_doubt, self._failure = True, error
        if self._numbered is None:
            self._settle(error)

    def on_not_sent(self, error: NotDone) -> None:
        self._failure = error

    def give_up(self, error: RaftkvError | None = None) -> None:
        """Settle with the last failure. `error` is a newer one."""
        failure = error or self._failure
        if self._in_doubt and not isinstance(failure, OutcomeUnknown):
            failure = OutcomeUnknown(f"{failure}; an earlier attempt may have been carried out")
        self._settle(failure)

    def _settle(self, outcome: Any) -> None:
        self.is_settled, self.outcome = True, outcome

    def _on_no_session(self, error: CommandError) -> None:
        assert self._numbered is not None
        self._numbered[0].has_ended = True
        if self._in_doubt:
            # The session may have executed it while it was open. A new session would execute it once more.
            self._settle(OutcomeUnknown(f"{error}; the command was in doubt before, read before trying again"))
        else:
            self._failure = NotDone(str(error))
