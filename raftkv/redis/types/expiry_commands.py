"""What the commands on the TTLs of hash fields and of set members share: HEXPIRE and SEXPIRE, and their relatives.

They name their members as ``FIELDS count field ...`` or ``MEMBERS count member ...``. Times count as those of keys do
(handlers/expiry.py). One command may set some members and delete others, so the handlers tell their events themselves.
"""

from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator, Mapping
from functools import partial
from typing import Any, Final

from raftkv.commands.numbers import parse_integer
from raftkv.commands.refusals import Refused, invalid_expire_time
from raftkv.commands.replies import Error, Reply, wrong_arity
from raftkv.commands.specs import Specs
from raftkv.redis.engine.database import Database, Keyspace
from raftkv.redis.engine.deadlines import date_of
from raftkv.redis.handlers.arguments import EXPIRY_UNITS, at_least, integer
from raftkv.redis.handlers.expiry import NO_DEADLINE, NOT_THERE, allow
from raftkv.redis.types.dict_collection import DictCollection
from raftkv.redis.types.expiring import DATE_MS_MAX, Expiring

_NOT_ALLOWED, _DONE, _DELETED = 0, 1, 2
"""What has happened to a member."""

_COUNT_MAX: Final = 2**31 - 1

_NEGATIVE_TIME: Final = Error("ERR invalid expire time, must be >= 0")
_NO_TIME: Final = Error("ERR missing expire time")
_TOO_FEW_MEMBERS: Final = Error("ERR wrong number of arguments")
_TWO_CONDITIONS: Final = Error("ERR Multiple condition flags specified")

_CONDITIONS: Final = frozenset({b"NX", b"XX", b"GT", b"LT"})
_UNITS: Final = (b"EX", b"PX", b"EXAT", b"PXAT")


def only_one_of(*args: bytes, listed: str) -> dict[bytes, Error]:
    """Return option -> the error for a second option with the same error."""
    return dict.fromkeys(args, Error(f"ERR Only one of {listed} arguments can be specified"))


TTL_OPTIONS: Final = only_one_of(*EXPIRY_UNITS, b"KEEPTTL", listed="EX, PX, EXAT, PXAT or KEEPTTL")


