"""Remembers slow commands for SLOWLOG, and slow events for LATENCY.

The `Meter` calls this file only when a command or an event has taken longer than a limit.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator, Mapping
from typing import Final

import msgspec

from raftkv.commands.command import Command
from raftkv.connections.redaction import redacted
from raftkv.machine.meter import NEVER_NS
from raftkv.member.member import Member

WORDS_MAX: Final = 32
WORD_BYTES_MAX: Final = 128
"""SLOWLOG keeps so much of a command, as in Redis."""

SAMPLES_MAX: Final = 160
"""LATENCY keeps so many samples of each event, as in Redis."""

COMMAND: Final = "command"
"""The event of a slow command. The other events are in `machine/meter.py`."""

LOOKED_AT_US: Final = 1000
"""With a lower limit, nearly every command may be a slow one. Then the hot loops carry out no commands, because SLOWLOG
could not find the clients of these commands."""


class SlowCommand(msgspec.Struct, frozen=True):
    """An entry of SLOWLOG.

    words: the beginning of the command.
    address, name: of the client. They are empty if it is connected to another member.
    """

    id: int
    unix_s: int
    duration_us: int
    words: list[bytes]
    address: str
    name: bytes


class SlowLog:
    """The last slow commands that this member has carried out, the newest first.

    on_event: notes a slow command for LATENCY.
    client_of: returns the address and the name of the client that waits for a command.
    """

    def __init__(
        self,
        member: Member,
        commands: Mapping[bytes, Command],
        on_event: Callable[[str, int], None],
        client_of: Callable[[list[bytes]], tuple[str, bytes]],
    ) -> None:
        self.entries: deque[SlowCommand] = deque()
        self._member = member
        self._commands = commands
        self._on_event = on_event
        self._client_of = client_of
        self._last_id = -1

    @property
    def looks_at_all(self) -> bool:
        return 0 <= self._member.settings.log.slow_us_min < LOOKED_AT_US

    def follow_settings(self) -> None:
        """Set the meter's limit to the lower one of the limits of SLOWLOG and LATENCY."""
        settings = self._member.settings.log
        limits_ns = [NEVER_NS]
        if settings.slow_us_min >= 0:
            limits_ns.append(settings.slow_us_min * 1000)
        if settings.latency_ms_min:
            limits_ns.append(settings.latency_ms_min * 1_000_000)
        self._member.meter.slow_ns_min = min(limits_ns)
        self._limit_entries()

    def _limit_entries(self) -> None:
        while len(self.entries) > self._member.settings.log.slow_commands_max:
            self.entries.pop()

    def on_slow(self, argv: list[bytes], duration_ns: int) -> None:
        """A command has taken long. Called while the machine may still be in the middle of a log entry."""
        self._on_event(COMMAND, duration_ns)
        limit_us = self._member.settings.log.slow_us_min
        if limit_us < 0 or duration_ns < limit_us * 1000:
            return
        row = self._commands.get(argv[0].lower())
        if row is not None and "skip_slowlog" in row.flags:
            return
        self._last_id += 1
        address, name = self._client_of(argv)
        unix_s = self._member.date_us() // 1_000_000
        self.entries.appendleft(
            SlowCommand(self._last_id, unix_s, duration_ns // 1000, list(_shown(argv)), address, name)
        )
        self._limit_entries()


def _shown(argv: list[bytes]) -> Iterator[bytes]:
    """Yield the words of a command for SLOWLOG, without secrets, and shortened as in Redis."""
    argv = redacted(argv)
    count = min(len(argv), WORDS_MAX)
    for position, word in enumerate(argv[:count]):
        if position == count - 1 and len(argv) > WORDS_MAX:
            yield b"... (%d more arguments)" % (len(argv) - WORDS_MAX + 1)
        elif len(word) > WORD_BYTES_MAX:
            yield b"%b... (%d more bytes)" % (word[:WORD_BYTES_MAX], len(word) - WORD_BYTES_MAX)
        else:
            yield word


class Samples:
    """The slow events of one kind. all: (Unix time, milliseconds), the longest of each second."""

    def __init__(self) -> None:
        self.all: deque[tuple[int, int]] = deque(maxlen=SAMPLES_MAX)
        self.longest_ms = 0


class LatencyMonitor:
    """events: name -> its samples. Only events that have taken long at least once are there."""

    def __init__(self, member: Member) -> None:
        self.events: dict[str, Samples] = {}
        self._member = member

    def follow_settings(self) -> None:
        limit_ms = self._member.settings.log.latency_ms_min
        self._member.meter.long_event_ns_min = limit_ms * 1_000_000 if limit_ms else NEVER_NS

    def on_event(self, event: str, duration_ns: int) -> None:
        duration_ms, limit_ms = duration_ns // 1_000_000, self._member.settings.log.latency_ms_min
        if not limit_ms or duration_ms < limit_ms:
            return
        samples = self.events.setdefault(event, Samples())
        samples.longest_ms = max(samples.longest_ms, duration_ms)
        unix_s = self._member.date_us() // 1_000_000
        if samples.all and samples.all[-1][0] == unix_s:
            duration_ms = max(duration_ms, samples.all.pop()[1])
        samples.all.append((unix_s, duration_ms))
