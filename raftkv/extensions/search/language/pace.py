"""Cuts long work into slices by estimated cost. It reads no clock, so a seed reproduces a test's interleaving."""

SLICE_US = 1500.0


class SlicePace:
    """A generator writes ``if pace.spend(cost_us): yield``."""

    __slots__ = ("_spent_us",)

    def __init__(self) -> None:
        self._spent_us = 0.0

    def spend(self, cost_us: float) -> bool:
        """Return whether the slice is over."""
        self._spent_us += cost_us
        if self._spent_us < SLICE_US:
            return False
        self._spent_us = 0.0
        return True
