"""The client library for synchronous programs. The client runs in a thread of its own, and calls wait for it."""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, ExitStack, contextmanager
from functools import partial
from typing import Any, overload

from raftkv.client.client import THREAD_NAME, Client, connect
from raftkv.client.pool import closed_error
from raftkv.client.protocol import Command
from raftkv.client.trio_thread import TrioThread, blocking_on
from raftkv.machine.declared.typed_calls import Declared, DeclaredSteps, P, R
from raftkv.wire.arguments import Argument


class SyncClient:
    """A blocking client for a raftkv cluster. Create it with `connect_sync`.

    The client is thread-safe. Replies, exceptions, retries and stale reads work as in `Client`. A call takes at most
    `retry_for_ms` plus `silence_ms_max`, unless its command blocks, as BLPOP does. Ctrl-C interrupts a call
    immediately, but an interrupted write may still be executed. In a forked child, the client opens its own
    connections and session.
    """

    def __init__(self, opening: Callable[[], AbstractAsyncContextManager[Client]], cleanup: ExitStack) -> None:
        self._opening = opening
        self._cleanup = cleanup
        self._starting: dict[int, threading.Lock] = {}
        """A lock for each process ID, because an inherited lock may be held by a thread of the parent."""

        self._started = self._start()

    def _start(self) -> TrioThread[Client]:
        thread = TrioThread(self._opening(), THREAD_NAME, closed_error)
        self._cleanup.enter_context(blocking_on(thread))
        return thread

    @property
    def _thread(self) -> TrioThread[Client]:
        """The client's thread in this process."""
        if self._started.is_inherited and not self._started.is_left:
            with self._starting.setdefault(os.getpid(), threading.Lock()):
                if self._started.is_inherited:
                    self._started = self._start()
        return self._started

    @property
    def _client(self) -> Client:
        return self._thread.value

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
        return self._thread.call(partial(self._client.call, *args))

    @overload
    def invoke(self, command: DeclaredSteps[P, R], /, *args: P.args, **kwargs: P.kwargs) -> R: ...

    @overload
    def invoke(self, command: Declared[P, R], /, *args: P.args, **kwargs: P.kwargs) -> R: ...

    def invoke(self, command: Declared[P, Any], /, *args: P.args, **kwargs: P.kwargs) -> Any:
        """Call a command with types: ``client.invoke(Counter.incr, "visits")``. See `Client.invoke`."""
        return self._thread.call(lambda: self._client.invoke(command, *args, **kwargs))

    def call_many(self, commands: Sequence[Command]) -> list[Any]:
        """Execute a pipeline, and return each command's reply or exception. See `Client.call_many`."""
        return self._thread.call(partial(self._client.call_many, commands))


@contextmanager
def connect_sync(addresses: Sequence[str], **options: Any) -> Iterator[SyncClient]:
    """Open a client for the duration of a `with` block::

        with raftkv.connect_sync(["10.0.0.1:7001", "10.0.0.2:7001"], exactly_once=True) as client:
            client.call("INCR", "visits")

    Arguments and errors are as for `connect`. Leaving the block closes the connections and stops the client's thread,
    and pending calls fail with `NotDone` or `OutcomeUnknown`. The thread does not prevent the program from exiting.
    """
    with ExitStack() as cleanup:
        yield SyncClient(partial(connect, addresses, **options), cleanup)
