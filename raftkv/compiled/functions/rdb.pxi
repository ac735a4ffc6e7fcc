"""The encodings of DUMP and RESTORE (`fields.py`, `listpack.py`, `crc64.py` and `lzf.py` in `redis/rdb/`)."""

cdef enum:
    LISTPACK_HEADER_BYTES = 6
    SHORT = 64
    MEDIUM = 1 << 14
    LONG_ELEMENT = 1 << 12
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


cdef Py_ssize_t _put_element(unsigned char *out, bytes element) except -1:
    """Write an encoded element, unless `out` is NULL, and return its size. 0: it is a long text, and is not written."""
    cdef unsigned char head[9]
    cdef int64_t number
    cdef Py_ssize_t at, head_bytes, size, length = 0
    if _parse_integer(element, &number):
        head_bytes = _integer_bytes(number) - 1
        if head_bytes == 1:
            head[0] = number
        elif head_bytes == 2:
            head[0], head[1] = 0xC0 | <uint64_t>number >> 8 & 0x1F, <uint64_t>number & 255
        else:
            head[0] = 0xF4 if head_bytes == 9 else 0xEE + head_bytes
            for at in range(1, head_bytes):
                head[at] = <uint64_t>number >> 8 * (at - 1) & 255
    else:
        length = PyBytes_Size(element)
        if length >= LONG_ELEMENT:
            return 0
        if length < SHORT:
            head[0], head_bytes = 0x80 | length, 1
        else:
            head[0], head[1], head_bytes = 0xE0 | length >> 8, length & 255, 2
    size = head_bytes + length
    if out != NULL:
        memcpy(out, head, head_bytes)
        memcpy(out + head_bytes, PyBytes_AsString(element), length)
        if size < 128:
            out[size] = size
        else:
            out[size], out[size + 1] = size >> 7, size & 127 | 128
    return size + (1 if size < 128 else 2)


def pack(elements):
    cdef Py_ssize_t at, size, count, total = LISTPACK_HEADER_BYTES + 1
    cdef list every = list(elements)
    cdef unsigned char *out
    for element in every:
        size = _put_element(NULL, element)
        total += size
        if not size or total > INTEGER_MAX:
            return python["pack"](every)
    packed = PyBytes_FromStringAndSize(NULL, total)
    out = <unsigned char *>PyBytes_AsString(packed)
    count = min(len(every), COUNT_MAX)
    for at in range(4):
        out[at] = total >> 8 * at & 255
    out[4], out[5] = count & 255, count >> 8
    out += LISTPACK_HEADER_BYTES
    for element in every:
        out += _put_element(out, element)
    out[0] = 0xFF
    return packed


cdef bytes _decimal(long long number):
    cdef char text[24]
    cdef char *first = _put_before(text + 24, -<unsigned long long>number if number < 0 else <unsigned long long>number)
    if number < 0:
        first -= 1
        first[0] = c'-'
    return PyBytes_FromStringAndSize(first, text + 24 - first)


cdef list _INTEGERS = [b"%d" % number for number in range(128)]


def unpack(data, elements_max=float("inf")):
    cdef const unsigned char *content
    cdef Py_ssize_t at = LISTPACK_HEADER_BYTES, end = len(data) - 1, size, place, room
    cdef long long number
    cdef list elements = []
    if type(data) is not bytes or end < at:
        return python["unpack"](data, elements_max)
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
            element, size = _decimal(number - (1 << 13) if number >> 12 else number), 2
        elif number < 0xF0:
            size = 2 + ((number & 0xF) << 8 | content[at + 1])
            element = PyBytes_FromStringAndSize(<const char *>content + at + 2, size - 2) if at + size <= end else None
        elif 0xF1 <= number <= 0xF4:
            size = number - 0xEF if number < 0xF4 else 8
            if at + size >= end:
                break
            number = -(content[at + size] >> 7)  # -1 or 0: the sign
            for place in range(size, 0, -1):
                number = number * 256 + content[at + place]
            element, size = _decimal(number), size + 1
        elif number > 0xF4:
            break
        else:
            element, size = python["unpack"].__globals__["_element"](data, at)
        at += size
        if at >= end:
            break
        if size < 128:
            if content[at] != size:
                break
            at += 1
        elif size < LONG_ELEMENT:
            if content[at] != size >> 7 or content[at + 1] != size & 127 | 128:
                break
            at += 2
        else:
            back = python["unpack"].__globals__["_back_length"](size)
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
