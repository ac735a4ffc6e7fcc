"""A client's exactly-once session: it numbers the writes, and is kept open (docs/guides/exactly-once.md).

A write that got no reply may have been executed. The client sends it again with the same number (RAFT.ONCE), so the
members can return the stored reply instead of executing it twice.
"""

from collections import OrderedDict
from collections.abc import Awaitable, Callable
from typing import Self

import trio

from raftkv.client.connection import Connection
from raftkv.client.protocol import reason_of
from raftkv.commands.failures import Reason
from raftkv.errors import NotDone, OutcomeUnknown, RaftkvError

TTL_MS = 60_000
NUMBERS_MAX = 64
"""How far apart the numbers in use may be. The members remember more (`session.replies_max`, 128 by default), so they
never forget the reply to a command that may still be repeated."""


class _Waiter:
    """A caller that waits for `count` numbers."""

    def __init__(self, count: int) -> None:
        self.count = count
        self.numbers = range(0)
        self.served = trio.Event()


class OnceSession:
    def __init__(self, session_id: int) -> None:
        self.id = session_id
        self.has_ended = False
        self._last_number = 0
        self._in_use: dict[int, None] = {}
        """The lowest number is first."""

        self._waiters: OrderedDict[_Waiter, None] = OrderedDict()

    @classmethod
    async def open(cls, connection: Connection) -> Self:
        """Open a new session in the cluster.

        Raises NotDone if no session can be opened now, and CommandError if the members do not know sessions.
        """
        try:
            [reply] = await connection.call_all([("RAFT.SESSION", "OPEN", "TTL", TTL_MS)])
        except OutcomeUnknown as error:
            raise NotDone(str(error)) from error  # if a session was opened, it expires unused
        return cls(reply)

    async def take_numbers(self, count: int) -> range:
        """The next `count` numbers, at most NUMBERS_MAX. Waits while the oldest number in use is too far behind.

        A caller gets all its numbers at once. Two callers that each held a part would wait for ever.
        """
        if not self._waiters and self._has_room(count):
            return self._take(count)
        waiter = _Waiter(count)
        self._waiters[waiter] = None
        try:
            await waiter.served.wait()
        except BaseException:
            self._waiters.pop(waiter, None)
            self.give_back(*waiter.numbers)
            raise
        return waiter.numbers

    def give_back(self, *numbers: int) -> None:
        """The commands with these numbers will not be repeated any more."""
        for number in numbers:
            del self._in_use[number]
        # All waiters that have room are woken together, so that their commands share a packet.
        while self._waiters and self._has_room(next(iter(self._waiters)).count):
            waiter, _ = self._waiters.popitem(last=False)
            waiter.numbers = self._take(waiter.count)
            waiter.served.set()

    def _has_room(self, count: int) -> bool:
        return not self._in_use or self._last_number + count - next(iter(self._in_use)) < NUMBERS_MAX

    def _take(self, count: int) -> range:
        numbers = range(self._last_number + 1, self._last_number + count + 1)
        self._last_number += count
        self._in_use.update(dict.fromkeys(numbers))
        return numbers

    async def keep_open(self, connection: Callable[[], Awaitable[Connection]]) -> None:
        """Renew the session three times within its lifetime, until it has ended."""
        while not self.has_ended:
            await trio.sleep(TTL_MS / 3000)
            try:
                [reply] = await (await connection()).ask([("RAFT.SESSION", "KEEPALIVE", self.id)])
            except RaftkvError:
                continue  # the next attempt may reach a member
            if reason_of(reply) is Reason.NO_SESSION:
                self.has_ended = True

    async def close(self, connection: Connection) -> None:
        self.has_ended = True
        await connection.ask([("RAFT.SESSION", "CLOSE", self.id)])
