# cython: language_level=3, cdivision=True
"""Counts the bytes of all live Python objects, in a time that does not depend on their number (`runtime/memory.py`).

Python takes blocks of more than 512 bytes from malloc. Hooks (PEP 445) add and subtract their sizes. Smaller blocks are
too frequent for a hook. They lie in pools, whose headers tell their size and number, and the pools lie in arenas. Hooks
list the arenas, and `live_bytes` reads the headers of at most POOLS_READ_MAX pools.

The header is private to CPython. It is only read, and a pool whose header looks different counts as full.
"""

from libc.stdint cimport int64_t, uint64_t, uintptr_t
from libc.stdlib cimport calloc, free, malloc, realloc


cdef extern from "Python.h":
    ctypedef enum PyMemAllocatorDomain:
        PYMEM_DOMAIN_RAW

    ctypedef struct PyMemAllocatorEx:
        void *ctx
        void *(*malloc)(void *, size_t) noexcept nogil
        void *(*calloc)(void *, size_t, size_t) noexcept nogil
        void *(*realloc)(void *, void *, size_t) noexcept nogil
        void (*free)(void *, void *) noexcept nogil

    ctypedef struct PyObjectArenaAllocator:
        void *ctx
        void *(*alloc)(void *, size_t) noexcept nogil
        void (*free)(void *, void *, size_t) noexcept nogil

    void PyMem_SetAllocator(PyMemAllocatorDomain domain, PyMemAllocatorEx *allocator)
    void PyObject_GetArenaAllocator(PyObjectArenaAllocator *allocator)
    void PyObject_SetArenaAllocator(PyObjectArenaAllocator *allocator)


cdef extern from *:
    """
    #ifdef __APPLE__
    #include <malloc/malloc.h>
    #define malloc_usable_size malloc_size
    #else
    #include <malloc.h>
    #endif

    /* Threads allocate raw blocks without the GIL. */
    #define add_atomically(counter, amount) __atomic_add_fetch(counter, amount, __ATOMIC_RELAXED)
    """
    size_t malloc_usable_size(void *block) nogil
    Py_ssize_t add_atomically(Py_ssize_t *counter, Py_ssize_t amount) nogil


cdef extern from "<pthread.h>" nogil:
    ctypedef struct pthread_mutex_t:
        pass
    int pthread_mutex_init(pthread_mutex_t *mutex, void *attributes)
    int pthread_mutex_lock(pthread_mutex_t *mutex)
    int pthread_mutex_unlock(pthread_mutex_t *mutex)


cdef enum:
    ARENA_POOLS = 64
    POOLS_READ_MAX = 8192
    SMALL_BYTES_MAX = 512

cdef size_t POOL_BYTES = 16384 if sizeof(void *) == 8 else 4096
cdef size_t SIZE_CLASS_BYTES = 2 * sizeof(void *)
cdef uint64_t SCATTER = 2654435761


# Large blocks

cdef Py_ssize_t large_bytes = 0


cdef Py_ssize_t size_of(void *block) noexcept nogil:
    return malloc_usable_size(block) + sizeof(size_t) if block else 0


cdef void *counted(void *block) noexcept nogil:
    add_atomically(&large_bytes, size_of(block))
    return block


cdef void *counting_malloc(void *ctx, size_t size) noexcept nogil:
    return counted(malloc(size or 1))


cdef void *counting_calloc(void *ctx, size_t count, size_t size) noexcept nogil:
    return counted(calloc(count, size) if count and size else calloc(1, 1))


cdef void *counting_realloc(void *ctx, void *block, size_t size) noexcept nogil:
    cdef Py_ssize_t old_bytes = size_of(block)
    cdef void *moved = realloc(block, size or 1)
    if moved:
        add_atomically(&large_bytes, size_of(moved) - old_bytes)
    return moved


cdef void counting_free(void *ctx, void *block) noexcept nogil:
    add_atomically(&large_bytes, -size_of(block))
    free(block)


# Small blocks

