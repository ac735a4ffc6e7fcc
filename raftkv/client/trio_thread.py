"""Runs a client or a member in a trio thread, for programs that use asyncio or no event loop.

The thread enters the same async context manager as a trio program does, and runs each call as a task. Only calls,
results and cancellations cross between the threads. `asyncio_bridge.py` awaits them, and `blocking_on` blocks.

The thread does not exist in a forked child, and stops when the interpreter exits. Nothing may wait for it then.

A signal handler can raise between any two lines of the main thread, and so leave the lock of a `Future` held for ever.
So a blocking caller waits on a `SimpleQueue`, and reads a future only when the trio thread has finished with it.
"""

import os
import sys
import threading
from collections.abc import Awaitable, Callable, Iterator, Sequence
from concurrent.futures import Future
from contextlib import AbstractAsyncContextManager, contextmanager, suppress
from queue import Empty, SimpleQueue
from typing import Any, Final

import trio

from raftkv.errors import NotDone, OutcomeUnknown, Unsupported
from raftkv.portable import is_select_patched

LAST_CALLS_S_MAX: Final = 1.0
"""How long pending calls may take to fail with their own errors once the resource is closed."""

CANCEL_S_MAX: Final = 0.1
"""How long an interrupted caller waits for its call to end."""


class ThreadCall[Result]:
    """A call that another thread makes in a `TrioThread`."""

    def __init__(self, function: Callable[[], Awaitable[Result]]) -> None:
        self.future: Future[Result] = Future()
        self.scope = trio.CancelScope()
        self._function = function

    async def run(self) -> None:
        with self.scope:
            try:
                result = await self._function()
            except Exception as error:
                self.future.set_exception(error)
            except BaseException:
                self.future.set_exception(OutcomeUnknown("closed during the call; a write may have been carried out"))
                raise
            else:
                self.future.set_result(result)


