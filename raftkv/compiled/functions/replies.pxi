"""Encodes replies (`wire/resp_encode.py`)."""

cdef enum:
    REPLIES_BYTES_MAX = 48 * 1024  # Nothing up to this size is a HugeReply: an item has at least 3 bytes, and weighs 1.
    INTEGER_MAX = 1_000_000_000
    DEPTH_MAX = 8
    SHORT_VALUE_BYTES_MAX = 4096  # Python may leave a longer one uncopied
    DOUBLE_BYTES_MAX = 32  # "$25", a sign, 17 digits and 7 zeros, and two line ends
    ENTRY_HEAD_BYTES_MAX = 52  # "*2", "$41", a stream ID, and three line ends


cdef object _status = None  # the function in resp_encode.py
cdef object _last_simple = None
cdef bytes _last_status = b""


cdef bytes _status_of(object reply):
    """Encode a `Simple`. A pipeline mostly repeats one constant, such as PONG or QUEUED."""
    global _last_simple, _last_status
    cdef bytes status = _last_status
    if reply is not _last_simple:
        status = _status(reply.text)
        _last_simple, _last_status = reply, status
    return status


cdef Py_ssize_t _digits(Py_ssize_t number) noexcept:
    cdef Py_ssize_t digits = 1
    while number >= 10:
        number //= 10
        digits += 1
    return digits


cdef bytes _double_text(object number):
    """As `double_text`. Most scores are whole numbers, whose digits take much less time."""
    cdef double value = number
    cdef char[24] header
    if 1 <= value <= min(1e15, <double>PY_SSIZE_T_MAX) and value == <Py_ssize_t>value:
        return header[1 : _put_header(header, c':', <Py_ssize_t>value) - header - 2]
    return shortest_text(number)


cdef Py_ssize_t _encoded_bytes(object reply, bint resp3, int depth=0) except -2:
    """Return how long the encoded reply will be at most. -1: it is none of the usual replies, or long."""
    cdef Py_ssize_t size, total
    cdef int overflow
    if type(reply) is bytes:
        size = PyBytes_GET_SIZE(reply)
        return 1 + _digits(size) + 2 + size + 2
    if reply is OK:
        return 5
    if reply is None:
        return 3 if resp3 else 5
    if type(reply) is int:
        size = PyLong_AsLongAndOverflow(reply, &overflow)
        return -1 if overflow or not -INTEGER_MAX <= size <= INTEGER_MAX else 1 + (size < 0) + _digits(abs(size)) + 2
    if type(reply) is Encoded:
        data = reply.data
        size = PyBytes_GET_SIZE(data) if type(data) is bytes else -1
        return size if size <= SHORT_VALUE_BYTES_MAX else -1
    if type(reply) is Simple:
        return PyBytes_Size(_status_of(reply))
    if type(reply) is float:
        return DOUBLE_BYTES_MAX
    if type(reply) is NullArray:
        return 5
    if depth >= DEPTH_MAX:
        return -1
    if type(reply) is tuple:
        return _entry_bytes(reply, resp3, depth)
    if type(reply) is SetReply:
        return _encoded_bytes(reply.items, resp3, depth) if type(reply.items) is list else -1
    if type(reply) is list:
        total = 1 + _digits(len(<list>reply)) + 2
        for item in <list>reply:
            size = _encoded_bytes(item, resp3, depth + 1)
            total += size
            if size < 0 or total > REPLIES_BYTES_MAX:
                return -1
        return total
    if type(reply) is dict:
        total = 1 + _digits(2 * len(<dict>reply)) + 2
        for name, item in (<dict>reply).items():
            total = _with_pair(total, name, item, resp3, depth)
            if total < 0:
                return -1
        return total
    if (type(reply) is Pairs or type(reply) is KeyedReplies) and type(reply.items) is list:
        total = 1 + _digits(2 * len(reply.items)) + 2
        size = 4 if _has_arrays(reply, resp3) else 0
        for pair in <list>reply.items:
            if type(pair) is not tuple or len(<tuple>pair) != 2:
                return -1
            total = _with_pair(total + size, (<tuple>pair)[0], (<tuple>pair)[1], resp3, depth)
            if total < 0:
                return -1
        return total
    return -1


cdef bint _has_arrays(object pairs, bint resp3) noexcept:
    """Whether each pair of a `Pairs` or `KeyedReplies` is an array of its own."""
    return resp3 if type(pairs) is Pairs else not resp3


cdef Py_ssize_t _entry_bytes(tuple entry, bint resp3, int depth) except -2:
    """Return the `_encoded_bytes` of a stream entry: (ID, fields)."""
    if len(entry) != 2 or type(entry[0]) is not int or entry[0] >> 128 or type(entry[1]) is not list:
        return -1
    for field in <list>entry[1]:
        if type(field) is not bytes:
            return -1
    cdef Py_ssize_t size = _encoded_bytes(entry[1], resp3, depth + 1)
    return -1 if size < 0 else ENTRY_HEAD_BYTES_MAX + size


cdef Py_ssize_t _with_pair(Py_ssize_t total, first, second, bint resp3, int depth) except -2:
    """Add the `_encoded_bytes` of two items to `total`. The result is -1 in the same cases."""
    cdef Py_ssize_t one = _encoded_bytes(first, resp3, depth + 1), other = _encoded_bytes(second, resp3, depth + 1)
    return -1 if one < 0 or other < 0 or total + one + other > REPLIES_BYTES_MAX else total + one + other


