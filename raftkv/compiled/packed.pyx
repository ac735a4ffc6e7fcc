# cython: language_level=3, binding=False, wraparound=False, cdivision=True, auto_pickle=False
# cython: always_allow_keywords=False
"""Containers that keep a few short strings in one block of memory. Read `redis/engine/packed.py` first.

One byte before each element has its length. The containers know no command, no threshold and no encoding. Each method
does what the method of the same name does in `redis/types/`, or in a dict. Three native versions follow them.
"""

from cpython.bytes cimport PyBytes_AsString, PyBytes_AsStringAndSize, PyBytes_FromStringAndSize, PyBytes_Size
from cpython.mem cimport PyMem_Free, PyMem_Realloc
from libc.stdint cimport uint64_t
from libc.string cimport memcmp, memcpy, memmove

cdef extern from "Python.h":
    ctypedef struct PyType_Slot:
        int slot
        void *pfunc

    ctypedef struct PyType_Spec:
        const char *name
        int basicsize, itemsize
        unsigned int flags
        PyType_Slot *slots

    object PyType_FromSpecWithBases(PyType_Spec *spec, object bases)
    unsigned int Py_TPFLAGS_DEFAULT

cdef enum:
    ELEMENTS_MAX = 64  # More would make it too slow to unpack a value, and `costs.counting_small` would not count that.
    ELEMENT_BYTES_MAX = 255
    BYTES_MAX = 2048
    SCORE_BYTES = 8

MEMBERS_MAX = ELEMENTS_MAX

cdef enum:  # what follows the name of a member
    NOTHING, STRING, SCORE


def subclass(container):
    """Return a new subclass. With a `class` statement, each object would have 16 more bytes, and the garbage collector
    would visit it."""
    cdef PyType_Slot end = PyType_Slot(0, NULL)
    cdef PyType_Spec spec = PyType_Spec(b"raftkv.Packed", 0, 0, Py_TPFLAGS_DEFAULT, &end)
    return PyType_FromSpecWithBases(&spec, (container,))


cdef class Packed:
    # Methods with `cdef` would add a pointer to each object. So they are functions.
    cdef unsigned char *data
    cdef unsigned short size, count
    cdef unsigned char follows, compact

    def __dealloc__(self):
        PyMem_Free(self.data)

    def __len__(self):
        return self.count // _width(self)

    def __iter__(self):
        return iter(_elements(self, 0, self.count, _width(self)))

    def has_room(self, list added not None):
        """Whether these elements can be added. For `Scores`, they are only the names."""
        cdef Py_ssize_t size = _bytes_for(added), count = len(added)
        if size < 0:
            return False
        if self.follows == SCORE:
            size, count = size + count * (1 + SCORE_BYTES), 2 * count
        return _fits(self, count, size)

    def load(self, list elements not None):
        """Fill an empty container with the result of `dump`. Return False if that is impossible."""
        cdef Py_ssize_t number, size = _bytes_for(elements)
        if self.count or size <= 0 or len(elements) % _width(self) or not _fits(self, len(elements), size):
            return False
        if self.follows == SCORE:
            for number in range(1, len(elements), 2):
                if PyBytes_Size(elements[number]) != SCORE_BYTES:
                    return False
        _resize(self, size)
        for element in elements:
            self.size += _write(self, self.size, element)
        self.count = len(elements)
        return True

    def dump(self):
        return _elements(self, 0, self.count, 1)

    def copy(self):
        cdef Packed copied = type(self)()
        copied.load(self.dump())
        copied.compact = self.compact
        return copied

    def size_bytes(self, samples):
        return (sizeof(Packed) + 15) // 16 * 16 + (self.size + 15) // 16 * 16


cdef inline Py_ssize_t _width(Packed packed) noexcept:
    """Return the number of elements for each member."""
    return 1 if packed.follows == NOTHING else 2


cdef inline Py_ssize_t _behind(Packed packed, Py_ssize_t at) noexcept:
    """Return the position behind the element at `at`."""
    return at + 1 + packed.data[at]


cdef inline Py_ssize_t _next_member(Packed packed, Py_ssize_t at) noexcept:
    return _behind(packed, at if packed.follows == NOTHING else _behind(packed, at))


