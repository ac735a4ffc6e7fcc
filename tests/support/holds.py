"""A machine whose effect uses an option, and whose write uses a value that is derived from it."""

import raftkv


class Holds(raftkv.Machine):
    held_ms: int = 0

    def __init__(self, hold_minutes: int = 10, worker: int = 0) -> None:
        if worker < 0:
            raise ValueError("worker must not be negative")
        self._worker = worker
        self._hold_minutes = hold_minutes
        self._hold_ms = hold_minutes * 60_000

    @raftkv.write
    def hold(self) -> int:
        self.held_ms += self._hold_ms
        return self._hold_ms

    @raftkv.dirty
    def held(self) -> int:
        return self.held_ms

    @raftkv.effect
    def mail(self) -> None:
        print(self._worker, self._hold_minutes)
