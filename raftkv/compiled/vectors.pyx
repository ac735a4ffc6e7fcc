# cython: language_level=3, binding=False, wraparound=False, cdivision=True
"""The inner loop of vector search. It needs no intrinsics, because compilers vectorize it.

It reads several distant parts of a block at once. One sequential stream would wait for memory at the start of each page.
"""

from cpython.buffer cimport PyBUF_SIMPLE, PyBuffer_Release, PyObject_GetBuffer
from cpython.bytes cimport PyBytes_AsString, PyBytes_FromStringAndSize
from libc.math cimport INFINITY, isnan
from libc.stdint cimport int8_t, int16_t, int32_t
from libc.string cimport memcpy

# This is C, because Cython cannot compile one function for two instruction sets.
cdef extern from *:
    """
    #define STREAMS 4

    static inline __attribute__((always_inline))
    void multiply(const int8_t **rows, const int16_t *query, Py_ssize_t length, int32_t *products) {
        int32_t sums[STREAMS] = {0};
        for (Py_ssize_t at = 0; at < length; at++)
            for (int stream = 0; stream < STREAMS; stream++)
                sums[stream] += rows[stream][at] * query[at];
        for (int stream = 0; stream < STREAMS; stream++)
            products[stream] = sums[stream];
    }

    #if defined(__x86_64__) && defined(__linux__)
    static __attribute__((target("avx2")))
    void multiply_avx2(const int8_t **rows, const int16_t *query, Py_ssize_t length, int32_t *products) {
        multiply(rows, query, length, products);
    }
    #define dot_products(...) (__builtin_cpu_supports("avx2") ? multiply_avx2(__VA_ARGS__) : multiply(__VA_ARGS__))
    #else
    #define dot_products multiply
    #endif
    """
    enum: STREAMS
    void dot_products(const int8_t **rows, const int16_t *query, Py_ssize_t length, int32_t *products)

cdef struct Header:
    float scale
    float square


def lower_bounds(records, bytes query not None, double base, double weight, double factor, double error):
    """Return base + weight * square - scale * (factor * codes.query + error) for each record, as doubles.

    A record is a header and int8 codes, and the query has as many int16 codes. Their product must fit into 32 bits.
    NaN becomes minus infinity. `extensions/search/engine/quantization.py` derives the formula.
    """
    cdef const int16_t *query_codes = <const int16_t *>PyBytes_AsString(query)
    cdef Py_ssize_t dimensions = len(query) // 2, record_bytes = sizeof(Header) + dimensions, count, steps, step, stream
    cdef Py_ssize_t numbers[STREAMS]
    cdef const int8_t *codes[STREAMS]
    cdef int32_t products[STREAMS]
    cdef Header header
    cdef double bound
    cdef double *bounds
    cdef Py_buffer view
    PyObject_GetBuffer(records, &view, PyBUF_SIMPLE)
    try:
        count = view.len // record_bytes
        result = PyBytes_FromStringAndSize(NULL, count * sizeof(double))
        bounds = <double *>PyBytes_AsString(result)
        steps = (count + STREAMS - 1) // STREAMS
        for step in range(steps):
            for stream in range(STREAMS):
                numbers[stream] = min(stream * steps + step, count - 1)  # a shorter part repeats the last record
                codes[stream] = <const int8_t *>view.buf + numbers[stream] * record_bytes + sizeof(Header)
            dot_products(codes, query_codes, dimensions, products)
            for stream in range(STREAMS):
                memcpy(&header, codes[stream] - sizeof(Header), sizeof(Header))
                bound = base + weight * header.square - header.scale * (factor * products[stream] + error)
                bounds[numbers[stream]] = -INFINITY if isnan(bound) else bound
        return result
    finally:
        PyBuffer_Release(&view)
