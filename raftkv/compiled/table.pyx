# cython: language_level=3, binding=False, wraparound=False, cdivision=True, auto_pickle=False
"""A mapping from bytes to anything that grows without a pause. Read `redis/engine/tables.py` first.

    buckets   by the first bits of the key's CRC-32. Each has slots (CRC-32, position), sorted by CRC-32
    chunks    the entries (key, value), in the order of insertion. A position is a chunk's id and an offset
    rows      the chunks in their order, and how many entries each has left

No step touches more than one bucket or two chunks, except that the buckets are split a few times, up to a million keys.
A deleted entry leaves a hole. Two neighbouring chunks with many holes are joined.

Clients can choose keys with the same CRC-32. Those that would make a bucket slow are in a dict instead (`crowded`).

An entry has its value as a word of 64 bits, on any machine. Integers and short strings need no object (`word_of`).

A `FrozenView` needs no copy. While there is one, each change first notes what was there in the newest view. An older
view also reads the notes of all newer ones.
"""

cimport cython
from cpython.bytes cimport PyBytes_AsStringAndSize, PyBytes_FromStringAndSize
from cpython.long cimport PyLong_AsLongLongAndOverflow
from cpython.mem cimport PyMem_Free, PyMem_Malloc, PyMem_Realloc
from cpython.object cimport PyObject
from cpython.ref cimport Py_XDECREF, Py_XINCREF
from libc.stdint cimport uint32_t, uint64_t, uintptr_t
from libc.string cimport memcmp, memcpy, memmove, memset

from types import GenericAlias

cdef extern from *:
    """
    #ifdef __GNUC__
    #define load_ahead(address) __builtin_prefetch(address)
    #else
    #define load_ahead(address) ((void)(address))
    #endif
    """
    void load_ahead(const void *address) noexcept
    Py_ssize_t Py_REFCNT(PyObject *)

cdef enum:
    OFFSET_BITS = 10
    CHUNK_ENTRIES = 1 << OFFSET_BITS
    JOINED_MAX = 768  # two neighbours with no more entries become one chunk
    CHUNKS_MAX = (1 << 22) - 1
    BUCKET_BITS_MAX = 16
    SLOTS_USUAL = 64  # with more keys for each bucket, all buckets are split in four
    SLOTS_MAX = 8192
    SAME_CRC_MAX = 64
    GROUP_BITS = 8  # keys are counted for so many buckets together, so that a rank is found quickly
    AHEAD = 64

cdef struct Entry:
    PyObject *key  # NULL: a hole
    uint64_t word

cdef struct Chunk:
    uint32_t serial  # unlike an id, it is not used again
    uint32_t used  # the entries behind this one were never written
    Entry entries[CHUNK_ENTRIES]
    uint32_t crcs[CHUNK_ENTRIES]

cdef struct Row:
    uint32_t id, serial, length

cdef struct Slot:
    uint32_t crc, position

cdef struct Bucket:
    Slot *slots
    uint32_t length, room

cdef object MISSING = object()

cdef list waiting = []


def free_later_in(list containers not None):
    """Tables and views that end put their content into this list (`lazy_free.waiting`)."""
    global waiting
    waiting = containers


cdef void *resized(void *block, size_t size) except NULL:
    cdef void *made = PyMem_Realloc(block, size or 1)
    if made == NULL:
        raise MemoryError
    return made


cdef void *zeros(size_t size) except NULL:
    return memset(resized(NULL, size), 0, size)


# ---- values

cdef enum:  # The lowest two bits of a word tell its form. In an address, they would be zero.
    OBJECT = 0  # the address of an object
    NUMBER = 1  # an integer from -2 ** 61 to 2 ** 61 - 1, in the other bits
    INLINE = 2  # the length of a string in the rest of the lowest byte, and its bytes in the seven higher ones
    BLOCK = 3  # the address of one byte with the length of a string, which follows it
    FORM_BITS = 2
    FORM_MASK = 3

cdef enum:
    INLINE_BYTES_MAX = 7
    BLOCK_BYTES_MAX = 255


cdef inline void *address_in(uint64_t word) noexcept:
    return <void *><uintptr_t>(word & ~<uint64_t>FORM_MASK)


