"""Vector encodings and distances.

Vectors of 16-bit elements are stored with 32 bits, in which numpy computes many times faster. Vectors for the cosine
distance are stored with length 1. Products use `einsum`, because BLAS gives equal vectors unequal distances.
"""

import math
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from raftkv.extensions.search.language.parser import ELEMENT_BYTES
from raftkv.extensions.search.model import GeoFilter, Metric, VectorOptions

Floats = NDArray[np.floating[Any]]

_CACHED_BYTES: Final = 256 * 1024  # intermediate results of this size stay in the CPU's cache
_SUMMED_MAX: Final = 8192
"""`einsum` splits a longer sum in a way that depends on the other rows."""
_EARTH_RADIUS_M: Final = 6372797.560856  # as in GEODIST


class InvalidValue(Exception):
    """A value does not fit its field. The argument says what was expected."""


def stored_type(options: VectorOptions) -> np.dtype[Any]:
    return np.dtype(np.float64 if options.element_type == "FLOAT64" else np.float32)


def from_blob(blob: bytes, options: VectorOptions) -> Floats:
    element_bytes = ELEMENT_BYTES[options.element_type]
    if len(blob) != options.dimensions * element_bytes:
        raise InvalidValue(f"a vector of {options.dimensions * element_bytes} bytes")
    if options.element_type == "BFLOAT16":
        upper_halves = np.frombuffer(blob, "<u2").astype(np.uint32)
        return _stored((upper_halves << 16).view(np.float32), options)
    return _stored(np.frombuffer(blob, f"<f{element_bytes}"), options)


def from_numbers(numbers: object, options: VectorOptions) -> Floats:
    """Round a JSON array to the element type, so that it equals the same vector in a query."""
    if type(numbers) is not list or len(numbers) != options.dimensions or set(map(type, numbers)) - {int, float}:
        raise InvalidValue(f"an array of {options.dimensions} numbers")
    with np.errstate(over="ignore"):
        vector = np.array(numbers, np.float16 if options.element_type == "FLOAT16" else stored_type(options))
    if options.element_type == "BFLOAT16":
        bits = vector.view(np.uint32)
        bits += 0x7FFF + (bits >> 16 & 1)  # round half to even
        bits &= 0xFFFF0000
    return _stored(vector, options)


def _stored(vector: Floats, options: VectorOptions) -> Floats:
    largest = float(np.abs(vector).max())
    if not math.isfinite(largest):
        raise InvalidValue("a vector of finite numbers")
    if options.metric == "COSINE" and largest > 0:
        scaled = vector.astype(np.float64) / largest  # the squares must not overflow
        vector = scaled / math.sqrt(_dot_products(scaled, scaled))
    return vector.astype(stored_type(options), copy=False)


def distances(vectors: Floats, target: Floats, metric: Metric) -> Floats:
    with np.errstate(all="ignore"):
        if metric == "L2":
            step = _CACHED_BYTES // target.nbytes
            differences = (vectors[start : start + step] - target for start in range(0, len(vectors), step))
            found = np.concatenate([_dot_products(part, part) for part in differences])
        else:
            found = 1 - _dot_products(vectors, target)
    if metric == "COSINE":
        found = np.maximum(found, 0)  # rounding can make a product exceed 1
    without_nan: Floats = np.fmin(found, np.inf, dtype=np.float64)
    return without_nan


def _dot_products(left: Floats, right: Floats) -> Floats:
    found: Floats = np.einsum("...j,...j", left[..., :_SUMMED_MAX], right[..., :_SUMMED_MAX])
    if left.shape[-1] > _SUMMED_MAX:
        found += _dot_products(left[..., _SUMMED_MAX:], right[..., _SUMMED_MAX:])
    return found


def meters(points: Floats, center: GeoFilter) -> Floats:
    """Return the haversine distance of each pair of longitude and latitude."""
    longitudes, latitudes = np.radians(points).T
    longitude, latitude = math.radians(center.longitude), math.radians(center.latitude)
    north = np.sin((latitudes - latitude) / 2) ** 2
    east = np.sin((longitudes - longitude) / 2) ** 2 * np.cos(latitudes) * math.cos(latitude)
    found: Floats = 2 * _EARTH_RADIUS_M * np.arcsin(np.sqrt(np.clip(north + east, 0, 1)))
    return found
