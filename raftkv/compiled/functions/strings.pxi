"""BITOP and LCS (`redis/types/string/bitmaps.py`, `redis/types/string/lcs.py`)."""

def combined(operation, list blocks not None):
    cdef Py_ssize_t at, size, most = 0
    cdef bytes block
    cdef char *out
    cdef const char *text
    for block in blocks:
        most = max(most, PyBytes_Size(block))
    result = PyBytes_FromStringAndSize(NULL, most)
    out = PyBytes_AsString(result)
    memset(out, 0xFF if operation == b"AND" or operation == b"NOT" else 0, most)
    for block in blocks:
        text, size = PyBytes_AsString(block), PyBytes_Size(block)
        if operation == b"AND":
            for at in range(size):
                out[at] &= text[at]
            memset(out + size, 0, most - size)
        elif operation == b"OR":
            for at in range(size):
                out[at] |= text[at]
        else:
            for at in range(size):
                out[at] ^= text[at]
    return result


def common_places(first, second):
    """Only for texts of up to 64 bytes: then a row of the table is one machine word."""
    cdef unsigned long long rows[65]
    cdef unsigned long long common, full
    cdef Py_ssize_t i, j, height, width
    cdef const char *one
    cdef const char *other
    if type(first) is not bytes or type(second) is not bytes:
        return python["common_places"](first, second)
    height, width = PyBytes_Size(first), PyBytes_Size(second)
    if not (0 < height <= 64 and 0 < width <= 64):
        return python["common_places"](first, second)
    one, other = PyBytes_AsString(first), PyBytes_AsString(second)
    full = 0xFFFFFFFFFFFFFFFFULL >> (64 - width)
    rows[0] = full
    for i in range(height):
        common = 0
        for j in range(width):
            common |= <unsigned long long>(one[i] == other[j]) << j
        common &= rows[i]
        rows[i + 1] = (rows[i] + common | rows[i] - common) & full
    places = []
    i, j = height - 1, width - 1
    while i >= 0 and j >= 0:
        if one[i] == other[j]:
            places.append((i, j))
            i, j = i - 1, j - 1
        elif rows[i + 1] >> j & 1:
            j -= 1
        else:
            i -= 1
    return places
