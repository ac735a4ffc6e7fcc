# cython: language_level=3, binding=False, wraparound=False, cdivision=True, auto_pickle=False
"""The packed form of small collections, and the native versions of the commands that work on it directly. Read
`redis/engine/packed.py` first.

A `Packed` has the pieces of its collection (`Collection.pieces`) as words in one block of memory. One byte before each
word has its length. A hash and a sorted set have two words for each member: the name, then the value or the score.

A native version executes its command if the key has a packed value, or gets one, and if the result fits. Otherwise it
calls the Python function, before it has changed anything.
"""

cimport cython
from cpython.bytes cimport PyBytes_AsString, PyBytes_AsStringAndSize, PyBytes_FromStringAndSize, PyBytes_Size
from cpython.mem cimport PyMem_Free, PyMem_Realloc
from cpython.object cimport PyObject, PyObject_CallFunctionObjArgs
from libc.stdint cimport INT64_MAX, INT64_MIN, int64_t, uint64_t
from libc.string cimport memcmp, memcpy, memmove

from raftkv.commands.replies import OK as _OK, Pairs as _Pairs, SetReply as _SetReply

cdef object OK = _OK, Pairs = _Pairs, SetReply = _SetReply

cdef dict _python = {}
python = _python
"""Name -> the Python function. `has_compiled` fills this."""


cdef inline object _in_python(name, db, argv):
    """Call the Python function. Each command on a large collection comes here, so this makes no tuple of arguments."""
    return PyObject_CallFunctionObjArgs(_python[name], <PyObject *>db, <PyObject *>argv, NULL)


# ---- the packed form

cdef enum:
    ARGS_MAX = 64  # More would make it too slow to unpack a value, and `costs.counting_small` would not count that.
    ARG_BYTES_MAX = 255
    BYTES_MAX = 2048
    SCORE_BYTES = 8
    SHORT_RANGE_MAX = 256  # below LISTED_MAX, so that the reply is a plain list

MEMBERS_MAX = ARGS_MAX

cdef enum:  # the kinds
    HASH, SORTED_SET, SET, LIST

cdef tuple TYPE_NAMES = ("hash", "zset", "set", "list")
cdef tuple ENCODINGS = ((b"hashtable", b"listpack"), (b"skiplist", b"listpack"), (b"hashtable", b"intset"))
"""Kind -> is_compact -> the first piece. A list has no such piece."""


@cython.final
cdef class Packed:
    # Methods with `cdef` would add a pointer to each object. So they are functions.
    cdef unsigned char *data
    cdef unsigned short size, args
    cdef unsigned char kind
    cdef readonly unsigned char is_compact

    def __dealloc__(self):
        PyMem_Free(self.data)

    def __len__(self):
        return _members(self)

    @property
    def type_name(self):
        return TYPE_NAMES[self.kind]

    def pieces(self):
        return _add_args(self, 0, self.args, [] if self.kind == LIST else [ENCODINGS[self.kind][self.is_compact]])

    def members(self):
        cdef Py_ssize_t at = 0
        cdef dict members = {}
        while at < self.size:
            if self.kind == HASH:
                members[_field_name(self, at)] = _arg(self, _behind(self, at))
            else:
                members[_arg(self, at)] = <object>_score_at(self, at) if self.kind == SORTED_SET else None
            at = _next_member(self, at)
        return members

    def field(self, name):
        return _value_of(self, name) if self.kind == HASH else None

    def copy(self):
        return from_pieces(self.type_name, self.pieces())

    def size_bytes(self, samples):
        return (sizeof(Packed) + 15) // 16 * 16 + (self.size + 15) // 16 * 16


