# cython: language_level=3, binding=False, wraparound=False, cdivision=True, auto_pickle=False
# cython: always_allow_keywords=False
"""Containers that keep short strings in one block of memory. Read `redis/engine/packed.py` first.

    [the bytes of all elements] [one byte for each: its length] [one byte for each: its tag]

A member is one element, or two: a name and its value or score. The tag of a name is a hash of it, so that `memchr`
finds it about as fast as a dict. Lists need no tags, and in a container with few elements they are not worth a byte.

The containers know no command, no threshold and no encoding. Each method does what the method of the same name does in
`redis/types/`, or in a dict. Three native versions follow them.
"""

from cpython.bytes cimport PyBytes_AsString, PyBytes_AsStringAndSize, PyBytes_FromStringAndSize, PyBytes_Size
from cpython.mem cimport PyMem_Free, PyMem_Realloc
from libc.stdint cimport uint32_t, uint64_t
from libc.string cimport memchr, memcmp, memcpy, memmove

from os import urandom
from zlib import crc32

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
    LENGTH_MAX = 512  # members, as in Redis's listpacks. It must not exceed WALK_MEMBERS_MAX or LISTED_MAX.
    SCORES_MAX = 128  # the same for a sorted set
    ELEMENT_BYTES_MAX = 255
    BYTES_MAX = 32768
    SCORE_BYTES = 8
    UNTAGGED_MAX = 128  # elements
    POOLED_BYTES_MAX = 512  # Python takes larger blocks from malloc
    CACHED_FIELDS = 4096

MEMBERS_MAX = LENGTH_MAX

cdef enum:  # the kinds of containers
    ELEMENTS, NAMES, FIELDS, SCORES

cdef uint64_t HASH_FACTOR = int.from_bytes(urandom(8)) | 1  # random, so that clients cannot choose names with one tag

cdef struct Text:
    char *start
    Py_ssize_t length


def subclass(container):
    """Return a new subclass. With a `class` statement, each object would have 16 more bytes, and the garbage collector
    would visit it."""
    cdef PyType_Slot end = PyType_Slot(0, NULL)
    cdef PyType_Spec spec = PyType_Spec(b"raftkv.Packed", 0, 0, Py_TPFLAGS_DEFAULT, &end)
    return PyType_FromSpecWithBases(&spec, (container,))


cdef class Packed:
    # Methods with `cdef` would add a pointer to each object. So they are functions.
    cdef char *data
    cdef unsigned short size, count  # the bytes of the elements, and their number
    cdef unsigned char kind, compact

    def __dealloc__(self):
        PyMem_Free(self.data)

    def __len__(self):
        return self.count // _width(self)

    def __iter__(self):
        return iter(_elements(self, 0, self.count, _width(self)))

    def has_room(self, list added not None):
        """Whether these elements can be added. For `Scores`, they are only the names."""
        return _has_room(self, added)

    def load(self, list elements not None):
        """Fill an empty container with the result of `dump`. Return False if that is impossible."""
        cdef Py_ssize_t number, at = 0, count = len(elements), size = _bytes_for(elements)
        cdef Text text
        if self.count or not count or size < 0 or count % _width(self) or not _fits(self, count, size):
            return False
        if self.kind == SCORES:
            for number in range(1, count, 2):
                if PyBytes_Size(elements[number]) != SCORE_BYTES:
                    return False
        _resize(self, _capacity(self, count, size))
        self.count, self.size = count, size
        for number in range(count):
            text = _text(elements[number])
            memcpy(self.data + at, text.start, text.length)
            _lengths(self)[number] = text.length
            at += text.length
        if _has_tags(self, count):
            _write_tags(self)
        return True

    def dump(self):
        return _elements(self, 0, self.count, 1)

    def copy(self):
        cdef Packed copied = type(self)()
        if self.count:
            _resize(copied, _capacity(self, self.count, self.size))
            memcpy(copied.data, self.data, _used_bytes(self, self.count, self.size))
        copied.count, copied.size, copied.compact = self.count, self.size, self.compact
        return copied

    def size_bytes(self, samples):
        return (sizeof(Packed) + 15) // 16 * 16 + _capacity(self, self.count, self.size)


