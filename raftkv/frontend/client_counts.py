"""The fields of INFO clients that require a pass over all clients.

Some libraries send INFO on each new connection, so a pass for each INFO would make a reconnect storm quadratic. The
result of a long pass is therefore cached.
"""

from collections.abc import Mapping
from itertools import chain, islice
from typing import Final, Protocol

from raftkv.commands.command import Command
from raftkv.commands.keys import keys_of
from raftkv.frontend.parts.blocking.clients import BlockedClients, WaitingClient
from raftkv.frontend.parts.pubsub.subscriptions import Subscriptions
from raftkv.wire.resp_parse import RequestParser

UNCACHED_ITEMS_MAX: Final = 200
"""A pass over more clients and keys than this is cached for CACHE_MS."""

CACHE_MS: Final = 1000

COUNTED_KEYS_MAX: Final = 20_000
"""To count the distinct keys that clients watch or wait for, a pass looks at this many."""


class CountedClient(Protocol):
    parser: RequestParser
    subscriptions: Subscriptions | None
    watched: dict[tuple[int, bytes], int | None]

    @property
    def out_bytes(self) -> int: ...


class ClientCounts:
    def __init__(
        self, clients: Mapping[int, CountedClient], commands: Mapping[bytes, Command], blocked: BlockedClients
    ) -> None:
        self._blocked = blocked
        self._clients = clients
        self._commands = commands
        self._fields: dict[str, int] = {}
        self._cached_until_ms = 0

    def fields(self, now_ms: int) -> Mapping[str, int]:
        if now_ms >= self._cached_until_ms:
            self._fields = self._count()
            keys = self._fields["total_watched_keys"] + self._fields["total_blocking_keys"]
            if len(self._clients) + keys > UNCACHED_ITEMS_MAX:
                self._cached_until_ms = now_ms + CACHE_MS
        return self._fields

    def _count(self) -> dict[str, int]:
        clients = self._clients.values()
        waiting = self._blocked.clients()
        watched = [each.watched for each in clients if each.watched]
        of_groups = [each for each in waiting if each.argv[0].lower() == b"xreadgroup"]
        return {
            "client_recent_max_input_buffer": max((each.parser.buffered_bytes for each in clients), default=0),
            "client_recent_max_output_buffer": max((each.out_bytes for each in clients), default=0),
            "pubsub_clients": sum(each.subscriptions is not None for each in clients),
            "watching_clients": len(watched),
            "total_watched_keys": len(set(islice(chain(*watched), COUNTED_KEYS_MAX))),
            "total_blocking_keys": self._count_keys(waiting),
            "total_blocking_keys_on_nokey": self._count_keys(of_groups),
        }

    def _count_keys(self, waiting: list[WaitingClient]) -> int:
        """Return for how many distinct keys these clients wait. The target of BLMOVE does not count."""
        keys = (
            (each.database, key)
            for each in waiting
            for key, flags in keys_of(self._commands[each.argv[0].lower()], each.argv) or ()
            if "insert" not in flags
        )
        return len(set(islice(keys, COUNTED_KEYS_MAX)))