class TrioThread[T](threading.Thread):
    """Keeps `resource` open until `leave` or `cancel`. `closed` makes the error for calls after that."""

    value: T
    """What the resource yields."""

    _token: trio.lowlevel.TrioToken

    def __init__(self, resource: AbstractAsyncContextManager[T], name: str, closed: Callable[[], NotDone]) -> None:
        _refuse_monkey_patching()
        super().__init__(name=name, daemon=True)
        self._pid = os.getpid()
        self.is_left = False
        self.entered: Future[bool] = Future()
        """Whether the resource could be opened."""

        self.ended: Future[None] = Future()
        """Has the exception of the resource, if it raised one."""

        self._resource = resource
        self._closed = closed
        self._calls: trio.Nursery | None = None
        # These are futures because they may be set before trio runs.
        self._left: Future[None] = Future()
        self._cancelled: Future[None] = Future()

    # ---- for other threads

    @property
    def is_inherited(self) -> bool:
        """Whether this process was forked from the one in which the thread runs."""
        return self._pid != os.getpid()

    @property
    def can_run(self) -> bool:
        return not self.is_inherited and not sys.is_finalizing()

    def open(self) -> None:
        """Start the thread, and block until the resource is open. Raises what the resource raises."""
        entered = _queue_of(self.entered)
        try:
            self.start()
            entered.get()
        except BaseException:
            self.cancel()
            self.close()
            raise
        if not hasattr(self, "value"):
            self.close()

    def close(self, error: BaseException | None = None) -> None:
        """Block until the resource is closed, and raise what it has raised. `error` has ended the caller's block."""
        if isinstance(error, KeyboardInterrupt):
            self.cancel()
        self.leave()
        if self.can_run:
            if self.is_alive():
                self.join()
            if self.ended.done():  # not after an interrupted start
                self.ended.result()

    def leave(self) -> None:
        """Close the resource, as at the end of an `async with` block."""
        self.is_left = True
        if self.can_run:
            self._left.cancel()

    def cancel(self) -> None:
        """Close the resource, as if its `async with` block were cancelled."""
        if self.can_run:
            self._cancelled.cancel()

    def prepare[Result](self, function: Callable[[], Awaitable[Result]]) -> ThreadCall[Result]:
        """Return a call for `submit`. Raises NotDone if the thread cannot run."""
        if self.is_inherited:
            raise NotDone("this object was opened before a fork, and belongs to the parent: open a new client here")
        if not self.can_run:
            raise self._closed()
        return ThreadCall(function)

    def submit(self, calls: Sequence[ThreadCall[Any]]) -> None:
        """Start calls, all in the same round of trio's scheduler."""
        try:
            self._token.run_sync_soon(self._begin, calls)
        except trio.RunFinishedError:
            self._refuse(calls)

    def cancel_call(self, call: ThreadCall[Any]) -> None:
        self._soon(call.scope.cancel)

    def call[Result](self, function: Callable[[], Awaitable[Result]]) -> Result:
        """Block until a call has ended. The exception of a signal, such as Ctrl-C, cancels it."""
        call = self.prepare(function)
        ended = _queue_of(call.future)
        try:
            self.submit([call])
            ended.get()
        except BaseException:
            self.cancel_call(call)
            with suppress(Empty):  # the caller's next write must find this one cancelled
                ended.get(timeout=CANCEL_S_MAX)
            raise
        return call.future.result()

    def _refuse(self, calls: Sequence[ThreadCall[Any]]) -> None:
        for call in calls:
            call.future.set_exception(self._closed())

    def _soon(self, function: Callable[[], None]) -> None:
        with suppress(trio.RunFinishedError):
            self._token.run_sync_soon(function)

    # ---- in this thread

    def _begin(self, calls: Sequence[ThreadCall[Any]]) -> None:
        if self._calls is None:
            self._refuse(calls)
        else:
            for call in calls:
                self._calls.start_soon(call.run)

    def after_round(self, function: Callable[[], None]) -> None:
        """Call `function` when the tasks that are ready have run, or at once if the resource is closed."""

        async def call() -> None:
            function()

        if self._calls is None:
            function()
        else:
            self._calls.start_soon(call)

    def run(self) -> None:
        try:
            failure = trio.run(self._serve)
        except BaseException as error:
            failure = error
        if failure is None:
            self.ended.set_result(None)
        else:
            self.ended.set_exception(failure)
        if not self.entered.done():
            self.entered.set_result(False)

    async def _serve(self) -> BaseException | None:
        """Return the resource's exception. Raising it would cancel the pending calls."""
        self._token = trio.lowlevel.current_trio_token()
        failure = None
        async with trio.open_nursery() as calls:
            self._calls = calls
            try:
                await self._keep_open()
            except BaseException as error:
                failure = error
            self._calls = None
            calls.cancel_scope.deadline = trio.current_time() + LAST_CALLS_S_MAX
        return failure

    async def _keep_open(self) -> None:
        left = trio.Event()
        self._left.add_done_callback(lambda _: self._soon(left.set))
        with trio.CancelScope() as scope:
            self._cancelled.add_done_callback(lambda _: self._soon(scope.cancel))
            async with self._resource as self.value:
                self.entered.set_result(True)
                await left.wait()


def _queue_of[T](future: Future[T]) -> SimpleQueue[Future[T]]:
    """Return a queue that gets the future when it is done."""
    queue: SimpleQueue[Future[T]] = SimpleQueue()
    future.add_done_callback(queue.put)
    return queue


def _refuse_monkey_patching() -> None:
    """trio needs the real `select`, and would block all other greenlets of its thread."""
    gevent = sys.modules.get("gevent.monkey")
    has_green_threads = gevent is not None and gevent.is_module_patched("threading")
    if has_green_threads or is_select_patched():
        raise Unsupported(
            "raftkv's client and embedded members do not work with the monkey patching of gevent or eventlet."
            " Use redis-py in this process"
        )


def current_trio_thread() -> TrioThread[Any] | None:
    """Return the calling thread, unless it is one of the program's own."""
    thread = threading.current_thread()
    return thread if isinstance(thread, TrioThread) else None


@contextmanager
def blocking_on[T](thread: TrioThread[T]) -> Iterator[T]:
    """Run `thread` for the duration of a `with` block. Raises what its resource raises."""
    thread.open()
    try:
        yield thread.value
    except BaseException as error:
        thread.close(error)
        raise
    thread.close()
