"""Times to live while a running Redis is followed.

The source decides when its keys expire: it sends a DEL. A key must not expire here before. Suppose that the cluster is
a minute behind, and a session of 30 seconds is renewed every 20 seconds. When the first renewal arrives here, the key
would be gone, and all further renewals would be in vain.

So deadlines *sleep* meanwhile: they are moved by SLEEP_MS, which is a thousand years. All of them are, so commands that
compare deadlines (``EXPIRE ... GT``) and keys without one behave as they should. At the end, `WAKE_SCRIPT` moves them
back. The same holds for the deadlines of fields, with `WAKE_FIELDS_SCRIPT`.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import Final, cast

from raftkv.commands.numbers import parse_integer
from raftkv.migration.values import with_other_deadlines
from raftkv.redis.engine.thresholds import Thresholds
from raftkv.redis.rdb import Malformed
from raftkv.redis.rdb.payload import WrongFooter, value_of
from raftkv.redis.rdb.type_numbers import EXPIRING_HASHES
from raftkv.redis.types.expiring_hash import ExpiringHash

SLEEP_MS: Final = 1 << 45
"""Twice this is the first date that a field cannot have."""

WAKE_SCRIPT: Final = b"""
for _, key in ipairs(KEYS) do
    local deadline = redis.call('PEXPIRETIME', key)
    if deadline >= %d then redis.call('PEXPIREAT', key, string.format('%%.0f', deadline - %d)) end
end
""" % (SLEEP_MS, SLEEP_MS)
"""Wakes the deadlines of some keys. It may be repeated."""

WAKE_FIELDS_SCRIPT: Final = b"""
for _, field in ipairs(ARGV) do
    local deadline = redis.call('HPEXPIRETIME', KEYS[1], 'FIELDS', '1', field)[1]
    if deadline >= %d then
        redis.call('HPEXPIREAT', KEYS[1], string.format('%%.0f', deadline - %d), 'FIELDS', '1', field)
    end
end
""" % (SLEEP_MS, SLEEP_MS)
"""The same for some fields of one hash."""

_EXPIRE: Final = {b"EXPIRE": (1000, True), b"PEXPIRE": (1, True), b"EXPIREAT": (1000, False), b"PEXPIREAT": (1, False)}
_SETEX: Final = {b"SETEX": 1000, b"PSETEX": 1}
_OPTIONS: Final = {b"EX": (1000, True), b"PX": (1, True), b"EXAT": (1000, False), b"PXAT": (1, False)}
"""Name -> (milliseconds in one unit, whether the time counts from now). Redis before 7.0 sends times that count from
now. As its replicas do, we take the moment at which the command is executed."""


def asleep(deadline_ms: int) -> int:
    """Return the date to which a deadline is moved."""
    return min(deadline_ms, SLEEP_MS - 1) + SLEEP_MS


def with_sleeping_deadlines(args: list[bytes], date_ms: int) -> list[bytes]:
    """Return a command of the source as we execute it. `date_ms`: now."""
    name = args[0].upper()
    if name in _EXPIRE and len(args) > 2:
        return [b"PEXPIREAT", args[1], _moved(args[2], _EXPIRE[name], date_ms), *args[3:]]
    if name[:1] == b"H" and name[1:] in _EXPIRE and len(args) > 2:
        return [b"HPEXPIREAT", args[1], _moved(args[2], _EXPIRE[name[1:]], date_ms), *args[3:]]
    if name in _SETEX and len(args) == 4:
        return [b"SET", args[1], args[3], b"PXAT", _moved(args[2], (_SETEX[name], True), date_ms)]
    if name in (b"SET", b"GETEX", b"HSETEX", b"HGETEX"):
        for place in _places_of_options(name, args):
            option = args[place].upper()
            if option in _OPTIONS:
                deadline = _moved(args[place + 1], _OPTIONS[option], date_ms)
                return [*args[:place], b"PXAT", deadline, *args[place + 2 :]]
    if name in (b"RESTORE", b"RESTORE-ASKING") and len(args) > 3:
        options = [arg.upper() for arg in args[4:]]
        payload = _with_sleeping_fields(args[3])
        if args[2] == b"0":
            return [b"RESTORE", *args[1:3], payload, *args[4:]]
        deadline = _moved(args[2], (1, b"ABSTTL" not in options), date_ms)
        return [b"RESTORE", args[1], deadline, payload, *(each for each in options if each != b"ABSTTL"), b"ABSTTL"]
    return args


def _places_of_options(name: bytes, args: list[bytes]) -> Iterator[int]:
    """Yield where an option with a time may be. A field may have the name of such an option."""
    place = 3 if name == b"SET" else 2
    while place < len(args) - 1:
        if args[place].upper() == b"FIELDS":
            place += 2 + max(0, parse_integer(args[place + 1]) or 0) * (2 if name == b"HSETEX" else 1)
        else:
            yield place
            place += 1


def _with_sleeping_fields(payload: bytes) -> bytes:
    if payload and payload[0] in EXPIRING_HASHES:
        with suppress(Malformed, WrongFooter):  # the cluster refuses the command
            return with_other_deadlines(cast(ExpiringHash, value_of(payload, Thresholds())), asleep) or payload
    return payload


def _moved(text: bytes, unit: tuple[int, bool], date_ms: int) -> bytes:
    amount = parse_integer(text)
    if amount is None:
        return text  # the cluster refuses the command
    unit_ms, counts_from_now = unit
    return b"%d" % asleep(amount * unit_ms + (date_ms if counts_from_now else 0))
