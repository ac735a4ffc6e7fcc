"""Keeps the sockets and locks of clients and embedded members out of forked processes.

A child, such as a worker of `multiprocessing`, inherits all descriptors. While it has them, ports stay bound, the data
directory stays locked, and the other end of a closed connection notices nothing.
"""

import os
import socket
from contextlib import suppress

from raftkv.portable.sockets import identity_of

_registered: dict[int, object | None] = {}
"""Descriptor -> its identity, which tells whether the number has been reused since."""


def close_on_fork(fd: int) -> None:
    """Close this descriptor in forked children. Before closing a file, call `forget`: its inode may be reused, unlike
    that of a socket."""
    if hasattr(os, "fork"):
        _registered[fd] = identity_of(fd)


def forget(fd: int) -> None:
    _registered.pop(fd, None)


def _close_in_child() -> None:
    """A placeholder keeps each number in use, because the object that owns it may still close it."""
    with socket.socket(socket.AF_UNIX) as placeholder:
        for fd, identity in _registered.items():
            with suppress(OSError):  # it is closed
                if identity is not None and identity_of(fd) == identity:
                    os.dup2(placeholder.fileno(), fd, inheritable=False)
    _registered.clear()


if hasattr(os, "fork"):
    os.register_at_fork(after_in_child=_close_in_child)
