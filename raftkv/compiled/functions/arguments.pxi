"""Parses and measures arguments (`redis/handlers/arguments.py`, and `value.py` of hashes and sets)."""

cdef Py_ssize_t _natural(arg):
    """Return the number that an argument spells, or -1 if it is not spelled as usual, or has so many digits that it may
    not fit."""
    cdef Py_ssize_t value = 0, at, end
    if type(arg) is not bytes:
        return -1
    cdef const char *text = PyBytes_AS_STRING(arg)
    end = PyBytes_GET_SIZE(arg)
    if end == 0 or end > (18 if sizeof(Py_ssize_t) == 8 else 9) or (text[0] == c'0' and end > 1):
        return -1
    for at in range(end):
        if not c'0' <= text[at] <= c'9':
            return -1
        value = 10 * value + (text[at] - c'0')
    return value


cdef bint _parse_integer(arg, int64_t *number) except -1:
    """Like `parse_integer`. Set `number`, and return whether the argument is an integer."""
    cdef char *text
    cdef Py_ssize_t at, length
    cdef uint64_t value = 0
    PyBytes_AsStringAndSize(arg, &text, &length)
    cdef bint is_negative = length > 0 and text[0] == c'-'
    if not 0 < length - is_negative <= 19 or (text[is_negative] == c'0' and length > 1):
        return False
    for at in range(is_negative, length):
        if not c'0' <= text[at] <= c'9':
            return False
        value = 10 * value + (text[at] - c'0')
    if value > <uint64_t>INT64_MAX + is_negative:
        return False
    number[0] = -<int64_t>(value - 1) - 1 if is_negative else <int64_t>value
    return True


def integer(text, refusal=None):
    cdef int64_t number
    if type(text) is bytes and _parse_integer(text, &number):
        return number
    return python["integer"](text) if refusal is None else python["integer"](text, refusal)


def are_integers(list strings not None):
    cdef int64_t unused
    for string in strings:
        if not _parse_integer(string, &unused):
            return False
    return True


def longest(list strings not None):
    cdef Py_ssize_t most = 0
    for string in strings:
        most = max(most, PyBytes_Size(string))
    return most
