"""The conformance check accepts a timer that is due in the entry that sets it."""

import pytest

import raftkv
from raftkv.testing.conformance import check

pytestmark = pytest.mark.long


class Scheduler(raftkv.Machine):
    due_ms: int | None = None
    fired: int = 0

    @raftkv.write
    def schedule(self) -> int:
        if self.due_ms is not None:
            raise raftkv.Refused("already scheduled")
        self.due_ms = self.time_ms
        return self.fired

    def deadline_ms(self) -> int | None:
        return self.due_ms

    def on_time(self) -> None:
        self.due_ms = None
        self.fired += 1


def test_a_timer_may_be_due_at_once():
    check(Scheduler, processes=0)
