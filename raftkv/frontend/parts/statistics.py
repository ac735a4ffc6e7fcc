"""Counters of a member's clients, for INFO and other tools. The `Meter` measures the commands."""

from collections import Counter, deque
from typing import Final, NamedTuple

from raftkv.frontend.part import FrontendPart, PartClient
from raftkv.machine.meter import COMMIT, READ_ROUND, Durations
from raftkv.net.event_loop import Traffic
from raftkv.runtime.member import Member

SAMPLE_INTERVAL_MS: Final = 100
SAMPLES: Final = 16
HISTORY_INTERVAL_MS: Final = 2000
HISTORY_MOMENTS: Final = 300


class Rates(NamedTuple):
    """Commands per second, and bytes per second from and to clients."""

    commands: float = 0
    received_bytes: float = 0
    sent_bytes: float = 0


class StatisticsSample(NamedTuple):
    """The figures of this member for one interval of the history.

    unix_s: the end of the interval. commands_per_s: see `executed_commands`.
    write_us: the p99 commit latency, which only a leader measures. 0: there were no writes.
    read_us: the p99 latency of a leader's read rounds, or of a follower's read index requests. 0: there were no reads.
    memory_bytes: the memory that the data and all else take up.
    """

    unix_s: int
    commands_per_s: int
    write_us: int
    read_us: int
    memory_bytes: int


def executed_commands(member: Member) -> int:
    """The state machine's commands. Each counts at one member of the group that has its keys."""
    meter, known = member.meter, member.replica.machine_info.commands
    names = (name for name in meter.commands if name.partition("|")[0].encode() in known)
    return meter.calls_of(names)


class Stats(FrontendPart[PartClient]):
    """Counters since the start, or since CONFIG RESETSTAT.

    traffic: of all clients. history: the last ten minutes, for the dashboard.
    """

    def __init__(self, member: Member) -> None:
        super().__init__(member)
        self.traffic = Traffic()
        self.history: deque[StatisticsSample] = deque(maxlen=HISTORY_MOMENTS)
        self._before = (0, 0, self._durations())
        """Time, commands and durations at the end of the last interval of the history."""

        self.reset()

    def reset(self) -> None:
        self.connections = 0
        self.rejected_connections = 0
        self.commands = 0
        self.reads = 0
        """How often bytes were read from a client."""

        self.commands_shed = 0
        self.shed_ms: int | None = None
        """When a command was last shed (`replica/parts/shedding.py`)."""

        self.commands_not_done = 0
        self.commands_unknown = 0
        self.output_buffer_limit_disconnections = 0
        self.query_buffer_limit_disconnections = 0
        self.evicted_clients = 0
        self.rejected_logins = 0
        self.denials: Counter[str] = Counter()
        """`Denial.reason` -> how many commands were refused for it."""

        self.traffic.reset()
        self._samples: deque[tuple[int, Rates]] = deque(maxlen=SAMPLES)
        """(time, counters at that time)"""

    def on_tick(self, now_ms: int) -> bool:
        if not self._samples or now_ms - self._samples[-1][0] >= SAMPLE_INTERVAL_MS:
            self._samples.append((now_ms, self._counters()))
        if now_ms - self._before[0] >= HISTORY_INTERVAL_MS:
            self._end_interval(now_ms)
        return False

    def _durations(self) -> tuple[Durations, Durations]:
        return self.member.meter.events[COMMIT].copy(), self.member.meter.events[READ_ROUND].copy()

    def _end_interval(self, now_ms: int) -> None:
        then_ms, old_commands, old_durations = self._before
        commands, durations = executed_commands(self.member), self._durations()
        self._before = now_ms, commands, durations
        if then_ms:
            write_us, read_us = (
                new.since(old).percentile_ns(99) // 1000 for new, old in zip(durations, old_durations, strict=True)
            )
            per_s = round(1000 * max(0, commands - old_commands) / (now_ms - then_ms))
            unix_s = self.member.date_us() // 1_000_000
            self.history.append(StatisticsSample(unix_s, per_s, write_us, read_us, self.member.memory.used_bytes()))

    def _counters(self) -> Rates:
        return Rates(self.commands, self.traffic.received_bytes, self.traffic.sent_bytes)

    def rates(self, now_ms: int) -> Rates:
        """Return the mean rates of about the last two seconds."""
        if not self._samples or now_ms <= self._samples[0][0]:
            return Rates()
        then_ms, then = self._samples[0]
        return Rates(
            *(1000 * (new - old) / (now_ms - then_ms) for new, old in zip(self._counters(), then, strict=True))
        )
