"""The real servers that raftkv is compared with, and which command lines each of them has.

A server says itself which commands and options it has (COMMAND DOCS). If a line has a command or a fixed word that
raftkv documents and the server does not, the server does not get this line. `ONLY` is for all that the documentation
cannot tell.
"""

from collections.abc import Iterable, Iterator, Mapping
from itertools import pairwise
from typing import Any, Final, NamedTuple, Self

from raftkv.commands.numbers import parse_integer
from raftkv.redis.math.partial_sort import LIKE_REDIS_MAX
from raftkv.redis.rdb.type_numbers import HASH_LISTPACK_WITH_DATES, HASH_WITH_TIMES
from raftkv.redis.registry import COMMANDS, ONLY_HERE, SPECS
from tests.redis_machine.rdb.made import REFUSED
from tests.support.redis_server import RespConnection

KINDS: Final = ("redis7", "redis8", "valkey")

ONLY: Final[dict[str, str]] = {
    **{f"BITOP {word}": "redis8" for word in ("DIFF", "DIFF1", "ANDOR", "ONE")},
    "MSETEX": "redis8",
    "RESTORE 9223372036854775807": "redis8",
    "XREAD +": "redis8 valkey",
    "XREADGROUP +": "redis8 valkey",
}
"""A command, or a command and one of its words -> the kinds of servers that get such lines. For example
`"XREAD +": "redis8 valkey"`."""

WITH_LAST_OPTION: Final = {b"zrank": b"withscore", b"zrevrank": b"withscore", b"move": b"replace", b"sismember": b"xx"}
"""Command -> its only option, which has changed its arity."""

PAST: Final = frozenset({(b"EX", b"0"), (b"PX", b"0"), (b"EXAT", b"1"), (b"PXAT", b"1")})
"""Options with a time that is over."""

_DAMAGED: Final = frozenset(REFUSED.values())
"""Payloads that RESTORE must refuse. Some of them end the process of Valkey 9.1."""

_HASHES_OF_REDIS: Final = (bytes([HASH_WITH_TIMES]), bytes([HASH_LISTPACK_WITH_DATES]))
"""The first bytes of payloads that Valkey cannot read."""

_COMPACT_MEMBERS_MAX: Final = 128
_COMPACT_BYTES_MAX: Final = 64
"""The default limits of a sorted set that is a `listpack`."""

_RUN_LINES: Final = frozenset(b"eval evalsha eval_ro evalsha_ro fcall fcall_ro".split())
"""Their arguments may end with another line, which the script runs."""


class Server(NamedTuple):
    """`missing` has what raftkv has and the server has not: (command,) or (command, word), in lower case."""

    kind: str
    missing: frozenset[tuple[bytes, ...]]

    @classmethod
    def at(cls, port: int) -> Self:
        """Ask a running server."""
        with RespConnection(port, protocol=3) as connection:
            hello, docs = connection.call(b"HELLO"), connection.call(b"COMMAND", b"DOCS")
        kind = "valkey" if hello[b"server"] == b"valkey" else "redis7" if hello[b"version"] < b"7.2" else "redis8"
        theirs = {name: set(_their_words(about)) for name, about in docs.items()}
        missing: set[tuple[bytes, ...]] = set()
        for spec in SPECS:
            name = spec.name.encode()
            if name in theirs:
                missing |= {(name, word) for word, _ in _our_words(spec) if word not in theirs[name]}
            else:
                missing.add((name,))
        return cls(kind, frozenset(missing))

    def has(self, argv: list[bytes]) -> bool:
        """Return whether this line may be sent to the server."""
        if self.kind != "redis7" and _is_avoided(self.kind, argv):
            return False
        if self.kind == "valkey" and argv[0].lower() == b"restore" and b"".join(argv[3:4])[:1] in _HASHES_OF_REDIS:
            return False
        name, *rest = (word.lower() for word in argv)
        if self.kind == "redis7" and name == b"lrem" and rest[1:2] == [b"-9223372036854775808"]:
            return False  # it would remove elements
        if (name, WITH_LAST_OPTION.get(name)) in self.missing and len(rest) > 2:
            return False  # any further word is taken for an option
        for part in [(name,), *((name, word) for word in rest)]:
            if part in self.missing or self.kind not in _ONLY.get(part, KINDS):
                return False
        inner = range(3, len(argv)) if name in _RUN_LINES else ()
        return all(self.has(argv[at:]) for at in inner if argv[at].lower() in COMMANDS)

    def lines_of(self, sequence: list[tuple[int, list[bytes]]]) -> Iterator[tuple[int, list[bytes]]]:
        """Yield the (database, line) that may be sent to the server. Once there are many places, it gets no search that
        picks among equally far ones. Once a set may have an order of its own, it gets no SORT that shows it. Once
        a stream may have a deleted entry, Redis 7.0 gets no XSETID (differences.py)."""
        has_many_places = has_own_order = has_deleted_entry = False
        for database, argv in sequence:
            name, *rest = (word.lower() for word in argv)
            has_many_places |= name == b"geoadd" and len(rest) // 3 > LIKE_REDIS_MAX
            may_pick = has_many_places and name.startswith(b"geo") and b"count" in rest and b"any" not in rest
            has_own_order |= name == b"restore" or (b"sadd" in (name, *rest) and not _is_small_intset(rest[1:]))
            may_show_order = has_own_order and any(word == b"by" and b"*" not in text for word, text in pairwise(rest))
            may_reuse_id = has_deleted_entry and name == b"xsetid" and self.kind == "redis7"
            has_deleted_entry |= name in (b"xdel", b"restore") or b"maxdeletedid" in rest
            if self.has(argv) and not (may_show_order or may_pick or may_reuse_id):
                yield database, argv


