# cython: language_level=3, binding=False, wraparound=False, cdivision=True
"""The native versions of functions with the decorator `has_compiled`. Read `compiled/__init__.py` first.

Each native version has the name and the arguments of its Python function, whose docstring says what both do. A native
version calls the Python function (`python[name]`) as soon as it meets anything unusual.

Bytes from unauthenticated clients come in here. So the code looks at a byte only after it has compared the position
with the end.
"""

cimport cython
from cpython.bytes cimport PyBytes_AsString, PyBytes_AsStringAndSize, PyBytes_FromStringAndSize, PyBytes_Size
from cpython.dict cimport PyDict_Next
from cpython.float cimport PyFloat_AsDouble
from cpython.list cimport PyList_GetSlice
from cpython.long cimport PyLong_AsUnsignedLongLongMask
from cpython.object cimport PyObject, PyObject_CallFunctionObjArgs
from cpython.pyport cimport PY_SSIZE_T_MAX
from libc.math cimport INFINITY, asin, cos, fabs, sin, sqrt
from libc.stdint cimport INT64_MAX, int64_t, uint64_t
from libc.string cimport memchr, memcmp, memcpy, memset

from raftkv.commands.numbers import shortest_text as _shortest_text
from raftkv.commands.failures import Failure as _Failure
from raftkv.commands.replies import OK as _OK, Error as _Error, Pairs as _Pairs, SetReply as _SetReply
from raftkv.commands.replies import Encoded as _Encoded, Simple as _Simple

cdef object OK = _OK, Error = _Error, Failure = _Failure, Pairs = _Pairs, SetReply = _SetReply, Simple = _Simple
cdef object Encoded = _Encoded, shortest_text = _shortest_text

python = {}
"""Name -> the Python function. `has_compiled` fills this."""


# ---- requests (wire/resp_parse.py)

cdef enum:
    ARGS_MAX = 1023
    ARG_BYTES_MAX = 4096
    NAME_BYTES_MAX = 32

cdef bytes _last_name = b""
# The name of the last command. Most commands have the name of the one before. They share one object, which Python finds
# faster in a dict than a new one.


cdef Py_ssize_t _after_header(
    const char *data, Py_ssize_t at, Py_ssize_t end, char sign, Py_ssize_t most, Py_ssize_t *number
) noexcept:
    """Read a header such as ``$12`` and its line end, and set `number`. Returns the position behind it, or -1 if there
    is no complete header, if the number is above `most`, or if it has leading zeros."""
    cdef Py_ssize_t value = 0, first = at + 1
    if at >= end or data[at] != sign:
        return -1
    at = first
    while at < end and c'0' <= data[at] <= c'9':
        value = 10 * value + (data[at] - c'0')
        if value > most:
            return -1
        at += 1
    if at == first or (data[first] == c'0' and at > first + 1):
        return -1
    if end - at < 2 or data[at] != c'\r' or data[at + 1] != c'\n':
        return -1
    number[0] = value
    return at + 2


cdef list _read_command(const char *data, Py_ssize_t *position, Py_ssize_t end):
    """Read one command, and move `position` behind it. Returns None if it is not complete or not in the usual form."""
    global _last_name
    cdef Py_ssize_t at, number, count = 0, size = 0
    cdef bytes arg
    at = _after_header(data, position[0], end, c'*', ARGS_MAX, &count)
    if at < 0 or count == 0:
        return None
    argv = []
    for number in range(count):
        at = _after_header(data, at, end, c'$', ARG_BYTES_MAX, &size)
        if at < 0 or end - at < size + 2 or data[at + size] != c'\r' or data[at + size + 1] != c'\n':
            return None
        if number:
            arg = PyBytes_FromStringAndSize(data + at, size)
        elif size == PyBytes_Size(_last_name) and not memcmp(data + at, PyBytes_AsString(_last_name), size):
            arg = _last_name
        else:
            arg = PyBytes_FromStringAndSize(data + at, size)
            if size <= NAME_BYTES_MAX:
                _last_name = arg
        argv.append(arg)
        at += size + 2
    position[0] = at
    return argv


def _parse_window(window, list commands not None):
    if type(window) is not bytes:
        return python["_parse_window"](window, commands)
    cdef const char *data = PyBytes_AsString(window)
    cdef Py_ssize_t at = 0, end = PyBytes_Size(window)
    while at < end:
        argv = _read_command(data, &at, end)
        if argv is None:
            break
        commands.append(argv)
    return at