class ExpiryCommands(ABC):
    """The commands of one type. Its methods raise Refused.

    letter: see `Expiring`. noun: "field" or "member". removed: the event of members that get a deadline in the past.
    """

    def __init__(self, kind: type[DictCollection[Any]], letter: str, noun: str, removed: bytes) -> None:
        self._kind, self._letter, self._removed = kind, letter, removed
        self._expired, self._persisted = f"{letter}expire".encode(), f"{letter}persist".encode()
        word = f"{noun.upper()}S"
        self._keyword = word.encode()
        self._missing = Error(f"ERR missing {word} argument")
        self._twice = Error(f"ERR {word} keyword specified multiple times")
        self._elsewhere = Error(f"ERR Mandatory argument {word} is missing or not at the right position")
        self._nothing_after_count = Error(f"ERR {word} requires at least num{noun}s and one {noun} argument")
        self._count_not_above_0 = Error(f"ERR Parameter `num{noun.title()}s` should be greater than 0")
        self._count_not_positive = Error(f"ERR Number of {noun}s must be a positive integer")
        self._count_invalid = Error(f"ERR invalid number of {noun}s")
        self._count_differs = Error(f"ERR The `num{noun}s` parameter must match the number of arguments")

    def add_to(self, command: Specs) -> None:
        """Add the specs of the nine commands that both types have."""
        letter = self._letter
        for name, unit in zip(("expire", "pexpire", "expireat", "pexpireat"), _UNITS, strict=True):
            command(letter + name, -6, "write fast", keys="RW update")(partial(self._expire, unit=unit))
        command(f"{letter}persist", -5, "write fast", keys="RW update")(self._persist)
        for name, unit in zip(("ttl", "pttl", "expiretime", "pexpiretime"), _UNITS, strict=True):
            command(letter + name, -5, "readonly fast", keys="RO access")(partial(self._remaining, unit=unit))

    # Write

    @abstractmethod
    def before_deadlines(self, db: Database, key: bytes, target: DictCollection[Any]) -> DictCollection[Any]:
        """Return the collection on which a command like HEXPIRE works, whether or not it sets a deadline."""

    def _expire(self, db: Database, argv: list[bytes], unit: bytes) -> Reply:
        key = argv[1]
        found = db.fetch_to_remove(key, self._kind)
        deadline_ms = member_deadline(db.keyspace, argv, argv[2], unit)
        names, conditions = self._members_and_conditions(argv)
        if found is None:
            return [NOT_THERE] * len(names)
        db.remove_expired(key, found, names)
        return self.expire_members(db, key, self.before_deadlines(db, key, found), names, deadline_ms, conditions)

    def expire_members(
        self,
        db: Database,
        key: bytes,
        target: DictCollection[Any],
        names: list[bytes],
        deadline_ms: int,
        conditions: set[bytes] | None = None,
        *,
        are_set: bool = False,
    ) -> list[Reply]:
        """Give members a deadline, or delete them if it has passed. Return what has happened to each. `are_set`: the
        command has just set them. Then Redis names a repeated member again when it is deleted."""
        is_over = db.keyspace.has_reached(deadline_ms)
        results = list[Reply]()
        for name in names:
            if name not in target.members:
                results.append(NOT_THERE)
            elif conditions and not allow(db.keyspace, conditions, target.deadlines.get(name), deadline_ms):
                results.append(_NOT_ALLOWED)
            elif is_over:
                target.discard(name)
                results.append(_DELETED)
            else:
                if not isinstance(target, Expiring):
                    target = db.with_deadlines(key, target)
                target.expire_at(name, deadline_ms)
                results.append(_DONE)
        if _DONE in results:
            db.note_deadlines(key)
            self.changed(db, key, target, self._expired, _with_result(_DONE, names, results))
        elif _DELETED in results:
            self.changed(db, key, target, self._removed, names if are_set else _with_result(_DELETED, names, results))
        return results

    def changed(
        self, db: Database, key: bytes, target: DictCollection[Any], event: bytes, names: Iterable[bytes]
    ) -> None:
        """Note a change of these members, and remove the key if no member is left."""
        if db.has_observers or key in db.watched:
            db.touch(key)
            db.tell(key, event, self._letter, list(names))
        if not target.members:
            db.remove(key)
            db.tell(key, b"del", "g")

    def _persist(self, db: Database, argv: list[bytes]) -> Reply:
        found = db.fetch_to_remove(argv[1], self._kind)
        names = self.only_members(argv)
        if found is None:
            return [NOT_THERE] * len(names)
        db.remove_expired(argv[1], found, names)
        return self.persist_members(db, argv[1], found, names)

    def persist_members(self, db: Database, key: bytes, target: DictCollection[Any], names: list[bytes]) -> list[Reply]:
        results: list[Reply] = [
            NOT_THERE if name not in target.members else _DONE if target.persist(name) else NO_DEADLINE
            for name in names
        ]
        if _DONE in results:
            self.changed(db, key, target, self._persisted, _with_result(_DONE, names, results))
        return results

    # Read

    def _remaining(self, db: Database, argv: list[bytes], unit: bytes) -> Reply:
        """Seconds are rounded up."""
        found = db.peek_as(argv[1], self._kind)
        names = self.only_members(argv)
        if found is None:
            return [NOT_THERE] * len(names)
        unit_ms, counts_from_now = EXPIRY_UNITS[unit]
        keyspace = db.keyspace

        def remaining(name: bytes) -> int:
            if name not in found.members:
                return NOT_THERE
            if (deadline_ms := found.deadlines.get(name)) is None:
                return NO_DEADLINE
            time_ms = (
                keyspace.time_left_ms(deadline_ms) if counts_from_now else date_of(deadline_ms, keyspace.date_ahead_ms)
            )
            return max(0, time_ms + unit_ms - 1) // unit_ms

        return [remaining(name) for name in names]

    # Arguments

    def only_members(self, argv: list[bytes]) -> list[bytes]:
        """Return the members of a command without options."""
        if argv[2].upper() != self._keyword:
            raise Refused(self._elsewhere)
        if at_least(1, argv[3], self._count_not_positive) != len(argv) - 4:
            raise Refused(self._count_differs)
        return argv[4:]

    def _members_and_conditions(self, argv: list[bytes]) -> tuple[list[bytes], set[bytes]]:
        """Read the arguments after the time of HEXPIRE. A condition may stand before or after the members."""
        names: list[bytes] = []
        conditions: set[bytes] = set()
        at = 3
        while at < len(argv):
            arg = argv[at].upper()
            if arg == self._keyword:
                if names:
                    raise Refused(self._twice)
                if at + 2 >= len(argv):
                    raise Refused(self._nothing_after_count)
                names = _counted(argv, at, 1, self._count_not_above_0)
                at += 1 + len(names)
            elif arg in _CONDITIONS:
                conditions.add(arg)
            else:
                raise Refused(_unknown(argv[at]))
            at += 1
        if not names:
            raise Refused(self._missing)
        if len(conditions) > 1:
            raise Refused(_TWO_CONDITIONS)
        return names, conditions

    def members_and_options(
        self, keyspace: Keyspace, argv: list[bytes], allowed: Mapping[bytes, Error], width: int
    ) -> tuple[list[bytes], list[bytes], int | None]:
        """Read the arguments after the key of a command like HSETEX. Return the `width` arguments of each member, the
        options, and the deadline. An option may stand before or after the members."""
        args: list[bytes] = []
        options: list[bytes] = []
        deadline_ms = None
        at, end = 2, len(argv)
        while at < end:
            arg = argv[at].upper()
            if arg == self._keyword:
                if args:
                    raise Refused(self._twice)
                args = _counted(argv, at, width, self._count_invalid)
                at += 1 + len(args)
            elif arg in allowed:
                if options and allowed[arg] in map(allowed.get, options):
                    raise Refused(allowed[arg])
                options.append(arg)
                if arg in EXPIRY_UNITS:
                    at += 1
                    if at == end:
                        raise Refused(_NO_TIME)
                    deadline_ms = member_deadline(keyspace, argv, argv[at], arg)
            else:
                raise Refused(_unknown(argv[at]))
            at += 1
        if not args:
            raise Refused(self._missing)
        return args, options, deadline_ms


