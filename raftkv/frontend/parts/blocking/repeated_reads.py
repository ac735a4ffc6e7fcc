"""Reads that wait, such as XREAD with BLOCK.

::

    XREAD BLOCK 5000 STREAMS s $    there is nothing    the client waits
    anybody: XADD s ...             this member applies the entry, reads `s` again for the client, and answers it

The first read goes its usual way, so it is linearizable. The later ones read this member's own state. The log and the
other members know nothing of these clients.

As in Redis, only the changed key is read again, however many keys the client waits for. Ten thousand clients can wait
for the same key, so a pass of the event loop reads at most `READS_PER_PASS` times, and other clients are served in
between.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Container, Iterator
from typing import Final

import msgspec

from raftkv.commands.replies import Error, NullArray, Reply
from raftkv.group.events import KeysChanged
from raftkv.group.request import refusal_to_wait, waiting_bytes
from raftkv.machine.interface import IN_DATABASE_0
from raftkv.runtime.member import Member

ALL_BYTES_MAX: Final = 256 * 1024 * 1024
"""The most that all waiting reads of this member may count together."""

READS_PER_PASS: Final = 500
"""A read takes 10 to 50 microseconds, with its answer."""

NOT_HERE: Final = Error("TRYAGAIN This member does not have the keys that the command waits for")
"""This member would never hear of their changes."""


class _Read(msgspec.Struct, eq=False):
    """The read that a client waits for.

    commands: key -> the command that reads this key again.
    size_bytes: how much memory this takes, at most.
    """

    ticket: int
    database: int
    commands: dict[bytes, list[bytes]]
    size_bytes: int


class RepeatedReads:
    """All reads of this member that wait."""

    def __init__(
        self,
        member: Member,
        answer: Callable[[int, Reply], None],
        report_changes: Callable[[Container[bytes] | None], None],
    ) -> None:
        """answer: called with the ticket of a client and its reply. report_changes: called with the keys whose changes
        `on_changed` must hear of; None: there are none."""
        self._member = member
        self._answer = answer
        self._report_changes = report_changes
        self._reads: dict[int, _Read] = {}
        """Ticket of a client -> what it wants to read."""

        self._size_bytes = 0

        self._awaited: dict[bytes, dict[int, _Read]] = {}
        """Key -> the reads that wait for a change of it, by their tickets, in the order in which they began to wait."""

        self._changed: OrderedDict[bytes, None] = OrderedDict()
        """Keys that are still to be read again."""

        self._due: Iterator[tuple[bytes, _Read]] = iter(())
        """The keys that are read next, and the reads of their clients."""

        self._is_scheduled = False

    def begin(self, ticket: int, database: int, command: list[bytes]) -> None:
        size_bytes = waiting_bytes(command)
        refusal = refusal_to_wait(size_bytes, self._size_bytes, ALL_BYTES_MAX)
        if refusal is not None:
            return self._answer(ticket, refusal)
        commands = self._member.replica.keys.later_reads(command, database)
        if commands is None:
            return self._answer(ticket, NOT_HERE)
        if not self._reads:
            self._report_changes(self._awaited)
        read = _Read(ticket, database, commands, size_bytes)
        self._reads[ticket] = read
        self._size_bytes += size_bytes
        for key in read.commands:
            self._awaited.setdefault(key, {})[ticket] = read
        return self._read_again(read, command)  # something may have come since the first read

    def stop(self, ticket: int) -> None:
        read = self._reads.pop(ticket)
        self._size_bytes -= read.size_bytes
        for key in read.commands:
            reads = self._awaited.get(key, {})
            reads.pop(ticket, None)
            if not reads:
                self._awaited.pop(key, None)
        if not self._reads:
            self._report_changes(None)

    def on_changed(self, event: KeysChanged) -> None:
        for key, _ in event.keys:
            if key is None:
                self._changed.update(dict.fromkeys(self._awaited))
            elif key in self._awaited:
                self._changed[key] = None
        if self._changed and not self._is_scheduled:
            self.go_on()

    def go_on(self) -> None:
        """Read again what has changed, as far as one pass of the event loop may."""
        self._is_scheduled = False
        for _ in range(READS_PER_PASS):
            key, read = next(self._due, (b"", None))
            if read is None:
                if not self._changed:
                    return
                key, _ = self._changed.popitem(last=False)
                self._due = iter([(key, each) for each in self._awaited.get(key, {}).values()])
            elif read.ticket in self._reads:
                self._read_again(read, read.commands[key])
        self._is_scheduled = True
        self._member.event_loop.call_soon(self)

    def _read_again(self, read: _Read, command: list[bytes]) -> None:
        replica, databases = self._member.replica, {0: read.database} if read.database else IN_DATABASE_0
        [reply] = replica.keys.read_dirty([command], databases, self._member.now_ms()) or [NOT_HERE]
        # An error means that a key holds another type now. Redis lets the client wait for a stream, too.
        if reply is NOT_HERE or not isinstance(reply, NullArray | Error | None):
            self.stop(read.ticket)
            self._answer(read.ticket, reply)