def _short_arguments(given, Py_ssize_t position, Py_ssize_t count_max, list found not None):
    if type(given) is not bytes or not 0 <= position <= PyBytes_Size(given):
        return python["_short_arguments"](given, position, count_max, found)
    cdef const char *data = PyBytes_AsString(given)
    cdef Py_ssize_t at, size = 0, end = PyBytes_Size(given)
    for _ in range(count_max):
        at = _after_header(data, position, end, c'$', ARG_BYTES_MAX, &size)
        if at < 0 or end - at < size + 2 or data[at + size] != c'\r' or data[at + size + 1] != c'\n':
            break
        found.append(PyBytes_FromStringAndSize(data + at, size))
        position = at + size + 2
    return position


def whole_commands(data):
    if type(data) is not bytes or PyBytes_Size(data) > ARG_BYTES_MAX:
        return python["whole_commands"](data)
    commands = []
    return commands if _parse_window(data, commands) == PyBytes_Size(data) and commands else None


# ---- sockets (net/event_loop.py)

cdef extern from "sys/socket.h" nogil:
    ssize_t recv(int fd, void *buffer, size_t length, int flags)
    ssize_t send(int fd, const void *buffer, size_t length, int flags)
    int MSG_DONTWAIT, MSG_NOSIGNAL

cdef enum:
    RECEIVE_BYTES_MAX = 16 * 1024

cdef char received_bytes[RECEIVE_BYTES_MAX]


def receive_each(list ends not None, Py_ssize_t count):
    cdef ssize_t got
    cdef int fd
    if not 0 <= count <= RECEIVE_BYTES_MAX:
        return python["receive_each"](ends, count)
    received = []
    for end in ends:
        if type(end) is int:
            fd = end
            got = recv(fd, received_bytes, count, MSG_DONTWAIT)
            received.append(None if got < 0 else PyBytes_FromStringAndSize(received_bytes, got))
        else:
            try:
                received.append(end.recv(count))
            except OSError:
                received.append(None)
    return received


def send_each(list ends not None, list messages not None):
    cdef Py_ssize_t at, size, sent_bytes = 0
    cdef ssize_t sent
    cdef int fd
    if len(ends) != len(messages):
        raise ValueError("each message needs its end")
    rest = []
    for at in range(len(ends)):
        end, message = ends[at], messages[at]
        if end is None:
            continue
        size = sum(map(len, message)) if type(message) is tuple else PyBytes_Size(message)
        if type(message) is tuple:
            sent = python["send_each"]([end], [message])[0]
        elif type(end) is int:
            fd = end
            sent = max(0, send(fd, PyBytes_AsString(message), size, MSG_DONTWAIT | MSG_NOSIGNAL))
        else:
            try:
                sent = end.send(message)
            except OSError:
                sent = 0
        sent_bytes += sent
        if sent < size:
            rest.append((at, sent))
    return sent_bytes, rest


# ---- replies (wire/resp_encode.py)

cdef enum:
    REPLIES_BYTES_MAX = 48 * 1024  # Nothing up to this size is a HugeReply: an item has at least 3 bytes, and weighs 1.
    INTEGER_MAX = 1_000_000_000
    DEPTH_MAX = 8
    SHORT_VALUE_BYTES_MAX = 4096  # Python may leave a longer one uncopied
    DOUBLE_BYTES_MAX = 32  # "$25", a sign, 17 digits and 7 zeros, and two line ends


