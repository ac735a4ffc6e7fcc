"""Closes connections so that their last bytes arrive: a lingering close.

If a socket is closed with unread input, or gets input afterwards, the kernel resets the connection. It then drops what
it has not sent yet, and a client that is still sending fails before it reads its replies. So such a socket stays open
until the client closes it, with only its sending side shut down, and its input is discarded.

An idle client does not notice the end of its connection, so nobody waits for it.
"""

import os
import socket
from contextlib import suppress
from typing import Final

import msgspec

from raftkv.forking import close_on_fork
from raftkv.portable.sockets import unacknowledged_bytes

IDLE_MS: Final = 100
"""A client counts as idle if it has sent nothing for this long, and all its commands are answered."""

LINGER_MS_MAX: Final = 10_000
"""A client that never closes its end must not keep a file descriptor."""

_DISCARDED_BYTES_AT_ONCE: Final = 1024 * 1024


class _Socket(msgspec.Struct, eq=False):
    """A connection that is being closed.

    has_input: the client has sent something that will not be answered, so it may not have begun to read yet.
    """

    sock: socket.socket
    has_input: bool
    last_active_ms: int
    until_ms: int
    is_shut_down: bool = False

    @property
    def is_undelivered(self) -> bool:
        return self.has_input or bool(unacknowledged_bytes(self.sock))

    def must_linger(self, now_ms: int) -> bool:
        return now_ms - self.last_active_ms < IDLE_MS or self.is_undelivered

    def is_done(self, now_ms: int) -> bool:
        """Stop sending, discard any input, and return whether the socket may be closed.

        Raises OSError if the connection is broken.
        """
        if not self.is_shut_down:
            self.is_shut_down = True
            self.sock.shutdown(socket.SHUT_WR)
        with suppress(BlockingIOError):
            if not self.sock.recv(_DISCARDED_BYTES_AT_ONCE):
                return True  # no more input can come, so the kernel delivers the rest
            self.has_input = True
        return now_ms >= self.until_ms or not self.must_linger(now_ms)


class LingeringSockets:
    def __init__(self) -> None:
        self._sockets: list[_Socket] = []

    def __len__(self) -> int:
        return len(self._sockets)

    @property
    def undelivered(self) -> int:
        """How many of the sockets could lose bytes if they were closed."""
        return sum(each.is_undelivered for each in self._sockets)

    def add(self, fd: int, now_ms: int, *, has_input: bool, last_active_ms: int) -> None:
        """Call this before closing the socket `fd`. If it must linger, a duplicate keeps the connection open.
        `has_input`: the caller has received commands that it will not answer."""
        try:
            sock = socket.socket(fileno=os.dup(fd))
        except OSError:
            return
        sock.setblocking(False)
        with suppress(OSError):
            has_input = has_input or bool(sock.recv(1, socket.MSG_PEEK))
        candidate = _Socket(sock, has_input, last_active_ms, now_ms + LINGER_MS_MAX)
        if candidate.must_linger(now_ms):
            close_on_fork(sock.fileno())
            self._sockets.append(candidate)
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
