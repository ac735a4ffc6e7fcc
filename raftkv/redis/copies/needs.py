"""What a command needs of its keys.

Most commands need whole values. A *partial* command needs only a few elements, and its effects are commands with one
key each, which follow from its reply.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, Final, NamedTuple

from raftkv.commands.keys import keys_of, split_streams
from raftkv.commands.refusals import Refused
from raftkv.commands.replies import NULL_ARRAY
from raftkv.machine.internal_commands import KeyNeed
from raftkv.redis.types.list import commands as lists
from raftkv.redis.types.stream.reading import read_options
from raftkv.redis.types.zset import commands as zsets
from raftkv.redis.used_keys import ResolvedCommand

_WHOLE: Final = KeyNeed(is_whole=True)

KeyCommands = list[tuple[bytes, list[bytes]]]
"""(key, a command that has only this key)"""


class PartialCommand(NamedTuple):
    """effects: takes a reply that is no error."""

    need: KeyNeed
    effects: Callable[[Any], KeyCommands]


def needs_of(resolved: ResolvedCommand) -> dict[bytes, KeyNeed]:
    argv, keys, spec = resolved.envelope.argv, resolved.keys, resolved.spec
    if spec is None or not keys:
        return {}
    if (known := as_partial(argv)) is not None:
        return dict.fromkeys(keys, known.need)
    flagged = keys_of(spec, argv) or []
    if spec.name == "sinterstore":  # the key specs of Redis 7.0 say that it reads its target
        del flagged[0]
    read = {key for key, flags in flagged if "OW" not in flags}
    return {key: _WHOLE if key in read else KeyNeed() for key in keys}


def as_partial(argv: list[bytes]) -> PartialCommand | None:
    """`argv` has the right number of arguments."""
    read = _PARTIAL.get(argv[0].lower())
    try:
        return None if read is None else read(argv)
    except Refused:  # its handler will refuse it, too
        return PartialCommand(KeyNeed(), lambda _: [])


def by_stream(argv: list[bytes]) -> KeyCommands:
    """Split XREAD or XREADGROUP. Empty: it is another command, or one stream decides what is read of the next."""
    if argv[0].lower() not in (b"xread", b"xreadgroup"):
        return []
    with suppress(Refused):
        options = read_options(argv)
        if options.limits is not None or (options.claim_ms is not None and {*options.ids} != {b">"}):
            return []
    return split_streams(argv)


def _pop(name: bytes, count: int) -> PartialCommand:
    """The reply begins with the key."""

    def effects(reply: Any) -> KeyCommands:
        return [] if reply == NULL_ARRAY else [(reply[0], [name, reply[0], b"%d" % count])]

    return PartialCommand(KeyNeed(ends=count), effects)


def _lmpop(args: list[bytes]) -> PartialCommand:
    _, left, count = lists.read_lmpop(args)
    return _pop(b"LPOP" if left else b"RPOP", count)


def _zmpop(args: list[bytes]) -> PartialCommand:
    _, lowest, count = zsets.read_zmpop(args)
    return _pop(b"ZPOPMIN" if lowest else b"ZPOPMAX", count)


def _lmove(source: bytes, target: bytes, from_side: bytes, to_side: bytes, *batch: bytes) -> PartialCommand | None:
    options = lists.read_batch(lists.read_side(from_side), lists.read_side(to_side), list(batch))

    def effects(reply: Any) -> KeyCommands:
        if reply is None or reply == NULL_ARRAY:
            return []
        moved = [reply] if isinstance(reply, bytes) else list(reply)
        push = [b"LPUSH", target, *reversed(moved)] if options.to_left else [b"RPUSH", target, *moved]
        return [(target, push), (source, [b"LPOP" if options.from_left else b"RPOP", source, b"%d" % len(moved)])]

    return None if source == target else PartialCommand(KeyNeed(ends=options.most), effects)


def _smove(source: bytes, target: bytes, member: bytes) -> PartialCommand:
    commands = [(source, [b"SREM", source, member]), (target, [b"SADD", target, member])]
    return PartialCommand(KeyNeed(names=(member,)), lambda reply: commands if reply and source != target else [])


def _xreadgroup(argv: list[bytes]) -> PartialCommand | None:
    """The copies only show whether it fails. The replies to its effects make its reply."""
    need, commands = KeyNeed(names=(read_options(argv).group or b"",)), by_stream(argv)
    return PartialCommand(need, lambda _: commands) if commands else None


_PARTIAL: Final[Mapping[bytes, Callable[[list[bytes]], PartialCommand | None]]] = {
    **dict.fromkeys((b"blpop", b"brpop", b"bzpopmin", b"bzpopmax"), lambda argv: _pop(argv[0][1:], 1)),
    **dict.fromkeys((b"rpoplpush", b"brpoplpush"), lambda argv: _lmove(argv[1], argv[2], b"RIGHT", b"LEFT")),
    **dict.fromkeys((b"lmove", b"lmovem"), lambda argv: _lmove(*argv[1:])),
    **dict.fromkeys((b"blmove", b"blmovem"), lambda argv: _lmove(*argv[1:5], *argv[6:])),
    b"lmpop": lambda argv: _lmpop(argv[1:]),
    b"blmpop": lambda argv: _lmpop(argv[2:]),
    b"zmpop": lambda argv: _zmpop(argv[1:]),
    b"bzmpop": lambda argv: _zmpop(argv[2:]),
    b"smove": lambda argv: _smove(*argv[1:]),
    b"xreadgroup": _xreadgroup,
}