cdef object _status = None  # the function in resp_encode.py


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
    if type(reply) is bytes:
        size = PyBytes_Size(reply)
        return 1 + _digits(size) + 2 + size + 2
    if reply is OK:
        return 5
    if reply is None:
        return 3 if resp3 else 5
    if type(reply) is int and -INTEGER_MAX <= reply <= INTEGER_MAX:
        size = reply
        return 1 + (size < 0) + _digits(abs(size)) + 2
    if type(reply) is Encoded:
        size = PyBytes_Size(reply.data) if type(reply.data) is bytes else -1
        return size if size <= SHORT_VALUE_BYTES_MAX else -1
    if type(reply) is Simple:
        return PyBytes_Size(_status(reply.text))
    if type(reply) is float:
        return DOUBLE_BYTES_MAX
    if depth >= DEPTH_MAX:
        return -1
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
    if type(reply) is Pairs and type(reply.items) is list:
        total = 1 + _digits(2 * len(reply.items)) + 2
        for pair in <list>reply.items:
            if type(pair) is not tuple or len(<tuple>pair) != 2:
                return -1
            total = _with_pair(total + (4 if resp3 else 0), (<tuple>pair)[0], (<tuple>pair)[1], resp3, depth)
            if total < 0:
                return -1
        return total
    return -1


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
        size = PyBytes_Size(reply)
        out = _put_header(out, c'$', size)
        memcpy(out, PyBytes_AsString(reply), size)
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
        status = _status(reply.text)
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
        out = _put_header(out, c'*', len(reply.items) * (1 if resp3 else 2))
        for pair in <list>reply.items:
            if resp3:
                out = _put_header(out, c'*', 2)
            for item in <tuple>pair:
                out = _put(out, item, resp3)
        return out
    size = reply
    if size >= 0:
        return _put_header(out, c':', size)
    out[0] = c':'
    return _put_header(out + 1, c'-', -size)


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
    cdef char *out = PyBytes_AsString(encoded)
    for at in range(start, stop):
        out = _put(out, replies[at], resp3)
    size = out - PyBytes_AsString(encoded)
    return encoded if size == total else encoded[:size]


def encode_together(replies, bint resp3):
    encoded = _encode(replies, 0, len(replies), resp3) if type(replies) is list else None
    return python["encode_together"](replies, resp3) if encoded is None else encoded


def encode_separately(list replies not None, bint resp3):
    cdef Py_ssize_t at
    shares = []
    for at in range(len(replies)):
        reply = replies[at]
        is_long = type(reply) is bytes and PyBytes_Size(reply) > SHORT_VALUE_BYTES_MAX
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


# ---- commands (frontend/table.py, redis/machine.py, redis/types/)


def lowest_kind(list commands not None, dict specs not None):
    cdef Py_ssize_t arity, kind, length, last_length = -1, lowest = 2
    name = None
    for argv in commands:
        if type(argv) is not list:
            return python["lowest_kind"](commands, specs)
        length = len(<list>argv)
        if length == last_length and (<list>argv)[0] is name:
            continue
        last_length, name = length, (<list>argv)[0]
        found = specs.get(name)
        if found is None:
            return None
        arity, kind = found
        if length != arity and (arity > 0 or length < -arity):
            return None
        if kind < lowest:
            lowest = kind
    return lowest


cpdef get(db, list argv):
    values = _readable(db)
    if values is not None:
        value = _value_in(values, argv[1])
        if value is None or type(value) is bytes:
            return value
    return python["get"](db, argv)


cdef inline object _call(handler, db, argv):
    """In the limited API, an ordinary call would put the arguments into a tuple."""
    return PyObject_CallFunctionObjArgs(handler, <PyObject *>db, <PyObject *>argv, NULL)


cdef object _set_with_options = None  # the function in types/string/commands.py


cpdef set_(db, list argv):
    global _set_with_options
    if len(argv) > 3:
        if _set_with_options is None:
            _set_with_options = python["set_"].__globals__["_set_with_options"]
        return _call(_set_with_options, db, argv)
    values = _writable(db)
    if values is None or argv[1] in db.expires or argv[1] in db.watched:
        return python["set_"](db, argv)
    values[argv[1]] = argv[2]
    return OK


cdef Py_ssize_t _natural(arg):
    """Return the number that an argument spells, or -1 if it is not spelled as usual, or has so many digits that it may
    not fit."""
    cdef Py_ssize_t value = 0, at, end
    if type(arg) is not bytes:
        return -1
    cdef const char *text = PyBytes_AsString(arg)
    end = PyBytes_Size(arg)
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


@cython.always_allow_keywords(False)
def are_integers(list strings not None):
    cdef int64_t unused
    for string in strings:
        if not _parse_integer(string, &unused):
            return False
    return True


@cython.always_allow_keywords(False)
def longest(list strings not None):
    cdef Py_ssize_t most = 0
    for string in strings:
        most = max(most, PyBytes_Size(string))
    return most


cdef object _readable(db):
    """Return the values, if a string or a missing key in them is the reply to GET."""
    return None if db.overdue else db.values


cdef object _writable(db):
    """Return the values, if SET only has to store a string there, unless the key expires or is watched."""
    return None if db.has_observers else db.values


cdef inline object _value_in(values, key):
    """Like `values.get(key)`. In a `HashTable`, two look-ups are quicker than the call of a method."""
    if type(values) is dict:
        return (<dict>values).get(key)
    return values[key] if key in values else None


