"""A mock payment provider, which books each idempotency key once."""

import asyncio
import re
from contextlib import closing, suppress

from benchmarks.service.http_client import AsyncioStream, receive_message, send_message


class Provider:
    def __init__(self) -> None:
        self.delay_s = 0.0
        self.cents = 0
        self.receipts: dict[str, str] = {}
        """By idempotency key."""

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        stream = AsyncioStream(reader, writer)
        with closing(writer), suppress(ConnectionError, asyncio.CancelledError):
            while True:
                head, body = await receive_message(stream)
                [key] = re.findall(r"Idempotency-Key: (\S+)", head.decode())
                if key not in self.receipts:
                    self.receipts[key] = f"receipt-{len(self.receipts)}"
                    self.cents += int(body)
                if self.delay_s:
                    await asyncio.sleep(self.delay_s)
                await send_message(stream, "HTTP/1.1 200 OK", self.receipts[key])
