"""Times to live while a running Redis is followed.

The source decides when its keys expire: it sends a DEL. A key must not expire here before. Suppose that the cluster is
a minute behind, and a session of 30 seconds is renewed every 20 seconds. When the first renewal arrives here, the key
would be gone, and all further renewals would be in vain.

So deadlines *sleep* meanwhile: they are moved by SLEEP_MS, which is a thousand years. They keep their order, so
commands that compare deadlines (``HEXPIRE ... GT``) and keys without one behave as they should. At the end,
`WAKE_SCRIPT` moves them back. The same holds for the deadlines of fields, with `WAKE_FIELDS_SCRIPT`.

A deadline that is a thousand years away by itself needs no sleep, and stays as it is. Up to the year 4199 it looks like
one that sleeps, and a field can have no later one. So `Sleep` remembers the days of such deadlines. Milliseconds would
not do, because the date of a deadline moves a little when the cluster has no leader.
"""

from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Final, cast

from raftkv.commands.numbers import parse_integer
from raftkv.redis.engine.thresholds import Thresholds
from raftkv.redis.rdb import Malformed
from raftkv.redis.rdb.payload import WrongFooter, payload_of, value_of
from raftkv.redis.rdb.type_numbers import EXPIRING_HASHES, EXPIRING_SETS
from raftkv.redis.registry import BUILT_IN
from raftkv.redis.types.expiring import DATE_MS_MAX, Expiring
from raftkv.redis.types.expiring_rdb import with_other_deadlines
from raftkv.redis.types.hash.expiring_rdb import CUT_DEADLINES

SLEEP_MS: Final = 1 << 45
"""Twice this is the first date that a field cannot have."""

_DAY_MS: Final = 86_400_000
_FAR_MS: Final = SLEEP_MS - 100 * _DAY_MS
"""Deadlines from this date on do not sleep. So the last date of a field, which programs use for "never", is far from
all that do."""

_SLEEPING: Final = range(SLEEP_MS, SLEEP_MS + _FAR_MS)

WAKE_SCRIPT: Final = b"""
for _, key in ipairs(KEYS) do
    local deadline = redis.call('PEXPIRETIME', key)
    if deadline >= %d and deadline < %d then redis.call('PEXPIREAT', key, string.format('%%.0f', deadline - %d)) end
end
""" % (_SLEEPING.start, _SLEEPING.stop, SLEEP_MS)
"""Wakes the deadlines of some keys. It may be repeated."""

WAKE_FIELDS_SCRIPT: Final = b"""
for _, field in ipairs(ARGV) do
    local deadline = redis.call('HPEXPIRETIME', KEYS[1], 'FIELDS', '1', field)[1]
    if deadline >= %d and deadline < %d then
        redis.call('HPEXPIREAT', KEYS[1], string.format('%%.0f', deadline - %d), 'FIELDS', '1', field)
    end
end
""" % (_SLEEPING.start, _SLEEPING.stop, SLEEP_MS)
"""The same for some fields of one hash."""

WAKE_MEMBERS_SCRIPT: Final = WAKE_FIELDS_SCRIPT.replace(b"'HP", b"'SP").replace(b"'FIELDS'", b"'MEMBERS'")
"""The same for some members of one set."""

_EXPIRE: Final = {b"EXPIRE": (1000, True), b"PEXPIRE": (1, True), b"EXPIREAT": (1000, False), b"PEXPIREAT": (1, False)}
_SETEX: Final = {b"SETEX": 1000, b"PSETEX": 1}
_OPTIONS: Final = {b"EX": (1000, True), b"PX": (1, True), b"EXAT": (1000, False), b"PXAT": (1, False)}
"""Name -> (milliseconds in one unit, whether the time counts from now). Redis before 7.0 sends times that count from
now. As its replicas do, we take the moment at which the command is executed."""


