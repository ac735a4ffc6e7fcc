"""The numbers of value types in RDB.

One type of value has several numbers: for its compact form, for its large form, and for the forms of older Redis
versions. The only module values that raftkv reads are those of its own extensions.
"""

from typing import Final

STRING: Final = 0
LIST: Final = 1
SET: Final = 2
ZSET: Final = 3
HASH: Final = 4
ZSET_2: Final = 5
MODULE: Final = 7
HASH_ZIPMAP: Final = 9
LIST_ZIPLIST: Final = 10
SET_INTSET: Final = 11
ZSET_ZIPLIST: Final = 12
HASH_ZIPLIST: Final = 13
LIST_QUICKLIST: Final = 14
HASH_LISTPACK: Final = 16
ZSET_LISTPACK: Final = 17
LIST_QUICKLIST_2: Final = 18
SET_LISTPACK: Final = 20

BITMAP: Final = 33
"""A Roaring bitmap of Redis 8.12."""

TEMPLATE_LISTPACK: Final = 29
TEMPLATE_ARRAY: Final = 31
TEMPLATE_HASHES: Final = (TEMPLATE_LISTPACK, TEMPLATE_ARRAY)
"""Hashes of Redis 8.10 that contain their templates. In files, the numbers 30 and 32 only refer to one."""

STREAM: Final = 15
STREAM_2: Final = 19
STREAM_3: Final = 21
STREAM_4: Final = 26
STREAM_5: Final = 27
STREAMS: Final = (STREAM, STREAM_2, STREAM_3, STREAM_4, STREAM_5)
"""In the order of their versions. Each has more than the one before."""

HASH_WITH_DATES: Final = 22
HASH_WITH_TIMES: Final = 24
HASH_LISTPACK_WITH_DATES: Final = 25
CANDIDATE_HASH: Final = 256 + HASH_WITH_DATES
CANDIDATE_HASH_LISTPACK: Final = 23
CANDIDATE_HASHES: Final = (CANDIDATE_HASH, CANDIDATE_HASH_LISTPACK)
"""Of the release candidates of Redis 7.4. The first one is written as 22, too: see `meant`."""

EXPIRING_HASHES: Final = (HASH_WITH_DATES, HASH_WITH_TIMES, HASH_LISTPACK_WITH_DATES, *CANDIDATE_HASHES)
"""Hashes with fields that expire: of Valkey 9, and in the forms of Redis 7.4."""

SET_LISTPACK_WITH_DATES: Final = 34
SET_WITH_TIMES: Final = 35
EXPIRING_SETS: Final = (SET_LISTPACK_WITH_DATES, SET_WITH_TIMES)
"""Sets with members that expire, of Redis 8.12."""

VERSION_OF_VALKEY: Final = 80
"""From this version of RDB on, Valkey gives the numbers its own meaning."""

_ONLY_VALKEY: Final = 512
"""Is added to the numbers above 22 that Valkey writes after that version."""

PATH_HASH: Final = _ONLY_VALKEY + 23

PLAIN: Final = 1
"""A node of LIST_QUICKLIST_2 that is a single element."""

PACKED: Final = 2
"""A node of LIST_QUICKLIST_2 that is a listpack of elements."""


def meant(number: int, version: int) -> int:
    """Return the type that the writer of this version of RDB means by a number."""
    if number > HASH_WITH_DATES and version > VERSION_OF_VALKEY:
        return _ONLY_VALKEY + number
    return CANDIDATE_HASH if number == HASH_WITH_DATES and version < VERSION_OF_VALKEY else number
