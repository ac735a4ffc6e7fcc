# cython: language_level=3, binding=False, wraparound=False, cdivision=True
"""Native versions of the functions that read and extend a node of a stream. Read `redis/types/stream/node.py` first.

The Python functions decode the whole node. These walk through its MessagePack, and create only the objects that are
asked for. They write each value in its shortest form, as msgspec does, because digests include these bytes.
"""

from cpython.bytes cimport PyBytes_AsStringAndSize, PyBytes_FromStringAndSize
from cpython.long cimport PyLong_AsUnsignedLongLongMask
from libc.stdint cimport uint64_t
from libc.string cimport memcpy

python = {}
"""Name -> the Python function. `has_compiled` fills this."""

cdef enum:  # first bytes in MessagePack. The forms with wider numbers follow each of the last four.
    FIXMAP = 0x80
    FIXARRAY = 0x90
    BIN_8 = 0xC4
    UINT_8 = 0xCC
    ARRAY_16 = 0xDC
    MAP_16 = 0xDE

cdef enum:
    WRITTEN_BYTES_MAX = 32768

cdef struct Cursor:
    unsigned char *at
    unsigned char *end


cdef inline unsigned char *_advance(Cursor *cursor, uint64_t size) except NULL:
    """Pass over bytes, and return where they begin. All reads and writes have this bounds check."""
    if size > <uint64_t>(cursor.end - cursor.at):
        _fail()
    cursor.at += size
    return cursor.at - size


cdef int _fail() except -1:
    raise OverflowError("a node of a stream is damaged, or too large for this function")


# ---- reading MessagePack

cdef inline uint64_t _big_endian(Cursor *cursor, int size) except? 0xFFFFFFFF:
    cdef unsigned char *start = _advance(cursor, size)
    cdef uint64_t number = 0
    cdef int at
    for at in range(size):
        number = number << 8 | start[at]
    return number


cdef inline uint64_t _number(Cursor *cursor) except? 0xFFFFFFFF:
    cdef unsigned char first = _advance(cursor, 1)[0]
    return first if first < FIXMAP else _big_endian(cursor, 1 << (first & 3))


cdef inline Py_ssize_t _length(Cursor *cursor) except -1:
    """Read the header of an array or a map."""
    cdef unsigned char first = _advance(cursor, 1)[0]
    return first & 15 if first < ARRAY_16 else _big_endian(cursor, 2 << (first & 1))


cdef inline unsigned char *_skip_text(Cursor *cursor) except NULL:
    """Pass over a string, and return where its bytes begin."""
    cdef unsigned char first = _advance(cursor, 1)[0]
    return _advance(cursor, _advance(cursor, 1)[0] if first == BIN_8 else _big_endian(cursor, 1 << (first & 3)))


cdef inline object _text(Cursor *cursor):
    cdef unsigned char *start = _skip_text(cursor)
    return PyBytes_FromStringAndSize(<char *>start, cursor.at - start)


cdef list _texts(Cursor *cursor):
    cdef Py_ssize_t _
    return [_text(cursor) for _ in range(_length(cursor))]


cdef int _skip_texts(Cursor *cursor, Py_ssize_t count) except -1:
    cdef Cursor moving = cursor[0]  # a local variable can stay in registers
    for _ in range(count):
        _skip_text(&moving)
    cursor[0] = moving
    return 0


cdef int _skip_numbers(Cursor *cursor, Py_ssize_t count) except -1:
    cdef Cursor moving = cursor[0]
    for _ in range(count):
        _number(&moving)
    cursor[0] = moving
    return 0


# ---- reading a node

cdef struct Column:  # a field of `_Packed`, without its header
    Cursor items
    Py_ssize_t length

ctypedef int (*Skip)(Cursor *, Py_ssize_t) except -1


cdef Cursor _open(packed) except *:
    cdef char *start
    cdef Py_ssize_t size
    PyBytes_AsStringAndSize(packed, &start, &size)
    cdef Cursor cursor = Cursor(<unsigned char *>start, <unsigned char *>start + size)
    _length(&cursor)
    return cursor


cdef Column _column(Cursor *cursor, Skip skip) except *:
    """Read the next column. `skip` finds its end. It may be NULL if no later column is needed."""
    cdef Column column
    column.length = _length(cursor)
    column.items = cursor[0]
    if skip != NULL:
        skip(cursor, column.length)
        column.items.end = cursor.at
    return column


cdef inline object _next_id(uint64_t first_ms, Column *times, Column *sequences):
    return <object>(first_ms + _number(&times.items)) << 64 | <object>_number(&sequences.items)


cdef Py_ssize_t _next_other(Column *others) except -2:
    """Return the place of the next entry that has other fields, or -1."""
    others.length -= 1
    return -1 if others.length < 0 else <Py_ssize_t>(_number(&others.items) & 0x7FFFFFFF)


def _node_names(packed):
    cdef Cursor cursor = _open(packed)
    return _texts(&cursor)


def _node_id(packed, first, Py_ssize_t place):
    cdef Cursor cursor = _open(packed)
    _column(&cursor, _skip_texts)
    cdef Column times = _column(&cursor, _skip_numbers), sequences = _column(&cursor, NULL)
    _skip_numbers(&times.items, place)
    _skip_numbers(&sequences.items, place)
    return _next_id(first >> 64, &times, &sequences)


