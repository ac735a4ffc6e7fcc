"""Closes the clients that go beyond a limit: they take too much memory, do not log in, are idle, or do not read.

A client that only gets replies needs no limit for reading: its next commands wait until it has read them. But the
messages of publish/subscribe and MONITOR come without being asked for one by one, and would fill the memory of this
member (`client.pubsub_buffer_limit`).
"""

import resource
from collections.abc import Mapping
from itertools import islice
from typing import Final, Protocol, Self

from raftkv.frontend.part import FrontendPart, PartClient
from raftkv.frontend.parts.statistics import Stats
from raftkv.portable.resources import available_bytes
from raftkv.runtime.member import Member
from raftkv.settings import Settings

CLOSED_AT_ONCE: Final = 1000
"""How many idle clients one tick closes at most, and how many that have not logged in."""

LIGHT_BYTES: Final = 1024
"""A client that takes up less memory counts as nothing, and does not have to be weighed after each command."""

RESERVED_DESCRIPTORS: Final = 48
"""How many of the process's open files are reserved for the log, snapshots and the other members."""

OWN_DESCRIPTORS: Final = 32
"""How many files a member with a few peers has open before its first client comes. They have the lowest numbers, so
they are not among the reserved ones."""


def is_reserved(descriptor: int) -> bool:
    """Whether a client must not use this file descriptor. The system gives the lowest free number to each new file. So
    the highest numbers stay free for the log."""
    open_files_max, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return descriptor >= open_files_max - RESERVED_DESCRIPTORS


def clients_max(settings: Settings) -> int:
    """How many clients are served at a time: at most as many as the process may have open files."""
    open_files_max, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return min(settings.client.clients_max, max(1, open_files_max - RESERVED_DESCRIPTORS - OWN_DESCRIPTORS))


SHARE_BYTES_MIN: Final = 256 * 1024 * 1024
"""The least that a percentage in `client.memory_max` means. A few large values need this much."""


def clients_bytes_max(settings: Settings) -> int:
    """The memory that all clients together may take. 0: no limit."""
    text = settings.client.memory_max
    if not text.endswith("%"):
        return int(text)
    percent = int(text[:-1])
    whole = settings.redis.memory_bytes_max or available_bytes()
    return max(whole * percent // 100, SHARE_BYTES_MIN) if percent else 0


class LimitedClient(PartClient, Protocol):
    last_active_ms: int
    memory_bytes: int

    @property
    def unread_bytes(self) -> int: ...

    @property
    def gets_messages(self) -> bool: ...

    def cut_off(self, reason: str) -> None: ...


class Limits(FrontendPart[LimitedClient]):
    """Enforces the limits on this member's clients.

    clients_bytes: the memory that all clients together take up.
    spared: the clients that have sent CLIENT NO-EVICT.
    unauthenticated: clients that have not logged in -> since when (ms). The first one has waited longest.
    """

    def __init__(self, member: Member, clients: Mapping[int, LimitedClient], stats: Stats) -> None:
        super().__init__(member)
        self.clients_bytes = 0
        self.spared: set[PartClient] = set()
        self.unauthenticated: dict[PartClient, int] = {}
        self._clients = clients
        self._stats = stats
        self._slow_readers: dict[LimitedClient, int] = {}
        """Clients that are above the soft limit for unread messages -> since when (ms)."""

    def on_weighed(self, client: LimitedClient, memory_bytes: int) -> None:
        memory_bytes = 0 if memory_bytes < LIGHT_BYTES else memory_bytes
        self.clients_bytes += memory_bytes - client.memory_bytes
        client.memory_bytes = memory_bytes
        if memory_bytes:
            self.wake()

    @property
    def _output_limits(self) -> list[int]:
        """The hard limit and the soft limit in bytes, and the seconds for which the soft limit may be exceeded."""
        return [*map(int, self.member.settings.client.pubsub_buffer_limit.split())]

    def is_above_hard_limit(self, client: LimitedClient) -> bool:
        return 0 < self._output_limits[0] < client.unread_bytes

    def on_unread(self, client: LimitedClient) -> None:
        """A client does not take all its messages. Close it above the hard limit, or if it stays above the soft one."""
        _, soft_bytes, soft_s = self._output_limits
        now_ms, unread_bytes = self.member.now_ms(), client.unread_bytes
        is_late = False
        if 0 < soft_bytes < unread_bytes and not client.closed:
            is_late = now_ms - self._slow_readers.setdefault(client, now_ms) >= soft_s * 1000
            self.wake()
        else:
            self._slow_readers.pop(client, None)
        if (is_late or self.is_above_hard_limit(client)) and not client.closed:
            self._stats.output_buffer_limit_disconnections += 1
            client.cut_off(
                "output buffer limit reached: the client does not read the messages that it has subscribed to"
            )

    def on_tick(self, now_ms: int) -> bool:
        with self.member.meter.contained("limits of clients"):
            for client in list(self._slow_readers):
                self.on_unread(client)
            if self.clients_bytes:
                self._close_largest()
            if self.unauthenticated:
                self._close_unauthenticated(now_ms)
            if idle_ms := self.member.settings.client.idle_timeout_ms:
                quiet = (each for each in self._clients.values() if each.last_active_ms < now_ms - idle_ms)
                idle = (each for each in quiet if not each.busy and not each.gets_messages)  # those wait for something
                for client in list(islice(idle, CLOSED_AT_ONCE)):
                    client.close("idle")
        return False  # `on_weighed` and `on_unread` ask for the ticks that they need

    def _close_largest(self) -> None:
        """Close the clients that take up most memory, until the others fit into `client.memory_max`."""
        limit_bytes = clients_bytes_max(self.member.settings)
        if not limit_bytes or self.clients_bytes <= limit_bytes:
            return
        for client in sorted(self._clients.values(), key=lambda each: each.memory_bytes, reverse=True):
            if self.clients_bytes <= limit_bytes or not client.memory_bytes:
                break  # to close idle clients would free nothing
            if client not in self.spared:
                self._stats.evicted_clients += 1
                client.cut_off("client memory limit reached: it took up most")

    def _close_unauthenticated(self, now_ms: int) -> None:
        """Close clients that do not log in, so that they cannot keep others out."""
        settings = self.member.settings
        timeout_ms, unauthenticated_max = settings.client.login_timeout_ms, max(1, clients_max(settings) // 2)
        limit_ms = now_ms - timeout_ms if timeout_ms else 0
        for client, since_ms in list(islice(self.unauthenticated.items(), CLOSED_AT_ONCE)):
            if since_ms > limit_ms and len(self.unauthenticated) <= unauthenticated_max:
                break
            client.close("did not log in")

    def on_closed(self, client: LimitedClient) -> None:
        self.clients_bytes -= client.memory_bytes
        self.spared.discard(client)
        self.unauthenticated.pop(client, None)

    def adopt(self, client: LimitedClient, before: Self) -> None:
        self.clients_bytes += client.memory_bytes
        self.spared |= before.spared & {client}
        before.unauthenticated.pop(client, None)