# ---- reading the block

cdef inline Py_ssize_t _width(Packed packed) noexcept:
    """Return the number of elements for each member."""
    return 2 if packed.kind in (FIELDS, SCORES) else 1


cdef inline unsigned char *_lengths(Packed packed) noexcept:
    return <unsigned char *>packed.data + packed.size


cdef inline unsigned char *_tags(Packed packed) noexcept:
    return _lengths(packed) + packed.count


cdef inline bint _has_tags(Packed packed, Py_ssize_t count) noexcept:
    return packed.kind != ELEMENTS and count > UNTAGGED_MAX


cdef Py_ssize_t _bytes_between(Packed packed, Py_ssize_t first, Py_ssize_t end) noexcept:
    cdef unsigned char *lengths = _lengths(packed)
    cdef unsigned short size = 0  # a narrow type lets the processor add many lengths at once
    cdef Py_ssize_t number
    for number in range(first, end):
        size += lengths[number]
    return size


cdef inline Text _text_at(Packed packed, Py_ssize_t number) noexcept:
    return Text(packed.data + _bytes_between(packed, 0, number), _lengths(packed)[number])


cdef inline Text _text(element) except *:
    cdef Text text
    PyBytes_AsStringAndSize(element, &text.start, &text.length)
    return text


cdef inline object _bytes(Text text):
    return PyBytes_FromStringAndSize(text.start, text.length)


cdef inline bint _are_equal(Text one, Text other) noexcept:
    # Names often begin alike. So their last bytes are compared first.
    return one.length == other.length and (
        one.length == 0
        or (one.start[one.length - 1] == other.start[one.length - 1] and not memcmp(one.start, other.start, one.length))
    )


cdef Py_ssize_t _checked(Py_ssize_t index, Py_ssize_t end) except -1:
    if not 0 <= index < end:
        raise IndexError(index)
    return index


cdef list _elements(Packed packed, Py_ssize_t first, Py_ssize_t end, Py_ssize_t step):
    """Like a slice."""
    cdef Py_ssize_t number, at = _bytes_between(packed, 0, min(first, packed.count))
    cdef list found = []
    for number in range(max(0, first), min(end, packed.count)):
        if number == first:
            found.append(_bytes(Text(packed.data + at, _lengths(packed)[number])))
            first += step
        at += _lengths(packed)[number]
    return found


cdef inline unsigned short _hash(Text text) noexcept:
    cdef uint64_t word, mixed = text.length
    cdef Py_ssize_t at = 0
    while at + 8 <= text.length:
        memcpy(&word, text.start + at, 8)
        mixed = _mix(mixed ^ word)
        at += 8
    word = 0
    for at in range(at, text.length):
        word = word << 8 | <unsigned char>text.start[at]
    return _mix(mixed ^ word) * HASH_FACTOR >> 48


cdef inline uint64_t _mix(uint64_t word) noexcept:
    word *= HASH_FACTOR
    return word ^ word >> 32


cdef inline unsigned char _tag(Packed packed, Py_ssize_t number, Text text) noexcept:
    """Only values and scores have the tag 0."""
    return 0 if number & (_width(packed) - 1) else 1 + _hash(text) % 255


# ---- changing the block

cdef Py_ssize_t _bytes_for(list elements) except -2:
    """Return how many bytes these elements have, or -1 if they are too many or too long."""
    cdef Py_ssize_t length, size = 0
    if len(elements) > 2 * LENGTH_MAX:
        return -1
    for element in elements:
        length = PyBytes_Size(element)
        if length > ELEMENT_BYTES_MAX:
            return -1
        size += length
    return size


cdef inline bint _fits(Packed packed, Py_ssize_t count, Py_ssize_t size) noexcept:
    cdef Py_ssize_t length_max = SCORES_MAX if packed.kind == SCORES else LENGTH_MAX
    return packed.count + count <= _width(packed) * length_max and packed.size + size <= BYTES_MAX