cdef object _handler(dict handlers, name, Py_ssize_t length):
    """Return the handler for a command with this name and `length` arguments, or None if there is none."""
    cdef Py_ssize_t expected
    found = handlers.get(name)
    if found is None:
        return None
    handler, arity = found
    expected = arity
    return handler if length == expected or (expected < 0 and length >= -expected) else None


cdef enum:
    AHEAD = 64  # how many commands load their keys together (`HashTable.load_keys`)
    AHEAD_MIN = 8  # For fewer commands, loading takes longer than it saves.


cdef object _xadd = None, _xadd_together = None  # the functions in types/stream/commands.py


def _run(dict handlers not None, keyspace, list commands not None, selected):
    """Most commands are GET and SET. They are executed in this loop. What `_readable` and `_writable` have said
    holds until another function is called. XADDs to the same stream are offered to `xadd_together` first."""
    cdef Py_ssize_t at, loaded = 0, length, last_length = -1, executed = 0
    cdef list replies = []
    readable = writable = expires = watched = None
    cdef bint is_known = False, is_watched
    global _xadd, _xadd_together
    if _xadd is None:
        names = python["entries_alike"].__globals__
        _xadd, _xadd_together = names["xadd"], names["xadd_together"]
    databases, number, budget = keyspace.databases, 0, keyspace.budget
    defer_after = budget.defer_after
    database, name, handler = databases[0], None, None
    for argv in commands:
        if executed > 1:  # this XADD was executed together with the one before
            executed -= 1
            continue
        at = len(replies)
        if selected:
            number = selected.get(at, 0)
            before, database = database, databases[number] if 0 <= number < len(databases) else None
            is_known = is_known and database is before
        if at >= loaded and len(commands) - at >= AHEAD_MIN and database is not None:
            if type(database.values) is not dict and hasattr(database.values, "load_keys"):
                database.values.load_keys(commands, at)
            loaded = at + AHEAD
        length = len(argv) if type(argv) is list else 0
        if length != last_length or (length and (<list>argv)[0] is not name):
            last_length, name = length, (<list>argv)[0] if length else None
            handler = _handler(handlers, name, length)
        if handler is None or database is None:
            replies += python["_run"](handlers, keyspace, [argv], {0: number})
            is_known = False
            if budget.units > defer_after:
                break
            continue
        if handler is _get or (handler is _set and length == 3):
            if not is_known:
                readable, writable, expires, is_known = _readable(database), _writable(database), database.expires, True
                watched = database.watched or None
            if handler is _set:
                is_watched = watched is not None and (<list>argv)[1] in watched
                if writable is not None and not is_watched and not (expires and (<list>argv)[1] in expires):
                    writable[(<list>argv)[1]] = (<list>argv)[2]
                    replies.append(OK)
                    continue
            elif readable is not None:
                value = _value_in(readable, (<list>argv)[1])
                if value is None or type(value) is bytes:
                    replies.append(value)
                    continue
        is_known = False
        try:
            if handler is _xadd and not selected and at + 1 < len(commands) and _begin_alike(argv, commands[at + 1], 2):
                replies += _xadd_together(database, commands, at)
                executed = len(replies) - at
                if executed:
                    continue
            replies.append(set_(database, argv) if handler is _set else _call(handler, database, argv))
        except Exception as error:
            replies.append(keyspace.contain(argv, error))
        if budget.units > defer_after:
            break
    return replies


# ---- bits (redis/types/string/bitmaps.py)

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


# ---- compressed strings (redis/rdb/lzf.py)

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


# ---- LCS (redis/types/string/lcs.py)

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


# ---- streams (redis/types/stream/commands.py, redis/types/stream/value.py)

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


def id_texts(list entries not None):
    cdef char text[48]
    cdef char *end = text + 48
    cdef char *first
    cdef list texts = []
    for entry_id, _ in entries:
        first = _put_before(end, PyLong_AsUnsignedLongLongMask(entry_id)) - 1
        first[0] = c'-'
        first = _put_before(first, entry_id >> 64)
        texts.append(PyBytes_FromStringAndSize(first, end - first))
    return texts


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


# ---- HyperLogLogs (redis/math/hll.py)

cdef enum:
    HLL_HEADER_BYTES = 16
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


def murmur64a(data):
    cdef unsigned long long hashed, word, multiplier = 0xC6A4A7935BD1E995
    cdef Py_ssize_t at = 0, place, size
    cdef const unsigned char *text
    if type(data) is not bytes:
        return python["murmur64a"](data)
    text, size = <const unsigned char *>PyBytes_AsString(data), PyBytes_Size(data)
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


