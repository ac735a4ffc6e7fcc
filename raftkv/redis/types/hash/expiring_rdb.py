"""Hashes with fields that expire, in five forms. Dates are milliseconds since 1970.

========================  ==========================================================================================
HASH_WITH_DATES           count, then field, value, date (8 bytes; -1 for none). Valkey writes it
HASH_WITH_TIMES           first date (8 bytes), count, then time, field, value. The time is a length: 0 for none,
                          otherwise 1 + the milliseconds after the first date
HASH_LISTPACK_WITH_DATES  first date, then a listpack of field, value, date (0 for none). Redis relies on its order: by
                          dates, and fields without one at the end
CANDIDATE_HASH            count, then date (a length; 0 for none), field, value
CANDIDATE_HASH_LISTPACK   as HASH_LISTPACK_WITH_DATES, without the first date
========================  ==========================================================================================
"""

from collections.abc import Iterator
from itertools import groupby
from math import inf
from operator import itemgetter
from typing import Final

from raftkv.commands.numbers import parse_integer
from raftkv.redis.engine.deadlines import Now, date_of
from raftkv.redis.rdb import Malformed, listpack, type_numbers
from raftkv.redis.rdb.exporting import ExportTarget, MemberEncoder
from raftkv.redis.rdb.fields import FieldReader, FieldWriter, encoded_length, encoded_string
from raftkv.redis.rdb.importing import Arguments, LargeValue
from raftkv.redis.rdb.walk import DATE_BYTES, ValueWalk
from raftkv.redis.types.expiring import DATE_MS_MAX
from raftkv.redis.types.expiring_rdb import checked_date, dates_of, read_date
from raftkv.redis.types.hash.expiring import ExpiringHash
from raftkv.redis.types.hash.value import Hash

DatedField = tuple[bytes, bytes, int | None]
"""(field, value, time at which it expires)"""

CUT_DEADLINES: Final = "times to live of fields beyond the year 4199: they end in that year"


def dated_fields(reader: FieldReader, type_number: int) -> Iterator[DatedField]:
    """Read the fields of a hash, one by one. Dates that Redis would not accept, as Valkey does, become DATE_MS_MAX.
    Raises Malformed."""
    if type_number == type_numbers.HASH_WITH_DATES:
        for _ in range(reader.count()):
            yield reader.string(), reader.string(), checked_date(read_date(reader), none=-1)
    elif type_number in (type_numbers.HASH_WITH_TIMES, type_numbers.CANDIDATE_HASH):
        first_ms = read_date(reader) if type_number == type_numbers.HASH_WITH_TIMES else 1
        for _ in range(reader.count()):
            time = reader.length()
            yield reader.string(), reader.string(), checked_date(first_ms + time - 1) if time else None
    else:
        if type_number == type_numbers.HASH_LISTPACK_WITH_DATES:
            read_date(reader)
        elements = reader.members(listpack.unpack)
        if len(elements) % 3:
            raise Malformed("the last field is incomplete")
        for at in range(0, len(elements), 3):
            yield elements[at], elements[at + 1], checked_date(parse_integer(elements[at + 2]), none=0)


def write_expiring_hash(writer: FieldWriter, value: Hash) -> int | None:
    """Write a hash as Redis does, and return the number of its type. If no field has a deadline, write nothing and
    return None."""
    ahead_ms = writer.date_ahead_ms
    dates = dates_of(value, ahead_ms)
    if not dates:
        return None
    first_ms = min(dates.values())
    writer.put_date(first_ms - ahead_ms)
    if value.is_compact:
        pairs = sorted(value.members.items(), key=lambda pair: dates.get(pair[0], DATE_MS_MAX + 1))
        if writer.try_listpack([element for pair in pairs for element in (*pair, b"%d" % dates.get(pair[0], 0))]):
            return type_numbers.HASH_LISTPACK_WITH_DATES
    writer.put_length(len(value))
    for field, content in value.members.items():
        writer.put_length(dates[field] - first_ms + 1 if field in dates else 0)
        writer.put_string(field)
        writer.put_string(content)
    return type_numbers.HASH_WITH_TIMES


# Import


def skip_expiring_hash(walk: ValueWalk, type_number: int) -> None:
    if type_number in (type_numbers.HASH_WITH_TIMES, type_numbers.HASH_LISTPACK_WITH_DATES):
        walk.at += DATE_BYTES
    if type_number == type_numbers.HASH_WITH_DATES:
        for _ in range(walk.length()):
            walk.skip_strings(2)
            walk.at += DATE_BYTES
            if int.from_bytes(walk.data[walk.at - DATE_BYTES : walk.at], "little", signed=True) > DATE_MS_MAX:
                walk.loss = CUT_DEADLINES
    elif type_number in (type_numbers.HASH_WITH_TIMES, type_numbers.CANDIDATE_HASH):
        for _ in range(walk.length()):
            walk.skip_lengths(1)
            walk.skip_strings(2)
    else:
        walk.skip_strings(1)


def import_expiring_hash(large: LargeValue) -> Iterator[Arguments]:
    """Neighbours with the same deadline share a command."""
    reader = large.reader()
    reader.unpacking_room = inf  # only one field is in memory at a time
    for date_ms, fields in groupby(dated_fields(reader, large.type_number), itemgetter(2)):
        head = [b"HSETEX", large.name]
        if date_ms is not None:
            if (changed_ms := large.deadline_of(date_ms)) is None:
                continue
            head += [b"PXAT", b"%d" % changed_ms]
        args, size = Arguments(), 0
        for field, value, _ in fields:
            if large.is_full(args, size):
                yield [*head, b"FIELDS", b"%d" % (len(args) // 2), *args]
                args, size = [], 0
            args += field, value
            size += len(field) + len(value)
        yield [*head, b"FIELDS", b"%d" % (len(args) // 2), *args]


# Export

_EXPORTED_AS: Final = {
    "redis": type_numbers.HASH_WITH_TIMES,
    "valkey": type_numbers.HASH_WITH_DATES,
    "older": type_numbers.HASH,
}


class ExpiringHashEncoder(MemberEncoder):
    """Writes the form of the target server. Expired fields are left out."""

    def __init__(self, target: ExportTarget) -> None:
        super().__init__(_EXPORTED_AS[target.server], ExpiringHash)
        self._target = target
        if self.type_number == type_numbers.HASH_WITH_TIMES:
            self.prefix = (1).to_bytes(DATE_BYTES, "little")  # with this first date, each time is a date

    def encode_members(self, pieces: list[bytes]) -> Iterator[bytes]:
        now = Now(self._target.time_ms, self._target.date_ahead_ms)
        for field, value, deadline in zip(pieces[::3], pieces[1::3], pieces[2::3], strict=True):
            if deadline and now.has_reached(int(deadline)):
                self.count -= 1
                continue
            date_ms = min(date_of(int(deadline), now.date_ahead_ms), DATE_MS_MAX) if deadline else 0
            self.dated_fields += bool(deadline)
            if self.type_number == type_numbers.HASH_WITH_TIMES:
                yield encoded_length(date_ms)
            yield encoded_string(field) + encoded_string(value)
            if self.type_number == type_numbers.HASH_WITH_DATES:
                yield (date_ms or -1).to_bytes(DATE_BYTES, "little", signed=True)
