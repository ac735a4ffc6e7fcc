"""Questions about a reply that may be a value, or `Encoded` by another member."""

from typing import Any, cast

import hiredis

from raftkv.commands.failures import Certainty, Failure, decode_error
from raftkv.commands.replies import Encoded, Error, NullArray, Reply
from raftkv.compiled import has_compiled
from raftkv.wire.resp_encode import NULLS
from raftkv.wire.resp_interleave import elements


def error_in(reply: Reply) -> Error | None:
    if isinstance(reply, Encoded) and reply.data.startswith(b"-"):
        return decode_error(reply.data[1:-2].decode(errors="replace"))
    return reply if isinstance(reply, Error) else None


def unavailability_in(reply: Reply) -> Failure | None:
    """Return the reply if it is a failure that `is_unavailable`. The error of a command never is."""
    error = error_in(reply)
    return error if isinstance(error, Failure) and error.is_unavailable else None


def is_unknown(reply: Reply) -> bool:
    """Whether the reply says that the command may or may not have been executed."""
    failure = unavailability_in(reply)
    return failure is not None and failure.certainty is Certainty.UNKNOWN


def is_null(reply: Reply) -> bool:
    if isinstance(reply, Encoded):
        return len(reply.data) <= 5 and reply.data in NULLS
    return reply is None or isinstance(reply, NullArray)


def is_array(reply: Reply) -> bool:
    return reply.data.startswith(b"*") and not is_null(reply) if isinstance(reply, Encoded) else isinstance(reply, list)


@has_compiled
def value_of(reply: Reply) -> Any:
    """Decode a reply if it is encoded. This suits numbers, bulk strings, nulls, and arrays of these. Other types lose
    what tells them apart."""
    if not isinstance(reply, Encoded):
        return reply
    reader = hiredis.Reader()
    reader.feed(reply.data)
    return reader.gets()


def elements_of(array: Reply) -> list[Reply]:
    """The elements stay encoded."""
    return [*map(Encoded, elements(array.data))] if isinstance(array, Encoded) else cast(list[Reply], array)
