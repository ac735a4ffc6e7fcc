"""Runs `View.on_timer` for the views of this member.

They run one after another, because concurrent changes of a catalog would make each other start again.
"""

from collections.abc import Iterator

from raftkv.frontend.frontend import Frontend
from raftkv.frontend.parts.users import Account
from raftkv.frontend.procedures import ProcedureRun
from raftkv.machine.extensions import ViewTimer


class ViewTimers:
    """A `Caller` with all permissions."""

    id = 0
    address = "the timer of a view"
    resp3 = True
    closed = False

    def __init__(self, frontend: Frontend) -> None:
        self.frontend = frontend
        self.account = Account(b"default")
        self.db = 0
        self._waiting: Iterator[ViewTimer] = iter(())
        self._is_running = False

    def start(self, timers: list[ViewTimer]) -> None:
        """Do nothing if the previous round has not ended."""
        if not self._is_running:
            self._waiting = iter(timers)
            self._run_next()

    def _run_next(self, *_outcome: object) -> None:
        timer = next(self._waiting, None)
        self._is_running = timer is not None
        if timer is not None:
            self.db = timer.database
            run = ProcedureRun(self, [b"on_timer"])
            run.begin(timer.start(run), self._run_next)
