"""A minimal HTTP/1.1 client with persistent connections, for trio and asyncio.

Both services use it, because a full library would take more CPU time than the systems that are compared.
"""

import asyncio
import json
import re
from collections.abc import Awaitable, Callable
from typing import Any, Protocol

RECEIVE_BYTES = 65536
CONTENT_LENGTH = re.compile(rb"(?i)\r\ncontent-length: *(\d+)")


class Stream(Protocol):
    async def send_all(self, data: bytes, /) -> None: ...

    async def receive_some(self) -> bytes | bytearray: ...


class AsyncioStream:
    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader, self._writer = reader, writer

    async def send_all(self, data: bytes) -> None:
        self._writer.write(data)

    async def receive_some(self) -> bytes:
        return await self._reader.read(RECEIVE_BYTES)


async def send_message(stream: Stream, head: str, value: object) -> None:
    body = json.dumps(value)
    message = f"{head}\r\nContent-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n{body}"
    await stream.send_all(message.encode())


async def receive_message(stream: Stream) -> tuple[bytes, bytes]:
    """Return the head and the body. Raises ConnectionError."""
    data = b""
    while more := await stream.receive_some():
        data += more
        head, end_of_head, body = data.partition(b"\r\n\r\n")
        if end_of_head:
            if (length := CONTENT_LENGTH.search(head)) is None:
                raise ConnectionError(f"a message has no Content-Length: {head!r}")
            if len(body) >= int(length[1]):
                return head, body
    raise ConnectionError("the HTTP connection was closed")


class HttpClient:
    def __init__(self, connect: Callable[[], Awaitable[Stream]]) -> None:
        self._connect = connect
        self._idle: list[Stream] = []

    async def post(self, path: str, value: object, idempotency_key: str = "") -> Any:
        """Send JSON, and return the JSON of the response. Raises OSError."""
        stream = self._idle.pop() if self._idle else await self._connect()
        key_header = f"\r\nIdempotency-Key: {idempotency_key}" if idempotency_key else ""
        await send_message(stream, f"POST {path} HTTP/1.1\r\nHost: 127.0.0.1{key_header}", value)
        head, body = await receive_message(stream)
        self._idle.append(stream)
        if not head.startswith(b"HTTP/1.1 200"):
            raise ConnectionError(f"POST {path}: {head.splitlines()[0]!r}, {body!r}")
        return json.loads(body)


def asyncio_client(port: int) -> HttpClient:
    async def connect() -> Stream:
        return AsyncioStream(*await asyncio.open_connection("127.0.0.1", port))

    return HttpClient(connect)
