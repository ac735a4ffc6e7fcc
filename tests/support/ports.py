"""Free ports for members and other servers of the tests.

Several runs of the tests may be busy on one machine. A port that is free now could be taken by another run before the
server begins, or while a member is down that the test has killed. So each run has a thousand ports of its own.
"""

import atexit
import contextlib
import itertools
import socket
import sys
import threading
from collections.abc import Iterator
from functools import cache

_PORTS = range(11_000, 32_000)
"""The kernel gives ports from 32,768 on to outgoing connections. Such a connection could take the port of a member
before the member starts."""

_COUNT = 1000
_CLAIMING = threading.Lock()
"""`cache` alone lets several threads claim ports, and then drops all claims but one."""


@cache
def _own_ports() -> tuple[socket.socket, Iterator[int]]:
    """Return ports that no other run uses, again and again. The address of the socket shows the other runs that they
    are taken. The kernel forgets it when this process ends."""
    for first in _PORTS[::_COUNT]:
        if sys.platform == "linux":
            claim, address = socket.socket(socket.AF_UNIX), f"\0raftkv-tests-{first}"
        else:
            claim, address = socket.socket(type=socket.SOCK_DGRAM), ("127.0.0.1", first)
        try:
            claim.bind(address)
        except OSError:
            claim.close()
        else:
            atexit.register(claim.close)
            return claim, itertools.cycle(range(first, first + _COUNT))
    raise AssertionError("too many runs of the tests at once")


def free_ports(count: int) -> list[int]:
    """Return ports that nobody uses."""
    with _CLAIMING:
        _, ports = _own_ports()
    found: list[int] = []
    while len(found) < count:
        port = next(ports)
        with socket.socket() as sock, contextlib.suppress(OSError):
            sock.bind(("127.0.0.1", port))
            found.append(port)
    return found


def adjacent_ports(count: int) -> int:
    """Return the first of `count` consecutive free ports."""
    while True:
        ports = free_ports(count)
        if ports[-1] - ports[0] == count - 1:
            return ports[0]
