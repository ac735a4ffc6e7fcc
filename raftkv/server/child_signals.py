"""Keeps the member's signal handlers out of the processes that user code forks, such as those of `multiprocessing`.

These handlers pass a signal to the event loop, which a child does not run. So it would survive `Pool.terminate`, until
`forced_stop.py` ends it and logs that the member was stopped.
"""

import os
import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

_CHILD_HANDLERS: Final[dict[int, Any]] = {
    signal.SIGTERM: signal.SIG_DFL,
    signal.SIGINT: signal.default_int_handler,
    # A reload that is sent to the whole process group must not end a child. Unlike SIG_IGN, this ends at an exec.
    signal.SIGHUP: lambda *_: None,
}


class _ForkHooks:
    """The signals are blocked during the fork, because Python drops those that reach a child before its hooks run."""

    def __init__(self) -> None:
        self.is_active = True
        self._thread = threading.local()

    def before(self) -> None:
        self._thread.mask = signal.pthread_sigmask(signal.SIG_BLOCK, _CHILD_HANDLERS)

    def unblock(self) -> None:
        signal.pthread_sigmask(signal.SIG_SETMASK, self._thread.mask)

    def in_child(self) -> None:
        if self.is_active:
            self.is_active = False  # a grandchild inherits what the child sets
            signal.set_wakeup_fd(-1)
            for number, handler in _CHILD_HANDLERS.items():
                signal.signal(number, handler)
        self.unblock()


@contextmanager
def resetting_signals_in_children() -> Iterator[None]:
    hooks = _ForkHooks()
    os.register_at_fork(before=hooks.before, after_in_parent=hooks.unblock, after_in_child=hooks.in_child)
    try:
        yield
    finally:
        hooks.is_active = False  # hooks cannot be unregistered