cdef inline object _element(Packed packed, Py_ssize_t at):
    return PyBytes_FromStringAndSize(<char *>packed.data + at + 1, packed.data[at])


cdef Py_ssize_t _position(Packed packed, Py_ssize_t number) except -1:
    cdef Py_ssize_t at = 0
    if not 0 <= number < packed.count:
        raise IndexError(number)
    for _ in range(number):
        at = _behind(packed, at)
    return at


cdef list _elements(Packed packed, Py_ssize_t first, Py_ssize_t end, Py_ssize_t step):
    """Like a slice."""
    cdef Py_ssize_t number, at = 0
    cdef list found = []
    for number in range(min(end, packed.count)):
        if number == first:
            found.append(_element(packed, at))
            first += step
        at = _behind(packed, at)
    return found


cdef Py_ssize_t _bytes_for(list elements) except -2:
    """Return how many bytes these elements need, or -1 if they are too many or too long."""
    cdef Py_ssize_t length, size = 0
    if len(elements) > ELEMENTS_MAX:
        return -1
    for element in elements:
        length = PyBytes_Size(element)
        if length > ELEMENT_BYTES_MAX:
            return -1
        size += 1 + length
    return size


cdef inline bint _fits(Packed packed, Py_ssize_t count, Py_ssize_t size) noexcept:
    return packed.count + count <= ELEMENTS_MAX and packed.size + size <= BYTES_MAX


cdef int _resize(Packed packed, Py_ssize_t size) except -1:
    cdef void *data = PyMem_Realloc(packed.data, size)
    if data == NULL:
        raise MemoryError
    packed.data = <unsigned char *>data
    return 0


cdef inline Py_ssize_t _write(Packed packed, Py_ssize_t at, element) except -1:
    cdef Py_ssize_t length = PyBytes_Size(element)
    packed.data[at] = length
    memcpy(packed.data + at + 1, PyBytes_AsString(element), length)
    return 1 + length


cdef int _splice(Packed packed, Py_ssize_t at, bint removes, element) except -1:
    """Remove the element at `at` if `removes`, and insert `element` there unless it is None."""
    cdef Py_ssize_t old = 1 + packed.data[at] if removes else 0
    cdef Py_ssize_t new = 0 if element is None else 1 + PyBytes_Size(element)
    if new > 1 + ELEMENT_BYTES_MAX or not _fits(packed, (new > 0) - (old > 0), new - old):
        raise OverflowError("ask has_room first")
    if new > old:
        _resize(packed, packed.size + new - old)
    memmove(packed.data + at + new, packed.data + at + old, packed.size - at - old)
    if new:
        _write(packed, at, element)
    packed.size += new - old
    packed.count += (new > 0) - (old > 0)
    if new < old:
        _resize(packed, packed.size)
    return 0


# ---- lists

cdef class Elements(Packed):
    """A `List`, and its `ChunkedList`."""

    @property
    def elements(self):
        return self

    def extend_left(self, list elements not None):
        for element in elements:
            _splice(self, 0, False, element)

    def extend_right(self, list elements not None):
        for element in elements:
            _splice(self, self.size, False, element)

    def pop_left(self):
        return _pop(self, 0)

    def pop_right(self):
        return _pop(self, self.count - 1)

    def get(self, Py_ssize_t index):
        return _element(self, _position(self, index))

    def range(self, Py_ssize_t start, Py_ssize_t stop):
        return _elements(self, start, stop, 1)


cdef object _pop(Packed packed, Py_ssize_t number):
    cdef Py_ssize_t at = _position(packed, number)
    element = _element(packed, at)
    _splice(packed, at, True, None)
    return element


# ---- members with names

