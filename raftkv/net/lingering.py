"""Closes connections so that their last bytes arrive: a lingering close.

If a socket is closed with unread input, or gets input afterwards, the kernel resets the connection. It then drops what
it has not sent yet, and a client that is still sending fails before it reads its replies. So such a socket stays open
for a while, with only its sending side shut down, and its input is discarded.
"""

from __future__ import annotations

import os
import socket
from contextlib import suppress
from typing import Final

import msgspec

from raftkv.forking import close_on_fork
from raftkv.portable.sockets import unacknowledged_bytes

READ_MS: Final = 1000
"""A client that had sent further commands gets this long to finish sending, and to read what has arrived."""

_DISCARDED_BYTES_AT_ONCE: Final = 1024 * 1024


class _Socket(msgspec.Struct, eq=False):
    """arrived_ms: since when the other end has all bytes."""

    sock: socket.socket
    has_input: bool
    is_shut_down: bool = False
    arrived_ms: int | None = None

    def is_done(self, now_ms: int) -> bool:
        """Raises OSError if the connection is broken."""
        if not self.is_shut_down:
            self.is_shut_down = True
            self.sock.shutdown(socket.SHUT_WR)
        with suppress(BlockingIOError):
            if not self.sock.recv(_DISCARDED_BYTES_AT_ONCE):
                return True  # no more input can come, so the kernel delivers the rest
            self.has_input = True
        if unacknowledged_bytes(self.sock):
            return False
        self.arrived_ms = self.arrived_ms or now_ms
        return not self.has_input or now_ms - self.arrived_ms >= READ_MS


class LingeringSockets:
    def __init__(self) -> None:
        self._sockets: list[_Socket] = []

    def __len__(self) -> int:
        return len(self._sockets)

    @property
    def undelivered(self) -> int:
        """How many of the sockets have bytes that have not arrived."""
        return sum(each.arrived_ms is None for each in self._sockets)

    def add(self, fd: int, *, has_input: bool) -> None:
        """Call this before closing the socket `fd`. If it must linger, a duplicate keeps the connection open.
        `has_input`: the caller has received commands that it will not answer."""
        try:
            sock = socket.socket(fileno=os.dup(fd))
        except OSError:
            return
        sock.setblocking(False)
        with suppress(OSError):
            has_input = has_input or bool(sock.recv(1, socket.MSG_PEEK))
        if has_input or unacknowledged_bytes(sock):
            close_on_fork(sock.fileno())
            self._sockets.append(_Socket(sock, has_input))
        else:
            sock.close()

    def poll(self, now_ms: int) -> None:
        """Close the sockets that need not linger any more."""
        sockets, self._sockets = self._sockets, []
        for each in sockets:
            with suppress(OSError):
                if not each.is_done(now_ms):
                    self._sockets.append(each)
                    continue
            each.sock.close()

    def close(self) -> None:
        while self._sockets:
            self._sockets.pop().sock.close()