def from_pieces(type_name, list pieces not None):
    cdef Py_ssize_t first, size, number, length
    if type_name not in TYPE_NAMES or not pieces:
        return None
    cdef Packed packed = _empty(TYPE_NAMES.index(type_name))
    first = packed.kind != LIST
    if first:
        if pieces[0] not in ENCODINGS[packed.kind]:
            return None
        packed.is_compact = pieces[0] == ENCODINGS[packed.kind][1]
    if len(pieces) == first or (len(pieces) - first) % _width(packed):
        return None
    size = _room_for(packed, pieces, first)
    if size < 0:
        return None
    _resize(packed, size)
    for number in range(first, len(pieces)):
        piece = pieces[number]
        length = PyBytes_Size(piece)
        packed.data[packed.size] = length
        memcpy(packed.data + packed.size + 1, PyBytes_AsString(piece), length)
        packed.size += 1 + length
        packed.args += 1
    return packed


def from_members(type_name, members, bint is_compact):
    """Like `from_pieces`, from the parts of a `DictCollection`."""
    cdef int kind = TYPE_NAMES.index(type_name)
    cdef list pieces = [ENCODINGS[kind][is_compact]]
    for name, value in members.items():
        pieces.append(name)
        if kind != SET:
            pieces.append(value if kind == HASH else _score_arg(value))
    return from_pieces(type_name, pieces)


cdef Packed _empty(int kind):
    cdef Packed packed = Packed.__new__(Packed)
    packed.kind, packed.is_compact = kind, True
    return packed


cdef inline Py_ssize_t _width(Packed packed) noexcept:
    """Return the number of words for each member."""
    return 2 if packed.kind == HASH or packed.kind == SORTED_SET else 1


cdef inline Py_ssize_t _members(Packed packed) noexcept:
    return packed.args // _width(packed)


cdef inline Py_ssize_t _behind(Packed packed, Py_ssize_t at) noexcept:
    """Return the position behind the word at `at`."""
    return at + 1 + packed.data[at]


cdef inline Py_ssize_t _next_member(Packed packed, Py_ssize_t at) noexcept:
    return _behind(packed, _behind(packed, at) if _width(packed) == 2 else at)


cdef inline object _arg(Packed packed, Py_ssize_t at):
    return PyBytes_FromStringAndSize(<char *>packed.data + at + 1, packed.data[at])


cdef object _arg_number(Packed packed, Py_ssize_t number):
    """Return the word with this number, which must exist."""
    cdef Py_ssize_t at = 0
    for _ in range(number):
        at = _behind(packed, at)
    return _arg(packed, at)


cdef list _add_args(Packed packed, Py_ssize_t first, Py_ssize_t end, list args):
    """Append the words from number `first` up to `end`, which is not included. Return `args`."""
    cdef Py_ssize_t number, at = 0
    for number in range(end):
        if number >= first:
            args.append(_arg(packed, at))
        at = _behind(packed, at)
    return args


cdef Py_ssize_t _find(Packed packed, name) except -2:
    """Return the position of a member, or -1."""
    cdef char *text
    cdef Py_ssize_t length, at = 0
    PyBytes_AsStringAndSize(name, &text, &length)
    while at < packed.size:
        # Names often begin alike. So their last bytes are compared first.
        if packed.data[at] == length and (
            length == 0
            or (packed.data[at + length] == <unsigned char>text[length - 1]
                and not memcmp(packed.data + at + 1, text, length))
        ):
            return at
        at = _next_member(packed, at)
    return -1


cdef object _value_of(Packed packed, name):
    cdef Py_ssize_t at = _find(packed, name)
    return None if at < 0 else _arg(packed, _behind(packed, at))


cdef Py_ssize_t _room_for(Packed packed, list args, Py_ssize_t first) except -2:
    """Return how many bytes the words from number `first` on need, or -1 if `packed` has no room for them."""
    cdef Py_ssize_t number, length, size = 0
    if packed.args + len(args) - first > ARGS_MAX:
        return -1
    for number in range(first, len(args)):
        length = PyBytes_Size(args[number])
        if length > ARG_BYTES_MAX:
            return -1
        size += 1 + length
    return size if packed.size + size <= BYTES_MAX else -1