def _node_places(packed, first, list ids not None):
    cdef Cursor cursor = _open(packed)
    _column(&cursor, _skip_texts)
    cdef Column times = _column(&cursor, _skip_numbers), sequences = _column(&cursor, NULL)
    cdef uint64_t first_ms = first >> 64, time_ms = 0, sequence = 0, wanted_ms, wanted_sequence
    cdef Py_ssize_t place = -1  # of the entry with `time_ms` and `sequence`
    cdef list found = []
    for entry_id in ids:
        wanted_ms, wanted_sequence = entry_id >> 64, PyLong_AsUnsignedLongLongMask(entry_id)
        while place < times.length and (
            place < 0 or time_ms < wanted_ms or (time_ms == wanted_ms and sequence < wanted_sequence)
        ):
            place += 1
            if place < times.length:
                time_ms, sequence = first_ms + _number(&times.items), _number(&sequences.items)
        found.append((place, place + (place < times.length and time_ms == wanted_ms and sequence == wanted_sequence)))
    return found


def _node_entries(packed, first, Py_ssize_t start, Py_ssize_t stop):
    cdef Cursor cursor = _open(packed)
    cdef list fields, found = [], names = _texts(&cursor)
    cdef Column times = _column(&cursor, _skip_numbers), sequences = _column(&cursor, _skip_numbers)
    cdef Column values = _column(&cursor, NULL), others = Column(cursor, 0)
    if not names or values.length != len(names) * times.length:
        _skip_texts(&cursor, values.length)
        others = _column(&cursor, NULL)

    cdef Py_ssize_t place, alike = start, other = _next_other(&others)
    while 0 <= other < start:
        _column(&others.items, _skip_texts)
        alike, other = alike - 1, _next_other(&others)
    _skip_texts(&values.items, alike * len(names))
    _skip_numbers(&times.items, start)
    _skip_numbers(&sequences.items, start)

    cdef uint64_t first_ms = first >> 64
    for place in range(start, stop):
        if place == other:
            fields = _texts(&others.items)
            other = _next_other(&others)
        else:
            fields = []
            for name in names:
                fields.append(name)
                fields.append(_text(&values.items))
        found.append((_next_id(first_ms, &times, &sequences), fields))
    return found


# ---- writing

cdef int _put_header(Cursor *out, unsigned char first, uint64_t number, int size) except -1:
    cdef unsigned char *start = _advance(out, 1 + size)
    cdef int at
    start[0] = first
    for at in range(size):
        start[size - at] = number >> 8 * at & 0xFF
    return 0


cdef int _put_shortest(Cursor *out, unsigned char first, uint64_t number) except -1:
    cdef int form = (number >> 8 > 0) + (number >> 16 > 0) + (number >> 32 > 0)
    return _put_header(out, first + form, number, 1 << form)


cdef int _put_number(Cursor *out, uint64_t number) except -1:
    return _put_header(out, number, 0, 0) if number < FIXMAP else _put_shortest(out, UINT_8, number)


cdef int _put_length(Cursor *out, Py_ssize_t length, bint is_map) except -1:
    """Two bytes are enough, because more items do not fit into WRITTEN_BYTES_MAX."""
    if length < 16:
        return _put_header(out, (FIXMAP if is_map else FIXARRAY) + length, 0, 0)
    return _put_header(out, MAP_16 if is_map else ARRAY_16, length, 2)


cdef int _put_bytes(Cursor *out, void *start, Py_ssize_t size) except -1:
    memcpy(_advance(out, size), start, size)
    return 0


cdef int _put_text(Cursor *out, text) except -1:
    cdef char *start
    cdef Py_ssize_t size
    PyBytes_AsStringAndSize(text, &start, &size)
    _put_shortest(out, BIN_8, size)
    return _put_bytes(out, start, size)


cdef int _put_column(Cursor *out, Column column, Py_ssize_t added, bint is_map=False) except -1:
    """Copy a column. The caller then writes the `added` items."""
    _put_length(out, column.length + added, is_map)
    return _put_bytes(out, column.items.at, column.items.end - column.items.at)


cdef bint _has_names(list fields, list names) except -1:
    cdef Py_ssize_t at
    if len(fields) != 2 * len(names):
        return False
    for at in range(len(names)):
        if fields[2 * at] != names[at]:
            return False
    return True


cdef int _put_node(Cursor *out, packed, uint64_t first_ms, list entries) except -1:
    cdef Cursor cursor = _open(packed)
    cdef unsigned char *start = cursor.at - 1
    cdef list fields, alike = [], others = [], names = _texts(&cursor)
    cdef Py_ssize_t at
    _put_bytes(out, start, cursor.at - start)

    cdef Column times = _column(&cursor, _skip_numbers)
    _put_column(out, times, len(entries))
    for at, (entry_id, fields) in enumerate(entries):
        _put_number(out, <uint64_t>(entry_id >> 64) - first_ms)
        if _has_names(fields, names):
            alike.append(fields)
        else:
            others.append((times.length + at, fields))

    _put_column(out, _column(&cursor, _skip_numbers), len(entries))
    for entry_id, fields in entries:
        _put_number(out, PyLong_AsUnsignedLongLongMask(entry_id))

    _put_column(out, _column(&cursor, _skip_texts), len(alike) * len(names))
    for fields in alike:
        for at in range(1, len(fields), 2):
            _put_text(out, fields[at])

    _put_column(out, _column(&cursor, NULL), len(others), is_map=True)
    for at, fields in others:
        _put_number(out, at)
        _put_length(out, len(fields), False)
        for text in fields:
            _put_text(out, text)
    return 0


def _node_with(packed, first, list entries not None):
    cdef unsigned char buffer[WRITTEN_BYTES_MAX]
    cdef Cursor out = Cursor(&buffer[0], &buffer[0] + sizeof(buffer))
    try:
        _put_node(&out, packed, first >> 64, entries)
    except OverflowError:
        return python["_node_with"](packed, first, entries)
    return PyBytes_FromStringAndSize(<char *>buffer, out.at - &buffer[0])
