"""Remembers slow commands for SLOWLOG, and slow events for LATENCY.

The `Meter` calls this file only when a command or an event has taken longer than a limit.
"""

import itertools
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from typing import Final

import msgspec

from raftkv.addresses import DASHBOARD_CLIENT_NAME
from raftkv.commands.command import Command
from raftkv.frontend.handlers.unused_names import LOGGED_ARGS, LOGGED_BYTES, value_of
from raftkv.frontend.part import FrontendPart, PartClient
from raftkv.frontend.redaction import redacted
from raftkv.machine.envelope import unwrap
from raftkv.machine.meter import NEVER_NS
from raftkv.runtime.member import Member

SAMPLES_MAX: Final = 160
"""LATENCY keeps so many samples of each event, as in Redis."""

UNKNOWN_ADDRESS: Final = "0.0.0.0:0"
"""The address of a client that this member does not know. Libraries parse the field as host:port."""

COMMAND: Final = "command"
"""The event of a slow command. The other events are in `machine/meter.py`."""

LOOKED_AT_US: Final = 1000
"""With a lower limit, nearly every command may be a slow one. Then no command takes the fast path, so that the
connection's own ones, such as MULTI, are timed and logged with their clients."""

SEARCHED_MAX: Final = 100_000
"""To find out who has sent slow commands, one pass looks at this many clients and commands at the most. This takes a
millisecond or two."""


class LoggedCommand(msgspec.Struct, frozen=True):
    """An entry of SLOWLOG or COMMANDLOG.

    amount: microseconds, or bytes.
    args: the beginning of the command.
    address, name: of the client. UNKNOWN_ADDRESS and no name if it is connected to another member.
    """

    id: int
    unix_s: int
    amount: int
    args: list[bytes]
    address: str
    name: bytes


class CommandLog:
    """The last commands that were slow or large. entries: the newest first. `redis_settings` say how much of a command
    is kept (`Frontend.unused_settings`)."""

    def __init__(self, member: Member, redis_settings: Mapping[str, str]) -> None:
        self.entries: deque[LoggedCommand] = deque()
        self._member, self._redis_settings = member, redis_settings
        self._ids = itertools.count()

    def keep(self, length: int) -> None:
        self.entries = deque(itertools.islice(self.entries, length), length)

    def add(self, amount: int, argv: list[bytes], address: str, name: bytes) -> None:
        if name == DASHBOARD_CLIENT_NAME:  # on a busy machine, an open page would evict the entries that it should show
            return
        unix_s = self._member.date_us() // 1_000_000
        args_max, bytes_max = (int(value_of(each, self._redis_settings)) for each in (LOGGED_ARGS, LOGGED_BYTES))
        args = list(_shown(argv, args_max, bytes_max))
        self.entries.appendleft(LoggedCommand(next(self._ids), unix_s, amount, args, address, name))


class Samples(msgspec.Struct):
    """The slow events of one kind. all: (Unix time, milliseconds), the longest of each second."""

    all: deque[tuple[int, int]] = msgspec.field(default_factory=lambda: deque(maxlen=SAMPLES_MAX))
    longest_ms: int = 0


