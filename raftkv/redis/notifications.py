"""Keyspace notifications: messages about what happens to keys (setting `notify-keyspace-events`).

::

    RPUSH jobs a   -->   channel __keyspace@0__:jobs    message rpush
                         channel __keyevent@0__:rpush   message jobs
    HDEL cart a    -->   also __subkeyevent@0__:hdel    message 4:cart|1:a

Each member makes these messages when it applies an entry, and only while it has clients that listen. The messages are
not a part of the state. While nobody listens, nothing here runs, because the machine uses other handlers then.
The same holds while only expired and evicted keys are wanted, which `Database.tell_removed` publishes.

Otherwise, each writing command has a handler from `notifying`. The databases note which keys the command
changes (`engine/notifier.py`). Afterwards `events_in` names these changes: like the command, unless its
spec has an `event`. So the handlers know nothing of notifications. Only streams and the commands on deadlines of
fields have events that do not follow from changes, and tell them with `Database.tell`.

The stream of changes (`change_stream.py`) gets the same events, on all members, and it is a part of the state. So
other events for a released command need a new version of the machine.

Redis has a letter for each class of events. The setting is made of these letters.
"""

from collections.abc import Callable, Iterator, Sequence
from functools import cache, partial
from typing import Final

import msgspec
from msgspec.structs import replace

from raftkv.commands.command import Command, Kind
from raftkv.commands.keys import keys_of
from raftkv.commands.replies import Reply
from raftkv.commands.specs import Spec
from raftkv.errors import ONE_MEMBER_ALONE
from raftkv.redis.change_stream import WHOLE_DATABASES, concerns_stream, count, keeping_stream, record
from raftkv.redis.engine.database import Database, Handler, Keyspace
from raftkv.redis.engine.notifier import IN_ALL, NOT_IN_ALL, KeyEvent, Notifier
from raftkv.redis.engine.values import type_name
from raftkv.redis.engine.versions import REDIS_8_12_REPLIES_SINCE, REDIS_8_REPLIES_SINCE
from raftkv.redis.handlers.arguments import EXPIRY_UNITS, SET_OPTIONS, extended_options
from raftkv.redis.types.hash import expiry_commands as hash_expiry
from raftkv.redis.types.module.value import MODULE
from raftkv.redis.types.registry import Registry
from raftkv.redis.types.set import expiry_commands as set_expiry

MISSING: Final = "m"
_OF_ANY_WRITE: Final = "noc"
"""The classes of new and overwritten keys. The stream of changes leaves them out."""


def normal_form(text: str) -> str | None:
    """Return a value of the setting in the order of Redis, or None if it has an unknown letter."""
    letters = set(text.replace("A", IN_ALL))
    if letters - {*IN_ALL, *NOT_IN_ALL}:
        return None
    classes = "A" if letters.issuperset(IN_ALL) else "".join(each for each in IN_ALL if each in letters)
    return classes + "".join(each for each in NOT_IN_ALL if each in letters)


class KeyChange(msgspec.Struct, frozen=True, gc=False):
    """What a command has done to a key. number: of the database. old_type, new_type: as TYPE replies them.
    times: how often the command has changed it."""

    number: int
    key: bytes
    old_type: str
    new_type: str
    times: int

    @property
    def existed(self) -> bool:
        return self.old_type != "none"

    @property
    def exists(self) -> bool:
        return self.new_type != "none"


Event = tuple[str, str, KeyChange]
"""(letter of the class, name, the key)"""

Events = Callable[[list[bytes], list[KeyChange]], Iterator[Event]]
"""(arguments of the command, what it has changed) -> its events"""


def notifying(registry: Registry, spec: Command, handler: Handler) -> Handler:
    """Return the handler of a command that also publishes its events, and which of its keys are missing."""
    if spec.name in WHOLE_DATABASES:
        return keeping_stream(handler)
    execute = _telling_misses(spec, handler)
    if spec.name not in events_in(registry) or MODULE in spec.flags:  # `call` and `put` have their own events
        return execute
    return lambda db, argv: publishing_events(db.keyspace, argv, lambda: execute(db, argv))


def publishing_events(keyspace: Keyspace, argv: list[bytes], execute: Callable[[], Reply]) -> Reply:
    """Execute the command `argv`. Publish its events if somebody listens, and add them to the stream of changes."""
    notifier = keyspace.notifier
    if notifier is None:
        return execute()
    if keyspace.is_scripting and notifier.unrecorded is not None:
        keyspace.budget.spend(0)  # a script ends when its entries are too much work
    notifier.touched, notifier.told = {}, []
    try:
        return execute()
    finally:  # a command that raises may have changed something, too
        _hand_out(notifier, keyspace, argv)


