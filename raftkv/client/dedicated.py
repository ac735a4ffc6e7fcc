"""Connections for blocking commands. A member answers a connection's commands in order, so a blocking call needs one
for itself. It also needs its own exactly-once session, because a number that stays in use would stall later writes.
"""

from __future__ import annotations

import ssl
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Any

import trio

from raftkv.client.connection import Connection, background_tasks, open_connection
from raftkv.client.protocol import Command, Unreachable
from raftkv.client.session import OnceSession


class DedicatedConnection:
    """Serves one call at a time, and reconnects as needed. `log_in` opens a connection to an address."""

    def __init__(
        self, log_in: Callable[[str], Awaitable[Connection]], tls: ssl.SSLContext | None, silence_ms_max: int
    ) -> None:
        self.session: OnceSession | None = None
        self._log_in = log_in
        self._tls = tls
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
        """Call `Connection.abandon` if the connection goes to `address`."""
        if self._connection is not None and self._connection.address == address:
            self._connection.abandon(reason)

    def close(self, reason: str) -> None:
        if self._connection is not None:
            self._connection.close(reason)

    async def _connect(self, address: str) -> Connection:
        if self._connection is None or self._connection.is_closed or self._connection.address != address:
            self.close("is not used any more")
            self._connection = await self._log_in(address)
            self._connection.allow_silence()
        return self._connection

    async def _watch(self, connection: Connection) -> None:
        """Close the connection if its member hangs or is cut off."""
        silence_s = self._silence_ms_max / 1000
        while not connection.is_closed:
            await trio.sleep(silence_s)
            with trio.move_on_after(silence_s) as patience:
                await self._ping(connection.address)
            if patience.cancelled_caught:
                connection.close(f"did not answer a PING for {silence_s:g} s")

    async def _ping(self, address: str) -> None:
        """Wait for any reaction, even a refusal. If the member's process is gone, TCP reports that."""
        with suppress(Unreachable):
            probe = await open_connection(address, tls=self._tls, silence_ms_max=2 * self._silence_ms_max, calls_max=1)
            async with background_tasks() as nursery:
                nursery.start_soon(probe.run)
                await probe.ask([("PING",)])