cdef char *_put_header(char *out, char sign, Py_ssize_t number) noexcept:
    cdef Py_ssize_t digits = _digits(number), at
    out[0] = sign
    for at in range(digits, 0, -1):
        out[at] = c'0' + <char>(number % 10)
        number //= 10
    out[digits + 1] = c'\r'
    out[digits + 2] = c'\n'
    return out + digits + 3


cdef char *_put(char *out, object reply, bint resp3) except NULL:
    """Write the encoded reply, which has at most `_encoded_bytes`, and return the position behind it."""
    cdef Py_ssize_t size
    if type(reply) is bytes:
        size = PyBytes_GET_SIZE(reply)
        out = _put_header(out, c'$', size)
        memcpy(out, PyBytes_AS_STRING(reply), size)
        out[size] = c'\r'
        out[size + 1] = c'\n'
        return out + size + 2
    if reply is OK:
        memcpy(out, b"+OK\r\n", 5)
        return out + 5
    if type(reply) is Encoded:
        encoded = reply.data
        size = PyBytes_Size(encoded)
        memcpy(out, PyBytes_AsString(encoded), size)
        return out + size
    if reply is None:
        size = 3 if resp3 else 5
        memcpy(out, b"_\r\n" if resp3 else b"$-1\r\n", size)
        return out + size
    if type(reply) is list:
        return _put_items(out, c'*', reply, resp3)
    if type(reply) is SetReply:
        return _put_items(out, c'~' if resp3 else c'*', reply.items, resp3)
    if type(reply) is dict:
        out = _put_header(out, c'%' if resp3 else c'*', len(<dict>reply) * (1 if resp3 else 2))
        for name, item in (<dict>reply).items():
            out = _put(_put(out, name, resp3), item, resp3)
        return out
    if type(reply) is Simple:
        status = _status_of(reply)
        memcpy(out, PyBytes_AsString(status), PyBytes_Size(status))
        return out + PyBytes_Size(status)
    if type(reply) is float:
        text = _double_text(reply)
        if not resp3:
            return _put(out, text, resp3)
        size = PyBytes_Size(text)
        out[0] = c','
        memcpy(out + 1, PyBytes_AsString(text), size)
        memcpy(out + 1 + size, b"\r\n", 2)
        return out + size + 3
    if type(reply) is Pairs:
        return _put_pairs(_put_header(out, c'*', len(reply.items) * (1 if resp3 else 2)), reply, resp3)
    if type(reply) is KeyedReplies:
        return _put_pairs(_put_header(out, c'%' if resp3 else c'*', len(reply.items)), reply, resp3)
    if type(reply) is tuple:
        return _put_items(out, c'*', [_id_text(reply[0]), reply[1]], resp3)
    if type(reply) is NullArray:
        size = 3 if resp3 else 5
        memcpy(out, b"_\r\n" if resp3 else b"*-1\r\n", size)
        return out + size
    size = reply
    if size >= 0:
        return _put_header(out, c':', size)
    out[0] = c':'
    return _put_header(out + 1, c'-', -size)


cdef char *_put_pairs(char *out, object pairs, bint resp3) except NULL:
    for pair in <list>pairs.items:
        if _has_arrays(pairs, resp3):
            out = _put_header(out, c'*', 2)
        for item in <tuple>pair:
            out = _put(out, item, resp3)
    return out


cdef char *_put_items(char *out, char sign, list items, bint resp3) except NULL:
    out = _put_header(out, sign, len(items))
    for item in items:
        out = _put(out, item, resp3)
    return out


cdef bytes _encode(list replies, Py_ssize_t start, Py_ssize_t stop, bint resp3):
    """Encode the replies from `start` to `stop`. Returns None if they are unusual."""
    global _status
    cdef Py_ssize_t at, size, total = 0
    if _status is None:
        _status = python["encode_together"].__globals__["_status"]
    for at in range(start, stop):
        size = _encoded_bytes(replies[at], resp3)
        total += size
        if size < 0 or total > REPLIES_BYTES_MAX:
            return None
    encoded = PyBytes_FromStringAndSize(NULL, total)
    cdef char *out = PyBytes_AS_STRING(encoded)
    for at in range(start, stop):
        out = _put(out, replies[at], resp3)
    size = out - PyBytes_AS_STRING(encoded)
    return encoded if size == total else encoded[:size]


def encode_together(replies, bint resp3):
    encoded = _encode(replies, 0, len(replies), resp3) if type(replies) is list else None
    return python["encode_together"](replies, resp3) if encoded is None else encoded


def encode_separately(list replies not None, bint resp3):
    cdef Py_ssize_t at
    shares = []
    for at in range(len(replies)):
        reply = replies[at]
        is_long = type(reply) is bytes and PyBytes_GET_SIZE(reply) > SHORT_VALUE_BYTES_MAX
        share = None if is_long else _encode(replies, at, at + 1, resp3)
        if share is None:
            return shares + python["encode_separately"](replies[at:], resp3)
        shares.append(share)
    return shares


def encode_shares(list replies not None, list counts not None, bint resp3):
    cdef Py_ssize_t start = 0, count, length = len(replies)
    shares = []
    for each in counts:
        count = each
        share = _encode(replies, start, start + count, resp3) if 0 <= count <= length - start else None
        if share is None:
            shares += python["encode_shares"](replies[start : start + count], [count], resp3)
        else:
            shares.append(share)
        start += count
    return shares