class Sleep:
    """Moves the deadlines of one import.

    far_days: the days of deadlines that do not sleep, but may look so.
    """

    def __init__(self, far_days: tuple[int, ...] = ()) -> None:
        self.far_days = far_days
        self._far_days = set(far_days)
        self._sleeping_days: set[int] = set()
        self._has_cut = False

    @property
    def has_moved_any(self) -> bool:
        return bool(self._sleeping_days)

    def asleep(self, deadline_ms: int) -> int:
        """Return the date that a deadline has meanwhile."""
        if deadline_ms < _FAR_MS:
            deadline_ms = max(0, deadline_ms) + SLEEP_MS
            self._sleeping_days.add(deadline_ms // _DAY_MS)
        elif deadline_ms < _SLEEPING.stop and (day := deadline_ms // _DAY_MS) not in self._far_days:
            self._far_days.add(day)
            self.far_days += (day,)
        return deadline_ms

    def field_asleep(self, deadline_ms: int) -> int:
        """The same for a field. Valkey has later deadlines for them than Redis and raftkv."""
        self._has_cut |= deadline_ms > DATE_MS_MAX
        return self.asleep(min(deadline_ms, DATE_MS_MAX))

    def is_asleep(self, deadline_ms: int) -> bool:
        """Whether a deadline of the cluster has to be woken."""
        return deadline_ms in _SLEEPING and not self._is_far(deadline_ms // _DAY_MS)

    def _is_far(self, day: int) -> bool:
        return not self._far_days.isdisjoint((day - 1, day, day + 1))

    def losses(self) -> Iterator[str]:
        """Yield which deadlines will not be those of the source."""
        if self._has_cut:
            yield CUT_DEADLINES
        if any(map(self._is_far, self._sleeping_days)):
            yield "times to live that end 1115 years before others: they stay that much too long. Import an RDB file"


def with_sleeping_deadlines(args: list[bytes], date_ms: int, sleep: Sleep) -> list[bytes]:
    """Return a command of the source as we execute it. `date_ms`: now."""
    name = args[0].upper()
    asleep = sleep.field_asleep if name[:1] == b"H" else sleep.asleep
    if name in _EXPIRE and len(args) > 2:
        return [b"PEXPIREAT", args[1], _moved(args[2], _EXPIRE[name], date_ms, asleep), *args[3:]]
    if name[:1] in (b"H", b"S") and name[1:] in _EXPIRE and len(args) > 2:
        return [name[:1] + b"PEXPIREAT", args[1], _moved(args[2], _EXPIRE[name[1:]], date_ms, asleep), *args[3:]]
    if name in _SETEX and len(args) == 4:
        return [b"SET", args[1], args[3], b"PXAT", _moved(args[2], (_SETEX[name], True), date_ms, asleep)]
    if name in (b"SET", b"GETEX", b"HSETEX", b"HGETEX", b"SADDEX"):
        for place in _places_of_options(name, args):
            option = args[place].upper()
            if option in _OPTIONS:
                deadline = _moved(args[place + 1], _OPTIONS[option], date_ms, asleep)
                return [*args[:place], b"PXAT", deadline, *args[place + 2 :]]
    if name in (b"RESTORE", b"RESTORE-ASKING") and len(args) > 3:
        options = [arg.upper() for arg in args[4:]]
        payload = _with_sleeping_fields(args[3], sleep)
        if args[2] == b"0":
            return [b"RESTORE", *args[1:3], payload, *args[4:]]
        deadline = _moved(args[2], (1, b"ABSTTL" not in options), date_ms, asleep)
        return [b"RESTORE", args[1], deadline, payload, *(each for each in options if each != b"ABSTTL"), b"ABSTTL"]
    return args


def _places_of_options(name: bytes, args: list[bytes]) -> Iterator[int]:
    """Yield where an option with a time may be. A field may have the name of such an option."""
    place = 3 if name == b"SET" else 2
    while place < len(args) - 1:
        if args[place].upper() == (b"MEMBERS" if name == b"SADDEX" else b"FIELDS"):
            place += 2 + max(0, parse_integer(args[place + 1]) or 0) * (2 if name == b"HSETEX" else 1)
        else:
            yield place
            place += 1


def _with_sleeping_fields(payload: bytes, sleep: Sleep) -> bytes:
    if payload and payload[0] in (*EXPIRING_HASHES, *EXPIRING_SETS):
        with suppress(Malformed, WrongFooter):  # the cluster refuses the command
            value = cast(Expiring, value_of(BUILT_IN, payload, Thresholds()))
            with_other_deadlines(value, sleep.asleep)
            return payload_of(BUILT_IN, value)
    return payload


def _moved(text: bytes, unit: tuple[int, bool], date_ms: int, asleep: Callable[[int], int]) -> bytes:
    amount = parse_integer(text)
    if amount is None:
        return text  # the cluster refuses the command
    unit_ms, counts_from_now = unit
    return b"%d" % asleep(amount * unit_ms + (date_ms if counts_from_now else 0))
