"""The two clocks of a simulated member.

The monotonic clock and the wall clock both run slightly too fast or too slow. The wall clock is also set forward and
back, by up to a year.
"""

from dataclasses import dataclass
from random import Random

from tests.simulator.schedule import Schedule

EPOCH_MS = 1_700_000_000_000
HOUR_MS = 3_600_000
YEAR_MS = 365 * 24 * HOUR_MS
JUMPS_MS = (-YEAR_MS, -HOUR_MS, -10_000, -500, -20, 20, 500, 10_000, HOUR_MS, YEAR_MS)


@dataclass
class Clock:
    """`drift_ppm`: parts per million that the clocks run too fast; negative: too slow. `start_ms`: first value of the
    monotonic clock; it differs between members, as on real machines. `wall_offset_ms`: error of the wall clock; it may
    be changed at any time. `cpu_share`: how much of a core the member seems to use."""

    schedule: Schedule
    drift_ppm: int
    start_ms: int
    wall_offset_ms: int
    cpu_share: float = 1.0

    def _elapsed_ms(self) -> int:
        now_us = self.schedule.now_us
        return (now_us + now_us * self.drift_ppm // 1_000_000) // 1000

    def now_ms(self) -> int:
        """Read the monotonic clock."""
        return self.start_ms + self._elapsed_ms()

    def computed_ms(self) -> int:
        """Read the CPU time."""
        return int(self.now_ms() * self.cpu_share)

    def jump(self, random: Random) -> None:
        """Set the wall clock forward or back by a random step."""
        self.wall_offset_ms += random.choice(JUMPS_MS)

    def wall_ms(self) -> int:
        """Read the wall clock (Unix time)."""
        return EPOCH_MS + self.wall_offset_ms + self._elapsed_ms()
