"""Makes one reply of the replies that several groups have given to one command, as `Command.merge` says."""

from collections.abc import Mapping, Sequence
from random import Random
from zlib import crc32

from raftkv.commands.command import Command
from raftkv.commands.replies import NULL_ARRAY, Encoded, Reply
from raftkv.wire.resp_encode import encode
from raftkv.wire.resp_values import error_in, is_null, value_of


def merge(
    spec: Command | None, replies: Mapping[int, Reply], chance: Random, groups_of_keys: Sequence[int] = ()
) -> Reply:
    """Merge the groups' replies into one.

    `spec`: None for an internal command. `replies`: group -> its reply, which is no error.
    `groups_of_keys`: for a command that was split.
    """
    parts = list(replies.values())
    match "first" if spec is None else spec.merge:
        case "first":
            return parts[0]
        case "sum":
            return sum(value_of(part) for part in parts)
        case "by key":
            values = {group: iter(value_of(reply)) for group, reply in replies.items()}
            return [next(values[group]) for group in groups_of_keys]
        case "concatenate":
            return _concatenated(parts)
        case "random":
            return chance.choice([part for part in parts if not is_null(part)] or parts)
        case "pages":
            return _joined_pages([(int(cursor), keys) for cursor, keys in map(value_of, parts)])
        case "minimum":
            return [min(column) for column in zip(*map(value_of, parts), strict=True)]


def merge_streams(replies: list[Reply], *, resp3: bool) -> Reply:
    """Join the replies to XREAD or XREADGROUP for one stream each."""
    for error in filter(None, map(error_in, replies)):
        return error
    bodies = [encode(reply, resp3).partition(b"\r\n")[2] for reply in replies if not is_null(reply)]
    header = b"%c%d\r\n" % (b"%" if resp3 else b"*", len(bodies))
    return Encoded(b"".join([header, *bodies])) if bodies else NULL_ARRAY


def _concatenated(arrays: list[Reply]) -> Reply:
    """The elements are bulk strings. There may be millions, so they are not decoded."""
    headers, _, bodies = zip(*(encode(array, resp3=False).partition(b"\r\n") for array in arrays), strict=True)
    length = sum(int(header[1:]) for header in headers)
    return Encoded(b"".join([b"*%d\r\n" % length, *bodies]))


def _joined_pages(pages: list[tuple[int, list[bytes]]]) -> Reply:
    """A cursor is a hash of keys, and means the same in all groups (`redis/engine/key_index.py`). The lowest next one
    counts. The keys from there on come with a later page, whichever group has them by then."""
    cursor = min((each for each, _ in pages if each), default=0)
    return [b"%d" % cursor, [key for _, keys in pages for key in keys if not cursor or crc32(key) < cursor]]
