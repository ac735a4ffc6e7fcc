"""The client library for programs without trio. The client runs in a thread of its own, and calls wait for it."""

from __future__ import annotations

import threading
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any

import trio

from raftkv.client.client import Client, connect
from raftkv.client.protocol import Command
from raftkv.errors import NotDone, OutcomeUnknown
from raftkv.wire.arguments import Argument


class SyncClient:
    """A blocking client for a raftkv cluster. Create it with `connect_sync`.

    The client is thread-safe. Replies, exceptions, retries and stale reads work as in `Client`. A call takes at most
    `retry_for_ms` plus `silence_ms_max`, so lower those options for a shorter timeout. Ctrl-C interrupts a call
    immediately, but an interrupted write may still be executed.
    """

    def __init__(self, client: Client, token: trio.lowlevel.TrioToken) -> None:
        self._client = client
        self._token = token
        self._is_closed = False

    @property
    def addresses(self) -> tuple[str, ...]:
        """The client addresses of all members discovered so far."""
        return self._client.addresses

    @property
    def leader(self) -> str:
        """The client address of the last known leader, or an empty string."""
        return self._client.leader

    def call(self, *args: Argument) -> Any:
        """Execute one command, and return its reply: ``client.call("SET", "greeting", "hello")``.

        Arguments are `str`, `bytes`, `int` or `float`. Raises CommandError, NotDone, OutcomeUnknown (see `Client`), and
        TypeError or ValueError for wrong arguments.
        """
        return self._run(self._client.call, *args)

    def call_many(self, commands: Sequence[Command]) -> list[Any]:
        """Execute a pipeline, and return each command's reply or exception. See `Client.call_many`."""
        outcomes: list[Any] = self._run(self._client.call_many, commands)
        return outcomes

    def _run(self, function: Callable[..., Awaitable[Any]], *arguments: Any) -> Any:
        if self._is_closed:  # its thread may still run, and would cancel the call as if it had been sent
            raise NotDone("the client is closed")
        try:
            return trio.from_thread.run(function, *arguments, trio_token=self._token)
        except trio.RunFinishedError:
            raise NotDone("the client is closed") from None
        except trio.Cancelled:
            raise OutcomeUnknown("the client was closed during the call; a write may have been carried out") from None


@contextmanager
def connect_sync(addresses: Sequence[str], **options: Any) -> Iterator[SyncClient]:
    """Open a client for the duration of a `with` block::

        with raftkv.connect_sync(["10.0.0.1:7001", "10.0.0.2:7001"], exactly_once=True) as client:
            client.call("INCR", "visits")

    Arguments and errors are as for `connect`. Leaving the block closes the connections and stops the client's thread,
    and pending calls fail with `NotDone` or `OutcomeUnknown`. The thread does not prevent the program from exiting.
    """
    started, abandoned = threading.Event(), threading.Event()
    clients: list[SyncClient] = []
    failures: list[BaseException] = []
    stop = trio.Event()

    async def serve() -> None:
        async with connect(addresses, **options) as client:
            clients.append(SyncClient(client, trio.lowlevel.current_trio_token()))
            started.set()
            if not abandoned.is_set():
                await stop.wait()

    def run() -> None:
        try:
            trio.run(serve)
        except BaseException as error:
            failures.append(error)
        finally:
            started.set()

    thread = threading.Thread(target=run, name="raftkv-client", daemon=True)
    try:
        thread.start()
        started.wait()
        if failures:
            raise failures[0]
        yield clients[0]
    finally:
        # Ctrl-C may come before there is a client. Then either the thread sees `abandoned`, or we see its client.
        abandoned.set()
        if clients:
            clients[0]._is_closed = True
            with suppress(trio.RunFinishedError):
                clients[0]._token.run_sync_soon(stop.set)
        if thread.ident is not None:
            thread.join()