def _with_result(wanted: int, names: list[bytes], results: list[Reply]) -> Iterator[bytes]:
    return (name for name, result in zip(names, results, strict=True) if result == wanted)


def member_deadline(keyspace: Keyspace, argv: list[bytes], text: bytes, unit: bytes) -> int:
    """Convert a number in `unit` to a deadline. Raises Refused."""
    unit_ms, counts_from_now = EXPIRY_UNITS[unit]
    amount_ms = integer(text) * unit_ms
    if amount_ms < 0:
        raise Refused(_NEGATIVE_TIME)
    deadline_ms = amount_ms + (keyspace.log_time_ms if counts_from_now else -keyspace.date_ahead_ms)
    if deadline_ms + keyspace.date_ahead_ms > DATE_MS_MAX:
        raise Refused(invalid_expire_time(argv[0].lower().decode()))
    return deadline_ms if counts_from_now else keyspace.deadline_at(amount_ms)


def _counted(argv: list[bytes], at: int, width: int, bad_count: Error) -> list[bytes]:
    """Return the arguments of the members. `at`: the position of their keyword."""
    if at + 1 == len(argv):
        raise Refused(wrong_arity(argv[0].lower().decode()))
    count = parse_integer(argv[at + 1])
    if count is None or not 0 < count <= _COUNT_MAX:
        raise Refused(bad_count)
    end = at + 2 + count * width
    if end > len(argv):
        raise Refused(_TOO_FEW_MEMBERS)
    return argv[at + 2 : end]


def _unknown(arg: bytes) -> Error:
    return Error("ERR unknown argument: " + arg.split(b"\0", 1)[0].decode(errors="replace"))