cdef int _resize(Packed packed, Py_ssize_t size) except -1:
    cdef void *data = PyMem_Realloc(packed.data, size)
    if data == NULL:
        raise MemoryError
    packed.data = <unsigned char *>data
    return 0


cdef int _splice(Packed packed, Py_ssize_t at, bint removes, arg) except -1:
    """Remove the word at `at` if `removes`, and insert `arg` there unless it is None. Ask `_room_for` before."""
    cdef Py_ssize_t old = 1 + packed.data[at] if removes else 0
    cdef Py_ssize_t new = 0 if arg is None else 1 + PyBytes_Size(arg)
    if new > old:
        _resize(packed, packed.size + new - old)
    memmove(packed.data + at + new, packed.data + at + old, packed.size - at - old)
    if new:
        packed.data[at] = new - 1
        memcpy(packed.data + at + 1, PyBytes_AsString(arg), new - 1)
    packed.size += new - old
    packed.args += (new > 0) - (old > 0)
    if new < old:
        _resize(packed, packed.size)
    return 0


cdef bint _put(Packed packed, name, value) except -1:
    """Like `DictCollection.put`. `value` is None for a set. Return whether the member is new."""
    cdef Py_ssize_t at = _find(packed, name)
    if at < 0:
        _splice(packed, packed.size, False, name)
    if value is not None:
        _splice(packed, packed.size if at < 0 else _behind(packed, at), at >= 0, value)
    return at < 0


cdef bint _integer(arg, int64_t *number) except -1:
    """Like `parse_integer`. Set `number`, and return whether the word is an integer."""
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


cdef bint _index_range(list argv, int64_t length, int64_t *first, int64_t *end) except -1:
    """Like `index_range`, for the two words behind the key. Set `first` and `end`, and return whether the words are
    integers. With a Py_ssize_t for `length`, Cython would give `min` and `max` that type, which may have 32 bits."""
    cdef int64_t start, stop
    if not (_integer(argv[2], &start) and _integer(argv[3], &stop)):
        return False
    first[0] = max(0, start + length if start < 0 else start)
    end[0] = min(length - 1, stop + length if stop < 0 else stop) + 1
    if first[0] >= end[0]:
        first[0] = end[0] = 0
    return True


# ---- keys (redis/engine/database.py)

cdef inline object _get(values, key):
    return (<dict>values).get(key) if type(values) is dict else values.get(key)


cdef Packed _peek(db, key, int kind):
    """Like `Database.peek_as`. Return None if the key has no packed value of this kind."""
    value = _get(db.values, key)
    if type(value) is Packed and (<Packed>value).kind == kind and not (db.overdue and db.is_due(key)):
        return <Packed>value
    return None


cdef object _peek_any_form(db, key, int kind):
    """Like `_peek`, but also return a value of this kind that is not packed."""
    value = db.peek_stored(key) if db.overdue else _get(db.values, key)
    return value if value is not None and getattr(value, "type_name", None) == TYPE_NAMES[kind] else None


cdef Packed _fetch(db, key, int kind, bint creates):
    """Like `_peek`, for a write. If `creates`, return an empty value for a missing key, which is not stored yet."""
    value = db.fetch_stored(key) if db.has_observers else _get(db.values, key)
    if value is None and creates:
        return _empty(kind)
    return <Packed>value if type(value) is Packed and (<Packed>value).kind == kind else None


cdef int _changed(db, key, Packed packed, bint is_new) except -1:
    """Call this after a value from `_fetch` was changed. `is_new`: whether it was empty before."""
    if packed.args == 0:
        db.remove(key)
    elif is_new:
        db.put(key, packed)
    elif db.has_observers:
        db.touch(key)
    return 0


cdef object _length(db, list argv, int kind, name):
    cdef Packed packed = _peek(db, argv[1], kind)
    return _in_python(name, db, argv) if packed is None else _members(packed)


cdef object _has(db, list argv, int kind, name):
    cdef Packed packed = _peek(db, argv[1], kind)
    return _in_python(name, db, argv) if packed is None else (0 if _find(packed, argv[2]) < 0 else 1)