class Latency(FrontendPart[PartClient]):
    """The records behind SLOWLOG and LATENCY.

    slow_log: the last slow commands of this member's clients.
    samples: by the name of their event. Only events that have taken long at least once are there.
    """

    def __init__(
        self,
        member: Member,
        clients: Mapping[int, PartClient],
        commands: Mapping[bytes, Command],
        redis_settings: Mapping[str, str],
    ) -> None:
        super().__init__(member)
        self.slow_log = CommandLog(member, redis_settings)
        self.on_each: Callable[[list[bytes], int], None] | None = None
        """Who wants to hear of every command and its nanoseconds. Call `on_settings` after a change."""

        self.samples: dict[str, Samples] = {}
        self.procedures: dict[PartClient, list[bytes]] = {}
        """The running procedures, such as FT.SEARCH. Each is logged in place of its first slow internal command."""

        self._clients = clients
        self._commands = commands
        self._searched = (0, 0)
        """The last pass of the event loop in which a client was searched, and how much was looked at."""

        member.meter.on_slow, member.meter.on_long_event = self.on_slow, self.on_long_event
        member.meter.on_slow_elsewhere = self._on_slow_elsewhere
        self.on_settings()

    def on_settings(self) -> None:
        """Tell the meter its limits. For commands, this is the lower one of the limits of SLOWLOG and LATENCY."""
        settings, meter = self.member.settings.log, self.member.meter
        meter.long_event_ns_min = settings.latency_ms_min * 1_000_000 or NEVER_NS
        slow_ns_min = settings.slow_us_min * 1000 if settings.slow_us_min >= 0 else NEVER_NS
        meter.slow_ns_min = 0 if self.on_each else min(slow_ns_min, meter.long_event_ns_min)
        self.watch(0 <= settings.slow_us_min < LOOKED_AT_US)
        self.slow_log.keep(settings.slow_commands_max)

    def on_slow(self, argv: list[bytes], duration_ns: int) -> None:
        """A command has taken long. Called while the machine may still be in the middle of a log entry."""
        if self.on_each is not None:
            self.on_each(argv, duration_ns)
        self.on_long_event(COMMAND, duration_ns)
        limit_us = self.member.settings.log.slow_us_min
        if limit_us < 0 or duration_ns < limit_us * 1000:
            return
        meter, spec = self.member.meter, self._spec_of(argv)
        if spec is not None and "skip_slowlog" in spec.flags:
            return
        if spec is not None and spec.scope == "each key" and meter.is_part(argv):
            return  # this shard may have only some of its keys. The client's member reports the whole command
        if not self.member.replica.groups.pass_on_slow(argv, duration_ns):
            self._log(argv, duration_ns, self._client_of(meter.outermost(argv)))

    def _on_slow_elsewhere(self, argv: list[bytes], duration_ns: int, client: PartClient | None) -> None:
        if 0 <= self.member.settings.log.slow_us_min <= duration_ns // 1000:
            self._log(argv, duration_ns, client)

    def _spec_of(self, command: list[bytes]) -> Command | None:
        """Return the spec of a command, or None for an internal one."""
        return self._commands.get(unwrap(command)[0].lower())

    def _log(self, argv: list[bytes], duration_ns: int, client: PartClient | None) -> None:
        is_internal = self._spec_of(argv) is None
        if client in self.procedures and (is_internal or self.procedures[client] is argv):
            argv = self.procedures.pop(client)
        elif is_internal:
            return
        address, name = (UNKNOWN_ADDRESS, b"") if client is None else (client.address, client.name)
        self.slow_log.add(duration_ns // 1000, argv, address, name)

    def on_closed(self, client: PartClient) -> None:
        self.procedures.pop(client, None)

    def _client_of(self, argv: list[bytes]) -> PartClient | None:
        """Return the client that waits for this command. It is unknown if it is connected to another member, or if the
        search would take too long: if an operator calls all commands slow, an entry may have fifty thousand of them."""
        pass_ms, count = self._searched
        if pass_ms != self.member.event_loop.pass_ms:
            pass_ms, count = self.member.event_loop.pass_ms, 0
        for client in self._clients.values():
            if count > SEARCHED_MAX:
                break
            count += 1 + len(client.pipeline)
            if any(each is argv for each in client.pipeline):
                self._searched = pass_ms, count
                return client
        self._searched = pass_ms, count
        return None

    def on_long_event(self, event: str, duration_ns: int) -> None:
        duration_ms, limit_ms = duration_ns // 1_000_000, self.member.settings.log.latency_ms_min
        if not limit_ms or duration_ms < limit_ms:
            return
        samples = self.samples.setdefault(event, Samples())
        samples.longest_ms = max(samples.longest_ms, duration_ms)
        unix_s = self.member.date_us() // 1_000_000
        if samples.all and samples.all[-1][0] == unix_s:
            duration_ms = max(duration_ms, samples.all.pop()[1])
        samples.all.append((unix_s, duration_ms))


def _shown(argv: list[bytes], args_max: int, bytes_max: int) -> Iterator[bytes]:
    """Yield the arguments of a command for SLOWLOG, without secrets, and shortened as in Redis."""
    argv = redacted(argv)
    count = min(len(argv), args_max)
    for position, arg in enumerate(argv[:count]):
        if position == count - 1 and len(argv) > args_max:
            yield b"... (%d more arguments)" % (len(argv) - args_max + 1)
        elif len(arg) > bytes_max:
            yield b"%b... (%d more bytes)" % (arg[:bytes_max], len(arg) - bytes_max)
        else:
            yield arg