cdef inline uint64_t word_of(value, bint copies_strings) except 0:
    """The word owns its object or block, until `release`."""
    cdef unsigned char *text
    cdef unsigned char *block
    cdef Py_ssize_t length, at
    cdef uint64_t word = 0
    cdef int overflow
    if copies_strings and type(value) is bytes:
        PyBytes_AsStringAndSize(value, <char **>&text, &length)
        if length <= INLINE_BYTES_MAX:
            for at in range(length):
                word |= <uint64_t>text[at] << 8 * (at + 1)
            return word | <uint64_t>length << FORM_BITS | INLINE
        if length <= BLOCK_BYTES_MAX:
            block = <unsigned char *>PyMem_Malloc(1 + length)
            if block == NULL:
                raise MemoryError
            block[0] = length
            memcpy(block + 1, text, length)
            return <uint64_t><uintptr_t>block | BLOCK
    elif type(value) is int:
        word = <uint64_t>PyLong_AsLongLongAndOverflow(value, &overflow)
        if not overflow and <long long>(word << FORM_BITS) >> FORM_BITS == <long long>word:
            return word << FORM_BITS | NUMBER
    Py_XINCREF(<PyObject *>value)
    return <uintptr_t><PyObject *>value


cdef inline object value_in(uint64_t word):
    cdef unsigned char text[8]
    cdef unsigned char *block = <unsigned char *>address_in(word)
    cdef int at
    if word & FORM_MASK == OBJECT:
        return <object>address_in(word)
    if word & FORM_MASK == NUMBER:
        return <long long>word >> FORM_BITS
    if word & FORM_MASK == BLOCK:
        return PyBytes_FromStringAndSize(<char *>block + 1, block[0])
    for at in range(8):
        text[at] = <unsigned char>(word >> 8 * at)
    return PyBytes_FromStringAndSize(<char *>text + 1, text[0] >> FORM_BITS)


cdef inline bint overwrite_block(uint64_t word, value) except -1:
    """Reuse the block for a string of the same length. Return whether that was possible."""
    cdef unsigned char *block = <unsigned char *>address_in(word)
    cdef char *text
    cdef Py_ssize_t length
    if word & FORM_MASK != BLOCK or type(value) is not bytes:
        return False
    PyBytes_AsStringAndSize(value, &text, &length)
    if length != block[0]:
        return False
    memcpy(block + 1, text, length)
    return True


cdef inline void release(uint64_t word) noexcept:
    if word & FORM_MASK == OBJECT:
        Py_XDECREF(<PyObject *>address_in(word))
    elif word & FORM_MASK == BLOCK:
        PyMem_Free(address_in(word))


# ---- CRC-32, as in zlib

cdef uint32_t CRC_TABLE[8][256]
cdef object last_key = None  # a command mostly uses its key several times
cdef uint32_t last_crc = 0
cdef uint64_t last_number = 1  # counts the keys that have been `last_key`


cdef void fill_crc_table() noexcept:
    cdef uint32_t crc
    cdef int byte, step
    for byte in range(256):
        crc = byte
        for step in range(8):
            crc = (crc >> 1) ^ (0xEDB88320U if crc & 1 else 0U)
        CRC_TABLE[0][byte] = crc
    for step in range(1, 8):
        for byte in range(256):
            CRC_TABLE[step][byte] = (CRC_TABLE[step - 1][byte] >> 8) ^ CRC_TABLE[0][CRC_TABLE[step - 1][byte] & 0xFF]


fill_crc_table()


cdef struct Key:
    unsigned char *text
    Py_ssize_t length
    uint32_t crc


cdef inline int read_key(key, Key *read) except -1:
    global last_key, last_crc, last_number
    PyBytes_AsStringAndSize(key, <char **>&read.text, &read.length)
    if key is not last_key:
        last_key, last_crc = key, crc_of(read.text, read.length)
        last_number += 1
    read.crc = last_crc
    return 0


cdef inline uint32_t crc_of(const unsigned char *text, Py_ssize_t length) noexcept:
    cdef uint32_t crc = 0xFFFFFFFFU
    while length >= 8:
        crc ^= text[0] | <uint32_t>text[1] << 8 | <uint32_t>text[2] << 16 | <uint32_t>text[3] << 24
        crc = (
            CRC_TABLE[7][crc & 0xFF] ^ CRC_TABLE[6][crc >> 8 & 0xFF] ^ CRC_TABLE[5][crc >> 16 & 0xFF]
            ^ CRC_TABLE[4][crc >> 24] ^ CRC_TABLE[3][text[4]] ^ CRC_TABLE[2][text[5]] ^ CRC_TABLE[1][text[6]]
            ^ CRC_TABLE[0][text[7]]
        )
        text += 8
        length -= 8
    while length:
        crc = (crc >> 8) ^ CRC_TABLE[0][(crc ^ text[0]) & 0xFF]
        text += 1
        length -= 1
    return ~crc


