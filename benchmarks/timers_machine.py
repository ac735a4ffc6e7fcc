"""The machine of `timers.py`."""

import raftkv


class Alarms(raftkv.Machine):
    due: raftkv.Map[int, int]
    fired: int = 0

    @raftkv.write
    def now(self) -> int:
        return self.time_ms

    @raftkv.write
    def add(self, first: int, stop: int, deadline_ms: int) -> None:
        for number in range(first, stop):
            self.due[number] = deadline_ms

    @raftkv.read
    def count(self) -> int:
        return self.fired

    @raftkv.timer("due")
    def ring(self, _number: int) -> None:
        self.fired += 1