cdef object _discard(db, list argv, int kind, name):
    cdef Py_ssize_t number, at, removed = 0
    cdef Packed packed = _fetch(db, argv[1], kind, False)
    if packed is None:
        return _in_python(name, db, argv)
    for number in range(2, len(argv)):
        at = _find(packed, argv[number])
        if at >= 0:
            removed += 1
            for _ in range(_width(packed)):
                _splice(packed, at, True, None)
    if removed:
        _changed(db, argv[1], packed, False)
    return removed


# ---- hashes (redis/handlers/hashes.py)

def hget(db, list argv not None):
    """Also for a hash that is not packed."""
    value = _peek_any_form(db, argv[1], HASH)
    if value is None:
        return _in_python("hget", db, argv)
    return _value_of(<Packed>value, argv[2]) if type(value) is Packed else _get(value.members, argv[2])


def hstrlen(db, list argv not None):
    cdef Packed packed = _peek(db, argv[1], HASH)
    return _in_python("hstrlen", db, argv) if packed is None else len(_value_of(packed, argv[2]) or b"")


def hmget(db, list argv not None):
    cdef Py_ssize_t number
    cdef Packed packed = _peek(db, argv[1], HASH)
    if packed is None:
        return _in_python("hmget", db, argv)
    return [_value_of(packed, argv[number]) for number in range(2, len(argv))]


def hgetall(db, list argv not None):
    cdef Packed packed = _peek(db, argv[1], HASH)
    return _in_python("hgetall", db, argv) if packed is None else packed.members()


def hkeys(db, list argv not None):
    return _column(db, argv, False, "hkeys")


def hvals(db, list argv not None):
    return _column(db, argv, True, "hvals")


cdef object _column(db, list argv, bint of_values, name):
    cdef Py_ssize_t at = 0
    cdef Packed packed = _peek(db, argv[1], HASH)
    if packed is None:
        return _in_python(name, db, argv)
    cdef list args = []
    while at < packed.size:
        args.append(_arg(packed, _behind(packed, at) if of_values else at))
        at = _next_member(packed, at)
    return args


def hrandfield(db, list argv not None):
    """Only without a count. It draws as `DictCollection.draw` does."""
    cdef Packed packed = _peek(db, argv[1], HASH) if len(argv) == 2 else None
    if packed is None:
        return _in_python("hrandfield", db, argv)
    return _arg_number(packed, 2 * db.keyspace.read_random().randrange(_members(packed)))


def hscan(db, list argv not None):
    """Only for a first page with no other option than COUNT."""
    cdef int64_t count = 10
    cdef Packed packed = _peek(db, argv[1], HASH)
    cdef bint is_usual = len(argv) == 3 or (
        len(argv) == 5 and argv[3].upper() == b"COUNT" and _integer(argv[4], &count) and count > 0
    )
    if packed is None or not packed.is_compact or not is_usual or argv[2] != b"0":
        return _in_python("hscan", db, argv)
    if _members(packed) > count and not db.keyspace.is_first_version:  # as in `scan._wanted`
        db.keyspace.budget.add(_members(packed) - count)
    return [b"0", _add_args(packed, 0, packed.args, [])]


def _remaining(db, list argv not None, unit):
    """HTTL and its variants (redis/handlers/hash_expiry.py). No field of a packed hash has a deadline."""
    cdef int64_t count
    cdef Packed packed = _peek(db, argv[1], HASH)
    if packed is None or argv[2].upper() != b"FIELDS" or not _integer(argv[3], &count) or count != len(argv) - 4:
        return _python["_remaining"](db, argv, unit)
    return [-2 if _find(packed, field) < 0 else -1 for field in argv[4:]]


cdef list _field_names = [b""] * 256
# Many hashes have the same fields. To find a name here is quicker than to make it and to compute its hash for a dict.


