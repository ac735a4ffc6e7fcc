"""Access to keys that hold a string: plain bytes or a `Rope`."""

from typing import Final

from raftkv.commands.refusals import WRONG_TYPE, Refused
from raftkv.redis.engine.database import Database
from raftkv.redis.types.string.rope import Rope, String


def string_at(db: Database, name: bytes) -> String | None:
    """Return the string, or None. Raises Refused for another type. This changes nothing."""
    value = db.peek_stored(name)
    if value is None or type(value) is bytes or type(value) is Rope:
        return value
    raise Refused(WRONG_TYPE)


def string_for_write(db: Database, name: bytes) -> String | None:
    """Like `string_at`, but for commands that write: an overdue key is removed."""
    value = db.fetch_stored(name)
    if value is None or type(value) is bytes or type(value) is Rope:
        return value
    raise Refused(WRONG_TYPE)


NUMBER_BYTES_MAX: Final = 8 * 1024
"""No number is as long as this. Of a longer string, the beginning is enough to see that it is not a number."""
