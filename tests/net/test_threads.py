"""An exception in a thread leaves no reference cycle."""

import gc
import threading
import weakref

import trio

from raftkv.net.threads import in_thread


async def test_an_abandoned_thread_that_fails_frees_its_variables():
    is_abandoned, is_freed = threading.Event(), threading.Event()
    scope, token = trio.CancelScope(), trio.lowlevel.current_trio_token()

    def fail():
        variable = set()
        weakref.finalize(variable, is_freed.set)
        token.run_sync_soon(scope.cancel)
        is_abandoned.wait()
        raise OSError

    gc.disable()
    try:
        with scope:
            await in_thread(fail, abandon_on_cancel=True)
        is_abandoned.set()
        assert await trio.to_thread.run_sync(is_freed.wait, 10)
    finally:
        gc.enable()