cdef object _field_name(Packed packed, Py_ssize_t at):
    """Like `_arg`."""
    cdef unsigned char place = 0, length = packed.data[at]
    cdef Py_ssize_t number
    for number in range(at, at + 1 + length):
        place = 31 * place + packed.data[number]
    name = _field_names[place]
    if PyBytes_Size(name) != length or memcmp(PyBytes_AsString(name), packed.data + at + 1, length):
        name = _field_names[place] = _arg(packed, at)
    return name


def hexists(db, list argv not None):
    return _has(db, argv, HASH, "hexists")


def hlen(db, list argv not None):
    return _length(db, argv, HASH, "hlen")


def hdel(db, list argv not None):
    return _discard(db, argv, HASH, "hdel")


def hset(db, list argv not None):
    cdef Py_ssize_t created = _set_fields(db, _fetch_hash(db, argv), argv)
    return _in_python("hset", db, argv) if created < 0 else created


def hmset(db, list argv not None):
    return _in_python("hmset", db, argv) if _set_fields(db, _fetch_hash(db, argv), argv) < 0 else OK


cdef Packed _fetch_hash(db, list argv):
    return None if len(argv) % 2 else _fetch(db, argv[1], HASH, True)


cdef Py_ssize_t _set_fields(db, Packed packed, list argv) except -2:
    """Execute HSET, and return the number of new fields. Return -1 if this is no usual case."""
    cdef Py_ssize_t number, longest, created = 0
    if packed is None or _room_for(packed, argv, 2) < 0:
        return -1
    if packed.is_compact:  # The encoding must stay.
        thresholds = db.keyspace.thresholds
        if (packed.args + len(argv) - 2) // 2 > <int64_t>thresholds.hash_max_listpack_entries:
            return -1
        longest = min(<int64_t>thresholds.hash_max_listpack_value, ARG_BYTES_MAX)
        for number in range(2, len(argv)):
            if PyBytes_Size(argv[number]) > longest:
                return -1
    cdef bint is_new = packed.args == 0
    for number in range(2, len(argv), 2):
        created += _put(packed, argv[number], argv[number + 1])
    _changed(db, argv[1], packed, is_new)
    return created


def hincrby(db, list argv not None):
    cdef int64_t increment, before = 0
    cdef Packed packed = _fetch(db, argv[1], HASH, True) if _integer(argv[3], &increment) else None
    if packed is not None:
        text = _value_of(packed, argv[2])
        if (text is None or _integer(text, &before)) and (
            before <= INT64_MAX - increment if increment >= 0 else before >= INT64_MIN - increment
        ):
            total = <object>(before + increment)
            if _set_fields(db, packed, [None, argv[1], argv[2], b"%d" % total]) >= 0:
                return total
    return _in_python("hincrby", db, argv)


# ---- sets (redis/handlers/sets.py)

def sadd(db, list argv not None):
    cdef Py_ssize_t number, added = 0
    cdef int64_t unused
    cdef Packed packed = _fetch(db, argv[1], SET, True)
    if packed is None or _room_for(packed, argv, 2) < 0:
        return _in_python("sadd", db, argv)
    cdef bint is_new = packed.args == 0
    for number in range(2, len(argv)):
        if _put(packed, argv[number], None):
            added += 1
            if packed.is_compact:  # as in `Set.add`
                packed.is_compact = (
                    _integer(argv[number], &unused)
                    and packed.args <= <int64_t>db.keyspace.thresholds.set_max_intset_entries
                )
    if added:
        _changed(db, argv[1], packed, is_new)
    return added


def srem(db, list argv not None):
    return _discard(db, argv, SET, "srem")


def sismember(db, list argv not None):
    return _has(db, argv, SET, "sismember")


def smembers(db, list argv not None):
    cdef Packed packed = _peek(db, argv[1], SET)
    if packed is None:
        return _in_python("smembers", db, argv)
    members = _add_args(packed, 0, packed.args, [])
    return SetReply(sorted(members, key=int) if packed.is_compact else members)


def scard(db, list argv not None):
    return _length(db, argv, SET, "scard")