cdef bint _has_room(Packed packed, list added) except -1:
    cdef Py_ssize_t at, number, size = _bytes_for(added), count = len(added)
    if size < 0:
        return False
    if packed.kind == SCORES:
        size, count = size + count * SCORE_BYTES, 2 * count
    if _fits(packed, count, size):
        return True
    if packed.kind == ELEMENTS:
        return False
    for at in range(0, len(added), 2 if packed.kind == FIELDS else 1):  # existing members take no more room
        number = _find(packed, added[at])
        if number >= 0:
            count -= _width(packed)
            size -= _lengths(packed)[number]
            if packed.kind == FIELDS:
                size -= min(_lengths(packed)[number + 1], PyBytes_Size(added[at + 1]))
    return _fits(packed, count, size)


cdef inline Py_ssize_t _used_bytes(Packed packed, Py_ssize_t count, Py_ssize_t size) noexcept:
    return size + (2 * count if _has_tags(packed, count) else count)


cdef inline Py_ssize_t _capacity(Packed packed, Py_ssize_t count, Py_ssize_t size) noexcept:
    """Return the size of the block for so many elements and bytes. It is rounded, so that most changes keep it."""
    cdef Py_ssize_t used = _used_bytes(packed, count, size)
    return (used + 15) // 16 * 16 if used <= POOLED_BYTES_MAX else (used + 127) // 128 * 128


cdef int _resize(Packed packed, Py_ssize_t capacity) except -1:
    cdef void *data = PyMem_Realloc(packed.data, capacity)
    if data == NULL:
        raise MemoryError
    packed.data = <char *>data
    return 0


cdef void _write_tags(Packed packed) noexcept:
    cdef Py_ssize_t number, at = 0
    for number in range(packed.count):
        _tags(packed)[number] = _tag(packed, number, Text(packed.data + at, _lengths(packed)[number]))
        at += _lengths(packed)[number]


cdef inline Py_ssize_t _shift(Packed packed, Py_ssize_t start, Py_ssize_t end, Py_ssize_t distance) noexcept:
    """Move the bytes from `start` to `end`, and return their new end."""
    if distance:
        memmove(packed.data + start + distance, packed.data + start, end - start)
    return end + distance


cdef int _splice(Packed packed, Py_ssize_t number, Py_ssize_t removed, element) except -1:
    """Remove `removed` elements from the one with this `number` on. Insert `element` there unless it is None. It may
    replace at most one."""
    cdef Text text = Text(NULL, 0) if element is None else _text(element)
    cdef Py_ssize_t behind = number + removed, at = _bytes_between(packed, 0, number)
    cdef Py_ssize_t removed_bytes = _bytes_between(packed, number, behind)
    cdef Py_ssize_t more = (element is not None) - removed, more_bytes = text.length - removed_bytes
    if text.length > ELEMENT_BYTES_MAX or not _fits(packed, more, more_bytes):
        raise OverflowError("ask has_room first")

    cdef Py_ssize_t before = _capacity(packed, packed.count, packed.size)
    cdef Py_ssize_t after = _capacity(packed, packed.count + more, packed.size + more_bytes)
    if after > before:
        _resize(packed, after)
    cdef bint keeps_tags = _has_tags(packed, packed.count) and _has_tags(packed, packed.count + more)
    cdef Py_ssize_t end = packed.size + packed.count
    if keeps_tags:
        end = _shift(packed, end + behind, end + packed.count, more)
    end = _shift(packed, packed.size + behind, end, more)
    _shift(packed, at + removed_bytes, end, more_bytes)
    packed.count += more
    packed.size += more_bytes

    if element is not None:
        memcpy(packed.data + at, text.start, text.length)
        _lengths(packed)[number] = text.length
        if keeps_tags:
            _tags(packed)[number] = _tag(packed, number, text)
        elif _has_tags(packed, packed.count):
            _write_tags(packed)
    if after < before:
        _resize(packed, after)
    return 0


# ---- lists

