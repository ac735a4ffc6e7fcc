"""The sparse encoding and the hash function of HyperLogLogs (`redis/math/hll.py`)."""

cdef enum:
    HLL_HEADER_BYTES = 16
    HLL_INDEX_BITS = 14
    REGISTERS = 16384
    SPARSE = 1


cdef Py_ssize_t _hll_run(const unsigned char *data, Py_ssize_t at, Py_ssize_t end, Py_ssize_t *registers) noexcept:
    """Read the run at `at`, and set `registers`, the number of its registers. Returns the position behind it, or -1 if
    it is not complete."""
    cdef Py_ssize_t byte = data[at]
    if byte & 0x80:
        registers[0] = (byte & 3) + 1
        return at + 1
    if not byte & 0x40:
        registers[0] = byte + 1
        return at + 1
    if at + 2 > end:
        return -1
    registers[0] = ((byte & 63) << 8 | data[at + 1]) + 1
    return at + 2


def _find_run(data, Py_ssize_t index, start):
    cdef Py_ssize_t at = HLL_HEADER_BYTES, behind, before = -1, first = 0, length = 0, end
    if start is None and type(data) is bytes and index >= 0:
        end = PyBytes_Size(data)
        while at < end:
            behind = _hll_run(<const unsigned char *>PyBytes_AsString(data), at, end, &length)
            if behind < 0:
                break
            if first + length > index:
                return at, first, None if before < 0 else before, None
            first += length
            before, at = at, behind
    return python["_find_run"](data, index, start)


def registers_of(data):
    cdef Py_ssize_t at = HLL_HEADER_BYTES, first = 0, length = 0, end, byte
    cdef const unsigned char *text
    cdef char *registers
    if type(data) is not bytes or PyBytes_Size(data) <= HLL_HEADER_BYTES or data[4] != SPARSE:
        return python["registers_of"](data)
    text, end = <const unsigned char *>PyBytes_AsString(data), PyBytes_Size(data)
    found = PyBytes_FromStringAndSize(NULL, REGISTERS)
    registers = PyBytes_AsString(found)
    while at < end:
        byte = text[at]
        at = _hll_run(text, at, end, &length)
        if at < 0 or first + length > REGISTERS:
            return python["registers_of"](data)
        memset(registers + first, (byte >> 2 & 31) + 1 if byte & 0x80 else 0, length)
        first += length
    return found if first == REGISTERS else python["registers_of"](data)


def place_of(element):
    cdef unsigned long long hashed
    cdef int bit = HLL_INDEX_BITS
    if type(element) is not bytes:
        return python["place_of"](element)
    hashed = _murmur64a(<const unsigned char *>PyBytes_AsString(element), PyBytes_Size(element))
    while bit < 64 and not hashed >> bit & 1:
        bit += 1
    return hashed & (REGISTERS - 1), bit - HLL_INDEX_BITS + 1


cdef unsigned long long _murmur64a(const unsigned char *text, Py_ssize_t size) noexcept:
    cdef unsigned long long hashed, word, multiplier = 0xC6A4A7935BD1E995
    cdef Py_ssize_t at = 0, place
    hashed = 0xADC83B19 ^ <unsigned long long>size * multiplier
    while at < size:
        word = 0
        for place in range(min(8, size - at)):
            word |= <unsigned long long>text[at + place] << 8 * place
        at += 8
        if at <= size:
            word *= multiplier
            word = (word ^ word >> 47) * multiplier
        hashed = (hashed ^ word) * multiplier
    hashed = (hashed ^ hashed >> 47) * multiplier
    return hashed ^ hashed >> 47
