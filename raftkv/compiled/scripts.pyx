# cython: language_level=3, binding=False, wraparound=False, cdivision=True
"""Native versions of the functions between a script and its commands. `functions.pyx` explains the conventions.

They must take the same steps and count the same memory as the Python functions, in the same order. Otherwise a script
that reaches a limit would end at different places on different members (`tests/test_compiled_scripts.py`).
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE, PyBytes_Size
from cpython.float cimport PyFloat_AS_DOUBLE
from cpython.long cimport PyLong_AsDouble
from cpython.object cimport PyObject, PyObject_TypeCheck, PyTypeObject
from cpython.ref cimport Py_INCREF, Py_XDECREF
from libc.math cimport fabs
from libc.stdint cimport int64_t, uint64_t
from libc.string cimport memcmp, memcpy

from types import MemberDescriptorType

cdef extern from "Python.h":
    ctypedef struct PyMemberDef:
        Py_ssize_t offset

    ctypedef struct PyMemberDescrObject:
        PyMemberDef *d_member

    PyObject *PyIter_Next(object) except? NULL

python = {}
"""Name -> the Python function. `has_compiled` fills this."""


# ---- names of the Python modules, which import this one

cdef object Table = None, OK = None, Error = None
cdef Py_ssize_t BYTES_PER_STEP, FEW_STEPS, FEW_ITEMS, TEXT_BYTES, TABLE_BYTES, FIELD_BYTES
cdef Py_ssize_t ELEMENT_STEPS, SHORT_TEXT_BYTES
cdef Py_ssize_t COMMAND_STEPS, FREE_WORDS, LONG_BYTES, REPLY_DEPTH_MAX, COMPACT_LENGTH


cdef int _import_lua() except -1:
    global Table, BYTES_PER_STEP, FEW_STEPS, FEW_ITEMS, TEXT_BYTES, TABLE_BYTES, FIELD_BYTES
    global ELEMENT_STEPS, SHORT_TEXT_BYTES, BYTES_LEFT, STEPS
    if Table is None:
        from raftkv.lua import operations, values

        BYTES_PER_STEP, FEW_STEPS = values.BYTES_PER_STEP, values._FEW_STEPS
        TABLE_BYTES, FIELD_BYTES = values.TABLE_BYTES, values.FIELD_BYTES
        FEW_ITEMS, TEXT_BYTES = operations._FEW, values.TEXT_BYTES
        ELEMENT_STEPS, SHORT_TEXT_BYTES = values.ELEMENT_STEPS, values.SHORT_TEXT_BYTES
        BYTES_LEFT, STEPS = _slot(values.Runtime.bytes_left), _slot(values.Runtime.steps)
        Table = values.Table
    return 0


cdef int _import_scripting() except -1:
    global OK, Error, COMMAND_STEPS, FREE_WORDS, LONG_BYTES, REPLY_DEPTH_MAX, COMPACT_LENGTH
    global ALLOWED, DATABASE, EARNINGS, HAS_WRITTEN, LAST_COMMAND, REACH
    if OK is None:
        from raftkv.redis.scripting import conversions, library

        _import_lua()
        COMMAND_STEPS, FREE_WORDS = len(library._COMMAND_STEPS), library.FREE_WORDS
        LONG_BYTES, REPLY_DEPTH_MAX = conversions.LONG_BYTES, conversions.REPLY_DEPTH_MAX
        COMPACT_LENGTH = int(conversions.COMPACT_LENGTH)
        Caller = library.Caller
        ALLOWED, DATABASE, EARNINGS = _slot(Caller.allowed), _slot(Caller.database), _slot(Caller.earnings)
        HAS_WRITTEN, LAST_COMMAND, REACH = _slot(Caller.has_written), _slot(Caller.last_command), _slot(Caller.reach)
        OK, Error = library.OK, library.Error
    return 0


# ---- slots of `Caller` and `Runtime`. Each call of a script uses several, and a lookup by name takes longer than the rest

cdef struct Slot:
    PyObject *descriptor
    PyTypeObject *owner
    Py_ssize_t offset

cdef Slot ALLOWED, DATABASE, EARNINGS, HAS_WRITTEN, LAST_COMMAND, REACH, BYTES_LEFT, STEPS


cdef Slot _slot(descriptor) except *:
    """Return the place of an attribute in `__slots__`."""
    if type(descriptor) is not MemberDescriptorType:
        raise TypeError(f"{descriptor!r} is not a slot")
    cdef PyMemberDescrObject *member = <PyMemberDescrObject *>descriptor
    Py_INCREF(descriptor)  # it keeps its class alive
    return Slot(<PyObject *>descriptor, <PyTypeObject *>descriptor.__objclass__, member.d_member.offset)


cdef inline PyObject **_field(instance, Slot slot) except NULL:
    if not PyObject_TypeCheck(instance, slot.owner):
        raise TypeError(f"{<object>slot.descriptor!r} does not apply to {type(instance)}")
    return <PyObject **>(<char *><PyObject *>instance + slot.offset)


cdef inline object _get(instance, Slot slot):
    cdef PyObject *value = _field(instance, slot)[0]
    if value == NULL:
        raise AttributeError(f"{<object>slot.descriptor!r} has no value")
    return <object>value


cdef inline int _set(instance, Slot slot, value) except -1:
    cdef PyObject **field = _field(instance, slot)
    cdef PyObject *old = field[0]
    Py_INCREF(value)
    field[0] = <PyObject *>value
    Py_XDECREF(old)
    return 0


# ---- steps, memory and arrays (lua/values.py)

cdef bint _take(steps, Py_ssize_t count) except -1:
    """Take up to `count` steps from the iterator. Return whether there were enough."""
    cdef PyObject *step
    for _ in range(count):
        step = PyIter_Next(steps)
        if step == NULL:
            return False
        Py_XDECREF(step)
    return True


cdef int _spend(runtime, Py_ssize_t count) except -1:
    if count >= FEW_STEPS or (count > 0 and not _take(_get(runtime, STEPS), count)):
        runtime.spend(count)
    return 0


cdef int _allocate(runtime, int64_t size) except -1:
    left = _get(runtime, BYTES_LEFT) - size
    if left < 0:
        runtime.allocate(size)
    return _set(runtime, BYTES_LEFT, left)


cdef bint _note_unreported(runtime, int64_t steps) except -1:
    """Do what `Runtime.note_read` does, unless it would report the input."""
    cdef int64_t left = <int64_t>runtime.unreported_steps - steps
    if left > 0:
        runtime.unreported_steps = left
    return left > 0


cpdef array(values):
    cdef double place = 0
    cdef dict fields = {}
    _import_lua()
    for value in values:
        place += 1
        fields[place] = value
    return Table(fields, len(fields))


# ---- redis.call (redis/scripting/library.py)

cdef double WHOLE_MAX = 2.0 ** 53


cdef inline bint _is_whole(double number) noexcept:
    return fabs(number) <= WHOLE_MAX and number == <int64_t>number


cdef bytes _whole_text(double number):
    cdef char text[24]
    cdef Py_ssize_t at = sizeof(text)
    cdef int64_t rest = <int64_t>fabs(number)
    while rest or at == sizeof(text):
        at -= 1
        text[at] = c'0' + <char>(rest % 10)
        rest //= 10
    if number < 0:
        at -= 1
        text[at] = c'-'
    return PyBytes_FromStringAndSize(text + at, sizeof(text) - at)


cdef list _as_args(runtime, list values):
    cdef bint has_short_numbers = runtime.rules.has_short_numbers
    cdef list argv = []
    for value in values:
        if type(value) is bytes:
            argv.append(value)
        elif has_short_numbers and type(value) is float and _is_whole(PyFloat_AS_DOUBLE(value)):
            _spend(runtime, 1)
            argv.append(_whole_text(PyFloat_AS_DOUBLE(value)))
        else:
            argv.append(python["execute"].__globals__["_as_arg"](runtime, value))
    return argv


cdef int64_t _total_bytes(list values) except -2:
    """-1: not all values are strings."""
    cdef int64_t size = 0
    for value in values:
        if type(value) is not bytes:
            return -1
        size += PyBytes_GET_SIZE(value)
    return size


cpdef bint is_surely_within(reach, dict steps, list argv) except -1:
    cdef Py_ssize_t at = 1, least, arguments = len(argv) - 1
    cdef Py_ssize_t step = steps.get(argv[0], -1) if arguments > 0 else -1
    if step < 0 or (step and arguments % step):
        return False
    start = reach.start
    while at <= arguments:
        key = argv[at]
        if start is None:
            if key not in reach.declared:
                return False
        else:
            least = PyBytes_Size(start)
            if PyBytes_Size(key) < least or memcmp(PyBytes_AS_STRING(key), PyBytes_AS_STRING(start), least):
                return False
        at += step or arguments
    return True


def execute(caller, list argv not None, steps, bint is_seen, /):
    cdef Py_ssize_t length = len(argv), arity, least, for_word
    cdef int64_t size = _total_bytes(argv)
    if not length:
        return python["execute"](caller, argv, steps, is_seen)
    _import_scripting()
    if size < 0:
        argv = _as_args(caller.runtime, argv)
        size = _total_bytes(argv)
    _take(steps, COMMAND_STEPS)
    if size >= BYTES_PER_STEP:
        runtime = caller.runtime
        _spend(runtime, size // <int64_t>runtime.rules.copied_bytes)
    found, reach = (<dict>_get(caller, ALLOWED)).get(argv[0]), _get(caller, REACH)
    if found is None or (reach is not None and not is_surely_within(reach, caller.keys.key_steps, argv)):
        found = caller.permitted(argv)
    handler, arity, writes, least, for_word = <tuple>found
    if length != arity and (arity > 0 or length < -arity):
        caller.permitted(argv)  # it raises the error
    if for_word:
        _take(steps, least + for_word * max(0, length - FREE_WORDS))
    earnings = _get(caller, EARNINGS)
    if earnings is None:
        _set(caller, LAST_COMMAND, argv)
    elif not earnings.before_command(caller.database, argv):
        earnings = None
    try:
        reply = handler(_get(caller, DATABASE), argv)
    except Exception as error:
        reply = caller.reply_to_failed(argv, error)
    if writes and type(reply) is not Error:
        _set(caller, HAS_WRITTEN, True)
    if earnings is not None:
        earnings.after_command(reply)
    if (type(reply) is bytes and PyBytes_GET_SIZE(reply) < BYTES_PER_STEP) or (reply is OK and not is_seen):
        return reply
    if type(reply) is int:
        return PyLong_AsDouble(reply)
    if type(reply) is bytes or type(reply) is list or type(reply) is dict or reply is None:
        return _lua_value(reply, caller.resp3, caller.runtime)
    return caller.value_of(reply)


# ---- conversions (redis/scripting/conversions.py)

cdef object _lua_value(reply, bint resp3, runtime):
    if type(reply) is bytes and PyBytes_GET_SIZE(reply) < LONG_BYTES:
        if PyBytes_GET_SIZE(reply) < BYTES_PER_STEP or _note_unreported(runtime, PyBytes_GET_SIZE(reply)):
            return reply
    if type(reply) is int:
        return float(reply)
    if reply is None:
        return None if resp3 else False
    if type(reply) is list:
        return _list(reply, len(<list>reply), resp3, runtime)
    if type(reply) is dict and not resp3:
        items = [item for pair in reply.items() for item in pair]
        return _list(items, len(items), resp3, runtime)
    return python["_list"].__globals__["lua_value"](reply, resp3, runtime)


cpdef _list(items, Py_ssize_t count, bint resp3, runtime):
    cdef double place = 0
    cdef dict fields = {}
    _import_scripting()
    if resp3 or count >= COMPACT_LENGTH:
        return python["_list"](items, count, resp3, runtime)
    if not _note_unreported(runtime, <int64_t>count * ELEMENT_STEPS):
        runtime.note_read(<int64_t>count * ELEMENT_STEPS, 0)
    _spend(runtime, count)
    _allocate(runtime, TABLE_BYTES + <int64_t>count * FIELD_BYTES)
    for item in items:
        place += 1
        fields[place] = _lua_value(item, resp3, runtime)
    return Table(fields, len(fields))


cpdef reply_of(value, bint resp3, runtime, Py_ssize_t depth=0):
    _import_scripting()
    if type(value) is bytes:
        if PyBytes_GET_SIZE(value) >= BYTES_PER_STEP:
            runtime.spend_bytes(PyBytes_GET_SIZE(value))
        return value
    if value is None:
        return None
    if type(value) is float and _is_whole(PyFloat_AS_DOUBLE(value)):
        return <int64_t>PyFloat_AS_DOUBLE(value)
    fields = value.hash if type(value) is Table else None
    if type(fields) is not dict or len(fields) > value.length or depth >= REPLY_DEPTH_MAX:
        return python["reply_of"](value, resp3, runtime, depth)
    cdef list items = []
    while (item := (<dict>fields).get(<double>(len(items) + 1))) is not None:
        _spend(runtime, 1)
        items.append(reply_of(item, resp3, runtime, depth + 1))
    return items


# ---- operators (lua/operations.py)

cdef double DIGITS_END = 1e14  # from here on, `to_text` writes an exponent


def concatenate(*arguments):
    """Only for a short result of strings, or of a few strings and positive integers."""
    cdef char joined[256]
    cdef Py_ssize_t at, size = 0, count = len(arguments) - 2
    cdef bint has_numbers = False
    _import_lua()
    for at in range(count):
        value = arguments[2 + at]
        if type(value) is float and count < 8 and 0 < <double>value < DIGITS_END and _is_whole(value):
            value, has_numbers = _whole_text(value), True
        if type(value) is not bytes or PyBytes_GET_SIZE(value) > <Py_ssize_t>sizeof(joined) - size:
            return python["concatenate"](*arguments)
        memcpy(joined + size, PyBytes_AS_STRING(value), PyBytes_GET_SIZE(value))
        size += PyBytes_GET_SIZE(value)
    runtime = arguments[0]
    if has_numbers and runtime.rules.counts_all:
        _spend(runtime, 1)
    if size >= BYTES_PER_STEP:
        runtime.spend_reading(size)
    if size >= SHORT_TEXT_BYTES or not runtime.counts_stored:
        _allocate(runtime, TEXT_BYTES + size)
    return PyBytes_FromStringAndSize(joined, size)


def construct(runtime, items, /):
    _import_lua()
    if len(items) > FEW_ITEMS or None in items:
        return python["construct"](runtime, items)
    _allocate(runtime, TABLE_BYTES + len(items) * FIELD_BYTES)
    return array(items)


# ---- cmsgpack.unpack (lua/msgpack.py)

cdef enum:
    PACKED_BYTES_MAX = 4096
    PACKED_DEPTH_MAX = 16

ctypedef struct Cursor:
    const unsigned char *data
    Py_ssize_t at, end, steps

ctypedef union Bits:
    uint64_t integer
    double number


def _unpack(runtime, text, limit, offset, /):
    """Only for one short value. The readers raise ValueError for anything unusual, before a step is taken."""
    cdef Cursor cursor
    if type(text) is bytes and PyBytes_GET_SIZE(text) <= PACKED_BYTES_MAX and not limit and not offset:
        _import_lua()
        cursor = Cursor(<const unsigned char *>PyBytes_AS_STRING(text), 0, PyBytes_GET_SIZE(text), 0)
        try:
            value = _read_value(&cursor, 0)
        except ValueError:
            pass
        else:
            if cursor.at == cursor.end:
                _spend(runtime, cursor.steps)
                return [value]
    return python["_unpack"](runtime, text, limit, offset)


cdef const unsigned char *_read_bytes(Cursor *cursor, Py_ssize_t size) except NULL:
    if size > cursor.end - cursor.at:
        raise ValueError
    cursor.at += size
    return cursor.data + cursor.at - size


cdef uint64_t _read_unsigned(Cursor *cursor, Py_ssize_t size) except? 1:
    cdef const unsigned char *data = _read_bytes(cursor, size)
    cdef uint64_t number = 0
    for at in range(size):
        number = number << 8 | data[at]
    return number


cdef object _read_value(Cursor *cursor, int depth):
    cdef int code = _read_unsigned(cursor, 1)
    cdef Py_ssize_t size
    cdef Bits bits
    cursor.steps += 1
    if code < 0x80 or code >= 0xE0:
        return <double><signed char>code
    if 0xA0 <= code < 0xC0 or code == 0xD9 or code == 0xDA:
        size = code & 0x1F if code < 0xC0 else _read_unsigned(cursor, code - 0xD8)
        cursor.steps += size // BYTES_PER_STEP
        return PyBytes_FromStringAndSize(<const char *>_read_bytes(cursor, size), size)
    if code == 0xC0:
        return None
    if code == 0xC2 or code == 0xC3:
        return code == 0xC3
    if 0xCC <= code <= 0xCE:
        return <double>_read_unsigned(cursor, 1 << (code - 0xCC))
    if code == 0xCB:
        bits.integer = _read_unsigned(cursor, 8)
        if bits.number == bits.number:
            return bits.number
    if depth < PACKED_DEPTH_MAX and (code < 0xA0 or code == 0xDC or code == 0xDE):
        size = code & 0xF if code < 0xA0 else _read_unsigned(cursor, 2)
        cursor.steps += 2
        if code < 0x90 or code == 0xDE:
            return _read_map(cursor, size, depth + 1)
        return _read_array(cursor, size, depth + 1)
    raise ValueError


cdef object _read_array(Cursor *cursor, Py_ssize_t count, int depth):
    cdef dict fields = {}
    cdef Py_ssize_t place, length = 0
    for place in range(1, count + 1):
        value = _read_value(cursor, depth)
        if value is not None:
            fields[<double>place] = value
            if place == length + 1:
                length = place
    return Table(fields, length)


cdef object _read_map(Cursor *cursor, Py_ssize_t count, int depth):
    cdef dict fields = {}
    cdef list nils = []
    for _ in range(count):
        key = _read_value(cursor, depth)
        if type(key) is not bytes or key in fields:
            raise ValueError
        value = fields[key] = _read_value(cursor, depth)
        if value is None:
            nils.append(key)
    for key in nils:
        del fields[key]
    return Table(fields)