cdef class Members(Packed):
    """A `DictCollection`, and its dict."""

    def __cinit__(self):
        self.compact = True

    @property
    def members(self):
        return self

    @property
    def is_compact(self):
        return <bint>self.compact

    @is_compact.setter
    def is_compact(self, bint is_compact):
        self.compact = is_compact

    def __contains__(self, name):
        return _find(self, name) >= 0

    def __getitem__(self, name):
        cdef Py_ssize_t at = _find(self, name)
        if at < 0:
            raise KeyError(name)
        return _value(self, at)

    def get(self, name, default=None):
        cdef Py_ssize_t at = _find(self, name)
        return default if at < 0 else _value(self, at)

    def items(self):
        return self.as_dict().items()

    def as_dict(self):
        cdef Py_ssize_t at = 0
        cdef dict members = {}
        while at < self.size:
            members[_field(self, at) if self.follows == STRING else _element(self, at)] = _value(self, at)
            at = _next_member(self, at)
        return members

    def discard(self, name):
        cdef Py_ssize_t at = _find(self, name)
        if at >= 0:
            for _ in range(_width(self)):
                _splice(self, at, True, None)
        return at >= 0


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


cdef object _value(Packed packed, Py_ssize_t at):
    if packed.follows == STRING:
        return _element(packed, _behind(packed, at))
    return <object>_score(packed, at) if packed.follows == SCORE else None


cdef int _put(Packed packed, name, value) except -1:
    """Add a member, or give it another value. Return whether it is new."""
    cdef Py_ssize_t at = _find(packed, name), length = PyBytes_Size(value)
    if at >= 0:
        return _splice(packed, _behind(packed, at), True, value)
    if length > ELEMENT_BYTES_MAX or not _fits(packed, 2, 2 + PyBytes_Size(name) + length):
        raise OverflowError("ask has_room first")  # a name must not stay without its value
    _splice(packed, packed.size, False, name)
    _splice(packed, packed.size, False, value)
    return 1


cdef class Names(Members):
    """For a `Set`."""

    def put_all(self, list names not None):
        cdef Py_ssize_t before = self.count
        for name in names:
            if _find(self, name) < 0:
                _splice(self, self.size, False, name)
        return self.count - before


cdef class Fields(Members):
    """For a `Hash`."""

    def __cinit__(self):
        self.follows = STRING

    def values(self):
        return _elements(self, 1, self.count, 2)

    def put_all(self, list pairs not None):
        cdef Py_ssize_t number, added = 0
        for number in range(0, len(pairs), 2):
            added += _put(self, pairs[number], pairs[number + 1])
        return added


cdef list _fields = [b""] * 256
# Many hashes have the same fields. To find a name here is quicker than to make it and to compute its hash for a dict.


cdef object _field(Packed packed, Py_ssize_t at):
    """Like `_element`."""
    cdef unsigned char place = 0, length = packed.data[at]
    cdef Py_ssize_t number
    for number in range(at, at + 1 + length):
        place = 31 * place + packed.data[number]
    name = _fields[place]
    if PyBytes_Size(name) != length or memcmp(PyBytes_AsString(name), packed.data + at + 1, length):
        name = _fields[place] = _element(packed, at)
    return name


cdef class Scores(Members):
    """For a `SortedSet`. The members are in the order of its dict, so a range has to sort them."""

    def __cinit__(self):
        self.follows = SCORE

    def put(self, name, double score):
        cdef uint64_t bits
        cdef unsigned char element[SCORE_BYTES]
        cdef Py_ssize_t number
        memcpy(&bits, &score, SCORE_BYTES)
        for number in range(SCORE_BYTES):
            element[SCORE_BYTES - 1 - number] = bits >> 8 * number & 0xFF
        _put(self, name, PyBytes_FromStringAndSize(<char *>element, SCORE_BYTES))

    def make_large(self):
        self.compact = False

    def place(self, pair):
        cdef Pair wanted
        cdef Py_ssize_t place = 0, at = 0
        wanted.score, name = pair
        PyBytes_AsStringAndSize(name, &wanted.name, &wanted.length)
        while at < self.size:
            place += _is_before(_pair(self, at), wanted)
            at = _next_member(self, at)
        return place

    def pairs(self, Py_ssize_t first, Py_ssize_t behind):
        return _in_order(self, first, behind, True)

    def names(self, Py_ssize_t first, Py_ssize_t behind):
        return _in_order(self, first, behind, False)


cdef struct Pair:
    double score
    char *name
    Py_ssize_t length


cdef double _score(Packed packed, Py_ssize_t at) noexcept:
    """Return the score of the member at `at`. Its highest byte comes first."""
    cdef uint64_t bits = 0
    cdef double score
    cdef Py_ssize_t number
    at = _behind(packed, at)
    for number in range(SCORE_BYTES):
        bits = bits << 8 | packed.data[at + 1 + number]
    memcpy(&score, &bits, SCORE_BYTES)
    return score


