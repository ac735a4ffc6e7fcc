"""Sets with members that expire, in the two forms of Redis 8.12.

=======================  ===========================================================================================
SET_WITH_TIMES           first date (8 bytes), count, then time and member. The time is a length: 0 for none,
                         otherwise 1 + the milliseconds after the first date
SET_LISTPACK_WITH_DATES  first date, then a listpack of member and date (0 for none)
=======================  ===========================================================================================
"""

from collections.abc import Iterator
from itertools import groupby
from math import inf
from operator import itemgetter

from raftkv.commands.numbers import parse_integer
from raftkv.redis.engine.deadlines import Now, date_of
from raftkv.redis.rdb import listpack, type_numbers
from raftkv.redis.rdb.exporting import ExportTarget, MemberEncoder
from raftkv.redis.rdb.fields import FieldReader, FieldWriter, encoded_length, encoded_string
from raftkv.redis.rdb.forms import RdbForm, check_count, names_of_pairs
from raftkv.redis.rdb.importing import Arguments, LargeValue
from raftkv.redis.rdb.walk import DATE_BYTES, ValueWalk
from raftkv.redis.types.expiring import DATE_MS_MAX
from raftkv.redis.types.expiring_rdb import checked_date, dates_of, read_date, with_other_deadlines
from raftkv.redis.types.set.expiring import ExpiringSet
from raftkv.redis.types.set.value import Set


def expiring_form(type_number: int) -> RdbForm:
    return RdbForm(
        lambda reader, _: _read(reader, type_number),
        lambda walk: _skip(walk, type_number),
        _import,
        with_other_deadlines,
    )


def _dated_members(reader: FieldReader, type_number: int) -> Iterator[tuple[bytes, int | None]]:
    first_ms = read_date(reader)
    if type_number == type_numbers.SET_WITH_TIMES:
        for _ in range(reader.count()):
            time = reader.length()
            yield reader.string(), checked_date(first_ms + time - 1) if time else None
    else:
        elements = reader.members(listpack.unpack)
        for name, text in zip(names_of_pairs(elements), elements[1::2], strict=True):
            yield name, checked_date(parse_integer(text), none=0)


def _read(reader: FieldReader, type_number: int) -> ExpiringSet:
    pairs = list(_dated_members(reader, type_number))
    members = dict.fromkeys(name for name, _ in pairs)
    check_count(members, len(pairs))
    return ExpiringSet(members, {name: ms - reader.date_ahead_ms for name, ms in pairs if ms is not None})


def write_expiring_set(writer: FieldWriter, value: Set) -> bool:
    """Write a set as SET_WITH_TIMES. If no member has a deadline, write nothing and return False."""
    dates = dates_of(value, writer.date_ahead_ms)
    if not dates:
        return False
    first_ms = min(dates.values())
    writer.put_date(first_ms - writer.date_ahead_ms)
    writer.put_length(len(value))
    for name in value.members:
        writer.put_length(dates[name] - first_ms + 1 if name in dates else 0)
        writer.put_string(name)
    return True


def _skip(walk: ValueWalk, type_number: int) -> None:
    walk.at += DATE_BYTES
    if type_number == type_numbers.SET_WITH_TIMES:
        for _ in range(walk.length()):
            walk.skip_lengths(1)
            walk.skip_strings(1)
    else:
        walk.skip_strings(1)


def _import(large: LargeValue) -> Iterator[Arguments]:
    """Neighbours with the same deadline share a command."""
    reader = large.reader()
    reader.unpacking_room = inf  # only one member is in memory at a time
    for date_ms, members in groupby(_dated_members(reader, large.type_number), itemgetter(1)):
        head = [b"SADDEX", large.name]
        if date_ms is not None:
            if (changed_ms := large.deadline_of(date_ms)) is None:
                continue
            head += [b"PXAT", b"%d" % changed_ms]
        names, size = Arguments(), 0
        for name, _ in members:
            if large.is_full(names, size):
                yield [*head, b"MEMBERS", b"%d" % len(names), *names]
                names, size = [], 0
            names.append(name)
            size += len(name)
        yield [*head, b"MEMBERS", b"%d" % len(names), *names]


class ExpiringSetEncoder(MemberEncoder):
    """Expired members are left out. So are all deadlines, unless the file is for Redis 8.12."""

    def __init__(self, target: ExportTarget) -> None:
        super().__init__(type_numbers.SET_WITH_TIMES if target.is_redis_8_12 else type_numbers.SET, ExpiringSet)
        self._target = target
        if target.is_redis_8_12:
            self.prefix = (1).to_bytes(DATE_BYTES, "little")  # with this first date, each time is a date

    def encode_members(self, pieces: list[bytes]) -> Iterator[bytes]:
        now = Now(self._target.time_ms, self._target.date_ahead_ms)
        for name, deadline in zip(pieces[::2], pieces[1::2], strict=True):
            if deadline and now.has_reached(int(deadline)):
                self.count -= 1
                continue
            self.dated_fields += bool(deadline)
            if self._target.is_redis_8_12:
                yield encoded_length(min(date_of(int(deadline), now.date_ahead_ms), DATE_MS_MAX) if deadline else 0)
            yield encoded_string(name)
