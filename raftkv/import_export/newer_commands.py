"""Frequent commands of newer servers, as commands that raftkv has.

A server sends a command to its replicas only if it has changed something. So its conditions were true, and its
arguments alone say what it did: ``SET key new IFEQ old`` did the same as ``SET key new``.
"""

from contextlib import suppress
from typing import Final

from raftkv.commands.numbers import parse_integer
from raftkv.redis.engine.versions import NEWEST
from raftkv.redis.rdb import Malformed, type_numbers
from raftkv.redis.rdb.fields import FieldReader
from raftkv.redis.rdb.payload import WrongFooter, check_footer, type_in
from raftkv.redis.rdb.roaring import RoaringBitmap
from raftkv.redis.types.string.rdb import bitmap_commands

Arguments = list[bytes]

_CONDITIONS: Final = {
    **dict.fromkeys((b"NX", b"XX", b"GET"), 1),
    **dict.fromkeys((b"IFEQ", b"IFNE", b"IFDEQ", b"IFDNE"), 2),
}
"""Option -> how many arguments it takes. These options say when a command does something, or what it replies."""


_XADD_OPTIONS: Final = {
    **dict.fromkeys((b"NOMKSTREAM", b"KEEPREF", b"DELREF", b"ACKED"), 1),
    **dict.fromkeys((b"MAXLEN", b"MINID", b"LIMIT", b"IDMPAUTO"), 2),
    b"IDMP": 3,
}
"""Option -> how many arguments it takes, without ``~`` or ``=``."""


def as_known(args: Arguments) -> list[Arguments]:
    """Return commands that do the same together. If there are several, they may be repeated."""
    match [args[0].upper(), *args[1:]]:
        case [b"SET", key, value, *options]:
            return [[b"SET", key, value, *_unconditional(options)]]
        case [b"MSETNX", *pairs]:  # a sharded database takes only MSET for several slots
            return [[b"MSET", *pairs]]
        case [b"MSETEX", count, *rest]:
            end = 2 * (parse_integer(count) or 0)
            options = _unconditional(rest[end:])
            return [[b"SET", *rest[at : at + 2], *options] for at in range(0, end, 2)]
        case [b"EXPIRE" | b"PEXPIRE" | b"EXPIREAT" | b"PEXPIREAT", *_]:
            return [args[:3]]
        case [b"XADD", *_]:
            return _without_producer(args)
        case [b"XIDMPRECORD", *_]:
            return []
        case [b"BITCONVERT", key]:  # a string becomes a Roaring bitmap, and a missing key an empty one
            return [[b"SET", key, b"", b"NX"]]
        case [b"BITROAROP", *rest]:
            return [[b"BITOP", *rest]]
        case [b"RESTORE" | b"RESTORE-ASKING", key, ttl, payload, *options] if type_in(payload) == type_numbers.BITMAP:
            with suppress(Malformed, WrongFooter):  # the cluster refuses the command
                return _restored_bitmap(key, ttl, payload, options)
    return [args]


def _restored_bitmap(key: bytes, ttl: bytes, payload: bytes, options: Arguments) -> list[Arguments]:
    """Return commands without the limit that RESTORE has for the size of a string."""
    check_footer(payload, NEWEST)
    commands = list(bitmap_commands(key, RoaringBitmap(FieldReader(payload, at=1))))
    if ttl != b"0":
        commands.append([b"PEXPIREAT" if b"ABSTTL" in map(bytes.upper, options) else b"PEXPIRE", key, ttl])
    return commands


def _without_producer(args: Arguments) -> list[Arguments]:
    """Return an XADD without IDMP and IDMPAUTO, which do not go with the ID that the server has put in. The server also
    sends repeated messages. They still have ``*``, and have added nothing."""
    kept, at = args[:2], 2
    while at < len(args) - 1 and (size := _XADD_OPTIONS.get(args[at].upper(), 0)):
        if not args[at].upper().startswith(b"IDMP"):
            size += args[at + 1] in (b"~", b"=")
            kept += args[at : at + size]
        at += size
    return [] if len(kept) < at and args[at : at + 1] == [b"*"] else [kept + args[at:]]


def _unconditional(options: Arguments) -> Arguments:
    """Return options without conditions."""
    kept, at = [], 0
    while at < len(options):
        size = _CONDITIONS.get(options[at].upper(), 0)
        if not size:
            kept.append(options[at])
        at += size or 1
    return kept
