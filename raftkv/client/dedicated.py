"""Connections for blocking commands. A member answers a connection's commands in order, so a blocking call needs one
for itself. It also needs its own exactly-once session, because a number that stays in use would stall later writes.
"""

from collections.abc import Sequence
from typing import Any

import trio

from raftkv.client.connection import Connection, background_tasks
from raftkv.client.dialler import ClientDialler
from raftkv.client.protocol import Command, NotSent
from raftkv.client.session import OnceSession


class DedicatedConnection:
    """Serves one call at a time, and reconnects as needed."""

    def __init__(self, dialler: ClientDialler, silence_ms_max: int) -> None:
        self.session: OnceSession | None = None
        self._dialler = dialler
        self._dial = trio.CancelScope()
        self._silence_ms_max = silence_ms_max
        self._connection: Connection | None = None

    async def ask(
        self, address: str, commands: Sequence[Command], *, may_block: bool, is_repeatable: bool
    ) -> list[Any]:
        """Like `Connection.ask`, but the member may take any time as long as it is alive."""
        connection = await self._connect(address)
        try:
            async with background_tasks() as nursery:
                nursery.start_soon(self._watch, connection)
                if not may_block:
                    await connection.call_all([("RAFT.NOWAIT",)])
                return await connection.ask(commands, is_repeatable=is_repeatable)
        finally:
            # After a cancellation, closing tells the member that the command must not be executed any more.
            if connection.load or not may_block:
                self.close("its call has ended")

    def abandon(self, address: str, reason: str) -> None:
        """Call `Connection.abandon` if the connection goes to `address`. A dial may be waiting for that member, too."""
        self._dial.cancel()
        if self._connection is not None and self._connection.address == address:
            self._connection.abandon(reason)

    def close(self, reason: str) -> None:
        self._dial.cancel()
        if self._connection is not None:
            self._connection.close(reason)

    async def _connect(self, address: str) -> Connection:
        if self._connection is not None and not self._connection.is_closed and self._connection.address == address:
            return self._connection
        self.close("is not used any more")
        with trio.CancelScope() as self._dial:
            self._connection, _ = await self._dialler.open(address)
            self._connection.allow_silence()
            return self._connection
        raise NotSent(address, "the client has left this member while it was connecting")

    async def _watch(self, connection: Connection) -> None:
        """Close the connection if its member hangs or is cut off. If its process is gone, TCP reports that."""
        silence_s = self._silence_ms_max / 1000
        while not connection.is_closed:
            await trio.sleep(silence_s)
            try:
                with trio.fail_after(silence_s):
                    await self._dialler.probe(connection.address)
            except trio.TooSlowError:
                connection.close(f"did not answer a PING for {silence_s:g} s")
            except NotSent as error:
                connection.close(error.reason)
