"""Work that many callers need, such as connecting. It has a task of its own, so no caller's timeout cancels it."""

from collections.abc import Awaitable, Callable
from copy import copy
from dataclasses import dataclass, field

import trio


@dataclass
class _Run:
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    ended: trio.Event = field(default_factory=trio.Event)
    error: Exception | None = None


class SharedTask:
    """A function that runs at most once at a time. All callers who wait for a run share its outcome."""

    def __init__(self, nursery: trio.Nursery, function: Callable[[], Awaitable[None]]) -> None:
        self.is_running = False
        self._nursery = nursery
        self._function = function
        self._latest = _Run()
        self._latest.ended.set()

    def start(self) -> None:
        """Start a run, unless one is in progress."""
        if not self.is_running:
            self.is_running, self._latest = True, _Run()
            self._nursery.start_soon(self._execute, self._latest)

    def cancel(self) -> None:
        """Cancel the run in progress. The next one may start at once."""
        self.is_running = False
        self._latest.scope.cancel()

    async def wait(self) -> bool:
        """Wait for the latest run, and raise its exception. Returns False after `cancel`."""
        run = self._latest
        await run.ended.wait()
        if run.scope.cancel_called:
            return False
        if run.error is not None:
            raise copy(run.error) from run.error.__cause__  # one object would collect the tracebacks of all callers
        return True

    async def _execute(self, run: _Run) -> None:
        try:
            with run.scope:
                await trio.lowlevel.checkpoint_if_cancelled()
                await self._function()
        except Exception as error:
            run.error = error
        finally:
            if run is self._latest:
                self.is_running = False
            run.ended.set()
