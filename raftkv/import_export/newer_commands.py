"""Frequent commands of newer servers, as commands that raftkv has.

A server sends a command to its replicas only if it has changed something. So its conditions were true, and its
arguments alone say what it did: ``SET key new IFEQ old`` did the same as ``SET key new``.
"""

from __future__ import annotations

from typing import Final

from raftkv.commands.numbers import parse_integer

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
        case [b"MSETNX", *pairs]:  # a spread database takes only MSET for several slots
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
    return [args]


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