cdef struct PoolHeader:
    unsigned int blocks
    void *links[3]
    unsigned int arena_index
    unsigned int size_class
    unsigned int next_offset
    unsigned int last_offset

cdef PyObjectArenaAllocator original
cdef pthread_mutex_t arenas_lock  # a subinterpreter may have a GIL of its own
cdef void **arenas = NULL
cdef size_t arena_count = 0


cdef bint is_arena(size_t size) noexcept nogil:
    """Python takes its frame stacks from the same allocator."""
    return size == ARENA_POOLS * POOL_BYTES


cdef void *listing_alloc(void *ctx, size_t size) noexcept nogil:
    global arenas, arena_count
    cdef void *arena = original.alloc(ctx, size)
    if not arena or not is_arena(size):
        return arena
    pthread_mutex_lock(&arenas_lock)
    cdef void **longer = <void **>realloc(arenas, (arena_count + 1) * sizeof(void *))
    if longer:
        arenas = longer
        arenas[arena_count] = arena
        arena_count += 1
    pthread_mutex_unlock(&arenas_lock)
    return arena


cdef void listing_free(void *ctx, void *arena, size_t size) noexcept nogil:
    global arena_count
    cdef size_t index
    if is_arena(size):
        pthread_mutex_lock(&arenas_lock)
        for index in range(arena_count):
            if arenas[index] == arena:
                arena_count -= 1
                arenas[index] = arenas[arena_count]
                break
        pthread_mutex_unlock(&arenas_lock)
    original.free(ctx, arena, size)


cdef size_t used_in_pool(size_t number) noexcept nogil:
    """Return the bytes in use in one of the pools of all arenas. Its blocks share the header and the unusable rest."""
    cdef uintptr_t arena = <uintptr_t>arenas[number // ARENA_POOLS]
    cdef uintptr_t first = (arena + POOL_BYTES - 1) & ~(POOL_BYTES - 1)
    cdef uintptr_t address = first + number % ARENA_POOLS * POOL_BYTES
    if address + POOL_BYTES > arena + ARENA_POOLS * POOL_BYTES:  # an arena that is not aligned has one pool less
        return 0
    cdef PoolHeader *pool = <PoolHeader *>address
    if not pool.blocks:
        return 0
    cdef size_t block_bytes = (pool.size_class + 1) * SIZE_CLASS_BYTES
    if not 0 < block_bytes <= SMALL_BYTES_MAX or pool.last_offset != POOL_BYTES - block_bytes:
        return POOL_BYTES
    cdef size_t capacity = (POOL_BYTES - sizeof(PoolHeader)) // block_bytes
    return POOL_BYTES * pool.blocks // capacity


cdef int64_t small_bytes() noexcept nogil:
    """Read one pool of every `step`. They are the same ones at each call, so the result has no noise."""
    pthread_mutex_lock(&arenas_lock)
    cdef size_t pools = arena_count * ARENA_POOLS
    cdef size_t step = pools // POOLS_READ_MAX + 1
    cdef size_t sample
    cdef int64_t total = 0
    for sample in range(pools // step):
        total += used_in_pool(sample * step + (sample * SCATTER >> 16) % step)
    pthread_mutex_unlock(&arenas_lock)
    return total * step


def install():
    """Begin to count. Call this once, and only if Python uses its default allocators."""
    cdef PyMemAllocatorEx blocks = PyMemAllocatorEx(
        NULL, counting_malloc, counting_calloc, counting_realloc, counting_free
    )
    PyMem_SetAllocator(PYMEM_DOMAIN_RAW, &blocks)
    pthread_mutex_init(&arenas_lock, NULL)
    PyObject_GetArenaAllocator(&original)
    cdef PyObjectArenaAllocator listing = PyObjectArenaAllocator(original.ctx, listing_alloc, listing_free)
    PyObject_SetArenaAllocator(&listing)


def live_bytes():
    """Return by how much the memory of all objects has grown since `install`."""
    return add_atomically(&large_bytes, 0) + small_bytes()
