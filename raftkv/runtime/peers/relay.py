"""The third member's part in routing around a broken link (`rerouting.py`): it joins two TCP connections.

    dialler                         relay                          listener
      |---- handshake, Hello(RELAY) --->|
      |<--------- HelloReply -----------|---- TCP connection -------->|
      |<========= TLS, handshake and messages, as without a relay ===>|

The relay copies bytes without reading them. So the two ends authenticate each other, and a slow receiver slows its
sender down instead of filling the relay's memory. Threads do the copying, because a long command at the relay must not
hold up the liveness heartbeats of others.
"""

import socket
from contextlib import suppress
from typing import Final

import trio

COPIED_BYTES: Final = 256 * 1024


async def relay(first: socket.socket, second: socket.socket) -> None:
    """Copy bytes both ways until either connection ends, or until cancelled."""
    own_threads = trio.CapacityLimiter(2)  # they last, so they must not use up trio's shared ones
    ended = trio.Event()

    async def copy(source: socket.socket, target: socket.socket) -> None:
        await trio.to_thread.run_sync(_copy, source, target, limiter=own_threads, thread_name="relay")
        ended.set()

    first.setblocking(True)
    second.setblocking(True)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(copy, first, second)
        nursery.start_soon(copy, second, first)
        try:
            await ended.wait()
        finally:
            for sock in (first, second):
                with suppress(OSError):
                    sock.shutdown(socket.SHUT_RDWR)  # wakes the threads


def _copy(source: socket.socket, target: socket.socket) -> None:
    buffer = memoryview(bytearray(COPIED_BYTES))
    with suppress(OSError):
        while count := source.recv_into(buffer):
            target.sendall(buffer[:count])
