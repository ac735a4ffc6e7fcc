"""Scalar quantization: an int8 copy of a vector gives a lower bound of its distance from a quarter of the bytes.

A vector is x = s c + r, with a scale s, integer codes |c[i]| <= 127, and |r[i]| <= s / 2. The query is q = t p + e in
the same way, with 16-bit codes p. With |v| for the sum of the absolute values of v:

    x.q = s t (c.p) + s (c.e) + r.q <= s (t (c.p) + 127 |e| + |q| / 2)

The bound must hold for the rounded result of `vectors.distances`, or it would drop ties. In any order, a float32 sum of
n products is off by at most about n / 2**24 of the sum of their absolute values. `rounding` is over twice that factor,
and the surplus covers the single roundings here and there.

- IP and COSINE are 1 - x.q. The absolute products sum to at most 127 s |q|.
- L2 is x.x + q.q - 2 x.q. Its products sum to at most 2 (x.x + q.q), and the stored x.x is such a rounded sum, too.
"""

import math
import struct
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from raftkv import compiled
from raftkv.extensions.search.engine.vectors import Floats
from raftkv.extensions.search.model import Metric, VectorOptions

DIMENSIONS_MIN = 64
"""Shorter vectors gain no speed."""

_CODE_MAX: Final = 127
_QUANTIZATION_ERROR: Final = 0.5
_EPSILON: Final = 2.0**-23
_ELEMENT_MAX: Final = 1e15
"""Beyond this, a float32 sum of products could overflow, so there is no bound."""
_SCALE_MIN: Final = 1e-17
_UNDERFLOW_MAX: Final = 1e-30
"""Exceeds the sum of all products that are too small for float32."""

_kernel: Final = compiled.module("vectors")
_HEADER: Final = struct.Struct("2f")


def record_type(options: VectorOptions) -> np.dtype[Any] | None:
    """Return None if quantization does not pay. numpy alone scans int8 no faster than float32."""
    if _kernel is None or options.dimensions < DIMENSIONS_MIN:
        return None
    return np.dtype((np.void, _HEADER.size + options.dimensions))


def quantized(vector: Floats) -> bytes:
    """Return a record with s, x.x and c."""
    scale = _scale(vector, _CODE_MAX)
    if math.isnan(scale):
        return _HEADER.pack(scale, 0) + bytes(len(vector))
    codes: NDArray[np.int8] = np.rint(vector / scale).astype(np.int8)
    return _HEADER.pack(scale, np.einsum("i,i", vector, vector)) + codes.tobytes()


def _scale(vector: Floats, code_max: int) -> float:
    """Return NaN if the vector has no bound."""
    largest = float(np.abs(vector).max())
    return max(largest / code_max, _SCALE_MIN) if largest <= _ELEMENT_MAX else math.nan


class QuantizedQuery:
    def __init__(self, target: Floats, metric: Metric) -> None:
        target = target.astype(np.float64)
        code_max = min(2**15 - 1, (2**31 - 1) // (_CODE_MAX * len(target)))  # the kernel sums in 32 bits
        scale = _scale(target, code_max)
        if math.isnan(scale):
            target = codes = np.zeros_like(target)
        else:
            codes = np.rint(target / scale)
        self._codes = codes.astype(np.int16).tobytes()

        rounding = (len(target) + 8) * _EPSILON
        error = _CODE_MAX * np.abs(target - scale * codes).sum()
        error += (_QUANTIZATION_ERROR + _CODE_MAX * rounding) * np.abs(target).sum()
        if metric == "L2":
            weight = 1 - 2 * rounding
            base = weight * np.einsum("i,i", target, target) - _UNDERFLOW_MAX
            self._terms = {"base": base, "weight": weight, "factor": 2 * scale, "error": 2 * error}
        else:
            self._terms = {"base": 1 - _EPSILON, "weight": 0, "factor": scale, "error": error}

    def lower_bounds(self, records: NDArray[np.void]) -> Floats:
        """Return for each record a number that does not exceed the distance of its vector."""
        return np.frombuffer(_kernel.lower_bounds(records, self._codes, **self._terms), np.float64)
