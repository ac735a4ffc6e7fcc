"""Redis's format for stored values, RDB version 10. DUMP writes it, and RESTORE reads it.

Each file knows one layer, and uses the layers below it:

    payload                             a whole payload: type, value, version, checksum
    forms, importing, exporting         what each data type implements, in its own rdb.py
    roaring                             bitmaps, for the importer and the front end only
    walk                                where a value ends
    fields                              lengths, strings, doubles
    listpack, ziplist, zipmap, intset   small collections inside one string
    lzf                                 compressed strings
    crc64                               the checksum

A payload comes from a client and may contain anything. If it is not well-formed, the readers raise `Malformed` and
nothing else. A reader looks at each byte a fixed number of times. It never creates anything larger than what it has
read, with one exception: a compressed string may grow 88 times. fields.py limits this.

The encoding of a value that was read follows Redis's rules. Redis checks listpacks and intsets only if
`sanitize-dump-payload` is set; raftkv always does. As in Redis, a collection must have members, and no duplicates.
"""

from typing import Final


class Malformed(Exception):
    """The bytes are not a valid value. The text says where and why, for tests and debugging. Clients see Redis's own
    text."""


TOO_MANY_MEMBERS: Final = "too many members for a payload of this length"
TOO_LARGE_UNPACKED: Final = "the compressed strings are too large"
"""These two are limits of raftkv. Redis would accept the payload."""

UNCONVERTED_BITMAP: Final = "a Roaring bitmap has not been converted"