def tell_events(keyspace: Keyspace, events: list[KeyEvent]) -> None:
    """Publish and record the events of a command that was executed elsewhere (`copies/`)."""
    if (notifier := keyspace.notifier or keyspace.removal_notifier) is not None:
        notifier.touched, notifier.told = {}, events
        _hand_out(notifier, keyspace, [])


def _hand_out(notifier: Notifier, keyspace: Keyspace, argv: list[bytes]) -> None:
    """Give the events of a command that was executed to those who want them."""
    events = (
        _events(notifier, keyspace, argv) if notifier.is_heard and _may_be_wanted(notifier, keyspace, argv) else None
    )
    if events:
        # Only members with subscribers publish events. An exception must not make their reply another one.
        with keyspace.meter.contained("notifications"):
            for each in events:
                notifier.publish(*each)
    if notifier.unrecorded is not None:
        if concerns_stream(keyspace, notifier):
            events = events or _events(notifier, keyspace, argv)
            notifier.unrecorded += [each for each in events if each[0] not in _OF_ANY_WRITE]
        count(keyspace, record(keyspace))
    notifier.touched.clear()


def _may_be_wanted(notifier: Notifier, keyspace: Keyspace, argv: list[bytes]) -> bool:
    """Whether an executed command may have an event of a wanted class. This is quicker than to name its events."""
    if notifier.told or not notifier.touched:
        return bool(notifier.told)
    name = argv[0].lower()
    letter = "$" if name == b"set" and len(argv) == 3 else _single_classes(keyspace.registry).get(name)
    if letter is None or notifier.wants_any(letter + _OF_ANY_WRITE):
        return True
    return any(key not in keyspace.databases[number].values for number, key in notifier.touched)


def _events(notifier: Notifier, keyspace: Keyspace, argv: list[bytes]) -> list[KeyEvent]:
    """Return the events of a command that was executed."""
    told = notifier.told
    if not notifier.touched:
        return told
    databases, name = keyspace.databases, argv[0].lower()
    changes = [
        KeyChange(number, key, types[0], type_name(databases[number].values.get(key)), len(types))
        for (number, key), types in notifier.touched.items()
    ]
    try:
        named = _namer(keyspace, name, changes)(argv, changes)
        events: list[KeyEvent] = [
            (letter, event.encode(), change.number, change.key, _fields(notifier, event, argv) if letter == "h" else ())
            for letter, event, change in named
        ]
    except Exception as error:  # perhaps the command was executed in part. Its changes must not be lost
        if notifier.unrecorded is not None and isinstance(error, ONE_MEMBER_ALONE):
            raise
        keyspace.meter.on_raised("notifications", error)
        events = [("g", name, change.number, change.key, ()) for change in changes]
    return events + told


def _namer(keyspace: Keyspace, name: bytes, changes: list[KeyChange]) -> Events:
    """Return the function that names the events of a command in this version of the machine."""
    if name == b"set" and not changes[0].exists and not keyspace.is_before(REDIS_8_REPLIES_SINCE):
        return _set_too_late
    if name in (b"lmovem", b"blmovem") and keyspace.is_before(REDIS_8_12_REPLIES_SINCE):
        return partial(_lmove, rotation_pops_first=True)
    return events_in(keyspace.registry)[name.decode()]


def _fields(notifier: Notifier, event: str, argv: list[bytes]) -> Sequence[bytes]:
    """Return the fields that HDEL has deleted, or that HSET or a relative has written."""
    return notifier.deleted_fields if event == "hdel" else argv[2::2]


def _telling_misses(spec: Command, handler: Handler) -> Handler:
    """Return the handler of a command that also publishes which of its keys are missing. Only those keys count that the
    command reads without changing them. Scripts have commands for this."""
    if not spec.key_specs or spec.group == "scripting":
        return handler

    def read(db: Database, argv: list[bytes]) -> Reply:
        notifier = db.keyspace.notifier
        if notifier is not None and notifier.wants(MISSING):
            with db.keyspace.meter.contained("notifications"):
                for key, flags in keys_of(spec, argv) or ():
                    if "RO" in flags and db.peek_stored(key) is None:
                        notifier.publish(MISSING, b"keymiss", db.number, key)
        return handler(db, argv)

    return read


# The names of a command's changes


def _new(change: KeyChange, *, always: bool = False) -> Iterator[Event]:
    """The event of a key that was not there before. always: the command removes an old key first, so its key is always
    new."""
    if always or not change.existed:
        yield "n", "new", change


def _overwritten(change: KeyChange) -> Iterator[Event]:
    """The events of a key that has got a whole new value."""
    if change.existed and change.exists:
        yield "o", "overwritten", change
        if change.old_type != change.new_type:
            yield "c", "type_changed", change


