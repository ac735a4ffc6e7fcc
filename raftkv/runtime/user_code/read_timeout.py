"""Lets another thread interrupt a read of user code that takes too long (`watchdog.py`).

Python can raise an exception in another thread, but it arrives a moment later. If the read had ended by then, it could
hit a write. So both threads compete for a lock: the reader when it is done, and the watchdog before it interrupts. A
reader that loses waits for the exception.
"""

import ctypes
import threading
from collections.abc import Callable
from typing import Any, Final

from raftkv.commands.refusals import Refused
from raftkv.commands.replies import Reply
from raftkv.machine.declared.machine import declared_machine
from raftkv.machine.interface import ReadContext, StateMachine

TIMED_OUT: Final = (
    "ERR the read took longer than machine.read_timeout_ms and was interrupted; the member's log has its stack"
)


class _Interrupt(BaseException):
    """Ends a read that takes too long. It is not an `Exception`, so that user code does not catch it by accident."""


class ReadTimedOut(Refused):
    pass


def raise_in_thread(thread_id: int, kind: type[BaseException]) -> None:
    ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(thread_id), ctypes.py_object(kind))


class RunningRead:
    __slots__ = ("_is_interrupted", "_outcome")

    def __init__(self) -> None:
        self._outcome = threading.Lock()
        self._is_interrupted = False

    def interrupt(self, thread_id: int) -> bool:
        """Return False if the read has ended, or was interrupted before."""
        if not self._outcome.acquire(blocking=False):
            return False
        raise_in_thread(thread_id, _Interrupt)
        self._is_interrupted = True
        return True

    def end(self) -> None:
        if self._outcome.acquire(blocking=False):
            return
        while not self._is_interrupted:
            _deliver_exception()
        _deliver_exception()


def _deliver_exception() -> None:
    """The interpreter raises a pending exception whenever a Python function begins."""


class InterruptibleReads:
    def __init__(self) -> None:
        self.running: RunningRead | None = None
        self.running_for_client: RunningRead | None = None
        """The last read whose result could not reach the replicated state."""

    def run_for_client[Result](self, function: Callable[..., Result], /, *arguments: Any, **options: Any) -> Result:
        def marked() -> Result:
            self.running_for_client = self.running
            return function(*arguments, **options)

        return self.run(marked) if self.running is None else function(*arguments, **options)

    def run[Result](self, function: Callable[..., Result], /, *arguments: Any, **options: Any) -> Result:
        """Call `function` so that another thread can interrupt it.

        Raises ReadTimedOut if the function is interrupted.
        """
        if self.running is not None:  # another read has called this one
            return function(*arguments, **options)
        running = RunningRead()
        try:
            try:
                self.running = running
                return function(*arguments, **options)
            finally:
                running.end()
        except _Interrupt:
            raise ReadTimedOut(TIMED_OUT) from None
        finally:
            self.running = None

    def wrap(self, machine: StateMachine) -> None:
        """Run all reads of a custom machine here. `ReadExecutor` repeats an interrupted batch one by one."""
        unwrapped = machine.handle_read
        gains_from_batches = declared_machine(machine) is None

        def handle_read(context: ReadContext, commands: list[list[bytes]]) -> list[Reply]:
            if len(commands) > 1 and not gains_from_batches:
                return [reply for argv in commands for reply in handle_read(context, [argv])]
            try:
                return self.run(unwrapped, context, commands)
            except ReadTimedOut as timed_out:
                if len(commands) > 1:
                    raise
                return [timed_out.reply]

        object.__setattr__(machine, "handle_read", handle_read)  # a `Machine` accepts only declared state otherwise