cdef class Elements(Packed):
    """A `List`, and its `ChunkedList`."""

    @property
    def elements(self):
        return self

    def push_left(self, bytes element not None):
        _splice(self, 0, 0, element)

    def push_right(self, bytes element not None):
        _splice(self, self.count, 0, element)

    def extend_left(self, list elements not None):
        for element in elements:
            _splice(self, 0, 0, element)

    def extend_right(self, list elements not None):
        for element in elements:
            _splice(self, self.count, 0, element)

    def pop_left(self):
        return _pop(self, 0)

    def pop_right(self):
        return _pop(self, self.count - 1)

    def get(self, Py_ssize_t index):
        return _bytes(_text_at(self, _checked(index, self.count)))

    def set(self, Py_ssize_t index, bytes element not None):
        _splice(self, _checked(index, self.count), 1, element)

    def insert(self, Py_ssize_t index, bytes element not None):
        _splice(self, _checked(index, self.count + 1), 0, element)

    def range(self, Py_ssize_t start, Py_ssize_t stop):
        return _elements(self, start, stop, 1)

    def trim(self, Py_ssize_t start, Py_ssize_t stop):
        _checked(start, _checked(stop, self.count + 1))
        _splice(self, stop, self.count - stop, None)
        _splice(self, 0, start, None)

    def remove(self, element, most, *, bint from_right):
        cdef list indexes = _indexes_of(self, element)
        cdef Py_ssize_t count = min(most, len(indexes))
        cdef Py_ssize_t searched = self.count
        if count and count == most:
            searched = self.count - indexes[len(indexes) - count] if from_right else indexes[count - 1] + 1
        for index in reversed(indexes[len(indexes) - count :] if from_right else indexes[:count]):
            _splice(self, index, 1, None)
        return count, searched

    def places_of(self, element, most, *, bint from_right=False):
        cdef list places = _indexes_of(self, element)
        if from_right:
            places = [self.count - 1 - index for index in reversed(places)]
        return iter([place for place in places if place < most])


cdef object _pop(Packed packed, Py_ssize_t number):
    element = _bytes(_text_at(packed, _checked(number, packed.count)))
    _splice(packed, number, 1, None)
    return element


cdef list _indexes_of(Packed packed, element):
    cdef Text wanted = _text(element)
    cdef Py_ssize_t number, at = 0
    cdef list found = []
    for number in range(packed.count):
        if _are_equal(Text(packed.data + at, _lengths(packed)[number]), wanted):
            found.append(number)
        at += _lengths(packed)[number]
    return found


# ---- members with names

cdef struct Pair:
    double score
    Text name
    Py_ssize_t number  # of the name among the elements


cdef class Members(Packed):
    """A `DictCollection`, its dict and its `KeyIndex`."""

    def __cinit__(self):
        self.kind, self.compact = NAMES, True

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
        cdef Py_ssize_t number = _find(self, name)
        if number < 0:
            raise KeyError(name)
        return _value(self, number, _text_at(self, number))

    def get(self, name, default=None):
        cdef Py_ssize_t number = _find(self, name)
        return default if number < 0 else _value(self, number, _text_at(self, number))

    def items(self):
        return self.as_dict().items()

    def as_dict(self):
        cdef Pair pairs[LENGTH_MAX]
        cdef Pair pair
        cdef dict members = {}
        for pair in pairs[: _list_pairs(self, pairs)]:
            name = _field(pair.name) if self.kind == FIELDS else _bytes(pair.name)
            members[name] = _value(self, pair.number, pair.name)
        return members

    def name_at(self, Py_ssize_t place):
        return _bytes(_text_at(self, _width(self) * _checked(place, len(self))))

    def discard(self, name):
        cdef Py_ssize_t number = _find(self, name)
        if number >= 0:
            _splice(self, number, _width(self), None)
        return number >= 0

    def _page_by_hash(self, double cursor, count):
        cdef Pair pairs[LENGTH_MAX]
        cdef Pair pair
        cdef Py_ssize_t end, left = 0
        for pair in pairs[: _list_pairs(self, pairs)]:
            pair.score = _crc32(pair.name)
            if pair.score >= cursor:
                pairs[left] = pair
                left += 1
        end = min(max(1, count), left)
        _sort(pairs, left, 0, end + 1)
        if end < left and pairs[end].score == pairs[end - 1].score:  # no cursor leads between names with one hash
            _sort(pairs, left, 0, left)
            while end < left and pairs[end].score == pairs[end - 1].score:
                end += 1
        return <uint32_t>pairs[end].score if end < left else 0, [_bytes(pair.name) for pair in pairs[:end]]


