"""Divides commands among shards, and decodes the replies that have to be merged.

The Python functions are in `commands/keys.py`, `replica/request.py`, `redis/used_keys.py`, `sharding/partition.py` and
`wire/resp_values.py`.
"""

cdef enum:
    COUNTED = -2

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
    """Return the distance from each key of a simple command to the next one, or to its end, or COUNTED.
    0: it is not simple."""
    cdef Py_ssize_t step, arguments = len(argv) - 1
    found = steps.get(argv[0]) if arguments > 0 else None
    if found is None:
        return 0
    step = found
    if step <= 0:
        return step or arguments
    return 0 if arguments % step else step


def simple_keys(list commands not None, dict steps not None):
    cdef Py_ssize_t step, at
    cdef list argv, keys = []
    for argv in commands:
        step = _key_step(argv, steps)
        if step == COUNTED:
            return python["simple_keys"](commands, steps)
        if not step:
            return None
        for at in range((len(argv) - 1) // step):
            keys.append(argv[1 + at * step])
    return keys


cdef object _group_in(tuple tables, key):
    for prefix, by_slot in tables:
        if _starts_with(key, prefix):
            return by_slot[_slot(key)]
    raise ValueError("the empty prefix is missing")


cdef bint _starts_with(key, bytes prefix) except -1:
    cdef char *data
    cdef char *start
    cdef Py_ssize_t length, least
    if type(key) is not bytes:
        return key.startswith(prefix)
    PyBytes_AsStringAndSize(key, &data, &length)
    PyBytes_AsStringAndSize(prefix, &start, &least)
    return length >= least and memcmp(data, start, least) == 0


cdef object _group_of_script(list argv, tuple tables):
    """None: it has several groups, or not the usual 1 to 99 keys."""
    cdef char *digits
    cdef Py_ssize_t length, at, count = 0
    if len(argv) < 4:
        return None
    PyBytes_AsStringAndSize(argv[2], &digits, &length)
    if not 0 < length < 3 or digits[0] == c'0':
        return None
    for at in range(length):
        if not c'0' <= digits[at] <= c'9':
            return None
        count = 10 * count + digits[at] - c'0'
    if 3 + count > len(argv):
        return None
    group = _group_in(tables, argv[3])
    for at in range(4, 3 + count):
        if _group_in(tables, argv[at]) != group:
            return None
    return group


cdef list _places(list commands, dict steps, tuple tables):
    cdef Py_ssize_t step, count, at
    cdef list argv, groups, places = []
    for argv in commands:
        step = _key_step(argv, steps)
        if not step:
            return None
        if step == COUNTED:
            group = _group_of_script(argv, tables)
            if group is None:
                return None
            places.append(group)
            continue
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
        if step == COUNTED:
            return python["partition"](commands, steps, tables)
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
