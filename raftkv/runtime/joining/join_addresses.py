"""The addresses at which a member looks for its cluster. A DNS name with several IP addresses stands for all of them.

A connection to such a name reaches only the first IP address that accepts it. That is usually the member itself,
because glibc sorts the machine's own address first. So the IP addresses are asked, too, and concurrently, because many
may be silent: dead ones, and those of members that already listen but still look for their cluster. Names are looked up
again each time, because records come and go.
"""

from collections.abc import Awaitable, Callable, Sequence
from typing import Final, NamedTuple

import trio

from raftkv.addresses import join_address, split_address
from raftkv.client.retries import MemberRotation
from raftkv.errors import NotDone
from raftkv.net.dialling import look_up

CONCURRENT_REQUESTS_MAX: Final = 32
GRACE_S: Final = 0.25
"""How long concurrent requests may go on after the first answer. A member logs a handshake that is broken off."""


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
    except OSError, ValueError:
        return []
    return list(dict.fromkeys(Resolved(address, each[0]) for *_, each in found))


def count_hosts(ips: Sequence[str], condition: Callable[[str], bool]) -> int:
    """Return how many hosts behind the IP addresses of one name meet the condition.

    One host may have an IPv4 and an IPv6 address, as localhost does. So the family with the lower count decides.
    """
    families = [ip for ip in ips if ":" in ip], [ip for ip in ips if ":" not in ip]
    return min((sum(map(condition, family)) for family in families if family), default=0)


async def several_ips(address: str) -> list[Resolved]:
    """Return the IP addresses of `address`, or none if a connection to it has no choice."""
    found = await resolve(address)
    return found if len(found) > 1 else []


async def ask_concurrently[T](
    addresses: Sequence[JoinAddress], ask: Callable[[JoinAddress], Awaitable[T]]
) -> tuple[dict[JoinAddress, T], dict[JoinAddress, Exception]]:
    """Return the answers, fastest first, and the failures. An address that is still silent GRACE_S after the first
    answer is in neither. `ask` must change nothing."""
    answers: dict[JoinAddress, T] = {}
    failures: dict[JoinAddress, Exception] = {}
    limiter = trio.CapacityLimiter(CONCURRENT_REQUESTS_MAX)

    async def ask_one(address: JoinAddress) -> None:
        async with limiter:
            try:
                answers[address] = await ask(address)
            except Exception as error:  # another server may say anything
                failures[address] = error
            else:
                nursery.cancel_scope.relative_deadline = min(nursery.cancel_scope.relative_deadline, GRACE_S)

    async with trio.open_nursery() as nursery:
        for address in addresses:
            nursery.start_soon(ask_one, address)
    return answers, {address: failures[address] for address in addresses if address in failures}


async def first_answer[T](given: Sequence[str], ask: Callable[[JoinAddress], Awaitable[T]]) -> T:
    """Ask the given addresses in turn, and then the IP addresses of each, until `ask` returns. If it never does, raises
    what it has raised for the last given address."""
    failure: Exception = NotDone("there is no address to ask")
    for address in given:
        try:
            return await ask(address)
        except Exception as error:  # another server may say anything
            failure = error
    for address in given:
        answers, _ = await ask_concurrently(await several_ips(address), ask)
        if answers:
            return next(iter(answers.values()))
    raise failure


async def keep_trying[T](
    given: Sequence[str],
    pause_s: float,
    probe: Callable[[JoinAddress], Awaitable[object]],
    attempt: Callable[[JoinAddress], Awaitable[T]],
    on_failure: Callable[[JoinAddress, Exception, bool], None],
) -> T:
    """Make an attempt at one member after the other, with a pause between two rounds, until one succeeds.

    probe: finds the members behind a name with several IP addresses. They get their attempts as they answer it.
    on_failure: gets what an attempt or a probe has raised, and whether its reason differs from the last one at this
        address, which is worth logging. It may raise, to give up.
    """
    reasons: dict[JoinAddress, str] = {}

    def note(address: JoinAddress, error: Exception) -> None:
        on_failure(address, error, reasons.get(address) != str(error))
        reasons[address] = str(error)

    rotation = MemberRotation(given, pause_s).attempts()
    while True:
        name = await anext(rotation)
        ips = await several_ips(name)
        untried: list[JoinAddress] = [name, *ips]
        while untried:
            answers, failures = await ask_concurrently(untried, probe) if ips else ({name: None}, {})
            for address in answers:
                try:
                    return await attempt(address)
                except Exception as error:  # another server may say anything: that must not end this member
                    note(address, error)
            for address, failure in failures.items():
                note(address, failure)
            untried = [each for each in untried if each not in answers and each not in failures]
