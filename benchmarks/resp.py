"""A simple RESP client that waits for each reply. It is used to control and probe servers, never for a load."""

import contextlib
import socket
from types import TracebackType
from typing import Any, Self

import hiredis


class RespClient:
    """A connection to one server on the loopback address. A server's error is returned as a reply. A lost connection
    raises OSError."""

    def __init__(self, port: int, timeout_s: float = 2.0) -> None:
        self._socket = socket.create_connection(("127.0.0.1", port), timeout_s)
        self._reader = hiredis.Reader()

    def command(self, *args: str | bytes | int) -> Any:
        self.send(*args)
        return self.reply()

    def send(self, *words: str | bytes | int) -> None:
        """Send a command. `reply` waits for its reply."""
        self._socket.sendall(pack(*words))

    def send_packed(self, data: bytes) -> None:
        """Like `send`, for commands that are packed already."""
        self._socket.sendall(data)

    def reply(self) -> Any:
        while (reply := self._reader.gets()) is False:
            data = self._socket.recv(65536)
            if not data:
                raise ConnectionError("the server closed the connection")
            self._reader.feed(data)
        return reply

    def pipeline(self, data: bytes, count: int) -> None:
        """Send packed commands at once, and drop their `count` replies."""
        self._socket.sendall(data)
        while count:
            if self._reader.gets() is not False:
                count -= 1
            else:
                self._reader.feed(self._socket.recv(65536))

    def close(self) -> None:
        self._socket.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, value: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()


def pack(*words: str | bytes | int) -> bytes:
    packed: bytes = hiredis.pack_command(words)  # type: ignore[arg-type]
    return packed


def ask(port: int, *args: str | bytes | int, timeout_s: float = 2.0) -> Any:
    """Send one command on its own connection. Returns None when the server cannot be reached or does not answer in
    time."""
    with contextlib.suppress(OSError), RespClient(port, timeout_s) as client:
        return client.command(*args)
    return None


def as_mapping(reply: Any) -> dict[bytes, Any]:
    """Turn a flat RESP2 array, or a RESP3 map, into a dictionary. Any other reply gives an empty one."""
    if isinstance(reply, dict):
        return reply
    if isinstance(reply, list):
        return dict(zip(reply[::2], reply[1::2], strict=False))
    return {}