# ---- sorted sets (redis/handlers/zsets.py)

cdef double _score_at(Packed packed, Py_ssize_t at) except? -1:
    """Return the score of the member at `at`. Its highest byte comes first."""
    cdef uint64_t bits = 0
    cdef double score
    cdef Py_ssize_t number
    at = _behind(packed, at)
    if packed.data[at] != SCORE_BYTES:
        raise ValueError("a score does not have 8 bytes")
    for number in range(SCORE_BYTES):
        bits = bits << 8 | packed.data[at + 1 + number]
    memcpy(&score, &bits, SCORE_BYTES)
    return score


cdef object _score_arg(double score):
    cdef uint64_t bits
    cdef unsigned char arg[SCORE_BYTES]
    cdef Py_ssize_t number
    memcpy(&bits, &score, SCORE_BYTES)
    for number in range(SCORE_BYTES):
        arg[SCORE_BYTES - 1 - number] = bits >> 8 * number & 0xFF
    return PyBytes_FromStringAndSize(<char *>arg, SCORE_BYTES)


cdef int _set_score(db, key, Packed packed, name, double score) except -2:
    """Like `SortedSet.set_score`. Return whether the member is new, or -1 if this is no usual case."""
    if packed is None or not packed.is_compact:
        return -1
    cdef Py_ssize_t at = _find(packed, name)
    cdef bint is_new = packed.args == 0
    if at >= 0 and _score_at(packed, at) == score:
        return 0
    arg = _score_arg(score + 0.0)  # -0 becomes 0
    if at < 0:
        thresholds = db.keyspace.thresholds
        if (
            _room_for(packed, [name, arg], 0) < 0
            or _members(packed) >= <int64_t>thresholds.zset_max_listpack_entries
            or PyBytes_Size(name) > <int64_t>thresholds.zset_max_listpack_value
        ):
            return -1
    _put(packed, name, arg)
    _changed(db, key, packed, is_new)
    return at < 0


def _add_one(db, key, score, name):
    cdef int added = _set_score(db, key, _fetch(db, key, SORTED_SET, True), name, score)
    return _python["_add_one"](db, key, score, name) if added < 0 else added


def zincrby(db, list argv not None):
    """Only for an increment that is an integer."""
    cdef int64_t increment
    cdef Py_ssize_t at
    cdef double score
    cdef Packed packed = _fetch(db, argv[1], SORTED_SET, True) if _integer(argv[2], &increment) else None
    if packed is not None:
        at = _find(packed, argv[3])
        score = <double>increment + (0.0 if at < 0 else _score_at(packed, at))
        if _set_score(db, argv[1], packed, argv[3], score) >= 0:
            return score
    return _in_python("zincrby", db, argv)


def zrange(db, list argv not None):
    reply = _range_of_ranks(db, argv, None)
    return _in_python("zrange", db, argv) if reply is None else reply


def zrevrange(db, list argv not None):
    reply = _range_of_ranks(db, argv, True)
    return _in_python("zrevrange", db, argv) if reply is None else reply


cdef object _range_of_ranks(db, list argv, reverse):
    """Execute ZRANGE or ZREVRANGE for a short range of ranks, also if the set is not packed. `reverse` is None if an
    option may set it. Return None if this is no usual case."""
    cdef int64_t first, end
    cdef Py_ssize_t number, length
    cdef bint with_scores = False
    cdef list pairs
    value = _peek_any_form(db, argv[1], SORTED_SET)
    if value is None:
        return None
    for number in range(4, len(argv)):
        option = argv[number].upper()
        if option == b"WITHSCORES":
            with_scores = True
        elif option == b"REV" and reverse is None:
            reverse = True
        else:
            return None
    length = len(value)
    if not _index_range(argv, length, &first, &end) or end - first > SHORT_RANGE_MAX:
        return None
    if reverse:
        first, end = length - end, length - first
    if type(value) is Packed:
        pairs = _in_order(<Packed>value)[first:end]
    elif with_scores or reverse:
        pairs = value.pairs(first, end)
    else:
        return value.names(first, end)
    if reverse:
        pairs.reverse()
    return Pairs([(name, score) for score, name in pairs]) if with_scores else [name for _, name in pairs]