_ONLY: Final = {tuple(text.lower().encode().split()): kinds.split() for text, kinds in ONLY.items()}


def _is_avoided(kind: str, argv: list[bytes]) -> bool:
    """Return whether a difference in NEWER_DIFFERENCES could leave a newer server with other data after this line."""
    spec = COMMANDS.get(argv[0].lower())
    match [word.lower() for word in argv]:
        case [b"lindex", _, b"-9223372036854775808"]:
            return True
        case [b"lset" | b"lrem", _, number, _] if number.removeprefix(b"-").isdigit():
            return 2**31 <= abs(int(number)) <= 2**63
        case [b"zadd" | b"geoadd", _, *rest] if b"xx" in rest and _looks_large(kind, argv):
            return True
        case [b"set", _, _, *options] if kind == "valkey" and max(map(options.count, (b"ifeq", b"ifne"))) > 1:
            return True
        case [b"set", _, _, *options] if {b"nx", b"xx"} & set(options):
            return options[0] not in (b"nx", b"xx") and any(word.startswith(b"if") for word in options)
        case [b"geosearch" | b"geosearchstore", *rest] if b"bypolygon" in rest and any(map(_is_near_date_line, rest)):
            return True
        case [b"restore", _, _, _, *_]:
            return kind == "valkey" and argv[3] in _DAMAGED
        case [b"delex", *rest] if kind == "valkey":
            return len(rest) != 3
        case [b"hsetex", *_] if kind == "valkey":
            return not PAST.isdisjoint(pairwise(argv))
        case words if kind == "valkey" and spec is not None and spec.group in ("sorted-set", "geo"):
            has_odd_score = any(word.lstrip(b"(-").startswith((b"0x", b" ")) for word in words)
            has_odd_score |= any(word.endswith(b"byscore") for word in words) and not {b"", b"("}.isdisjoint(words[2:])
            has_odd_score |= words[0] == b"zcount" and not {b"", b"("}.isdisjoint(words[2:])
            return has_odd_score or any(word == b"limit" and text[:1] == b"-" for word, text in pairwise(words))
    return False


def _is_near_date_line(longitude: bytes) -> bool:
    return longitude.startswith((b"-1", b"17", b"18"))


def _is_small_intset(members: list[bytes]) -> bool:
    return len(members) <= _COMPACT_MEMBERS_MAX and all(parse_integer(each) is not None for each in members)


def _looks_large(kind: str, argv: list[bytes]) -> bool:
    """Return whether a newer server makes a sorted set a `skiplist` as soon as it sees this ZADD or GEOADD."""
    members = (len(argv) - 2) // (3 if argv[0].lower() == b"geoadd" else 2)
    return members > _COMPACT_MEMBERS_MAX or (kind == "valkey" and max(map(len, argv[2:])) > _COMPACT_BYTES_MAX)


def _their_words(about: Mapping[bytes, Any]) -> Iterator[bytes]:
    """Yield the fixed words in the documentation of a command or of an argument."""
    if b"token" in about:
        yield about[b"token"].lower()
    for argument in about.get(b"arguments", ()):
        yield from _their_words(argument)
    for name, subcommand in about.get(b"subcommands", {}).items():
        yield name.partition(b"|")[2]
        yield from _their_words(subcommand)


def _our_words(spec: Any) -> Iterator[tuple[bytes, str]]:
    """Yield the fixed words of a command, each with the version that added it."""
    yield from _tokens(spec.arguments, spec.since)
    for subcommand in spec.subcommands:
        yield subcommand.name.partition("|")[2].encode(), subcommand.since
        yield from _our_words(subcommand)


def _tokens(arguments: Iterable[Mapping[str, Any]], since: str) -> Iterator[tuple[bytes, str]]:
    for argument in arguments:
        if "token" in argument:
            yield argument["token"].lower().encode(), argument.get("since", since)
        yield from _tokens(argument.get("arguments", ()), argument.get("since", since))


REDIS_7: Final = Server(
    "redis7",
    frozenset(
        {(name.encode(),) for name in ONLY_HERE}
        | {
            (spec.name.encode(), word)
            for spec in SPECS
            if spec.name not in ONLY_HERE
            for word, since in _our_words(spec)
            if since >= "7.2"
        }
    ),
)
"""Redis 7.0, which `make test` uses. Tests are chosen before a server runs, so this comes from raftkv's own specs."""