# ---- DUMP (redis/rdb/fields.py, listpack.py and crc64.py)

cdef enum:
    LISTPACK_HEADER_BYTES = 6
    SHORT = 64
    COUNT_MAX = 0xFFFF


def encoded_string(text):
    cdef unsigned char out[SHORT]
    cdef Py_ssize_t at, size
    cdef int64_t number
    if type(text) is not bytes or not 0 < PyBytes_Size(text) < SHORT:
        return python["encoded_string"](text)
    size = PyBytes_Size(text)
    if <unsigned char>PyBytes_AsString(text)[0] > c'9':
        out[0] = size
        memcpy(out + 1, PyBytes_AsString(text), size)
    else:
        number = _natural(text)
        if not 0 <= number < 1LL << 31:
            return python["encoded_string"](text)
        size = 1 if number < 1 << 7 else 2 if number < 1 << 15 else 4
        out[0] = 0xC0 + size // 2
        for at in range(size):
            out[1 + at] = number >> 8 * at & 255
    return PyBytes_FromStringAndSize(<char *>out, 1 + size)


cdef Py_ssize_t _element_bytes(bytes element):
    """Return the size of the encoded element, if it is a short text without a digit at its start, or an integer below
    128. Otherwise return -1."""
    cdef Py_ssize_t size = PyBytes_Size(element)
    if 0 < size < SHORT and <unsigned char>PyBytes_AsString(element)[0] > c'9':
        return size + 2
    return 2 if 0 <= _natural(element) < 128 else -1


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
    read, back_length = (python["unpack"].__globals__[name] for name in ("_element", "_back_length"))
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


# ---- places (redis/math/geohash.py)
#
# The order of the calculations is that of the Python functions. Otherwise the last digits could differ.

cdef double CELLS = 1 << 26
cdef double SCORES_END = 1LL << 52
cdef double SOUTH = -85.05112878
cdef double HEIGHT = 85.05112878 + 85.05112878
cdef double EARTH_RADIUS_M = 6372797.560856
cdef double RADIANS_PER_DEGREE = 3.141592653589793 / 180.0


cdef double _even_bits(unsigned long long bits) noexcept:
    """Return the number that the bits 0, 2, 4 and so on make."""
    bits &= 0x5555555555555555ULL
    bits = (bits | bits >> 1) & 0x3333333333333333ULL
    bits = (bits | bits >> 2) & 0x0F0F0F0F0F0F0F0FULL
    bits = (bits | bits >> 4) & 0x00FF00FF00FF00FFULL
    bits = (bits | bits >> 8) & 0x0000FFFF0000FFFFULL
    return <double>((bits | bits >> 16) & 0xFFFFFFFFULL)


cdef void _decode(double score, double *longitude, double *latitude) noexcept:
    cdef unsigned long long bits = <unsigned long long>score
    cdef double x = _even_bits(bits >> 1), y = _even_bits(bits)
    longitude[0] = (-180.0 + x / CELLS * 360.0 + (-180.0 + (x + 1) / CELLS * 360.0)) / 2
    latitude[0] = (SOUTH + y / CELLS * HEIGHT + (SOUTH + (y + 1) / CELLS * HEIGHT)) / 2


def decode(score):
    cdef double longitude = 0, latitude = 0
    if type(score) is not float or not 0 <= <double>score < SCORES_END:
        return python["decode"](score)
    _decode(score, &longitude, &latitude)
    return longitude, latitude


cdef double _meridian_distance(double latitude_1, double latitude_2) noexcept:
    return EARTH_RADIUS_M * fabs(latitude_2 * RADIANS_PER_DEGREE - latitude_1 * RADIANS_PER_DEGREE)