cdef Py_ssize_t _find(Packed packed, name) except -2:
    """Return the number of a member's first element, or -1."""
    cdef Text wanted = _text(name)
    cdef Py_ssize_t number = 0, at = 0, width = _width(packed)
    cdef unsigned char *lengths = _lengths(packed)
    if wanted.length > ELEMENT_BYTES_MAX:
        return -1
    if _has_tags(packed, packed.count):
        return _find_by_tag(packed, wanted)
    while number < packed.count:
        if _are_equal(Text(packed.data + at, lengths[number]), wanted):
            return number
        at += lengths[number] + (lengths[number + 1] if width == 2 else 0)
        number += width
    return -1


cdef Py_ssize_t _find_by_tag(Packed packed, Text wanted) noexcept:
    cdef unsigned char tag = _tag(packed, 0, wanted)
    cdef unsigned char *tags = _tags(packed)
    cdef unsigned char *found = <unsigned char *>memchr(tags, tag, packed.count)
    while found != NULL:
        if _are_equal(_text_at(packed, found - tags), wanted):
            return found - tags
        found = <unsigned char *>memchr(found + 1, tag, tags + packed.count - (found + 1))
    return -1


cdef object _value(Packed packed, Py_ssize_t number, Text name):
    """Return what follows `name`, which is the element with this number."""
    if packed.kind == FIELDS:
        return _bytes(Text(name.start + name.length, _lengths(packed)[number + 1]))
    return <object>_score(name) if packed.kind == SCORES else None


cdef inline double _score(Text name) noexcept:
    """Return the score that follows `name`. Its highest byte comes first."""
    cdef unsigned char *start = <unsigned char *>name.start + name.length
    cdef uint64_t bits = <uint64_t>_four_bytes(start) << 32 | _four_bytes(start + 4)
    cdef double score
    memcpy(&score, &bits, SCORE_BYTES)
    return score


cdef inline uint32_t _four_bytes(unsigned char *start) noexcept:
    return <uint32_t>start[0] << 24 | <uint32_t>start[1] << 16 | <uint32_t>start[2] << 8 | start[3]


cdef int _put(Packed packed, name, value) except -1:
    """Add a member, or give it another value. Return whether it is new."""
    cdef Py_ssize_t number = _find(packed, name), length = PyBytes_Size(value)
    if number >= 0:
        return _splice(packed, number + 1, 1, value)
    if length > ELEMENT_BYTES_MAX or not _fits(packed, 2, PyBytes_Size(name) + length):
        raise OverflowError("ask has_room first")  # a name must not stay without its value
    _splice(packed, packed.count, 0, name)
    _splice(packed, packed.count, 0, value)
    return 1


cdef class Names(Members):
    """For a `Set`."""

    def put_all(self, list names not None):
        cdef Py_ssize_t before = self.count
        for name in names:
            if _find(self, name) < 0:
                _splice(self, self.count, 0, name)
        return self.count - before


cdef class Fields(Members):
    """For a `Hash`."""

    def __cinit__(self):
        self.kind = FIELDS

    def values(self):
        return _elements(self, 1, self.count, 2)

    def put_all(self, list pairs not None):
        cdef Py_ssize_t number, added = 0
        for number in range(0, len(pairs), 2):
            added += _put(self, pairs[number], pairs[number + 1])
        return added


cdef list _fields = [b""] * CACHED_FIELDS
# Many hashes have the same fields. To find a name here is quicker than to make it and to compute its hash for a dict.


cdef object _field(Text text):
    """Like `_bytes`."""
    cdef Py_ssize_t place = _hash(text) % CACHED_FIELDS
    name = _fields[place]
    if not _are_equal(_text(name), text):
        name = _fields[place] = _bytes(text)
    return name


