# cython: language_level=3, binding=False, wraparound=False, cdivision=True
"""The inner loop of vector search. Compilers vectorize it, and memory bandwidth limits it, so it has no intrinsics."""

from cpython.buffer cimport PyBUF_SIMPLE, PyBuffer_Release, PyObject_GetBuffer
from cpython.bytes cimport PyBytes_AsString, PyBytes_FromStringAndSize
from libc.math cimport INFINITY, isnan
from libc.stdint cimport int8_t, int16_t, int32_t, uintptr_t
from libc.string cimport memcpy

cdef extern from *:
    void prefetch "__builtin_prefetch"(const void *address, int is_write, int locality)

cdef enum:
    CACHE_LINE_BYTES = 64
    NON_TEMPORAL = 0  # the scan should not evict the interpreter from the caches
    PREFETCH_BYTES = 4096  # the CPU's own prefetcher stops at the end of each page

cdef struct Header:
    float scale
    float square


def lower_bounds(records, bytes query not None, double base, double weight, double factor, double error):
    """Return base + weight * square - scale * (factor * codes.query + error) for each record, as doubles.

    A record is a header and int8 codes, and the query has as many int16 codes. Their product must fit into 32 bits.
    NaN becomes minus infinity. `extensions/search/engine/quantization.py` derives the formula.
    """
    cdef const int16_t *query_codes = <const int16_t *>PyBytes_AsString(query)
    cdef Py_ssize_t dimensions = len(query) // 2, record_bytes = sizeof(Header) + dimensions, count, number
    cdef const int8_t *record
    cdef Header header
    cdef int32_t product
    cdef double bound
    cdef double *bounds
    cdef Py_buffer view
    PyObject_GetBuffer(records, &view, PyBUF_SIMPLE)
    try:
        count = view.len // record_bytes
        result = PyBytes_FromStringAndSize(NULL, count * sizeof(double))
        bounds = <double *>PyBytes_AsString(result)
        for number in range(count):
            record = <const int8_t *>view.buf + number * record_bytes
            memcpy(&header, record, sizeof(Header))
            product = _dot_product(record + sizeof(Header), query_codes, dimensions)
            bound = base + weight * header.square - header.scale * (factor * product + error)
            bounds[number] = -INFINITY if isnan(bound) else bound
        return result
    finally:
        PyBuffer_Release(&view)


cdef inline int32_t _dot_product(const int8_t *row, const int16_t *factors, Py_ssize_t length) noexcept:
    cdef int32_t total = 0
    cdef Py_ssize_t line, at
    for line in range(length // CACHE_LINE_BYTES + 1):  # a prefetch beyond the buffer is harmless
        prefetch(<const void *>(<uintptr_t>row + PREFETCH_BYTES + line * CACHE_LINE_BYTES), False, NON_TEMPORAL)
    for at in range(length):
        total += row[at] * factors[at]
    return total
