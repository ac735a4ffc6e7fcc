"""What a command needs of its keys.

Most commands need whole values. A *partial* command needs only a few elements, and its effects are commands with one
key each, which follow from its reply.
"""

from collections.abc import Callable, Mapping
from contextlib import suppress
from math import inf
from typing import Any, Final, NamedTuple

from raftkv.commands.keys import keys_of, split_streams
from raftkv.commands.numbers import INT64_MAX
from raftkv.commands.refusals import Refused
from raftkv.commands.replies import NULL_ARRAY
from raftkv.machine.internal_commands import KeyNeed
from raftkv.redis.engine.database import Database
from raftkv.redis.engine.deadlines import date_of, is_absolute
from raftkv.redis.types.list import commands as lists
from raftkv.redis.types.set.expiring import ExpiringSet
from raftkv.redis.types.stream.reading import read_options
from raftkv.redis.types.zset import commands as zsets
from raftkv.redis.types.zset import moving
from raftkv.redis.used_keys import ResolvedCommand

_WHOLE: Final = KeyNeed(is_whole=True)

KeyCommands = list[tuple[bytes, list[bytes]]]
"""(key, a command that has only this key)"""


class PartialCommand(NamedTuple):
    """What a partial command needs of its keys, and how its effects follow from its reply.

    effects: takes a reply that is no error. moved: (target, member), if the member takes its deadline along.
    """

    need: KeyNeed
    effects: Callable[[Any], KeyCommands]
    moved: tuple[bytes, bytes] | None = None

    def commands_after(self, db: Database, reply: Any) -> KeyCommands:
        """Return all effects. `db` has the copies, on which the command has run."""
        commands = self.effects(reply)
        if not commands or self.moved is None or type(target := db.values.get(self.moved[0])) is not ExpiringSet:
            return commands
        key, member = self.moved
        if (deadline_ms := target.deadlines.get(member)) is None:
            head = [b"SPERSIST", key]
        elif is_absolute(deadline_ms):
            head = [b"SPEXPIREAT", key, b"%d" % date_of(deadline_ms, 0)]
        else:
            head = [b"SPEXPIRE", key, b"%d" % (deadline_ms - db.keyspace.log_time_ms)]
        return [*commands, (key, [*head, b"MEMBERS", b"1", member])]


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
    """Describe `argv` as a partial command, or return None if it is not one. `argv` has the right number of
    arguments."""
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


def _zmove(source: bytes, target: bytes, *args: bytes) -> PartialCommand | None:
    """A range that begins with the lowest scores needs only them, if it has a count."""
    lowest, most, scores = moving.read_selection(list(args))
    if scores is None:
        return _moved_members(source, target, KeyNeed(ends=most), b"ZPOPMIN" if lowest else b"ZPOPMAX")
    is_at_start = scores.low == -inf and not scores.excludes_low
    return _moved_members(source, target, KeyNeed(ends=most)) if is_at_start and most < INT64_MAX else None


def _bzmove(source: bytes, target: bytes, end: bytes, _timeout: bytes, *count: bytes) -> PartialCommand | None:
    moving.read_end(end)
    return _zmove(source, target, end, *count)


def _zmovemember(source: bytes, target: bytes, *args: bytes) -> PartialCommand:
    """The members may be those at the ends, which a later command on the same copies needs."""
    names, _ = moving.read_members(list(args))
    return _moved_members(source, target, KeyNeed(ends=len(names), names=tuple(names)))


def _moved_members(source: bytes, target: bytes, need: KeyNeed, pop: bytes = b"") -> PartialCommand:
    def effects(reply: Any) -> KeyCommands:
        if reply == NULL_ARRAY:
            return []
        names, added = [name for name, _ in reply], [arg for name, score in reply for arg in (b"%r" % score, name)]
        removal = [pop, source, b"%d" % len(names)] if pop else [b"ZREM", source, *names]
        return [(source, removal), (target, [b"ZADD", target, *added])]

    return PartialCommand(need, effects)


def _smove(source: bytes, target: bytes, member: bytes) -> PartialCommand:
    commands = [(source, [b"SREM", source, member]), (target, [b"SADD", target, member])]
    return PartialCommand(
        KeyNeed(names=(member,)), lambda reply: commands if reply and source != target else [], (target, member)
    )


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
    b"zmove": lambda argv: _zmove(*argv[1:]),
    b"bzmove": lambda argv: _bzmove(*argv[1:]),
    b"zmovemember": lambda argv: _zmovemember(*argv[1:]),
    b"smove": lambda argv: _smove(*argv[1:]),
    b"xreadgroup": _xreadgroup,
}