def _changes(letter: str, event: str) -> Events:
    """The event of a command that changes keys. If nothing is left of a key, it is removed, which is a second event."""

    def events(argv: list[bytes], changes: list[KeyChange]) -> Iterator[Event]:  # noqa: ARG001
        for change in changes:
            yield from _new(change)
            yield letter, event, change
            if not change.exists:
                yield "g", "del", change

    return events


def _replaces(letter: str, event: str, *, always_new: bool = False) -> Events:
    """The event of a command that gives keys a new value or deadline, or removes them."""

    def events(argv: list[bytes], changes: list[KeyChange]) -> Iterator[Event]:  # noqa: ARG001
        for change in changes:
            if change.exists:
                yield from _new(change, always=always_new)
                if letter != "g":  # otherwise only the deadline is new, or the old key was removed first
                    yield from _overwritten(change)
                yield letter, event, change
                if always_new:
                    yield from _overwritten(change)
            else:
                yield "g", "del", change

    return events


def _set(argv: list[bytes], changes: list[KeyChange]) -> Iterator[Event]:
    """SET, SETEX and PSETEX."""
    [change] = changes
    yield from _new(change)
    yield from _overwritten(change)
    yield "$", "set", change
    if argv[0].lower() != b"set" or _has_expiry_option(argv):
        yield "g", "expire", change
        if not change.exists:  # its time was over already
            yield "x", "expired", change


def _has_expiry_option(argv: list[bytes]) -> bool:
    """The common forms of SET need no parser."""
    if len(argv) < 5:
        return False
    return argv[3].upper() in EXPIRY_UNITS or not extended_options(argv, 3, SET_OPTIONS).keys().isdisjoint(EXPIRY_UNITS)


def _set_too_late(argv: list[bytes], changes: list[KeyChange]) -> Iterator[Event]:  # noqa: ARG001
    """SET with a time that is over already."""
    return (("g", "del", change) for change in changes if change.existed)


def _mset(argv: list[bytes], changes: list[KeyChange]) -> Iterator[Event]:
    """MSET, MSETNX and MSETEX. They may name a key several times."""
    by_key = {change.key: change for change in changes}
    first, end = (2, 2 + 2 * int(argv[1])) if argv[0].lower() == b"msetex" else (1, len(argv))
    expires = any(arg.upper() in EXPIRY_UNITS for arg in argv[end:])
    for key in argv[first:end:2]:
        yield from _new(by_key[key])
        yield from _overwritten(by_key[key])
        if expires:
            yield "g", "expire", by_key[key]
        yield "$", "set", by_key[key]
        by_key[key] = replace(by_key[key], old_type="string")
    yield from (("x", "expired", change) for change in changes if not change.exists)  # their time was over already


def _increx(argv: list[bytes], changes: list[KeyChange]) -> Iterator[Event]:
    [change], options = changes, {arg.upper() for arg in argv[2:]}
    if not change.exists:  # its time was over already
        yield "g", "del", change
        return
    yield from _changes("$", "incrbyfloat" if b"BYFLOAT" in options else "incrby")(argv, changes)
    if change.times > 1:  # the second change is that of the deadline
        yield "g", "persist" if b"PERSIST" in options else "expire", change


def _getex(argv: list[bytes], changes: list[KeyChange]) -> Iterator[Event]:
    return _replaces("g", "persist" if argv[2].lower() == b"persist" else "expire")(argv, changes)


_ZADD_OPTIONS: Final = frozenset({b"nx", b"xx", b"gt", b"lt", b"ch"})


def _zadd(argv: list[bytes], changes: list[KeyChange]) -> Iterator[Event]:
    first = next(arg.lower() for arg in argv[2:] if arg.lower() not in _ZADD_OPTIONS)
    return _changes("z", "zincr" if first == b"incr" else "zadd")(argv, changes)


def _mpop(argv: list[bytes], changes: list[KeyChange]) -> Iterator[Event]:
    """LMPOP, ZMPOP, BLMPOP and BZMPOP."""
    count_at = 2 if argv[0][:1] in b"bB" else 1  # after the time limit
    end = argv[count_at + int(argv[count_at]) + 1].lower()
    letter, event = {b"left": ("l", "lpop"), b"right": ("l", "rpop")}.get(end) or ("z", f"zpop{end.decode()}")
    return _changes(letter, event)(argv, changes)


