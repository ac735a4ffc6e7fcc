# cython: language_level=3, binding=False, wraparound=False, cdivision=True
"""The native versions of functions with the decorator `has_compiled`. Read `compiled/__init__.py` first.

Each native version has the name and the arguments of its Python function, whose docstring says what both do. A native
version calls the Python function (`python[name]`) as soon as it meets anything unusual.

Bytes from unauthenticated clients come in here. So the code looks at a byte only after it has compared the position
with the end. Macros such as `PyBytes_GET_SIZE` do not check the type, so they need a check before them.

The functions are in the included files, which share one namespace and the imports below. They form one module, so that
they call each other as C functions, and Cython's runtime is compiled only once.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_AsString, PyBytes_AsStringAndSize, PyBytes_FromStringAndSize
from cpython.bytes cimport PyBytes_GET_SIZE, PyBytes_Size
from cpython.dict cimport PyDict_Next
from cpython.float cimport PyFloat_AsDouble
from cpython.list cimport PyList_GetSlice
from cpython.long cimport PyLong_AsLongAndOverflow, PyLong_AsUnsignedLongLongMask
from cpython.object cimport PyObject
from cpython.pyport cimport PY_SSIZE_T_MAX
from libc.math cimport INFINITY, asin, cos, fabs, sin, sqrt
from libc.stdint cimport INT64_MAX, int64_t, uint64_t
from libc.string cimport memchr, memcmp, memcpy, memset

from raftkv.commands.numbers import shortest_text as _shortest_text
from raftkv.commands.failures import Failure as _Failure
from raftkv.commands.replies import OK as _OK, Error as _Error, Pairs as _Pairs, SetReply as _SetReply
from raftkv.commands.replies import KeyedReplies as _KeyedReplies, NullArray as _NullArray
from raftkv.commands.replies import Encoded as _Encoded, Simple as _Simple

cdef object OK = _OK, Error = _Error, Failure = _Failure, Pairs = _Pairs, SetReply = _SetReply, Simple = _Simple
cdef object KeyedReplies = _KeyedReplies, NullArray = _NullArray
cdef object Encoded = _Encoded, shortest_text = _shortest_text

python = {}
"""Name -> the Python function. `has_compiled` fills this."""

include "functions/requests.pxi"
include "functions/sockets.pxi"
include "functions/replies.pxi"
include "functions/arguments.pxi"
include "functions/commands.pxi"
include "functions/pings.pxi"
include "functions/strings.pxi"
include "functions/stream_entries.pxi"
include "functions/hyperloglog.pxi"
include "functions/rdb.pxi"
include "functions/geo.pxi"
include "functions/lua_tables.pxi"
include "functions/shards.pxi"
