"""What the RDB forms of hashes and sets with deadlines share. Dates are milliseconds since 1970."""

from typing import Any

from raftkv.redis.engine.deadlines import date_of
from raftkv.redis.rdb import Malformed
from raftkv.redis.rdb.fields import FieldReader
from raftkv.redis.rdb.importing import DeadlineOf
from raftkv.redis.rdb.walk import DATE_BYTES
from raftkv.redis.types.dict_collection import DictCollection
from raftkv.redis.types.expiring import DATE_MS_MAX, Expiring


def read_date(reader: FieldReader) -> int:
    return int.from_bytes(reader.take(DATE_BYTES), "little", signed=True)


def checked_date(date_ms: int | None, none: int | None = None) -> int | None:
    """Validate a date from an RDB payload, and cap it at DATE_MS_MAX. `none`: the number that stands for no date."""
    if date_ms is not None and date_ms == none:
        return None
    if date_ms is None or date_ms < 0:
        raise Malformed("the end of a field is not a date")
    return min(date_ms, DATE_MS_MAX)


def dates_of(value: DictCollection[Any], date_ahead_ms: int) -> dict[bytes, int]:
    """Return each member with a deadline -> its date, as Redis accepts it."""
    deadlines = value.deadlines
    dated = (name for name in value.members if name in deadlines)
    return {name: max(1, min(date_of(deadlines[name], date_ahead_ms), DATE_MS_MAX)) for name in dated}


def with_other_deadlines(value: Expiring, deadline_of: DeadlineOf) -> Expiring | None:
    """Change the deadlines of a collection, which are dates, and return it. None: no member is left."""
    for member, date_ms in list(value.deadlines.items()):
        if (changed_ms := deadline_of(date_ms)) is None:
            value.discard(member)
        else:
            value.expire_at(member, changed_ms)
    return value or None