cdef extern from *:
    """
    /* Sine and arc sine with the same bits on every machine. They calculate with fixed-point numbers, in units of
       2**-126. The Python functions (lua/elementary.py) are fixed-point too, and round once at the end. Before that,
       the last bits may be wrong, by less than `doubt` units. If this could change the rounded result, it is NaN. */

    #ifndef __SIZEOF_INT128__ /* Machines with 32 bits lack the type, so they leave everything to Python. */
    static double same_sine(double angle) { return NAN; }
    static double same_cosine(double angle) { return NAN; }
    static double same_arc_sine(double number) { return NAN; }
    #else
    typedef unsigned __int128 Fixed;

    static const Fixed ONE = (Fixed)1 << 126;
    static const Fixed PI = (Fixed)0xC90FDAA22168C234 << 64 | 0xC4C6628B80DC1CD1;

    static inline Fixed fixed(double number) { return (Fixed)(number * 0x1p126); }

    static inline double rounded(Fixed number, double doubt) {
        double low = (double)(number - (Fixed)doubt), high = (double)(number + (Fixed)doubt);
        return low == high ? low * 0x1p-126 : NAN;
    }

    static inline Fixed product(Fixed a, Fixed b) {
        Fixed a_high = a >> 64, a_low = (uint64_t)a, b_high = b >> 64, b_low = (uint64_t)b;
        return (a_high * b_high << 2) + ((a_high * b_low + a_low * b_high + (a_low * b_low >> 64)) >> 62);
    }

    static Fixed fixed_sine(Fixed angle) { /* from 0 to pi / 2 */
        static Fixed factors[17]; /* 1 / 1!, 1 / 3!, 1 / 5! ... */
        Fixed square = product(angle, angle), sum = 0;
        int n;
        if (!factors[0])
            for (n = 16; n >= 0; n--) {
                int k = 2 * n + 1;
                factors[n] = ONE;
                while (k > 1) factors[n] /= k--;
            }
        for (n = 16; n >= 0; n--) sum = factors[n] - product(square, sum);
        return product(angle, sum);
    }

    static double same_sine(double angle) { /* without its sign */
        Fixed wanted = fixed(angle = fabs(angle));
        if (angle < 0x1p-27) return angle;
        if (wanted > PI / 2) wanted = wanted < PI ? PI - wanted : wanted - PI;
        return rounded(fixed_sine(wanted), 256);
    }

    static double same_cosine(double angle) { /* from -pi / 2 to pi / 2 */
        return rounded(fixed_sine(PI / 2 - fixed(fabs(angle))), 256);
    }

    static double same_arc_sine(double number) { /* from 0 to 1, or NaN */
        double slope = sqrt((1.0 - number) * (1.0 + number));
        Fixed found;
        int n;
        if (!(number >= 0x1p-27)) return number;
        if (slope == 0) return 0x1.921FB54442D18p+0; /* pi / 2 */
        found = fixed(asin(number));
        for (n = 0; n < 2; n++) /* Newton's method doubles the correct digits. */
            found += (__int128)((double)(__int128)(fixed(number) - fixed_sine(found)) / slope);
        return rounded(found, 256 / slope);
    }
    #endif
    """
    double same_sine(double) noexcept
    double same_cosine(double) noexcept
    double same_arc_sine(double) noexcept


ctypedef double (*_Function)(double) noexcept


cdef inline double _great_circle(
    _Function sine, _Function cosine, _Function arc_sine,
    double longitude_1, double latitude_1, double longitude_2, double latitude_2,
) noexcept:
    cdef double u, y_1, y_2, v = sine((longitude_2 * RADIANS_PER_DEGREE - longitude_1 * RADIANS_PER_DEGREE) / 2)
    if v == 0:
        return _meridian_distance(latitude_1, latitude_2)
    y_1, y_2 = latitude_1 * RADIANS_PER_DEGREE, latitude_2 * RADIANS_PER_DEGREE
    u = sine((y_2 - y_1) / 2)
    u = sqrt(u * u + cosine(y_1) * cosine(y_2) * v * v)
    return 2.0 * EARTH_RADIUS_M * arc_sine(1.0 if u > 1.0 else u)  # NaN stays NaN


cdef double _distance(double longitude_1, double latitude_1, double longitude_2, double latitude_2) noexcept:
    return _great_circle(sin, cos, asin, longitude_1, latitude_1, longitude_2, latitude_2)


cdef double _same_distance(double longitude_1, double latitude_1, double longitude_2, double latitude_2) noexcept:
    """Like `_distance`, with the same bits on every machine, or NaN if only the Python function can find them."""
    return _great_circle(
        same_sine, same_cosine, same_arc_sine, longitude_1, latitude_1, longitude_2, latitude_2
    )


ctypedef double (*_Measure)(double, double, double, double) noexcept


