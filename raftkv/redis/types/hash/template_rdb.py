"""Hashes with a template, as Redis 8.10 and later write them. They become ordinary hashes here.

Redis stores the field names of similar hashes once, as a *template*. A payload of DUMP has the names, and then the
values. In a file, a hash only refers to its template, and `import_export/rdb_file.py` puts the two together.

    names     0 and a listpack, or 1, a count and that many strings
    values    TEMPLATE_LISTPACK: a listpack, whose first element is the ID of the template. TEMPLATE_ARRAY: strings
"""

from collections.abc import Iterator
from itertools import batched, chain
from typing import Final

from raftkv.redis.rdb import Malformed, listpack
from raftkv.redis.rdb.fields import FieldReader
from raftkv.redis.rdb.forms import check_count
from raftkv.redis.rdb.importing import Arguments, LargeValue
from raftkv.redis.rdb.type_numbers import TEMPLATE_LISTPACK
from raftkv.redis.rdb.walk import ValueWalk

_PACKED_NAMES: Final = 0
COUNTED_NAMES: Final = 1


def template_elements(reader: FieldReader, type_number: int) -> list[bytes]:
    """Return the fields and values in turn. Raises Malformed."""
    names = _names(reader)
    if type_number == TEMPLATE_LISTPACK:
        values = reader.members(listpack.unpack)[1:]
    else:
        values = [reader.string() for _ in names]
    if len(values) != len(names) or not names:
        raise Malformed("the values do not fit the template")
    return [*chain.from_iterable(zip(names, values, strict=True))]


def _names(reader: FieldReader) -> list[bytes]:
    form = reader.length()
    if form == _PACKED_NAMES:
        return reader.members(listpack.unpack)
    if form == COUNTED_NAMES:
        return [reader.string() for _ in range(reader.count())]
    raise Malformed(f"unknown form of a template: {form}")


def skip_template_hash(walk: ValueWalk, type_number: int) -> None:
    start = walk.at
    if walk.length() == COUNTED_NAMES:
        count = walk.length()
        walk.skip_strings(count)
    else:
        count = len(_names(FieldReader(walk.data, at=start)))
        walk.skip_strings(1)
    walk.skip_strings(1 if type_number == TEMPLATE_LISTPACK else count)


def import_template_hash(value: LargeValue) -> Iterator[Arguments]:
    elements = template_elements(value.reader(), value.type_number)
    check_count(set(elements[::2]), len(elements) // 2)
    args, size_bytes = [b"HSET", value.name], 0
    for name, text in batched(elements, 2, strict=True):
        if value.is_full(args, size_bytes):
            yield args
            args, size_bytes = [b"HSET", value.name], 0
        args += name, text
        size_bytes += len(name) + len(text)
    yield args
