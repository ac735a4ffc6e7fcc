"""A machine with frozen rows, which every release can run."""

import msgspec

import raftkv


class Tally(msgspec.Struct, frozen=True):
    times: int = 0


class Tallies(raftkv.Machine):
    tallies: raftkv.Map[str, Tally]

    @raftkv.write
    def count(self, name: str) -> None:
        self.tallies[name] = Tally(self.tally(name) + 1)

    @raftkv.read
    def tally(self, name: str) -> int:
        return self.tallies.get(name, Tally()).times
