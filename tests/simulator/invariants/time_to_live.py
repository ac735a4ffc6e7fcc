"""A time to live lasts at least its length from the moment when the client sent the command, and hardly longer.

This rule is raftkv's own (`replica/log_time.py`); the paper has no such sentence. A key that an entry sets expires with
the first entry whose running time is later by the time to live. So we compare each committed entry with all earlier
ones, by the simulator's true time. That covers every key, field, session and deadline, with every time to live.

An entry gets its time after the last of its commands was sent, and before its leader writes it.

A new leader cannot know how late a message was. If all that tell the time were seconds late, deadlines move by as much.
So in runs with such delays, only the time within a term must keep up. A paused or busy member reads its messages late,
too. That excuses a new leader only after a restart, because otherwise other members still know the time.
"""

from math import inf

from raftkv.machine.batch import Batch
from raftkv.replica.log_time import ROUNDING_MS
from raftkv.replica.state import commands_of
from raftkv.storage.interface import Write
from tests.simulator.invariants.base import Invariant, ObservedCluster
from tests.simulator.member import SimulatedMember
from tests.simulator.scenario import LONG_DELAYS

LATE_MS_MAX = 1000

_NO_ENTRY = (inf, 0, 0.0)


class TimeToLive(Invariant):
    name = "time to live"

    def __init__(self, observed: ObservedCluster) -> None:
        super().__init__(observed)
        drift = observed.scenario.drift_ppm_max / 1_000_000
        self._fastest, self._slowest = 1 + drift, 1 - drift
        self._sent_ms: dict[tuple[bytes, ...], float] = {}
        """Command -> when a client has first sent it. Most writes have a value that no other has."""

        self._written: dict[tuple[int, int], tuple[Batch, float, bool]] = {}
        """(index, term) -> the batch, when its leader wrote it, and whether a wall clock had been wrong by then."""

        self._checked = 0
        self._term = 0
        self._written_ms = -inf
        """Those of the last checked entry with commands."""

        self.jumped_ms = -inf
        """When the running time may last have jumped ahead, because it went by a wrong wall clock."""

        self._starts_ms: list[float] = []
        self._stepped_ms: dict[int, float] = {}
        """Member -> when it has last started, or taken a step."""

        self._read_late_ms = -inf
        """When a member has last taken a step after a long gap."""

        self._had_wrong_date = bool(drift)
        self._earliest = self._latest = _NO_ENTRY
        """The entry whose keys expire soonest, and latest: by how much that is so, its running time, its true time."""

    @property
    def _now_ms(self) -> float:
        return self.observed.schedule.now_us / 1000

    def on_submit(self, commands: list[list[bytes]]) -> None:
        for argv in commands:
            self._sent_ms.setdefault(tuple(argv), self._now_ms)

    def on_start(self, member: SimulatedMember) -> None:
        self._starts_ms.append(self._now_ms)
        self._stepped_ms[member.id] = self._now_ms

    def on_write(self, member: SimulatedMember, write: Write) -> None:
        for entry in write.entries:
            if (entry.index, entry.term) not in self._written and (batch := commands_of(entry)) is not None:
                self._written[entry.index, entry.term] = batch, self._now_ms, self._had_wrong_date

    def after_step(self, member: SimulatedMember) -> None:
        self._had_wrong_date = self._had_wrong_date or member.clock.wall_offset_ms != 0
        if self._now_ms - self._stepped_ms[member.id] > LATE_MS_MAX:
            self._read_late_ms = self._now_ms
        self._stepped_ms[member.id] = self._now_ms
        for entry in self.observed.committed[self._checked :]:
            if written := self._written.get((entry.index, entry.term)):
                batch, written_ms, had_wrong_date = written
                if entry.term != self._term and had_wrong_date and self._may_go_by_dates(written_ms):
                    self._earliest = self._latest = _NO_ENTRY
                    self.jumped_ms = written_ms
                if entry.term != self._term and self._may_go_by_late_messages(written_ms):
                    self._latest = _NO_ENTRY
                self._term, self._written_ms = entry.term, written_ms
                self._compare(entry.index, batch, written_ms)
        self._checked = len(self.observed.committed)

    def _may_go_by_dates(self, written_ms: float) -> bool:
        """Whether a new leader may have relied on wall clocks. Datagrams may overtake the message with the time."""
        return self._has_started(written_ms) or self.observed.scenario.datagrams

    def _may_go_by_late_messages(self, written_ms: float) -> bool:
        has_delays = not LONG_DELAYS.keys().isdisjoint(self.observed.scenario.faults)
        return has_delays or (self._read_late_ms > self._written_ms and self._has_started(written_ms))

    def _has_started(self, written_ms: float) -> bool:
        """Whether a member has started since the last entry."""
        return any(self._written_ms <= start_ms <= written_ms for start_ms in self._starts_ms)

    def _compare(self, index: int, batch: Batch, written_ms: float) -> None:
        time_ms = batch.time_ms
        # A member can log a command of its own, such as a part of an MGET, before a client sends an equal one.
        sent = (self._sent_ms.get(tuple(argv), -inf) for argv in batch.commands)
        sent_ms = max((each_ms for each_ms in sent if each_ms <= written_ms), default=-inf)
        _, set_ms, since_ms = self._earliest
        if self._earliest[0] < inf and time_ms - set_ms > (written_ms - since_ms) * self._fastest + ROUNDING_MS:
            self.fail(f"entry {index} expires a key of {time_ms - set_ms} ms after {written_ms - since_ms:.0f} ms")
        _, set_ms, since_ms = self._latest
        if self._latest[0] < inf and time_ms - set_ms < (sent_ms - since_ms) * self._slowest - LATE_MS_MAX:
            self.fail(f"entry {index} keeps a key of {time_ms - set_ms + 1} ms after {sent_ms - since_ms:.0f} ms")
        self._earliest = min(self._earliest, (time_ms - sent_ms * self._fastest, time_ms, sent_ms))
        self._latest = min(self._latest, (written_ms * self._slowest - time_ms, time_ms, written_ms))