def places_within(shape, list pairs not None):
    cdef double longitude, latitude, width, height, unit_m, unsure, limit, score, x = 0, y = 0, distance, reach
    cdef tuple pair
    cdef _Measure measure = _distance
    cdef bint is_circle = type(shape) is python["places_within"].__globals__["Circle"]
    if is_circle:
        longitude, latitude, limit, unsure = shape
        height = 0
    else:
        longitude, latitude, width, height, unit_m, unsure = shape
        limit, height = width * unit_m / 2, height * unit_m / 2
    if unsure == INFINITY:
        measure, unsure = _same_distance, -1
    found = []
    for pair in pairs:
        score = pair[0]
        if not 0 <= score < SCORES_END:
            found += python["places_within"](shape, [pair])
            continue
        _decode(score, &x, &y)
        if not is_circle and _meridian_distance(y, latitude) > height:
            continue
        distance = measure(longitude, latitude, x, y) if is_circle else measure(x, y, longitude, y)
        reach = distance if is_circle or distance > limit else measure(longitude, latitude, x, y)
        if not fabs(distance - limit) > unsure or reach != reach:  # a number that is NaN makes this true
            found += python["places_within"](shape, [pair])
        elif distance <= limit:
            found.append((reach, pair[1], pair[0]))
    return found


# As the tables of handlers know them.
cdef object _get = globals()["get"], _set = globals()["set_"]


# ---- statistics (machine/meter.py)

def common_name(commands not None, replies not None):
    name = None
    for argv in commands:
        if type(argv) is not list or not len(<list>argv):
            return python["common_name"](commands, replies)
        if (<list>argv)[0] is not name:
            if name is not None and name != (<list>argv)[0]:
                return python["common_name"](commands, replies)
            name = (<list>argv)[0]
    for reply in replies:
        if type(reply) is Error or type(reply) is Failure:
            return None
    return name


# ---- tables of scripts (lua/tables.py)

def move_elements(dict fields not None, start, end, way):
    """Only for a table that was filled from its first element on, so that the dict has the elements in their order.
    This walks over all elements up to `end`, so most of them must be moved."""
    cdef Py_ssize_t at = 0, place = 1, first = start, last = end, step = way
    cdef PyObject *key
    cdef PyObject *value
    if first > last - first + 2:
        return python["move_elements"](fields, start, end, way)
    while place <= last + (step > 0):
        if (
            not PyDict_Next(fields, &at, &key, &value)
            or type(<object>key) is not float
            or PyFloat_AsDouble(<object>key) != place
            or (place >= first and <object>value is None and place <= last)
        ):
            return python["move_elements"](fields, start, end, way)
        place += 1
    at, place = 0, 1
    before = moved = None
    while place <= last + (step > 0) and PyDict_Next(fields, &at, &key, &value):
        found = <object>value
        if step < 0 and place >= first:
            fields[before] = found
        elif step > 0 and place > first:
            fields[<object>key] = moved
        before, moved = <object>key, found
        place += 1
    return True


# ---- shards (commands/keys.py, group/request.py, redis/used_keys.py, sharding/partition.py, wire/resp_values.py)

cdef unsigned short _CRC16[256]


cdef void _fill_crc16_table() noexcept:
    cdef unsigned int byte, value
    for byte in range(256):
        value = byte << 8
        for _ in range(8):
            value = (value << 1) ^ 0x1021 if value & 0x8000 else value << 1
        _CRC16[byte] = value & 0xFFFF


_fill_crc16_table()


cdef Py_ssize_t _slot(key) except -1:
    cdef char *data
    cdef const char *tag
    cdef const char *tag_end
    cdef Py_ssize_t length, at
    cdef unsigned int crc = 0
    if type(key) is not bytes:
        return python["hash_slot"](key)
    PyBytes_AsStringAndSize(key, &data, &length)
    tag = <const char *>memchr(data, c'{', length)
    if tag != NULL:
        tag += 1
        tag_end = <const char *>memchr(tag, c'}', data + length - tag)
        if tag_end != NULL and tag_end > tag:
            data, length = <char *>tag, tag_end - tag
    for at in range(length):
        crc = ((crc << 8) & 0xFFFF) ^ _CRC16[(crc >> 8) ^ <unsigned char>data[at]]
    return crc % 16384


def hash_slot(key):
    return _slot(key)


def names_of(commands):
    names, last = set(), None
    for argv in commands:
        name = argv[0]
        if name is not last and name != last:
            last = name
            names.add(name.lower())
    return names


cdef Py_ssize_t _key_step(list argv, dict steps) except -1:
    """Return the distance from each key of a simple command to the next one, or to its end. 0: it is not simple."""
    cdef Py_ssize_t step, arguments = len(argv) - 1
    found = steps.get(argv[0]) if arguments > 0 else None
    if found is None:
        return 0
    step = found
    if step <= 0:
        return arguments
    return 0 if arguments % step else step


