"""Prepare the next batch while one is in flight, so that the importer and the cluster work at the same time.

Only one batch is in flight at a time, because the checkpoint of `carrier.py` tells the outcome of only one.
"""

from collections.abc import Awaitable, Callable, Iterator
from typing import Final

import trio

from raftkv.client.connection import background_tasks

_SENDING_TURNS: Final = 10
"""Within this many turns of trio's scheduler, a connection has sent a batch. Only the speed depends on it."""


async def send_overlapped[T](batches: Iterator[T], send: Callable[[T], Awaitable[None]]) -> None:
    """Like ``for batch in batches: await send(batch)``. An exception of `batches` never interrupts `send`."""
    prepared: list[T | Exception | None] = []

    async def prepare() -> None:
        for _ in range(_SENDING_TURNS):
            await trio.lowlevel.checkpoint()
        try:
            prepared.append(next(batches, None))
        except Exception as error:
            prepared.append(error)

    while (batch := prepared.pop() if prepared else next(batches, None)) is not None:
        if isinstance(batch, Exception):
            raise batch
        async with background_tasks() as nursery:
            nursery.start_soon(prepare)
            await send(batch)
