"""The download of a backup that the dashboard has taken.

A browser saves a large file only if it fetches the file by its address alone, and then tells the page nothing about the
result. So the address has a secret in place of the login, and the page asks the member whether it has sent the file.
"""

from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any, Final

from raftkv.client.protocol import Command
from raftkv.errors import RaftkvError
from raftkv.runtime import clock

CHUNK_BYTES: Final = 1 << 20
BEGIN_MS: Final = 30_000
"""How long the browser may take to begin the download."""


class Download:
    """One download of the snapshot at entry `index`. is_claimed: the browser has used the secret."""

    def __init__(self, index: int, size_bytes: int) -> None:
        self.secret = clock.new_secret()
        self.index = index
        self.is_claimed = False
        self._size_bytes = size_bytes
        self._sent_bytes = 0
        self._is_sending = False
        self._begin_by_ms = clock.now_ms() + BEGIN_MS

    async def chunks(self, ask: Callable[[list[Command]], Awaitable[list[Any]]]) -> AsyncIterator[bytes]:
        """Yield the file. `ask` sends commands to the member that has the snapshot."""
        self._is_sending = True
        try:
            while left_bytes := self._size_bytes - self._sent_bytes:
                numbers = self.index, self._sent_bytes, min(CHUNK_BYTES, left_bytes)
                [data] = await ask([("RAFT.SNAPSHOT", "READ", *map(str, numbers))])
                if not data:
                    raise RaftkvError("the snapshot ended too early")
                yield data
                self._sent_bytes += len(data)
        finally:
            self._is_sending, self._begin_by_ms = False, 0

    def poll(self) -> bool:
        """Return whether the whole file was sent. Raises RaftkvError if the download has failed."""
        is_sent = self._sent_bytes == self._size_bytes
        if is_sent or self._is_sending or clock.now_ms() < self._begin_by_ms:
            return is_sent
        raise RaftkvError(f"only {self._sent_bytes:,} of {self._size_bytes:,} bytes were sent. Take a new backup")
