"""CLIENT KILL. The old form names the address of one client. The new form has filters, which must all match."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from raftkv.clients.member import ClientState
from raftkv.clients.rows import LocalRows
from raftkv.commands.refusals import SYNTAX, Refused
from raftkv.commands.replies import OK, Error, Reply, printable
from raftkv.redis.commands.arguments import at_least

command: Final = LocalRows("connection", acl="connection")


CLIENT_TYPES: Final = frozenset({b"normal", b"master", b"slave", b"replica", b"pubsub"})

Filter = Callable[["ClientState"], bool]


def of_type(name: bytes) -> Filter:
    """Raises Refused for an unknown type. No client is a "replica", because other members use another port."""
    if name.lower() not in CLIENT_TYPES:
        raise Refused(Error(f"ERR Unknown client type '{printable(name)}'"))
    return lambda client: name.lower() == (b"pubsub" if client.subscriptions else b"normal")


@command("client|kill", -3, "admin noscript loading stale")
def kill(client: ClientState, argv: list[bytes]) -> Reply:
    if len(argv) == 3:
        address = argv[2].decode("utf-8", "surrogateescape")
        victims = [each for each in client.server.clients.values() if each.address == address]
        _close(client, victims)
        return OK if victims else Error("ERR No such client")
    filters: list[Filter] = []
    spares_me = True
    for position in range(2, len(argv), 2):
        if position + 1 == len(argv):
            return SYNTAX
        option, value = argv[position].lower(), argv[position + 1]
        if option == b"skipme" and value.lower() in (b"yes", b"no"):
            spares_me = value.lower() == b"yes"
            continue
        if option == b"user" and client.server.users.get(value) is None:
            return Error(f"ERR No such user '{printable(value)}'")
        filters.append(_filter(option, value))
    if spares_me:
        filters.append(lambda each: each is not client)
    victims = [each for each in client.server.clients.values() if all(fits(each) for fits in filters)]
    _close(client, victims)
    return len(victims)


def _filter(option: bytes, value: bytes) -> Filter:
    """Raises Refused."""
    text = value.decode("utf-8", "surrogateescape")
    if option == b"id":
        number = at_least(1, value, Error("ERR client-id should be greater than 0"))
        return lambda client: client.id == number
    if option == b"type":
        return of_type(value)
    if option == b"addr":
        return lambda client: client.address == text
    if option == b"laddr":
        return lambda client: client.local_address == text
    if option == b"user":
        # A client that has not logged in has no user yet.
        return lambda client: client.authenticated and client.account.name == value
    raise Refused(SYNTAX)


def _close(client: ClientState, victims: list[ClientState]) -> None:
    for victim in victims:
        if victim is client:
            client.close_when_sent = True  # it still gets the answer to its own command
        else:
            victim.close("killed by another client")
