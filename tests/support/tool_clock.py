"""A clock for the admin client that moves only when the client sleeps, so no test depends on the machine's speed."""

from raftkv.client import admin


class VirtualClock:
    def __init__(self):
        self.pauses = []

    def now_s(self):
        return sum(self.pauses)

    def sleep(self, seconds):
        self.pauses.append(seconds)


def use_virtual_clock(monkeypatch):
    """For tests that go through the command line, which makes its own clients."""
    clock = VirtualClock()
    monkeypatch.setattr(admin, "SYSTEM_CLOCK", clock)
    return clock