cdef class Scores(Members):
    """For a `SortedSet`. The members are in the order of its dict, which is part of the state. So a range has to sort
    them."""

    def __cinit__(self):
        self.kind = SCORES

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
        cdef Pair pairs[SCORES_MAX]
        cdef Py_ssize_t at, place = 0
        score, name = pair
        cdef Pair wanted = Pair(score, _text(name), 0)
        for at in range(_list_pairs(self, pairs)):
            place += _is_before(&pairs[at], &wanted)
        return place

    def pairs(self, Py_ssize_t first, Py_ssize_t behind):
        cdef Pair pairs[SCORES_MAX]
        cdef Pair pair
        return [(pair.score, _bytes(pair.name)) for pair in pairs[: _list_range(self, pairs, first, behind)]]

    def names(self, Py_ssize_t first, Py_ssize_t behind):
        cdef Pair pairs[SCORES_MAX]
        cdef Pair pair
        return [_bytes(pair.name) for pair in pairs[: _list_range(self, pairs, first, behind)]]

    def pop_at(self, Py_ssize_t place):
        cdef Pair pairs[SCORES_MAX]
        _list_range(self, pairs, _checked(place, len(self)), place + 1)
        pair = pairs[0].score, _bytes(pairs[0].name)
        _splice(self, pairs[0].number, 2, None)
        return pair

    def discard_at(self, Py_ssize_t first, Py_ssize_t behind):
        cdef Pair pairs[SCORES_MAX]
        cdef Pair pair
        cdef list numbers = [pair.number for pair in pairs[: _list_range(self, pairs, first, behind)]]
        numbers.sort()
        for number in reversed(numbers):
            _splice(self, number, 2, None)


# ---- members in order

cdef Py_ssize_t _list_pairs(Packed packed, Pair *pairs) noexcept:
    """Fill `pairs` with all members, and return their number."""
    cdef Py_ssize_t place, width = _width(packed), length = packed.count // width
    cdef unsigned char *lengths = _lengths(packed)
    cdef Text name = Text(packed.data, 0)
    for place in range(length):
        name.length = lengths[width * place]
        pairs[place] = Pair(_score(name) if packed.kind == SCORES else 0, name, width * place)
        name.start += name.length + (lengths[2 * place + 1] if width == 2 else 0)
    return length


cdef Py_ssize_t _list_range(Packed packed, Pair *pairs, Py_ssize_t first, Py_ssize_t behind) noexcept:
    """Like `_list_pairs`, for a range of the members in the order of their scores."""
    first, behind = max(0, first), min(packed.count // 2, behind)
    if first >= behind:
        return 0
    _sort(pairs, _list_pairs(packed, pairs), first, behind)
    memmove(pairs, pairs + first, (behind - first) * sizeof(Pair))
    return behind - first


cdef inline bint _is_before(Pair *one, Pair *other) noexcept:
    if one.score != other.score:
        return one.score < other.score
    cdef int order = memcmp(one.name.start, other.name.start, min(one.name.length, other.name.length))
    return order < 0 if order else one.name.length < other.name.length


cdef void _sort(Pair *pairs, Py_ssize_t count, Py_ssize_t first, Py_ssize_t behind) noexcept:
    """Put the right pairs at the places from `first` up to `behind`: a quicksort that skips the other parts."""
    if count < 2 or first >= count or behind <= 0:
        return
    cdef Pair pivot = pairs[count // 2]
    cdef Py_ssize_t low = 0, high = count - 1
    while low <= high:
        while _is_before(&pairs[low], &pivot):
            low += 1
        while _is_before(&pivot, &pairs[high]):
            high -= 1
        if low <= high:
            pairs[low], pairs[high] = pairs[high], pairs[low]
            low += 1
            high -= 1
    _sort(pairs, high + 1, first, behind)
    _sort(pairs + low, count - low, first - low, behind - low)


cdef uint32_t CRC_TABLE[256]
CRC_TABLE[:] = [crc32(bytes([byte]), 0xFFFFFFFF) ^ 0xFFFFFFFF for byte in range(256)]


cdef inline uint32_t _crc32(Text text) noexcept:
    cdef uint32_t crc = 0xFFFFFFFFU
    cdef Py_ssize_t at
    for at in range(text.length):
        crc = CRC_TABLE[<unsigned char>(crc ^ text.start[at])] ^ crc >> 8
    return ~crc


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
    cdef Packed made = form()
    return made if _has_room(made, argv[2:]) else None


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
            _splice(made, made.count, 0, argv[number])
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
        _splice(made, made.count, 0, argv[number])
    values[argv[1]] = made
    return made.count
