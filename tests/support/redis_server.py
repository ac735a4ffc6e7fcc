"""A real redis-server for comparisons, and a simple client that returns replies exactly as they were sent.

`start_redis_server()` starts a server without persistence on a free port, and stops it at the end. `RespConnection`
parses replies itself. Client libraries would hide differences, for example between a status line and a bulk string, a
null and a null array, or a map and a flat array.
"""

import contextlib
import os
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any, BinaryIO, Self

from raftkv.commands.replies import (
    BigNumber,
    Error,
    KeyedReplies,
    NullArray,
    Pairs,
    Push,
    SetReply,
    Simple,
    SpelledDouble,
    Verbatim,
    stream_id_text,
)
from tests.support.ports import free_ports

_READY = b"Ready to accept connections"


@contextlib.contextmanager
def start_redis_server(*options: str, program: str = "redis-server") -> Iterator[int]:
    """Start a redis-server and yield its port. `options`: more flags, such as "--databases", "4"."""
    with tempfile.TemporaryDirectory() as directory:
        process, port = _start(program, directory, options)
        try:
            yield port
        finally:
            process.kill()
            process.communicate()


def redis_log_after(*command: bytes) -> str:
    """Return what a new redis-server logs for this command."""
    with tempfile.TemporaryDirectory() as directory:
        process, port = _start("redis-server", directory, ())
        with process:
            try:
                with RespConnection(port) as redis:
                    redis.call(*command)
            finally:
                process.kill()
            assert process.stdout is not None
            return process.stdout.read().decode()


def _start(program: str, directory: str, options: tuple[str, ...]) -> tuple[subprocess.Popen[bytes], int]:
    # raftkv does not compress the result of DUMP. So redis-server must not do it either.
    options = ("--rdbcompression", "no", *options)
    [port] = free_ports(1)
    fixed = ["--port", str(port), "--bind", "127.0.0.1", "--save", "", "--appendonly", "no", "--dir", directory]
    process = subprocess.Popen(
        [program, *fixed, "--enable-debug-command", "yes", *options],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        env=os.environ | {"LC_ALL": "C"},  # SORT ALPHA and Lua's `<` follow the locale
    )
    assert process.stdout is not None
    if any(_READY in line for line in process.stdout):
        return process, port
    process.communicate()
    raise RuntimeError(f"{program} does not start")


@contextlib.contextmanager
def start_redis_sentinel(master_port: int, name: str = "mymaster") -> Iterator[int]:
    """Start a Redis Sentinel that watches the redis-server on `master_port`. Yields the sentinel's port."""
    with tempfile.TemporaryDirectory() as directory:
        config = Path(directory) / "sentinel.conf"
        [port] = free_ports(1)
        config.write_text(f"port {port}\nbind 127.0.0.1\nsentinel monitor {name} 127.0.0.1 {master_port} 1\n")
        process = subprocess.Popen(["redis-server", config, "--sentinel"], stdout=subprocess.PIPE)
        try:
            assert process.stdout is not None
            assert any(b"+monitor" in line for line in process.stdout)
            yield port
        finally:
            process.kill()
            process.communicate()


class RespConnection:
    """A blocking connection. Replies are the values of raftkv.commands.replies."""

    def __init__(self, port: int, host: str = "127.0.0.1", protocol: int = 2, timeout_s: float = 30.0) -> None:
        self._socket = socket.create_connection((host, port), timeout=timeout_s)
        self._file: BinaryIO = self._socket.makefile("rb")
        if protocol != 2:
            self.call(b"HELLO", b"%d" % protocol)

    def call(self, *argv: bytes) -> Any:
        return self.pipeline([list(argv)])[0]

    def pipeline(self, commands: list[list[bytes]]) -> list[Any]:
        self.send(*commands)
        return [self.receive() for _ in commands]

    def send(self, *commands: list[bytes]) -> None:
        self._socket.sendall(b"".join(map(encode_command, commands)))

    def receive(self) -> Any:
        return read_reply(self._file)

    def close(self) -> None:
        self._file.close()
        self._socket.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc: object) -> None:
        self.close()


def encode_command(argv: list[bytes]) -> bytes:
    return b"*%d\r\n" % len(argv) + b"".join(b"$%d\r\n%b\r\n" % (len(arg), arg) for arg in argv)


def read_reply(file: BinaryIO) -> Any:
    """Read one reply of RESP2 or RESP3. Raises EOFError when the connection has ended."""
    line = file.readline()
    if not line.endswith(b"\r\n"):
        raise EOFError("connection closed")
    mark, rest = line[:1], line[1:-2]
    if mark in _SCALARS:
        return _SCALARS[mark](rest)
    length = int(rest)
    if length < 0:
        return None if mark == b"$" else NullArray()
    if mark in b"$=!":
        body = file.read(length + 2)[:-2]
        return _BODIES[mark](body)
    if mark == b"%":
        return {read_reply(file): read_reply(file) for _ in range(length)}
    items = [read_reply(file) for _ in range(length)]
    return _AGGREGATES[mark](items)


_SCALARS: dict[bytes, Any] = {
    b"+": lambda text: Simple(text.decode()),
    b"-": lambda text: Error(text.decode(errors="replace")),
    b":": int,
    b",": float,
    b"#": lambda text: text == b"t",
    b"_": lambda _: None,
    b"(": int,
}
_BODIES: dict[bytes, Any] = {
    b"$": bytes,
    b"=": lambda body: Verbatim(body[4:], body[:3].decode()),
    b"!": lambda body: Error(body.decode(errors="replace")),
}
_AGGREGATES: dict[bytes, Any] = {b"*": list, b"~": SetReply, b">": Push}


def as_resp3(reply: Any) -> Any:
    """Return a reply value as a RESP3 client sees it."""
    if isinstance(reply, Pairs):
        return [[as_resp3(left), as_resp3(right)] for left, right in reply.items]
    if isinstance(reply, SetReply):
        return SetReply([as_resp3(item) for item in reply.items])
    if isinstance(reply, list):
        return [as_resp3(item) for item in reply]
    if isinstance(reply, KeyedReplies):
        return {key: as_resp3(item) for key, item in reply.items}
    if isinstance(reply, tuple):
        return [stream_id_text(reply[0]), reply[1]]
    if isinstance(reply, dict):
        return {key: as_resp3(value) for key, value in reply.items()}
    if isinstance(reply, SpelledDouble):
        return float(reply.text)
    if isinstance(reply, BigNumber):
        return int(reply.text)
    return None if isinstance(reply, NullArray) else reply


def as_resp2(reply: Any) -> Any:
    """Return a reply value as a RESP2 client sees it: maps, sets and pushes are flat arrays, doubles are strings."""
    if isinstance(reply, dict):
        return [as_resp2(item) for pair in reply.items() for item in pair]
    if isinstance(reply, SetReply | Push):
        return [as_resp2(item) for item in reply.items]
    if isinstance(reply, Pairs):
        return [as_resp2(item) for pair in reply.items for item in pair]
    if isinstance(reply, KeyedReplies):
        return [[key, as_resp2(item)] for key, item in reply.items]
    if isinstance(reply, tuple):
        return [stream_id_text(reply[0]), reply[1]]
    if isinstance(reply, list):
        return [as_resp2(item) for item in reply]
    if isinstance(reply, bool):
        return int(reply)
    if isinstance(reply, Verbatim | SpelledDouble | BigNumber):
        return reply.text
    if isinstance(reply, Error):
        return Error(reply.text.encode("utf-8", "surrogateescape").decode(errors="replace"))  # as RespConnection does
    return b"%.17g" % reply if isinstance(reply, float) else reply
