"""The filters of CLIENT KILL and CLIENT LIST. A client must match all filters."""

from collections import deque
from collections.abc import Callable
from math import inf
from typing import Final, NamedTuple

from raftkv.commands.numbers import parse_integer
from raftkv.commands.refusals import SYNTAX, Refused
from raftkv.commands.replies import Error, printable
from raftkv.frontend.cluster_view import host_and_port
from raftkv.frontend.descriptions import flags
from raftkv.frontend.frontend import ClientState, Frontend
from raftkv.frontend.handlers.basic import databases
from raftkv.redis.handlers.arguments import at_least, integer

CLIENT_TYPES: Final = frozenset({b"normal", b"master", b"primary", b"slave", b"replica", b"pubsub"})
"""No client is a "replica", because other members use another port."""


def _user_of(client: ClientState) -> bytes:
    return client.account.name if client.authenticated else b""


_TEXTS: Final[dict[bytes, Callable[[ClientState], bytes]]] = {
    b"addr": lambda client: client.address.encode(),
    b"laddr": lambda client: client.local_address.encode(),
    b"ip": lambda client: host_and_port(client.address)[0].encode(),
    b"user": _user_of,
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


class Selection(NamedTuple):
    """The clients of this member that match.

    options: the names of the filters.
    ids: the values of the filter ID.
    is_all_here: whether this member has all of these IDs, so that no client of another one can match.
    """

    clients: list[ClientState]
    options: set[bytes]
    ids: list[int]
    is_all_here: bool

    def is_complete_with(self, count: int) -> bool:
        """Whether the filters name particular clients, and `count` matches are all of them."""
        return count >= (1 if b"addr" in self.options else len(set(self.ids)) or inf)


def select(frontend: Frontend, args: list[bytes], asker: ClientState | None, *, skips_me: bool) -> Selection:
    """Apply the filters in `args`. `skips_me`: the default of SKIPME. Raises Refused.

    asker: None if it is at another member. That one has checked the filters, and may know newer users.
    """
    found, left = list(frontend.clients.values()), deque(args)
    options: set[bytes] = set()
    ids: list[int] = []
    while left:
        option = left.popleft().lower()
        if not left or option not in FILTERS:
            raise Refused(SYNTAX)
        options.add(option)
        if option == b"skipme" and left[0].lower() in (b"yes", b"no"):
            skips_me = left.popleft().lower() == b"yes"
            continue
        if option in (b"user", b"not-user") and asker is not None and frontend.users.get(left[0]) is None:
            raise Refused(Error(f"ERR No such user '{printable(left[0])}'"))
        if option == b"id":
            ids = _ids(deque(left))
        fits, is_negated = _filter(frontend, option, left), option.startswith(b"not-")
        found = [client for client in found if fits(client) != is_negated]
    is_all_here = bool(ids) and all(number in frontend.clients for number in ids)
    return Selection([client for client in found if client is not asker or not skips_me], options, ids, is_all_here)


def _ids(left: deque[bytes]) -> list[int]:
    """Take the values of the filter ID from `left`. Raises Refused."""
    texts = [left.popleft()]
    while left and parse_integer(left[0]) is not None:
        texts.append(left.popleft())
    return [at_least(1, text, Error("ERR client-id should be greater than 0")) for text in texts]


def _filter(frontend: Frontend, option: bytes, left: deque[bytes]) -> Filter:
    """Take the value of one filter from `left`. Raises Refused."""
    name = option.removeprefix(b"not-")
    if name == b"id":
        ids = set(_ids(left))
        return lambda client: client.id in ids
    value = left.popleft()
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
    if name == b"db":
        db = integer(value, Error(f"ERR {option.upper().decode()} is not an integer or out of range"))
        if not 0 <= db < (count := databases(frontend)):
            raise Refused(Error(f"ERR {option.upper().decode()} number should be between 0 and {count - 1}"))
        return lambda client: client.db == db
    if name in (b"maxage", b"idle"):
        seconds = integer(value, Error(f"ERR {name.decode()} is not an integer or out of range"))
        if seconds < 1:
            raise Refused(Error(f"ERR {name.decode()} should be greater than 0"))
        last_ms = frontend.now_ms() - seconds * 1000
        return lambda client: (client.last_active_ms if name == b"idle" else client.connected_ms) <= last_ms
    raise Refused(SYNTAX)
