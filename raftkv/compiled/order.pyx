# cython: language_level=3, binding=False, wraparound=False, cdivision=True, auto_pickle=False
"""The compiled form of `Order`. Read `redis/types/order.py` first: it says what each method does.

The pairs lie in blocks of at most PAIRS_MAX. No block is empty. Several orders may own the same block, and each of them
copies the block before a change. A block holds one reference to each of its names.

An order has a row for each of its blocks. The rows also form a Fenwick tree of the blocks' lengths, which leads from a
place to its block and back. When a block comes or goes, the tree is out of date until somebody needs it.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from cpython.mem cimport PyMem_Free, PyMem_Realloc
from cpython.object cimport PyObject
from cpython.ref cimport Py_XDECREF, Py_XINCREF
from libc.string cimport memcmp, memcpy, memmove

cdef enum:
    PAIRS_MAX = 256  # a full block is split in halves
    PAIRS_FEW = 32  # a shorter block is joined with a neighbour, ...
    JOINED_MAX = 192  # ... unless the result would soon be split again
    GROWTH_MAX = 32  # a block gets room for at most this many more pairs at a time

cdef struct Pair:
    double score
    PyObject *name

cdef struct Block:  # its pairs follow it in memory
    Py_ssize_t owners
    int length
    int room

cdef struct Row:
    Block *block
    double lowest  # the score of the block's first pair, so that a search need not look into each block
    Py_ssize_t total  # the node of the tree

cdef struct Spot:
    Py_ssize_t row
    Py_ssize_t at


cdef class Order:
    cdef Row *rows
    cdef Py_ssize_t count, room  # of rows
    cdef Py_ssize_t length
    cdef bint has_tree

    def __init__(self, scores=None):
        if scores is not None:
            for name, score in scores.items():
                put(self, score, <bytes?>name)

    def __dealloc__(self):
        cdef Py_ssize_t row
        for row in range(self.count):
            release(self.rows[row].block)
        PyMem_Free(self.rows)

    def __len__(self):
        return self.length

    def put(self, double score, bytes name not None, /):
        put(self, score, name)

    def take(self, double score, bytes name not None, /):
        take(self, spot_of_pair(self, score, name))

    def move(self, double before, double score, bytes name not None, /):
        # The stored name stays, because the dict of scores has the same object. An equal one would need more memory.
        put(self, score, take(self, spot_of_pair(self, before, name)))

    def pop_at(self, Py_ssize_t place, /):
        check(self, place, place + 1)
        cdef Spot spot = spot_of_place(self, place)
        cdef double score = pairs_of(self.rows[spot.row].block)[spot.at].score
        return score, take(self, spot)

    def place(self, double score, bytes name not None, /):
        if self.count == 0:
            return 0
        cdef Spot spot = search(self, score, name)
        cdef Py_ssize_t node = spot.row, place = spot.at
        if node:
            need_tree(self)
        while node:
            place += self.rows[node - 1].total
            node &= node - 1
        return place

    def pairs(self, Py_ssize_t first, Py_ssize_t behind, /):
        return listed(self, first, behind, True)

    def names(self, Py_ssize_t first, Py_ssize_t behind, /):
        return listed(self, first, behind, False)

    def part(self, Py_ssize_t first, Py_ssize_t behind, /):
        check(self, first, behind)
        cdef Order part = type(self)()
        if first == behind:
            return part
        cdef Spot start = spot_of_place(self, first), last = spot_of_place(self, behind - 1)
        share(part, self.rows + start.row, last.row + 1 - start.row)
        cut(part, start.at + behind - first, part.length)
        cut(part, 0, start.at)
        return part

    def cut(self, Py_ssize_t first, Py_ssize_t behind, /):
        check(self, first, behind)
        cut(self, first, behind)

    def give_up(self):
        """Become empty. Return an order with the blocks that nobody else owns, which are still to be freed."""
        cdef Order rest = Order()
        cdef Py_ssize_t row
        rest.rows, rest.room = self.rows, self.room
        for row in range(self.count):
            if self.rows[row].block.owners > 1:
                release(self.rows[row].block)
            else:
                rest.length += self.rows[row].block.length
                rest.rows[rest.count] = self.rows[row]
                rest.count += 1
        self.rows, self.count, self.room, self.length = NULL, 0, 0, 0
        return rest


cdef int check(Order order, Py_ssize_t first, Py_ssize_t behind) except -1:
    if not 0 <= first <= behind <= order.length:
        raise IndexError(f"places {first} to {behind} of {order.length}")
    return 0


# ---- blocks

cdef inline Pair *pairs_of(Block *block) noexcept:
    return <Pair *>(block + 1)


cdef Block *with_room(Block *block, Py_ssize_t room) except NULL:
    """Return `block` with room for this many pairs, perhaps at another address. NULL gives an empty block."""
    cdef Block *made = <Block *>PyMem_Realloc(block, sizeof(Block) + room * sizeof(Pair))
    if made == NULL:
        raise MemoryError
    if block == NULL:
        made.owners, made.length = 1, 0
    made.room = room
    return made


cdef void append(Block *block, Pair *pairs, Py_ssize_t count) noexcept:
    """Add pairs of another block. There must be room for them."""
    cdef Py_ssize_t at
    memcpy(pairs_of(block) + block.length, pairs, count * sizeof(Pair))
    block.length += count
    for at in range(count):
        Py_XINCREF(pairs[at].name)


cdef void release(Block *block) noexcept:
    cdef Py_ssize_t at
    block.owners -= 1
    if block.owners == 0:
        for at in range(block.length):
            Py_XDECREF(pairs_of(block)[at].name)
        PyMem_Free(block)


cdef Block *own(Order order, Py_ssize_t row, Py_ssize_t more) except NULL:
    """Return the block of this row, ready for a change: nobody else owns it, and it has room for `more` pairs."""
    cdef Block *block = order.rows[row].block
    cdef Block *copy
    cdef Py_ssize_t needed = block.length + more
    if block.owners > 1:
        copy = with_room(NULL, needed)
        append(copy, pairs_of(block), block.length)
        release(block)
        order.rows[row].block = copy
    elif needed > block.room:
        order.rows[row].block = with_room(block, min(needed + min(needed, GROWTH_MAX), PAIRS_MAX))
    return order.rows[row].block


# ---- rows

cdef int reserve(Order order, Py_ssize_t count) except -1:
    """Make room for this many rows."""
    cdef Row *rows
    if count > order.room:
        rows = <Row *>PyMem_Realloc(order.rows, (count + count // 8) * sizeof(Row))
        if rows == NULL:
            raise MemoryError
        order.rows, order.room = rows, count + count // 8
    return 0


cdef int share(Order empty, Row *rows, Py_ssize_t count) except -1:
    """Make an empty order another owner of the blocks of these rows."""
    cdef Py_ssize_t row
    reserve(empty, count)
    memcpy(empty.rows, rows, count * sizeof(Row))
    for row in range(count):
        rows[row].block.owners += 1
        empty.length += rows[row].block.length
    empty.count, empty.has_tree = count, False
    return 0


cdef void drop_rows(Order order, Py_ssize_t first, Py_ssize_t behind) noexcept:
    cdef Py_ssize_t row
    for row in range(first, behind):
        order.length -= order.rows[row].block.length
        release(order.rows[row].block)
    memmove(order.rows + first, order.rows + behind, (order.count - behind) * sizeof(Row))
    order.count -= behind - first
    order.has_tree = False


cdef int split(Order order, Py_ssize_t row) except -1:
    reserve(order, order.count + 1)
    cdef Block *block = own(order, row, 0)
    cdef Block *upper = with_room(NULL, PAIRS_MAX // 2)
    upper.length = block.length = PAIRS_MAX // 2
    memcpy(pairs_of(upper), pairs_of(block) + block.length, upper.length * sizeof(Pair))
    memmove(order.rows + row + 2, order.rows + row + 1, (order.count - row - 1) * sizeof(Row))
    order.rows[row + 1] = Row(upper, pairs_of(upper).score, 0)
    order.count += 1
    order.has_tree = False
    order.rows[row].block = with_room(block, block.length)  # with rising scores, it never grows again
    return 0


cdef int tidy(Order order, Py_ssize_t row) except -1:
    """Join the block of this row with a neighbour, if it is short. Otherwise many removals could leave a block for each
    pair."""
    cdef Py_ssize_t left
    cdef Block *right
    if row >= order.count or order.rows[row].block.length >= PAIRS_FEW:
        return 0
    for left in range(max(row - 1, 0), min(row + 1, order.count - 1)):
        right = order.rows[left + 1].block
        if order.rows[left].block.length + right.length <= JOINED_MAX:
            append(own(order, left, right.length), pairs_of(right), right.length)
            order.length += right.length
            drop_rows(order, left + 1, left + 2)
            break
    return 0


cdef void need_tree(Order order) noexcept:
    cdef Py_ssize_t node, parent
    if order.has_tree:
        return
    for node in range(order.count):
        order.rows[node].total = order.rows[node].block.length
    for node in range(order.count):
        parent = node | (node + 1)
        if parent < order.count:
            order.rows[parent].total += order.rows[node].total
    order.has_tree = True


cdef void note_change(Order order, Py_ssize_t row, Py_ssize_t change) noexcept:
    """Count pairs that have come into the block of this row, or have left it."""
    order.rows[row].block.length += change
    order.rows[row].lowest = pairs_of(order.rows[row].block).score
    order.length += change
    while order.has_tree and row < order.count:
        order.rows[row].total += change
        row |= row + 1


# ---- search

cdef int compare_names(PyObject *one, PyObject *other) noexcept:
    """Return a number below 0, 0 or above 0, as `memcmp` does."""
    cdef char *first = PyBytes_AS_STRING(<object>one)
    cdef char *second = PyBytes_AS_STRING(<object>other)
    cdef Py_ssize_t first_size = PyBytes_GET_SIZE(<object>one), second_size = PyBytes_GET_SIZE(<object>other)
    return memcmp(first, second, min(first_size, second_size)) or (first_size > second_size) - (first_size < second_size)


cdef Spot search(Order order, double score, bytes name) noexcept:
    """Return where this pair is, or where it belongs. That may be behind the end of a block. There must be a block."""
    cdef Py_ssize_t low = 1, high = order.count, middle
    cdef Row *rows = order.rows
    while low < high:
        middle = (low + high) // 2
        if rows[middle].lowest < score or (
            rows[middle].lowest == score and compare_names(pairs_of(rows[middle].block).name, <PyObject *>name) <= 0
        ):
            low = middle + 1
        else:
            high = middle
    cdef Py_ssize_t row = low - 1
    cdef Pair *pairs = pairs_of(rows[row].block)
    low, high = 0, rows[row].block.length
    while low < high:
        middle = (low + high) // 2
        if pairs[middle].score < score or (
            pairs[middle].score == score and compare_names(pairs[middle].name, <PyObject *>name) < 0
        ):
            low = middle + 1
        else:
            high = middle
    return Spot(row, low)


cdef Spot spot_of_pair(Order order, double score, bytes name) except *:
    cdef Spot spot
    cdef Pair *pair
    if order.count:
        spot = search(order, score, name)
        if spot.at < order.rows[spot.row].block.length:
            pair = pairs_of(order.rows[spot.row].block) + spot.at
            if pair.score == score and compare_names(pair.name, <PyObject *>name) == 0:
                return spot
    raise ValueError("the pair is not in the order")


cdef Spot spot_of_place(Order order, Py_ssize_t place) noexcept:
    """There must be a pair at this place. Both ends need no tree, so a queue never builds one."""
    cdef Py_ssize_t row = 0, step = 1, last_begins = order.length - order.rows[order.count - 1].block.length
    if place < order.rows[0].block.length:
        return Spot(0, place)
    if place >= last_begins:
        return Spot(order.count - 1, place - last_begins)
    need_tree(order)
    while 2 * step < order.count:
        step *= 2
    while step:
        if row + step < order.count and order.rows[row + step - 1].total <= place:
            row += step
            place -= order.rows[row - 1].total
        step //= 2
    return Spot(row, place)


cdef list listed(Order order, Py_ssize_t first, Py_ssize_t behind, bint with_scores):
    check(order, first, behind)
    cdef list found = []
    if first == behind:
        return found
    cdef Spot spot = spot_of_place(order, first)
    cdef Pair *pair
    for _ in range(behind - first):
        if spot.at == order.rows[spot.row].block.length:
            spot = Spot(spot.row + 1, 0)
        pair = pairs_of(order.rows[spot.row].block) + spot.at
        found.append((pair.score, <object>pair.name) if with_scores else <object>pair.name)
        spot.at += 1
    return found


# ---- changes

cdef int put(Order order, double score, bytes name) except -1:
    cdef Spot spot = Spot(0, 0)
    if name is None:
        raise TypeError("a name must be bytes")
    if order.count == 0:
        reserve(order, 1)
        order.rows[0].block = with_room(NULL, 1)
        order.count, order.has_tree = 1, False
    else:
        spot = search(order, score, name)
        if order.rows[spot.row].block.length == PAIRS_MAX:
            split(order, spot.row)
            spot = search(order, score, name)
    cdef Block *block = own(order, spot.row, 1)
    cdef Pair *pair = pairs_of(block) + spot.at
    memmove(pair + 1, pair, (block.length - spot.at) * sizeof(Pair))
    pair[0] = Pair(score, <PyObject *>name)
    Py_XINCREF(pair.name)
    note_change(order, spot.row, 1)
    return 0


cdef bytes take(Order order, Spot spot):
    """Remove one pair, and return its name."""
    cdef bytes name = <bytes>pairs_of(order.rows[spot.row].block)[spot.at].name
    cut_in_block(order, spot.row, spot.at, spot.at + 1)
    tidy(order, spot.row)
    return name


cdef int cut_in_block(Order order, Py_ssize_t row, Py_ssize_t first, Py_ssize_t behind) except -1:
    cdef Py_ssize_t at, length = order.rows[row].block.length
    if behind - first == length:
        drop_rows(order, row, row + 1)
        return 0
    cdef Pair *pairs = pairs_of(own(order, row, 0))
    for at in range(first, behind):
        Py_XDECREF(pairs[at].name)
    memmove(pairs + first, pairs + behind, (length - behind) * sizeof(Pair))
    note_change(order, row, first - behind)
    return 0


cdef int cut(Order order, Py_ssize_t first, Py_ssize_t behind) except -1:
    if first == behind:
        return 0
    cdef Spot start = spot_of_place(order, first), last = spot_of_place(order, behind - 1)
    if start.row == last.row:
        cut_in_block(order, start.row, start.at, last.at + 1)
    else:  # from the end, so that the numbers of the other rows stay right
        cut_in_block(order, last.row, 0, last.at + 1)
        if start.row + 1 < last.row:
            drop_rows(order, start.row + 1, last.row)
        cut_in_block(order, start.row, start.at, order.rows[start.row].block.length)
        tidy(order, start.row + 1)
    return tidy(order, start.row)