def _lmove(argv: list[bytes], changes: list[KeyChange], *, rotation_pops_first: bool = False) -> Iterator[Event]:
    """LMOVE, LMOVEM, RPOPLPUSH, and their forms that wait. In a rotation, the source and the target are one key."""
    popped, pushed = (b"r", b"l") if len(argv) < 5 else (argv[3].lower(), argv[4].lower())
    target, source = changes[0], changes[-1]
    push = "l", "lpush" if pushed.startswith(b"l") else "rpush", target
    pop = "l", "lpop" if popped.startswith(b"l") else "rpop", source
    yield from _new(target)
    yield from (pop, push) if rotation_pops_first and argv[1] == argv[2] else (push, pop)
    if not source.exists:
        yield "g", "del", source


def _zmove(argv: list[bytes], changes: list[KeyChange]) -> Iterator[Event]:
    """ZMOVE, BZMOVE and ZMOVEMEMBER. The target is unchanged if it had all members with the same scores."""
    source, *targets = changes
    end = argv[3].lower()
    for target in targets:
        yield from _new(target)
    yield from _changes("z", f"zpop{end.decode()}" if end in (b"min", b"max") else "zrem")(argv, [source])
    yield from (("z", "zadd", target) for target in targets)


def _smove(argv: list[bytes], changes: list[KeyChange]) -> Iterator[Event]:
    """SMOVE tells the other events of its target itself."""
    for change in changes:
        yield from _changes("s", "srem")(argv, [change]) if change.key == argv[1] else _new(change)


def _rename(argv: list[bytes], changes: list[KeyChange]) -> Iterator[Event]:
    """RENAME and RENAMENX."""
    by_key = {change.key: change for change in changes}
    yield from _new(by_key[argv[2]], always=True)
    yield "g", "rename_from", by_key[argv[1]]
    yield "g", "rename_to", by_key[argv[2]]
    yield from _overwritten(by_key[argv[2]])


def _move(argv: list[bytes], changes: list[KeyChange]) -> Iterator[Event]:  # noqa: ARG001
    """MOVE: the same key in two databases."""
    source, target = sorted(changes, key=lambda change: change.exists)
    yield from _new(target)
    yield from _overwritten(target)
    yield "g", "move_from", source
    yield "g", "move_to", target


def _bless(argv: list[bytes], changes: list[KeyChange]) -> Iterator[Event]:
    return _changes("g", "bless" if argv[1].lower() == b"set" else "unbless")(argv, changes)


def _only_new(argv: list[bytes], changes: list[KeyChange]) -> Iterator[Event]:  # noqa: ARG001
    """Commands that tell their events themselves, except that a key is new."""
    for change in changes:
        yield from _new(change)


_SPECIAL: Final[dict[str, Events]] = {
    **dict.fromkeys(("xsetid", "xgroup", "xreadgroup", "xack", "xclaim", "xautoclaim"), _only_new),
    **dict.fromkeys((spec.name for spec in hash_expiry.command.specs if spec.kind is Kind.WRITE), _only_new),
    **dict.fromkeys((spec.name for spec in set_expiry.command.specs if spec.kind is Kind.WRITE), _only_new),
    "copy": _replaces("g", "copy_to", always_new=True),
    "restore": _replaces("g", "restore", always_new=True),
    "set": _set,
    "setex": _set,
    "psetex": _set,
    "mset": _mset,
    "msetnx": _mset,
    "msetex": _mset,
    "increx": _increx,
    "getex": _getex,
    "zadd": _zadd,
    **dict.fromkeys(("lmpop", "zmpop", "blmpop", "bzmpop"), _mpop),
    **dict.fromkeys(("lmove", "rpoplpush", "blmove", "brpoplpush", "lmovem", "blmovem"), _lmove),
    **dict.fromkeys(("zmove", "bzmove", "zmovemember"), _zmove),
    "smove": _smove,
    "rename": _rename,
    "renamenx": _rename,
    "move": _move,
    "bless": _bless,
}
"""Commands whose events depend on their arguments, or are more than one for each key."""


def _events_of(spec: Spec, default_letter: str) -> Events:
    letter, _, event = spec.event.rpartition(":")
    return (_replaces if spec.replaces else _changes)(letter or default_letter, event or spec.name)


@cache
def events_in(registry: Registry) -> dict[str, Events]:
    """Return the name of each writing command -> its events."""
    return {
        spec.name: _events_of(spec, letter)
        for spec in registry.specs
        if spec.kind is Kind.WRITE and (letter := registry.event_classes[spec.group])
    } | _SPECIAL


@cache
def _single_classes(registry: Registry) -> dict[bytes, str]:
    """Return the name of a command -> the only class of its events beside `_OF_ANY_WRITE`, unless it removes a key."""
    return {
        spec.name.encode(): spec.event.rpartition(":")[0] or registry.event_classes[spec.group]
        for spec in registry.specs
        if spec.name in events_in(registry) and spec.name not in _SPECIAL
    }
