"""The encodings of DUMP and RESTORE (`fields.py`, `listpack.py`, `crc64.py` and `lzf.py` in `redis/rdb/`)."""

cdef enum:
    LISTPACK_HEADER_BYTES = 6
    SHORT = 64
    MEDIUM = 1 << 14
    COUNT_MAX = 0xFFFF


def encoded_string(text):
    cdef unsigned char head[5]
    cdef Py_ssize_t at, size, head_bytes
    cdef int64_t number
    if type(text) is not bytes or PyBytes_Size(text) >= MEDIUM:
        return python["encoded_string"](text)
    if _parse_integer(text, &number) and -(1LL << 31) <= number < 1LL << 31:
        size = 1 if -(1 << 7) <= number < 1 << 7 else 2 if -(1 << 15) <= number < 1 << 15 else 4
        head[0] = 0xC0 + size // 2
        for at in range(size):
            head[1 + at] = <uint64_t>number >> 8 * at & 255
        return PyBytes_FromStringAndSize(<char *>head, 1 + size)
    size = PyBytes_Size(text)
    if size < SHORT:
        head[0], head_bytes = size, 1
    else:
        head[0], head[1], head_bytes = 0x40 | size >> 8, size & 255, 2
    encoded = PyBytes_FromStringAndSize(NULL, head_bytes + size)
    memcpy(PyBytes_AsString(encoded), head, head_bytes)
    memcpy(PyBytes_AsString(encoded) + head_bytes, PyBytes_AsString(text), size)
    return encoded


cdef Py_ssize_t _element_bytes(bytes element):
    """Return the size of the encoded element, if it is a short text that is no integer, or an integer from 0 to 127.
    Otherwise return -1."""
    cdef int64_t number
    if _parse_integer(element, &number):
        return 2 if 0 <= number < 128 else -1
    return PyBytes_Size(element) + 2 if PyBytes_Size(element) < SHORT else -1


def pack(elements):
    cdef Py_ssize_t at, size, count, number, total = LISTPACK_HEADER_BYTES + 1
    cdef list every = list(elements), others = []
    cdef bytes element
    cdef char *out
    entry = python["pack"].__globals__["entry"]
    for element in every:
        size = _element_bytes(element)
        if size < 0:
            encoded = entry(element)
            others.append(encoded)
            size = PyBytes_Size(encoded)
        total += size
    if total > INTEGER_MAX:
        return python["pack"](every)
    packed = PyBytes_FromStringAndSize(NULL, total)
    out = PyBytes_AsString(packed)
    count = min(len(every), COUNT_MAX)
    for at in range(4):
        out[at] = <char>(total >> 8 * at)
    out[4], out[5] = <char>count, <char>(count >> 8)
    out += LISTPACK_HEADER_BYTES
    rest = iter(others)
    for element in every:
        size = _element_bytes(element)
        if size < 0:
            element = next(rest)
            size = PyBytes_Size(element)
            memcpy(out, PyBytes_AsString(element), size)
        elif (number := _natural(element)) < 0:
            out[0], out[size - 1] = <char>(0x80 | size - 2), <char>(size - 1)
            memcpy(out + 1, PyBytes_AsString(element), size - 2)
        else:
            out[0], out[1] = <char>number, 1
        out += size
    out[0] = <char>0xFF
    return packed


cdef list _INTEGERS = [b"%d" % number for number in range(128)]


def unpack(data, elements_max=float("inf")):
    cdef const unsigned char *content
    cdef Py_ssize_t at = LISTPACK_HEADER_BYTES, end = len(data) - 1, size, place, room
    cdef long long number
    cdef list elements = []
    if type(data) is not bytes or end < at:
        return python["unpack"](data, elements_max)
    helpers = python["unpack"].__globals__
    read, back_length = helpers["_element"], helpers["_back_length"]
    content = <const unsigned char *>PyBytes_AsString(data)
    room = min(elements_max, end)
    while at < end and room > 0:
        number = content[at]
        if number < 0x80:
            element, size = _INTEGERS[number], 1
        elif number < 0xC0:
            size = 1 + (number & 0x3F)
            element = PyBytes_FromStringAndSize(<const char *>content + at + 1, size - 1) if at + size <= end else None
        elif number < 0xE0:
            number = (number & 0x1F) << 8 | content[at + 1]
            element, size = b"%d" % (number - (1 << 13) if number >> 12 else number), 2
        elif 0xF1 <= number <= 0xF4:
            size = number - 0xEF if number < 0xF4 else 8
            if at + size >= end:
                break
            number = -(content[at + size] >> 7)  # -1 or 0: the sign
            for place in range(size, 0, -1):
                number = number << 8 | content[at + place]
            element, size = b"%d" % number, size + 1
        elif number > 0xF4:
            break
        else:
            element, size = read(data, at)
        at += size
        if at >= end:
            break
        if size < 128:
            if content[at] != size:
                break
            at += 1
        else:
            back = back_length(size)
            if data[at : at + len(back)] != back:
                break
            at += len(back)
        elements.append(element)
        room -= 1
    else:
        number = content[4] | content[5] << 8
        size = content[0] | content[1] << 8 | content[2] << 16 | <Py_ssize_t>content[3] << 24
        if at == end and content[end] == 0xFF and size == end + 1 and number in (len(elements), COUNT_MAX):
            return elements
    return python["unpack"](data, elements_max)  # it says what is wrong


cdef unsigned long long _crc64_table[256]


cdef void _fill_crc64_table() noexcept:
    cdef unsigned long long register
    cdef int byte, bit
    for byte in range(256):
        register = byte
        for bit in range(8):
            register = register >> 1 ^ (0x95AC9329AC4BC9B5ULL if register & 1 else 0)
        _crc64_table[byte] = register


_fill_crc64_table()


def crc64(data, unsigned long long before=0):
    cdef Py_ssize_t at, end
    if type(data) is not bytes:
        return python["crc64"](data, before)
    cdef const unsigned char *text = <const unsigned char *>PyBytes_AsString(data)
    end = PyBytes_Size(data)
    for at in range(end):
        before = before >> 8 ^ _crc64_table[(before ^ text[at]) & 255]
    return before


cdef enum:
    REPEATED_MAX = 264  # the longest repeat. It takes three packed bytes


def decompress(packed, length):
    cdef Py_ssize_t at = 0, end, size = 0, most, count, distance, step
    cdef const unsigned char *data
    cdef unsigned char *out
    if type(packed) is not bytes or not 0 < length <= min(REPEATED_MAX * <long long>len(packed), PY_SSIZE_T_MAX):
        return python["decompress"](packed, length)
    data, end, most = <const unsigned char *>PyBytes_AsString(packed), PyBytes_Size(packed), length
    result = PyBytes_FromStringAndSize(NULL, most)
    out = <unsigned char *>PyBytes_AsString(result)
    while at < end:
        count = data[at]
        at += 1
        if count < 32:
            count += 1
            if count > end - at or count > most - size:
                break
            memcpy(out + size, data + at, count)
            at += count
            size += count
            continue
        distance = (count & 31) << 8
        count = (count >> 5) + 2
        if count == 9 and at < end:
            count += data[at]
            at += 1
        if at == end or count > most - size:
            break
        distance += data[at] + 1
        at += 1
        if distance > size:
            break
        while count:  # a repeat may include its own first bytes: each round copies what is there, and doubles it
            step = min(count, distance)
            memcpy(out + size, out + size - distance, step)
            size += step
            count -= step
            distance += step
    else:
        if size == most:
            return result
    return python["decompress"](packed, length)
