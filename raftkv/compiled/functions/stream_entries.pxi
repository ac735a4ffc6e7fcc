"""Prepares the entries of XADD (`redis/types/stream/commands.py`, `redis/types/stream/value.py`)."""

cdef enum:
    SMALL = 127
    TEXT_BYTES_MAX = 4000

cdef unsigned long long TIME_MAX = 1ULL << 62


cdef char *_put_before(char *end, unsigned long long number) noexcept:
    """Write the digits of `number` so that they end at `end`, and return where they begin."""
    while True:
        end -= 1
        end[0] = c'0' + <char>(number % 10)
        number //= 10
        if not number:
            return end


cdef bytes _id_text(object entry_id):
    cdef char text[48]
    cdef char *end = text + 48
    cdef char *first = _put_before(end, PyLong_AsUnsignedLongLongMask(entry_id)) - 1
    first[0] = c'-'
    first = _put_before(first, entry_id >> 64)
    return PyBytes_FromStringAndSize(first, end - first)


def id_texts(list entries not None):
    return [_id_text(entry_id) for entry_id, _ in entries]


def entries_alike(list commands not None, Py_ssize_t start, Py_ssize_t shared, ids):
    cdef Py_ssize_t at = start
    cdef list entries = [], first = commands[start]
    for entry_id in ids:
        if at == len(commands) or not _begin_alike(first, commands[at], shared):
            break
        entries.append((entry_id, PyList_GetSlice(commands[at], shared, len(first))))
        at += 1
    return entries


cdef bint _begin_alike(list one, other, Py_ssize_t count) except -1:
    """Whether two commands have the same length and the same first arguments."""
    cdef Py_ssize_t at
    if type(other) is not list or len(<list>other) != len(one):
        return False
    for at in range(min(count, len(one))):
        if (<list>other)[at] != one[at]:
            return False
    return True


cdef Py_ssize_t _integer_bytes(long long number) noexcept:
    """Return the size of an integer in a listpack."""
    if 0 <= number <= SMALL:
        return 2
    if -0x1000 <= number < 0x1000:
        return 3
    if -0x8000 <= number < 0x8000:
        return 4
    if -0x800000 <= number < 0x800000:
        return 5
    return 6 if -0x80000000LL <= number < 0x80000000LL else 10


cdef Py_ssize_t _text_bytes(bytes element) except -1:
    """Return the size of a text in a listpack, or 0 if it is none of the usual ones."""
    cdef Py_ssize_t at, size = PyBytes_Size(element), number = _natural(element)
    cdef const char *text = PyBytes_AsString(element)
    if number >= 0:
        return _integer_bytes(number)
    if not 0 < size < TEXT_BYTES_MAX or text[0] == c'-':
        return 0
    for at in range(size):
        if not c'0' <= text[at] <= c'9':
            return size + 2 if size < SHORT else size + 3 if size + 2 <= SMALL else size + 4
    return 0


cdef bint _has_names(list fields, list names) except -1:
    """Whether `fields` has a value for each of `names`, and nothing else."""
    cdef Py_ssize_t at, size, count = len(names)
    cdef bytes one, other
    if len(fields) != 2 * count:
        return False
    for at in range(count):
        one, other = fields[2 * at], names[at]
        size = PyBytes_Size(one)
        if one is not other and (
            size != PyBytes_Size(other) or memcmp(PyBytes_AsString(one), PyBytes_AsString(other), size)
        ):
            return False
    return True


def _sizes_that_fit(first, list names not None, list entries not None, Py_ssize_t before, bytes_max):
    cdef unsigned long long first_ms = first >> 64, first_sequence = PyLong_AsUnsignedLongLongMask(first), time_ms
    cdef long long sequence, bytes_left
    cdef Py_ssize_t near_end = 8, size, text_bytes, total, count, at
    cdef bint has_names
    cdef tuple entry
    cdef list fields, sizes = []
    bytes_left = bytes_max
    for name in names:
        near_end += PyBytes_Size(name)
    for entry in entries:
        entry_id, fields = entry
        time_ms = entry_id >> 64
        if time_ms < first_ms or time_ms - first_ms > TIME_MAX:
            return python["_sizes_that_fit"](first, names, entries, before, bytes_max)
        time_ms -= first_ms
        sequence = PyLong_AsUnsignedLongLongMask(entry_id) - first_sequence
        size = 2 + _integer_bytes(time_ms) + _integer_bytes(sequence)
        has_names, count = _has_names(fields, names), len(fields)
        if has_names:
            size += _integer_bytes(count // 2 + 3)
        else:
            size += _integer_bytes(count // 2) + _integer_bytes(count + 4)
        for at in range(count):
            if not has_names or at & 1:
                text_bytes = _text_bytes(fields[at])
                size += text_bytes or python["_sizes_that_fit"].__globals__["listpack"].element_bytes(fields[at])
        if size + near_end >= bytes_left:
            total = 0
            for text in fields:
                total += PyBytes_Size(text)
            if total + _integer_bytes(before + len(sizes)) - _integer_bytes(before) >= bytes_left:
                break
        sizes.append(size)
        bytes_left -= size
    return sizes