def simple_keys(list commands not None, dict steps not None):
    cdef Py_ssize_t step, at
    cdef list argv, keys = []
    for argv in commands:
        step = _key_step(argv, steps)
        if not step:
            return None
        for at in range((len(argv) - 1) // step):
            keys.append(argv[1 + at * step])
    return keys


cdef object _group_in(tuple tables, key):
    cdef bytes prefix
    for prefix, by_slot in tables:
        if len(prefix) == 0 or key.startswith(prefix):
            return by_slot[_slot(key)]
    raise ValueError("the empty prefix is missing")


cdef list _places(list commands, dict steps, tuple tables):
    cdef Py_ssize_t step, count, at
    cdef list argv, groups, places = []
    for argv in commands:
        step = _key_step(argv, steps)
        if not step:
            return None
        count = (len(argv) - 1) // step
        if count == 1:
            places.append(_group_in(tables, argv[1]))
            continue
        groups = [_group_in(tables, argv[1 + at * step]) for at in range(count)]
        places.append(groups[0] if groups.count(groups[0]) == count else (argv, groups))
    return places


def groups_of_commands(list commands not None, dict steps not None, tables, several):
    places = _places(commands, steps, tables)
    return None if places is None else [several if type(place) is tuple else place for place in places]


def groups_of_clients(list commands not None, dict steps not None, tables, list counts not None, Py_ssize_t parts_max):
    cdef Py_ssize_t start = 0, count
    cdef list found = [], places = _places(commands, steps, tables)
    if places is None:
        return None
    for count in counts:
        if count == 1 and type(places[start]) is not tuple:
            found.append(places[start])
        else:
            found.append(_groups_of_client(places[start : start + count], parts_max))
        start += count
    return found


cdef object _groups_of_client(list places, Py_ssize_t parts_max):
    cdef Py_ssize_t parts = 0
    groups, before = set(), None
    for place in places:
        if type(place) is tuple:
            groups.update(place[1])
            parts += 1
        elif place != before:
            groups.add(place)
            parts += 1
        before = place
    if len(groups) == 1:
        return before
    return frozenset(groups) if len(places) == 1 or parts > parts_max else None


def partition(list commands not None, dict steps not None, tables):
    cdef Py_ssize_t position, step, number, at
    cdef list argv, piece, places = _places(commands, steps, tables)
    cdef dict pieces = {}, of_groups
    cdef tuple own
    if places is None:
        return None
    for position in range(len(places)):
        argv, place = commands[position], places[position]
        step = _key_step(argv, steps)
        if type(place) is not tuple:
            own = _pieces_of(pieces, place)
            (<list>own[0]).append(argv)
            for number in range((len(argv) - 1) // step):
                (<list>own[1]).append(argv[1 + number * step])
            continue
        of_groups = {}
        for number, group in enumerate(<list>place[1]):
            own, piece = _pieces_of(pieces, group), of_groups.get(group)
            if piece is None:
                piece = of_groups[group] = [argv[0]]
                (<list>own[0]).append(piece)
            for at in range(step):
                piece.append(argv[1 + number * step + at])
            (<list>own[1]).append(argv[1 + number * step])
    return places, pieces


cdef tuple _pieces_of(dict pieces, group):
    own = pieces.get(group)
    if own is None:
        own = pieces[group] = [], []
    return own


def value_of(reply):
    if type(reply) is not Encoded:
        return reply
    values = _strings_or_nulls(reply.data) if type(reply.data) is bytes else None
    return python["value_of"](reply) if values is None else values


cdef list _strings_or_nulls(bytes encoded):
    """Decode a short reply to MGET. None: it is something else."""
    cdef char *data
    cdef Py_ssize_t end, at, count = 0, length = 0
    cdef list values = []
    PyBytes_AsStringAndSize(encoded, &data, &end)
    at = _after_header(data, 0, end, c'*', ARGS_MAX, &count)
    if at < 0:
        return None
    while len(values) < count:
        if end - at >= 5 and memcmp(data + at, b"$-1\r\n", 5) == 0:
            values.append(None)
            at += 5
            continue
        at = _after_header(data, at, end, c'$', ARG_BYTES_MAX, &length)
        if at < 0 or end - at < length + 2:
            return None
        values.append(PyBytes_FromStringAndSize(data + at, length))
        at += length + 2
    return values
