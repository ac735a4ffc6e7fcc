"""Parses requests (`wire/resp_parse.py`)."""

cdef enum:
    ARGS_MAX = 1023
    ARG_BYTES_MAX = 4096
    NAME_BYTES_MAX = 32
    NAME_SLOTS = 256

cdef list _recent_names = [b""] * NAME_SLOTS


cdef bytes _command_name(const char *data, Py_ssize_t size):
    """Commands with the same name mostly share one object, which Python finds faster in a dict than a new one."""
    cdef size_t slot = 0
    cdef Py_ssize_t at
    if size > NAME_BYTES_MAX:
        return PyBytes_FromStringAndSize(data, size)
    for at in range(size):
        slot = (31 * slot + <unsigned char>data[at]) % NAME_SLOTS
    cdef bytes name = _recent_names[slot]
    if size != PyBytes_GET_SIZE(name) or memcmp(data, PyBytes_AS_STRING(name), size):
        name = PyBytes_FromStringAndSize(data, size)
        _recent_names[slot] = name
    return name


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
    cdef Py_ssize_t at, number, count = 0, size = 0
    at = _after_header(data, position[0], end, c'*', ARGS_MAX, &count)
    if at < 0 or count == 0:
        return None
    cdef list argv = [None] * count
    for number in range(count):
        at = _after_header(data, at, end, c'$', ARG_BYTES_MAX, &size)
        if at < 0 or end - at < size + 2 or data[at + size] != c'\r' or data[at + size + 1] != c'\n':
            return None
        argv[number] = PyBytes_FromStringAndSize(data + at, size) if number else _command_name(data + at, size)
        at += size + 2
    position[0] = at
    return argv


def _parse_window(window, list commands not None):
    if type(window) is not bytes:
        return python["_parse_window"](window, commands)
    return _read_commands(window, commands)


cdef Py_ssize_t _read_commands(bytes window, list commands) except -1:
    """Append the usual commands at the start of `window`, and return how many bytes they have."""
    cdef const char *data = PyBytes_AS_STRING(window)
    cdef Py_ssize_t at = 0, end = PyBytes_GET_SIZE(window)
    while at < end:
        argv = _read_command(data, &at, end)
        if argv is None:
            break
        commands.append(argv)
    return at


def _short_arguments(given, Py_ssize_t position, Py_ssize_t count_max, list found not None):
    if type(given) is not bytes or not 0 <= position <= PyBytes_GET_SIZE(given):
        return python["_short_arguments"](given, position, count_max, found)
    cdef const char *data = PyBytes_AS_STRING(given)
    cdef Py_ssize_t at, size = 0, end = PyBytes_GET_SIZE(given)
    for _ in range(count_max):
        at = _after_header(data, position, end, c'$', ARG_BYTES_MAX, &size)
        if at < 0 or end - at < size + 2 or data[at + size] != c'\r' or data[at + size + 1] != c'\n':
            break
        found.append(PyBytes_FromStringAndSize(data + at, size))
        position = at + size + 2
    return position


def whole_commands(data):
    if type(data) is not bytes or PyBytes_GET_SIZE(data) > ARG_BYTES_MAX:
        return python["whole_commands"](data)
    commands = []
    return commands if _read_commands(data, commands) == PyBytes_GET_SIZE(data) and commands else None
