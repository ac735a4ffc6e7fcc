"""Start a member, let unauthenticated clients misuse its HTTP port, and print how long /livez had to wait. Each
unauthenticated client connects again as soon as the member ends its connection. The health checks come from the same
address as the unauthenticated clients."""

import argparse
import contextlib
import socket
import sys
import tempfile
from collections.abc import Awaitable, Callable
from itertools import count, cycle, islice
from pathlib import Path

import trio

from tests.integration.cluster import Cluster
from tests.support.ports import free_ports

UNAUTHENTICATED = 64
WAIT_S_MAX = 1.0
PATIENCE_S = 10.0
PAUSE_S = 0.1
HOST = "127.0.0.1"
METRICS = b"GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n"

Way = Callable[[trio.SocketStream], Awaitable[None]]
"""What an unauthenticated client does with a connection."""

_guesses = count()


async def read_nothing(stream: trio.SocketStream) -> None:
    while True:
        await stream.send_all(METRICS * 600)  # this waits when the buffers are full, and fails when the member closes


async def guess_passwords(stream: trio.SocketStream) -> None:
    while True:
        bodies = (b'{"password": "%d"}' % next(_guesses) for _ in range(100))
        head = b"POST /api/login HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n"
        await stream.send_all(b"".join(head % len(body) + body for body in bodies))
        for _ in range(100):
            if not await stream.receive_some():
                return


async def say_nothing(stream: trio.SocketStream) -> None:
    await stream.receive_some()


async def ask_and_leave(stream: trio.SocketStream) -> None:
    await stream.send_all(METRICS)
    await stream.receive_some()


WAYS = (read_nothing, guess_passwords, say_nothing, ask_and_leave)


async def connect(port: int) -> trio.SocketStream:
    sock = trio.socket.socket()
    try:
        for buffer in (socket.SO_RCVBUF, socket.SO_SNDBUF):
            sock.setsockopt(socket.SOL_SOCKET, buffer, 4096)
        await sock.connect((HOST, port))
    except BaseException:
        sock.close()
        raise
    return trio.SocketStream(sock)


async def unauthenticated(port: int, way: Way, task_status: trio.TaskStatus[None]) -> None:
    stream = await connect(port)
    task_status.started()
    while True:
        with stream.socket, contextlib.suppress(trio.BrokenResourceError):
            await way(stream)
        stream = await connect(port)


async def is_alive(port: int) -> bool:
    """Whether /livez answers, at the first try."""
    async with await connect(port) as stream:
        try:
            await stream.send_all(b"GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n")
            return (await stream.receive_some()).startswith(b"HTTP/1.1 200")
        except trio.BrokenResourceError:
            return False


async def waits_s(port: int, ways: tuple[Way, ...], unauthenticated_clients: int, seconds: float) -> list[float]:
    """Return the wait of each health check. One without an answer counts as endless."""
    waits = []
    async with trio.open_nursery() as nursery:
        for way in islice(cycle(ways), unauthenticated_clients):
            await nursery.start(unauthenticated, port, way)
        end = trio.current_time() + seconds
        while (began := trio.current_time()) < end:
            waits.append(float("inf"))
            with trio.move_on_after(PATIENCE_S):
                if await is_alive(port):
                    waits[-1] = trio.current_time() - began
            await trio.sleep(PAUSE_S)
        nursery.cancel_scope.cancel()
    return waits


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.hostile.unauthenticated_http", description=__doc__)
    parser.add_argument("--seconds", type=float, default=60, help="for each way, and for all ways together")
    parser.add_argument("--clients", type=int, default=UNAUTHENTICATED)
    options = parser.parse_args()
    [port] = free_ports(1)
    flags = ("--http-port", str(port), "--client-requirepass", "nobody guesses this")
    longest_s = 0.0
    with tempfile.TemporaryDirectory() as directory, Cluster(Path(directory), 1, *flags):
        for name, ways in {**{way.__name__: (way,) for way in WAYS}, "all together": WAYS}.items():
            waits = trio.run(waits_s, port, ways, options.clients, options.seconds)
            print(f"{name.replace('_', ' '):16} {len(waits):4} checks, longest wait {max(waits):.3f} s", flush=True)
            longest_s = max(longest_s, *waits)
    return int(longest_s > WAIT_S_MAX)


if __name__ == "__main__":
    sys.exit(main())