cdef inline Pair _pair(Packed packed, Py_ssize_t at) noexcept:
    return Pair(_score(packed, at), <char *>packed.data + at + 1, packed.data[at])


cdef inline bint _is_before(Pair one, Pair other) noexcept:
    if one.score != other.score:
        return one.score < other.score
    cdef int order = memcmp(one.name, other.name, min(one.length, other.length))
    return order < 0 if order else one.length < other.length


cdef list _in_order(Packed packed, Py_ssize_t first, Py_ssize_t behind, bint with_scores):
    cdef Pair pairs[ELEMENTS_MAX]
    cdef Pair pair
    cdef Py_ssize_t place, count = 0, at = 0
    cdef list found = []
    while at < packed.size:  # insertion sort
        pair, place = _pair(packed, at), count
        while place and _is_before(pair, pairs[place - 1]):
            pairs[place] = pairs[place - 1]
            place -= 1
        pairs[place] = pair
        count += 1
        at = _next_member(packed, at)
    for place in range(max(0, first), min(count, behind)):
        name = PyBytes_FromStringAndSize(pairs[place].name, pairs[place].length)
        found.append((pairs[place].score, name) if with_scores else name)
    return found


# ---- native versions of HSET, SADD and RPUSH (`compiled/__init__.py`), only for a new key

python = {}
"""Name -> the Python function. `has_compiled` fills this."""

cdef object _hash_form = None, _set_form = None, _list_form = None, _are_integers = None


cdef object _values_lacking(db, key):
    """Return the values of the database, if a write only has to store this new key there."""
    values = db.values
    return values if key not in values and not db.has_observers and key not in db.watched else None


cdef Packed _with_room(form, list argv):
    """Return an empty container, or None if the arguments behind the key do not fit into one."""
    cdef Py_ssize_t size = _bytes_for(argv[2:])
    return form() if 0 <= size <= BYTES_MAX else None


def hset(db, list argv not None):
    """This repeats the threshold of `Hash.set_all`."""
    global _hash_form
    cdef Py_ssize_t number, longest = 0, added = 0
    if _hash_form is None:
        _hash_form = python["hset"].__globals__["Hash"].packed_form
    values = None if len(argv) % 2 else _values_lacking(db, argv[1])
    cdef Packed made = None if values is None else _with_room(_hash_form, argv)
    if made is None:
        return python["hset"](db, argv)
    for number in range(2, len(argv), 2):
        added += _put(made, argv[number], argv[number + 1])
        longest = max(longest, PyBytes_Size(argv[number]), PyBytes_Size(argv[number + 1]))
    thresholds = db.keyspace.thresholds
    made.compact = added <= thresholds.hash_max_listpack_entries and longest <= thresholds.hash_max_listpack_value
    values[argv[1]] = made
    return added


def sadd(db, list argv not None):
    """This repeats the threshold of `Set.add_all`."""
    global _set_form, _are_integers
    cdef Py_ssize_t number
    if _set_form is None:
        kind = python["sadd"].__globals__["Set"]
        _set_form, _are_integers = kind.packed_form, kind.add_all.__globals__["are_integers"]
    values = _values_lacking(db, argv[1])
    cdef Packed made = None if values is None else _with_room(_set_form, argv)
    if made is None:
        return python["sadd"](db, argv)
    for number in range(2, len(argv)):
        if _find(made, argv[number]) < 0:
            _splice(made, made.size, False, argv[number])
    made.compact = _are_integers(argv[2:]) and made.count <= db.keyspace.thresholds.set_max_intset_entries
    values[argv[1]] = made
    return made.count


def rpush(db, list argv not None):
    global _list_form
    cdef Py_ssize_t number
    if _list_form is None:
        _list_form = python["rpush"].__globals__["List"].packed_form
    values = _values_lacking(db, argv[1])
    cdef Packed made = None if values is None else _with_room(_list_form, argv)
    if made is None:
        return python["rpush"](db, argv)
    for number in range(2, len(argv)):
        _splice(made, made.size, False, argv[number])
    values[argv[1]] = made
    return made.count