# ---- the table

@cython.no_gc
@cython.final
cdef class Remains:
    """The chunks of a table that has ended. `lazy_free.free_some` frees them."""

    cdef Chunk **chunks
    cdef Py_ssize_t count

    def __dealloc__(self):
        self.free_from(0)
        PyMem_Free(self.chunks)

    def __len__(self):
        return self.count * CHUNK_ENTRIES

    def cut(self, Py_ssize_t first, behind, /):
        self.free_from(max(0, first) // CHUNK_ENTRIES)

    cdef void free_from(self, Py_ssize_t first) noexcept:
        cdef Chunk *chunk
        cdef uint32_t offset
        while self.count > first:
            self.count -= 1
            chunk = self.chunks[self.count]
            for offset in range(chunk.used if chunk != NULL else 0):
                Py_XDECREF(chunk.entries[offset].key)
                release(chunk.entries[offset].word)
            PyMem_Free(chunk)


@cython.no_gc
@cython.final
cdef class HashTable:
    cdef Py_ssize_t length
    cdef bint copies_strings
    cdef Bucket *buckets
    cdef Py_ssize_t *groups
    cdef int bits
    cdef Chunk **chunks  # by id. NULL: this id is free
    cdef uint32_t *row_of  # by id
    cdef Row *rows
    cdef Py_ssize_t count, ids, room  # of rows; of ids that were ever used; of all three arrays
    cdef uint32_t serial  # of the newest chunk
    cdef size_t changes  # counts the keys that have come or gone
    cdef Entry *found  # by ``in``, so that GET can read it without a second look-up
    cdef uint64_t found_number  # the `last_number` of its key. 0: the entry may have gone or moved
    cdef dict crowded  # key -> position
    cdef PyObject *view  # the newest FrozenView, without a reference
    cdef Remains remains  # made in advance, because the end must not fail

    @classmethod
    def __class_getitem__(cls, values):
        return GenericAlias(cls, values)

    def __cinit__(self):
        self.remains, self.crowded = Remains(), {}
        self.groups = <Py_ssize_t *>zeros(sizeof(Py_ssize_t))
        self.buckets = <Bucket *>zeros(sizeof(Bucket))

    def __init__(self, pairs=(), *, copies_strings=False):
        self.copies_strings = copies_strings
        self.update(pairs)

    def __dealloc__(self):
        free_buckets(self.buckets, self.bits)
        PyMem_Free(self.groups)
        PyMem_Free(self.rows)
        PyMem_Free(self.row_of)
        if self.remains is not None:
            self.remains.chunks, self.remains.count = self.chunks, self.ids
            if self.count > 4:
                waiting.append(self.remains)

    def __len__(self):
        return self.length

    def __sizeof__(self):
        return self.count * sizeof(Chunk) + self.length * (sizeof(Slot) + 1) + (sizeof(Bucket) << self.bits)

    def __contains__(self, key):
        cdef Entry *entry = entry_of(self, key)
        if entry != NULL:
            self.found, self.found_number = entry, last_number if key is last_key else 0  # a finalizer may have run
        return entry != NULL

    def __getitem__(self, key):
        cdef Entry *entry = self.found if key is last_key and self.found_number == last_number else entry_of(self, key)
        if entry == NULL:
            raise KeyError(key)
        return value_in(entry.word)

    def __setitem__(self, key, value):
        put(self, key, value)

    def __delitem__(self, key):
        if take(self, key) is MISSING:
            raise KeyError(key)

    def __iter__(self):
        return _walk(self, True, False)

    def __reversed__(self):
        cdef Py_ssize_t rank
        for rank in range(self.length - 1, -1, -1):
            yield self.key_at(rank)

    def keys(self):
        return _walk(self, True, False)

    def values(self):
        return _walk(self, False, True)

    def items(self):
        return _walk(self, True, True)

    def get(self, key, default=None, /):
        cdef Entry *entry = entry_of(self, key)
        return default if entry == NULL else value_in(entry.word)

    def pop(self, key, default=MISSING, /):
        value = take(self, key)
        if value is MISSING and default is MISSING:
            raise KeyError(key)
        return default if value is MISSING else value

    def update(self, pairs, /):
        for key, value in pairs:
            put(self, key, value)

    def stored_key(self, key, /):
        cdef Entry *entry = entry_of(self, key)
        return key if entry == NULL else <object>entry.key

    def bare_bytes(self, key, /):
        cdef Entry *entry = entry_of(self, key)
        if entry == NULL or entry.word & FORM_MASK == OBJECT:
            return None
        return 1 + (<unsigned char *>address_in(entry.word))[0] if entry.word & FORM_MASK == BLOCK else 0

    def key_at(self, Py_ssize_t rank, /):
        if not 0 <= rank < self.length:
            raise IndexError(rank)
        cdef Row *row = self.rows
        if 2 * rank > self.length:  # nearer to the end
            row, rank = row + self.count, rank - self.length
            while rank < 0:
                row -= 1
                rank += row.length
        while rank >= <Py_ssize_t>row.length:
            rank -= row.length
            row += 1
        cdef Entry *entry = self.chunks[row.id].entries
        while True:
            rank -= entry.key != NULL
            if rank < 0:
                return <object>entry.key
            entry += 1

    def frozen_view(self):
        cdef FrozenView newest = None if self.view == NULL else <FrozenView>self.view
        if newest is not None and not newest.is_outdated:
            return newest
        cdef FrozenView made = FrozenView(self)
        if newest is not None:
            newest.newer = made
        self.view = <PyObject *>made
        return made

    # The methods of `KeyIndex`. They miss the crowded keys.

    @property
    def is_crowded(self):
        return bool(self.crowded)

    def page(self, cursor, count, /):
        cdef list found = []
        if cursor >= 1 << 32:
            return 0, found
        cdef uint32_t crc = cursor
        cdef Py_ssize_t number, wanted = min(count, self.length)
        cdef Bucket *bucket = bucket_of(self, crc)
        cdef Py_ssize_t at = search(self, bucket, crc)
        for number in range(bucket - self.buckets, 1 << self.bits):
            bucket = self.buckets + number
            while at < bucket.length:
                if len(found) >= wanted:
                    return bucket.slots[at].crc, found
                at = add_equal(self, bucket, at, found)
            at = 0
        return 0, found

    def draw(self, generator, length, /):
        cdef Py_ssize_t group = 0, rank = generator.randrange(length)
        if not 0 <= rank < self.length - len(self.crowded):
            raise IndexError(rank)
        while rank >= self.groups[group]:
            rank -= self.groups[group]
            group += 1
        cdef Bucket *bucket = self.buckets + (group << GROUP_BITS)
        while rank >= <Py_ssize_t>bucket.length:
            rank -= bucket.length
            bucket += 1
        cdef Py_ssize_t first = search(self, bucket, bucket.slots[rank].crc)
        cdef list equal = []
        add_equal(self, bucket, first, equal)
        return equal[rank - first]

    def choose(self, generator, /):
        cdef Chunk *chunk
        cdef Py_ssize_t number
        while self.length >= CHUNK_ENTRIES:  # at least a sixth of the entries are no holes
            number = int(generator.random() * (self.count * CHUNK_ENTRIES))
            if not 0 <= number >> OFFSET_BITS < self.count:
                continue
            chunk, number = self.chunks[self.rows[number >> OFFSET_BITS].id], number % CHUNK_ENTRIES
            if chunk.entries[number].key != NULL:
                return <object>chunk.entries[number].key
        return self.key_at(generator.randrange(self.length))

    def load_keys(self, list commands not None, Py_ssize_t first, /):
        """Ask the main memory for the keys of the next commands, all at once.

        A look-up waits for the main memory again and again: for bucket, slot, entry, key and value.
        Here, the keys wait together. This changes nothing but the time of the look-ups."""
        cdef uint32_t crcs[AHEAD]
        cdef Entry *entries[AHEAD]
        cdef Bucket *bucket
        cdef Py_ssize_t number, at, count = 0
        cdef uint64_t word
        cdef Key read
        for number in range(max(0, first), min(first + AHEAD, len(commands))):
            argv = commands[number]
            key = (<list>argv)[1] if type(argv) is list and len(<list>argv) > 1 else None
            if type(key) is bytes and len(<bytes>key) <= 256:
                read_key(key, &read)
                crcs[count] = read.crc
                load_ahead(bucket_of(self, read.crc))
                count += 1
        for number in range(count):
            bucket = bucket_of(self, crcs[number])
            at = guess(self, bucket, crcs[number])
            if bucket.length:
                load_ahead(bucket.slots + max(0, at - 6))
                load_ahead(bucket.slots + at)
                load_ahead(bucket.slots + min(at + 6, <Py_ssize_t>bucket.length))
        for number in range(count):
            bucket, entries[number] = bucket_of(self, crcs[number]), NULL
            at = search(self, bucket, crcs[number])
            if at < bucket.length and bucket.slots[at].crc == crcs[number]:
                entries[number] = entry_at(self, bucket.slots[at].position)
                load_ahead(entries[number])
        for number in range(count):
            if entries[number] != NULL:
                load_ahead(entries[number].key)
                load_ahead(<char *>entries[number].key + 48)  # Python's objects often lie on two lines of the cache
                word = entries[number].word
                if word & FORM_MASK == OBJECT or word & FORM_MASK == BLOCK:
                    load_ahead(address_in(word))
                    load_ahead(<char *>address_in(word) + 32)


def _walk(HashTable table, bint with_keys, bint with_values):
    cdef size_t changes = table.changes
    cdef Py_ssize_t row = 0, offset = 0
    cdef Chunk *chunk
    cdef Entry entry
    while row < table.count:
        chunk = table.chunks[table.rows[row].id]
        if offset >= <Py_ssize_t>chunk.used:
            row, offset = row + 1, 0
            continue
        entry = chunk.entries[offset]
        offset += 1
        if entry.key == NULL:
            continue
        if with_keys and with_values:
            yield <object>entry.key, value_in(entry.word)
        else:
            yield <object>entry.key if with_keys else value_in(entry.word)
        if table.changes != changes:
            raise RuntimeError("keys have come or gone during the iteration")


# ---- buckets

cdef inline Bucket *bucket_of(HashTable table, uint32_t crc) noexcept:
    return table.buckets + (<uint64_t>crc << table.bits >> 32)


cdef inline Py_ssize_t guess(HashTable table, Bucket *bucket, uint32_t crc) noexcept:
    return <uint64_t><uint32_t>(crc << table.bits) * bucket.length >> 32


cdef inline Py_ssize_t search(HashTable table, Bucket *bucket, uint32_t crc) noexcept:
    """Return how many slots have a lower CRC-32."""
    cdef Py_ssize_t at = guess(table, bucket, crc)
    while at and bucket.slots[at - 1].crc >= crc:
        at -= 1
    while at < <Py_ssize_t>bucket.length and bucket.slots[at].crc < crc:
        at += 1
    return at


cdef inline Entry *entry_at(HashTable table, uint32_t position) noexcept:
    return table.chunks[position >> OFFSET_BITS].entries + position % CHUNK_ENTRIES


cdef inline bint find(HashTable table, key, Key *read, Py_ssize_t *at, uint32_t *position) except -1:
    """Return whether the key is there, and set its position. `at` becomes its slot, or else that behind its equals."""
    cdef char *text
    cdef Py_ssize_t length
    read_key(key, read)
    cdef Bucket *bucket = bucket_of(table, read.crc)
    at[0] = search(table, bucket, read.crc)
    while at[0] < <Py_ssize_t>bucket.length and bucket.slots[at[0]].crc == read.crc:
        position[0] = bucket.slots[at[0]].position
        PyBytes_AsStringAndSize(<object>entry_at(table, position[0]).key, &text, &length)
        if length == read.length and (text == <char *>read.text or not memcmp(text, read.text, length)):
            return True
        at[0] += 1
    if table.crowded and key in table.crowded:
        at[0], position[0] = -1, table.crowded[key]
        return True
    return False


cdef inline Entry *entry_of(HashTable table, key) except? NULL:
    cdef Key read
    cdef Py_ssize_t at
    cdef uint32_t position
    return entry_at(table, position) if find(table, key, &read, &at, &position) else NULL


cdef Py_ssize_t add_equal(HashTable table, Bucket *bucket, Py_ssize_t at, list found) except -1:
    """Add the keys that have the CRC-32 of this slot, in the order of their names. Return the next slot."""
    cdef Py_ssize_t behind = at + 1
    while behind < <Py_ssize_t>bucket.length and bucket.slots[behind].crc == bucket.slots[at].crc:
        behind += 1
    if behind == at + 1:
        found.append(<object>entry_at(table, bucket.slots[at].position).key)
    else:
        found += sorted([<object>entry_at(table, bucket.slots[each].position).key for each in range(at, behind)])
    return behind


cdef inline int fit(Bucket *bucket, uint32_t length) except -1:
    """Give the bucket room for this many slots, and not much more."""
    if not length <= bucket.room <= 2 * length + 8:
        bucket.slots = <Slot *>resized(bucket.slots, (length + length // 8 + 4) * sizeof(Slot))
        bucket.room = length + length // 8 + 4
    return 0


cdef void free_buckets(Bucket *buckets, int bits) noexcept:
    cdef Py_ssize_t number
    for number in range(1 << bits if buckets != NULL else 0):
        PyMem_Free(buckets[number].slots)
    PyMem_Free(buckets)


cdef int split_buckets(HashTable table) except -1:
    cdef int bits = table.bits + 2
    cdef Py_ssize_t number, first = 0, behind
    cdef Bucket *old
    table.groups = <Py_ssize_t *>resized(table.groups, ((1 << bits >> GROUP_BITS) + 1) * sizeof(Py_ssize_t))
    cdef Bucket *made = <Bucket *>zeros(sizeof(Bucket) << bits)
    try:
        for number in range(1 << bits):
            old = table.buckets + number // 4
            behind = search(table, old, <uint32_t>(number + 1) << 32 - bits) if number % 4 < 3 else old.length
            if behind > first:
                fit(made + number, behind - first)
                memcpy(made[number].slots, old.slots + first, (behind - first) * sizeof(Slot))
            made[number].length = behind - first
            first = behind if number % 4 < 3 else 0
    except MemoryError:
        free_buckets(made, bits)
        raise
    free_buckets(table.buckets, table.bits)
    table.buckets, table.bits = made, bits
    memset(table.groups, 0, ((1 << bits >> GROUP_BITS) + 1) * sizeof(Py_ssize_t))
    for number in range(1 << bits):
        table.groups[number >> GROUP_BITS] += made[number].length
    return 0


# ---- changes. Whatever may fail comes first, and whatever may call a finalizer comes last.

cdef int put(HashTable table, key, value) except -1:
    cdef Key read
    cdef Py_ssize_t at
    cdef uint32_t position
    cdef Entry *entry
    cdef uint64_t word
    if table.length > SLOTS_USUAL << table.bits and table.bits < BUCKET_BITS_MAX:
        split_buckets(table)
    if find(table, key, &read, &at, &position):
        entry = entry_at(table, position)
        if table.view != NULL:
            note_change(table, key, value_in(entry.word), position)
        if not overwrite_block(entry.word, value):
            word = word_of(value, table.copies_strings)
            word, entry.word = entry.word, word
            release(word)
        return 0
    if table.count == 0 or table.chunks[table.rows[table.count - 1].id].used == CHUNK_ENTRIES:
        add_chunk(table)
    cdef Row *row = table.rows + table.count - 1
    cdef Chunk *chunk = table.chunks[row.id]
    position = row.id << OFFSET_BITS | chunk.used
    if table.view != NULL:
        note_change(table, key, MISSING, position)
    cdef Bucket *bucket = bucket_of(table, read.crc)
    if bucket.length >= SLOTS_MAX or (at >= SAME_CRC_MAX and bucket.slots[at - SAME_CRC_MAX].crc == read.crc):
        word = word_of(value, table.copies_strings)
        try:
            table.crowded[key] = position
        except MemoryError:
            release(word)
            raise
    else:
        fit(bucket, bucket.length + 1)
        word = word_of(value, table.copies_strings)
        memmove(bucket.slots + at + 1, bucket.slots + at, (bucket.length - at) * sizeof(Slot))
        bucket.slots[at] = Slot(read.crc, position)
        bucket.length += 1
        table.groups[(bucket - table.buckets) >> GROUP_BITS] += 1
    chunk.entries[chunk.used], chunk.crcs[chunk.used] = Entry(<PyObject *>key, word), read.crc
    Py_XINCREF(<PyObject *>key)
    chunk.used += 1
    row.length += 1
    table.length += 1
    table.changes += 1
    return 0


cdef object take(HashTable table, key):
    """Remove a key. Return its value, or MISSING."""
    cdef Key read
    cdef Py_ssize_t at
    cdef uint32_t position
    if not find(table, key, &read, &at, &position):
        return MISSING
    cdef Entry *entry = entry_at(table, position)
    stored, value = <object>entry.key, value_in(entry.word)
    if table.view != NULL:
        note_change(table, stored, value, position)
    cdef Bucket *bucket = bucket_of(table, read.crc)
    if at < 0:
        del table.crowded[key]
    else:
        fit(bucket, bucket.length)
        bucket.length -= 1
        memmove(bucket.slots + at, bucket.slots + at + 1, (bucket.length - at) * sizeof(Slot))
        table.groups[(bucket - table.buckets) >> GROUP_BITS] -= 1
    Py_XDECREF(entry.key)
    release(entry.word)
    entry[0], table.found_number = Entry(NULL, 0), 0
    cdef Py_ssize_t row = table.row_of[position >> OFFSET_BITS]
    table.rows[row].length -= 1
    table.length -= 1
    table.changes += 1
    tidy(table, row)
    return value


# ---- chunks

cdef int add_chunk(HashTable table) except -1:
    cdef Py_ssize_t room = 2 * table.room + 1, id = table.ids
    if table.count == CHUNKS_MAX:
        raise MemoryError
    if table.count == table.room:
        table.chunks = <Chunk **>resized(table.chunks, room * sizeof(Chunk *))
        table.row_of = <uint32_t *>resized(table.row_of, room * sizeof(uint32_t))
        table.rows = <Row *>resized(table.rows, room * sizeof(Row))
        table.room = room
    if table.count < table.ids:
        id = 0
        while table.chunks[id] != NULL:
            id += 1
    table.chunks[id] = <Chunk *>zeros(sizeof(Chunk))
    table.ids = max(table.ids, id + 1)
    table.serial += 1
    table.chunks[id].serial = table.serial
    table.rows[table.count], table.row_of[id] = Row(id, table.serial, 0), table.count
    table.count += 1
    if table.count > 1:
        tidy(table, table.count - 2)
    return 0


cdef int tidy(HashTable table, Py_ssize_t row) except -1:
    """Drop an empty chunk, or join it with a neighbour. The last one stays as it is, because it takes the new keys."""
    cdef Row *rows = table.rows
    if row == table.count - 1:
        return 0
    if rows[row].length == 0:
        drop_chunk(table, row)
    elif row and rows[row - 1].length + rows[row].length <= JOINED_MAX:
        join(table, row - 1)
    elif row + 2 < table.count and rows[row].length + rows[row + 1].length <= JOINED_MAX:
        join(table, row)
    return 0


cdef void drop_chunk(HashTable table, Py_ssize_t row) noexcept:
    PyMem_Free(table.chunks[table.rows[row].id])
    table.chunks[table.rows[row].id] = NULL
    table.count -= 1
    while row < table.count:
        table.rows[row] = table.rows[row + 1]
        table.row_of[table.rows[row].id] = row
        row += 1


cdef int join(HashTable table, Py_ssize_t row) except -1:
    """Move the entries of this chunk and of the next one to the beginning of this one."""
    cdef uint32_t id = table.rows[row].id, used = 0, source, offset
    cdef Chunk *target = table.chunks[id]
    cdef Chunk *chunk
    cdef Entry entry
    cdef Py_ssize_t each
    for each in range(row, row + 2 if table.view != NULL else row):
        for offset in range(CHUNK_ENTRIES):
            note_entry(table, table.rows[each].id << OFFSET_BITS | offset)
    table.found_number = 0
    for each in range(row, row + 2):
        source = table.rows[each].id
        chunk = table.chunks[source]
        for offset in range(chunk.used):
            entry, chunk.entries[offset] = chunk.entries[offset], Entry(NULL, 0)
            if entry.key != NULL:
                target.entries[used], target.crcs[used] = entry, chunk.crcs[offset]
                move(table, entry.key, chunk.crcs[offset], source << OFFSET_BITS | offset, id << OFFSET_BITS | used)
                used += 1
    target.used = table.rows[row].length = used
    drop_chunk(table, row + 1)
    return 0


cdef inline int move(HashTable table, PyObject *key, uint32_t crc, uint32_t before, uint32_t position) except -1:
    cdef Bucket *bucket = bucket_of(table, crc)
    cdef Py_ssize_t at = search(table, bucket, crc)
    while at < <Py_ssize_t>bucket.length and bucket.slots[at].crc == crc:
        if bucket.slots[at].position == before:
            bucket.slots[at].position = position
            return 0
        at += 1
    table.crowded[<object>key] = position
    return 0


# ---- frozen views

@cython.no_gc
@cython.final
cdef class FrozenView:
    cdef HashTable table
    cdef FrozenView newer
    cdef Row *rows
    cdef Py_ssize_t count, length
    cdef uint32_t serial  # of the newest chunk at that time
    cdef bint is_outdated
    cdef HashTable values_before  # key -> its value, or MISSING
    cdef dict entries_before  # serial of a chunk -> offset -> (key, value), or None for a hole

    def __cinit__(self, HashTable table not None):
        self.values_before, self.entries_before = HashTable(copies_strings=table.copies_strings), {}
        self.rows = <Row *>resized(NULL, table.count * sizeof(Row))
        if table.count:
            memcpy(self.rows, table.rows, table.count * sizeof(Row))
        self.table, self.count, self.length, self.serial = table, table.count, table.length, table.serial

    def __dealloc__(self):
        cdef FrozenView newer = self.newer, next_one
        PyMem_Free(self.rows)
        if self.table is not None and self.table.view == <PyObject *>self:
            self.table.view = NULL
        self.newer = None
        while newer is not None and Py_REFCNT(<PyObject *>newer) == 1:  # a long chain would overflow the stack
            next_one, newer.newer = newer.newer, None
            newer, next_one = next_one, None
        if self.entries_before is not None and len(self.entries_before) > 4:
            waiting.extend(self.entries_before.values())

    def __len__(self):
        return self.length

    def __sizeof__(self):
        return self.table.__sizeof__()

    def __contains__(self, key):
        return self.get(key, MISSING) is not MISSING

    def __getitem__(self, key):
        value = self.get(key, MISSING)
        if value is MISSING:
            raise KeyError(key)
        return value

    def get(self, key, default=None, /):
        cdef FrozenView view = self
        cdef Entry *entry = NULL
        while entry == NULL and view is not None:
            entry, view = entry_of(view.values_before, key), view.newer
        if entry == NULL:
            entry = entry_of(self.table, key)
        return default if entry == NULL or entry.word == <uintptr_t><PyObject *>MISSING else value_in(entry.word)

    def __iter__(self):
        cdef Py_ssize_t row
        for row in range(self.count):
            yield from self.entries_in(row, False)

    def keys(self):
        return iter(self)

    def items(self):
        cdef Py_ssize_t row
        for row in range(self.count):
            yield from self.entries_in(row, True)

    cdef list entries_in(self, Py_ssize_t row, bint with_values):
        cdef Chunk *chunk = self.table.chunks[self.rows[row].id]
        cdef FrozenView view = self
        cdef dict before = {}
        cdef list found = []
        cdef Py_ssize_t offset
        serial = self.rows[row].serial
        while view is not None:
            if serial in view.entries_before:
                before = view.entries_before[serial] | before
            view = view.newer
        for offset in range(CHUNK_ENTRIES):
            if before and offset in before:
                if before[offset] is not None:
                    found.append(before[offset] if with_values else before[offset][0])
            elif chunk != NULL and chunk.serial == self.rows[row].serial and chunk.entries[offset].key != NULL:
                key = <object>chunk.entries[offset].key
                found.append((key, value_in(chunk.entries[offset].word)) if with_values else key)
        return found


cdef int note_change(HashTable table, key, value, uint32_t position) except -1:
    """This key will change. `value` is the present one."""
    cdef FrozenView view = <FrozenView>table.view
    view.is_outdated = True
    if entry_of(view.values_before, key) == NULL:
        put(view.values_before, key, value)
    return note_entry(table, position)


cdef int note_entry(HashTable table, uint32_t position) except -1:
    cdef FrozenView view = <FrozenView>table.view
    cdef Entry *entry = entry_at(table, position)
    cdef uint32_t serial = table.chunks[position >> OFFSET_BITS].serial
    cdef dict entries
    if serial <= view.serial:
        entries = view.entries_before.setdefault(serial, {})
        if position % CHUNK_ENTRIES not in entries:
            entries[position % CHUNK_ENTRIES] = None if entry.key == NULL else (<object>entry.key, value_in(entry.word))
    return 0
