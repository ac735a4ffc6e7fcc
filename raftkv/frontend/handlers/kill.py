"""CLIENT KILL, and the filters that it shares with CLIENT LIST. A client must match all filters."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Final

from raftkv.commands.numbers import parse_integer
from raftkv.commands.refusals import SYNTAX, Refused
from raftkv.commands.replies import OK, Error, Reply, printable
from raftkv.frontend.cluster_view import host_and_port
from raftkv.frontend.descriptions import flags
from raftkv.frontend.frontend import ClientState
from raftkv.frontend.handlers.basic import databases
from raftkv.frontend.specs import LocalSpecs
from raftkv.redis.handlers.arguments import at_least, integer

command: Final = LocalSpecs("connection", acl="connection")


CLIENT_TYPES: Final = frozenset({b"normal", b"master", b"primary", b"slave", b"replica", b"pubsub"})
"""No client is a "replica", because other members use another port."""

_TEXTS: Final[dict[bytes, Callable[[ClientState], bytes]]] = {
    b"addr": lambda client: client.address.encode(),
    b"laddr": lambda client: client.local_address.encode(),
    b"ip": lambda client: host_and_port(client.address)[0].encode(),
    b"user": lambda client: client.account.name if client.authenticated else b"",
    b"name": lambda client: client.name,
    b"lib-name": lambda client: client.library[0],
    b"lib-ver": lambda client: client.library[1],
}
"""Filter -> the text of a client that must equal its value. An empty text equals nothing."""

_LETTERS: Final[dict[bytes, tuple[bytes, Callable[[ClientState], bytes]]]] = {
    b"flags": (b"OSMPxbtRBdcuAUreTIiEN", lambda client: flags(client).encode()),
    b"capa": (b"r", lambda client: client.capabilities),
}
"""Filter -> the letters that Valkey knows, and those of a client. It must have all that the value has."""

_NEGATABLE: Final = (b"id", b"type", b"db", *_TEXTS, *_LETTERS)
FILTERS: Final = frozenset({b"skipme", b"maxage", b"idle", *_NEGATABLE, *(b"not-" + name for name in _NEGATABLE)})

Filter = Callable[[ClientState], bool]


@command("client|kill", -3, "admin noscript loading stale")
def kill(client: ClientState, argv: list[bytes]) -> Reply:
    """The old form names the address of one client."""
    is_old = len(argv) == 3
    victims = matching(client, [b"addr", argv[2]] if is_old else argv[2:], skips_me=not is_old)
    for victim in victims:
        if victim is client:
            client.close_when_sent = True  # it still gets the answer to its own command
        else:
            victim.close("killed by another client")
    if is_old:
        return OK if victims else Error("ERR No such client")
    return len(victims)


def matching(asker: ClientState, args: list[bytes], *, skips_me: bool) -> list[ClientState]:
    """Return the clients that match the filters in `args`. `skips_me`: the default of SKIPME. Raises Refused."""
    found, left = list(asker.frontend.clients.values()), deque(args)
    while left:
        option = left.popleft().lower()
        if not left or option not in FILTERS:
            raise Refused(SYNTAX)
        if option == b"skipme" and left[0].lower() in (b"yes", b"no"):
            skips_me = left.popleft().lower() == b"yes"
        else:
            fits, is_negated = _filter(asker, option, left), option.startswith(b"not-")
            found = [client for client in found if fits(client) != is_negated]
    return [client for client in found if client is not asker or not skips_me]


def _filter(asker: ClientState, option: bytes, left: deque[bytes]) -> Filter:
    """Take the value of one filter from `left`. Raises Refused."""
    name, value = option.removeprefix(b"not-"), left.popleft()
    if name == b"user" and asker.frontend.users.get(value) is None:
        raise Refused(Error(f"ERR No such user '{printable(value)}'"))
    if name in _TEXTS:
        return lambda client: bool(value) and _TEXTS[name](client) == value
    if name in _LETTERS:
        known, letters_of = _LETTERS[name]
        wanted = set(value)
        if not wanted.issubset(known):
            which = "provided" if option == name else option.upper().decode()
            raise Refused(Error(f"ERR Unknown {name.decode()} found in the {which} filter: {printable(value)}"))
        return lambda client: wanted.issubset(letters_of(client))
    if name == b"type":
        if value.lower() not in CLIENT_TYPES:
            raise Refused(Error(f"ERR Unknown client type '{printable(value)}'"))
        return lambda client: value.lower() == (b"pubsub" if client.subscriptions else b"normal")
    if name == b"id":
        texts = [value]
        while left and parse_integer(left[0]) is not None:
            texts.append(left.popleft())
        ids = {at_least(1, text, Error("ERR client-id should be greater than 0")) for text in texts}
        return lambda client: client.id in ids
    if name == b"db":
        db = integer(value, Error(f"ERR {option.upper().decode()} is not an integer or out of range"))
        if not 0 <= db < databases(asker):
            raise Refused(Error(f"ERR {option.upper().decode()} number should be between 0 and {databases(asker) - 1}"))
        return lambda client: client.db == db
    if name in (b"maxage", b"idle"):
        seconds = integer(value, Error(f"ERR {name.decode()} is not an integer or out of range"))
        if seconds < 1:
            raise Refused(Error(f"ERR {name.decode()} should be greater than 0"))
        last_ms = asker.frontend.now_ms() - seconds * 1000
        return lambda client: (client.last_active_ms if name == b"idle" else client.connected_ms) <= last_ms
    raise Refused(SYNTAX)
