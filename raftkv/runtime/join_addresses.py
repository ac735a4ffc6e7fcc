"""The addresses at which a member looks for its cluster. A DNS name with several IP addresses stands for all of them.

A connection to such a name reaches only the first IP address that accepts it. That is usually the member itself,
because glibc sorts the machine's own address first. So a round has two parts:

1. The addresses as they are given. These attempts pass over a dead IP address within a moment (`net/dialling.py`).
2. Each IP address of the names that have several. Every round looks them up again, because records come and go.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple, Self

import trio

from raftkv.net.dialling import look_up
from raftkv.settings import join_address, split_address


class Resolved(NamedTuple):
    """One IP address of the address `given`. A TLS certificate is verified against `given`."""

    given: str
    ip: str

    def __str__(self) -> str:
        return join_address(self.ip, split_address(self.given)[1])


JoinAddress = str | Resolved


async def resolve(address: str) -> list[Resolved]:
    """Return the IP addresses of `address`. Empty: the look-up has failed."""
    try:
        found = await look_up(*split_address(address))
    except (OSError, ValueError):
        return []
    return list(dict.fromkeys(Resolved(address, each[0]) for *_, each in found))


def count_hosts(ips: Sequence[str], condition: Callable[[str], bool]) -> int:
    """Return how many hosts behind the IP addresses of one name meet the condition.

    One host may have an IPv4 and an IPv6 address, as localhost does. So the family with the lower count decides.
    """
    families = [ip for ip in ips if ":" in ip], [ip for ip in ips if ":" not in ip]
    return min((sum(map(condition, family)) for family in families if family), default=0)


class JoinRound:
    """An async iterator over one round of addresses. It looks up a name only when all earlier addresses are used up."""

    def __init__(self, given: Iterable[str]) -> None:
        self._unresolved = deque(dict.fromkeys(given))
        self._ready = deque[JoinAddress](self._unresolved)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> JoinAddress:
        while self._unresolved and not self._ready:
            found = await resolve(self._unresolved.popleft())
            if len(found) > 1:
                self._ready.extend(found)
        if not self._ready:
            raise StopAsyncIteration
        return self._ready.popleft()


class JoinAttempts:
    """An endless async iterator over rounds of addresses, with a pause between two rounds."""

    def __init__(self, given: Sequence[str], pause_s: float) -> None:
        self._given, self._pause_s = given, pause_s
        self._round = JoinRound(given)
        self._reasons: dict[JoinAddress, str] = {}

    def is_news(self, address: JoinAddress, error: Exception) -> bool:
        """Whether the attempt at `address` has failed for another reason than last time, which is worth logging."""
        is_new = self._reasons.get(address) != str(error)
        self._reasons[address] = str(error)
        return is_new

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> JoinAddress:
        await trio.lowlevel.checkpoint()
        while (address := await anext(self._round, None)) is None:
            await trio.sleep(self._pause_s)
            self._round = JoinRound(self._given)
        return address