cdef list _in_order(Packed packed):
    """Return the sorted pairs (score, name)."""
    cdef Py_ssize_t at = 0
    cdef list pairs = []
    while at < packed.size:
        pairs.append((_score_at(packed, at), _arg(packed, at)))
        at = _next_member(packed, at)
    pairs.sort()
    return pairs


def zrank(db, list argv not None):
    return _rank(db, argv, False, "zrank")


def zrevrank(db, list argv not None):
    return _rank(db, argv, True, "zrevrank")


cdef object _rank(db, list argv, bint from_top, name):
    """Also for a set that is not packed."""
    cdef Py_ssize_t at
    value = _peek_any_form(db, argv[1], SORTED_SET) if len(argv) == 3 else None
    if value is None:
        return _in_python(name, db, argv)
    if type(value) is Packed:
        at = _find(<Packed>value, argv[2])
        place = None if at < 0 else _in_order(<Packed>value).index((_score_at(<Packed>value, at), argv[2]))
    else:
        score = _get(value.members, argv[2])
        place = None if score is None else value.place((score, argv[2]))
    return len(value) - 1 - place if from_top and place is not None else place


def zrem(db, list argv not None):
    return _discard(db, argv, SORTED_SET, "zrem")


def zscore(db, list argv not None):
    cdef Packed packed = _peek(db, argv[1], SORTED_SET)
    if packed is None:
        return _in_python("zscore", db, argv)
    cdef Py_ssize_t at = _find(packed, argv[2])
    return None if at < 0 else <object>_score_at(packed, at)


def zcard(db, list argv not None):
    return _length(db, argv, SORTED_SET, "zcard")


# ---- lists (redis/handlers/lists.py)

def lpush(db, list argv not None):
    return _push(db, argv, True, "lpush")


def rpush(db, list argv not None):
    return _push(db, argv, False, "rpush")


cdef object _push(db, list argv, bint left, name):
    cdef Py_ssize_t number
    cdef Packed packed = _fetch(db, argv[1], LIST, True)
    if packed is None or _room_for(packed, argv, 2) < 0:
        return _in_python(name, db, argv)
    cdef bint is_new = packed.args == 0
    for number in range(2, len(argv)):
        _splice(packed, 0 if left else packed.size, False, argv[number])
    _changed(db, argv[1], packed, is_new)
    return packed.args


def lpop(db, list argv not None):
    return _pop(db, argv, True, "lpop")


def rpop(db, list argv not None):
    return _pop(db, argv, False, "rpop")


cdef object _pop(db, list argv, bint left, name):
    cdef Py_ssize_t at = 0
    cdef Packed packed = _fetch(db, argv[1], LIST, False) if len(argv) == 2 else None
    if packed is None:
        return _in_python(name, db, argv)
    while not left and _behind(packed, at) < packed.size:
        at = _behind(packed, at)
    element = _arg(packed, at)
    _splice(packed, at, True, None)
    _changed(db, argv[1], packed, False)
    return element


def lrange(db, list argv not None):
    cdef int64_t first, end
    cdef Packed packed = _peek(db, argv[1], LIST)
    if packed is None or not _index_range(argv, packed.args, &first, &end):
        return _in_python("lrange", db, argv)
    return _add_args(packed, first, end, [])


def lindex(db, list argv not None):
    cdef int64_t index
    cdef Packed packed = _peek(db, argv[1], LIST)
    if packed is None or not _integer(argv[2], &index) or not -<int64_t>packed.args <= index < packed.args:
        return _in_python("lindex", db, argv)
    return _arg_number(packed, index + packed.args if index < 0 else index)


def llen(db, list argv not None):
    return _length(db, argv, LIST, "llen")
