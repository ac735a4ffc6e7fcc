"""Geohashes: a place on the earth as a number of 52 bits. Places near each other mostly have numbers near each other.

Longitude and latitude are each divided into 2**26 steps. The bits of the two step numbers alternate, with a bit of the
longitude first. So a shorter number (2 * step bits) is a cell of a coarser grid, and all places in this cell are one
range of numbers:

    a place --encode--> 52 bits --> score of a sorted set --decode--> the middle of its finest cell
    a shape --ranges--> the cell of its centre and the eight around it, in a grid so coarse that these nine cover it

All calculations follow the order of Redis's calculations. Otherwise the last digit could differ: (min + max) / 2 is not
always the same as min + half.
"""

import math
import struct
from collections.abc import Callable, Iterator
from math import inf, pi, sqrt
from typing import Final, NamedTuple

from raftkv.compiled import has_compiled
from raftkv.lua import elementary

STEPS: Final = 26
LONGITUDE_MAX: Final = 180.0
LATITUDE_MAX: Final = 85.05112878
"""With this limit, the world in Mercator's projection is a square."""
_POLE: Final = 90.0

_CELLS: Final = 1 << STEPS
_END: Final = 1 << 2 * STEPS
"""Numbers from here on are outside the map."""
_SOUTH: Final = -LATITUDE_MAX
_HEIGHT: Final = LATITUDE_MAX + LATITUDE_MAX

_EARTH_RADIUS_M: Final = 6372797.560856
_HALF_EQUATOR_M: Final = 20037726.37
_RADIANS_PER_DEGREE: Final = pi / 180.0
_HIGH_LATITUDE: Final = 66.0
_HIGHEST_LATITUDE: Final = 80.0
_HAIR: Final = 1e-9
"""In degrees: much less than the finest cell."""
_ALPHABET: Final = b"0123456789bcdefghjkmnpqrstuvwxyz"


# Bits


_HEX: Final = b"0123456789abcdef"
_EVEN_BITS: Final = bytes(_HEX[sum((byte >> 2 * bit & 1) << bit for bit in range(4))] for byte in range(256))
"""Byte -> its bits 0, 2, 4 and 6 as a hexadecimal digit."""
_ODD_BITS: Final = bytes(_EVEN_BITS[byte >> 1] for byte in range(256))
"""Byte -> its bits 1, 3, 5 and 7 as a hexadecimal digit."""
_SPREAD: Final = bytes(
    sum((_HEX.index(digit) >> bit & 1) << 2 * bit for bit in range(4)) if digit in _HEX else 0 for digit in range(256)
)
"""Hexadecimal digit -> a byte with its bits at 0, 2, 4 and 6."""


def _interleave(even: int, odd: int) -> int:
    """Return a number with the bits of two numbers in turn. It works on their hexadecimal digits, because then
    one call in C handles all digits."""
    low, high = (b"%x" % even).translate(_SPREAD), (b"%x" % odd).translate(_SPREAD)
    return int.from_bytes(low) | int.from_bytes(high) << 1


_TWO_LETTERS: Final = [
    [bytes((_ALPHABET[bits >> 5], _ALPHABET[bits & 31])) for bits in (_interleave(y, x) for y in range(32))]
    for x in range(32)
]
"""Five bits of the longitude, five bits of the latitude -> two letters of a geohash."""


# Places


_Cell = tuple[int, int]
"""The column and the row of a cell. They count from the west and from the south."""


def _cell_of(longitude: float, latitude: float, step: int = STEPS, latitude_max: float = LATITUDE_MAX) -> _Cell:
    """Return the cell that contains the place. (At the very edge of the map it is one further, as in Redis.)"""
    cells = 1 << step
    x = (longitude + LONGITUDE_MAX) / (LONGITUDE_MAX + LONGITUDE_MAX) * cells
    y = (latitude + latitude_max) / (latitude_max + latitude_max) * cells
    return int(x), int(y)


def encode(longitude: float, latitude: float) -> int:
    """Return the number of the finest cell that contains the place."""
    x, y = _cell_of(longitude, latitude)
    return _interleave(y, x)


def encode_all(longitudes: list[float], latitudes: list[float]) -> tuple[int, ...]:
    """Like `encode` for each place. All columns form one large integer, and so do all rows. Hot: so it repeats the
    code of `_cell_of`."""
    columns = [int((each + 180.0) / 360.0 * _CELLS) for each in longitudes]
    rows = [int((each + LATITUDE_MAX) / _HEIGHT * _CELLS) for each in latitudes]
    count = len(rows)
    x, y = (int.from_bytes(struct.pack(f">{count}I", *each)) for each in (columns, rows))
    return struct.unpack(f">{count}Q", _interleave(y, x).to_bytes(8 * count))


@has_compiled
def decode(score: float) -> tuple[float, float]:
    """Return (longitude, latitude) of the middle of the cell. Any score is accepted, because ZADD may have written it.

    This is hot: a search calls it for each place in the cells that it visits. So it repeats the code of `_area`.
    """
    data = (int(score) if 0 <= score < _END else _unsigned(score)).to_bytes(8)
    y, x = int(data.translate(_EVEN_BITS), 16), int(data.translate(_ODD_BITS), 16)
    longitude = (-180.0 + x / _CELLS * 360.0 + (-180.0 + (x + 1) / _CELLS * 360.0)) / 2
    latitude = (_SOUTH + y / _CELLS * _HEIGHT + (_SOUTH + (y + 1) / _CELLS * _HEIGHT)) / 2
    if score < 0 or score >= _END:
        longitude = max(-LONGITUDE_MAX, min(LONGITUDE_MAX, longitude))
        latitude = max(-LATITUDE_MAX, min(LATITUDE_MAX, latitude))
    return longitude, latitude


def _unsigned(score: float) -> int:
    """Convert a score to 64 bits as C on x86 does it. The language C has no rule for negative and very large
    numbers."""
    return int(score) % 2**64 if -(2**63) <= score < 2**64 else (0 if score > 0 else 2**63)


def text_of(longitude: float, latitude: float) -> bytes:
    """Return the 11 letters that are commonly known as a geohash. They count latitudes from pole to pole. The last
    letter is always "0", because there are not enough bits for it."""
    x, y = _cell_of(longitude, latitude, latitude_max=_POLE)
    return b"".join([_TWO_LETTERS[x >> shift & 31][y >> shift & 31] for shift in (21, 16, 11, 6, 1)]) + _ALPHABET[:1]


Measure = Callable[[float, float, float, float], float]
"""(longitude, latitude, longitude, latitude) -> metres between the two places."""


def _great_circle(
    sine: Callable[[float], float], cosine: Callable[[float], float], arc_sine: Callable[[float], float]
) -> Measure:
    """Return a function that measures distances on a sphere (haversine formula) with these trigonometric functions."""

    def measure(longitude_1: float, latitude_1: float, longitude_2: float, latitude_2: float) -> float:
        v = sine((longitude_2 * _RADIANS_PER_DEGREE - longitude_1 * _RADIANS_PER_DEGREE) / 2)
        if v == 0:
            return _meridian_distance(latitude_1, latitude_2)
        y_1, y_2 = latitude_1 * _RADIANS_PER_DEGREE, latitude_2 * _RADIANS_PER_DEGREE
        u = sine((y_2 - y_1) / 2)
        # For opposite places, rounding may give slightly more than 1, which has no arc sine.
        return 2.0 * _EARTH_RADIUS_M * arc_sine(min(1.0, sqrt(u * u + cosine(y_1) * cosine(y_2) * v * v)))

    return measure


distance: Final = _great_circle(math.sin, math.cos, math.asin)
same_distance: Final = _great_circle(elementary.sine, elementary.cosine, elementary.arc_sine)
"""Like `distance`, but with the same result on every machine. It takes much longer. Use it for distances that are
stored."""

NEVER: Final = -1.0
ALWAYS: Final = inf
"""Values for `unsure` of a shape."""


def unsure_near(limit: float) -> float:
    """Return `unsure` for a shape whose places are stored without their distances. Then only comparisons with `limit`
    must have the same result on every machine."""
    return limit * _UNSURE + _UNSURE


_UNSURE: Final = 1e-6
"""Results of two C libraries differ by much less than this part of a distance: 1e-8 near the opposite side of the
earth, and 1e-15 elsewhere."""


def _compared(limit: float, unsure: float, *places: float) -> float:
    """Return a distance that will be compared with `limit`. `unsure`: see `Circle`."""
    if unsure < ALWAYS:
        found = distance(*places)
        if abs(found - limit) > unsure:
            return found
    return same_distance(*places)


# Shapes


class Circle(NamedTuple):
    """A circle around a place. Coordinates are in degrees, the radius is in metres. `unsure`: a distance that differs
    from the radius by no more than this is computed again, with `same_distance`."""

    longitude: float
    latitude: float
    radius: float
    unsure: float = NEVER

    def distance_to(self, longitude: float, latitude: float) -> float | None:
        """Return the distance from the centre, or None if the place is outside."""
        if (
            abs(latitude - self.latitude) * _METRES_PER_DEGREE > self.radius + _SLACK_M
        ):  # a quick test that is usually enough
            return None
        found = _compared(self.radius, self.unsure, self.longitude, self.latitude, longitude, latitude)
        return None if found > self.radius else found

    @property
    def reach(self) -> float:
        """The distance from the centre to the farthest point."""
        return self.radius

    @property
    def halves(self) -> tuple[float, float]:
        """Half of the width and half of the height."""
        return self.radius, self.radius


class Box(NamedTuple):
    """A rectangle around a place. Width and height are in units of `unit_m` metres. `unsure`: as in `Circle`, for the
    distance from the middle to the left and to the right."""

    longitude: float
    latitude: float
    width: float
    height: float
    unit_m: float
    unsure: float = NEVER

    def distance_to(self, longitude: float, latitude: float) -> float | None:
        if _meridian_distance(latitude, self.latitude) > self.height * self.unit_m / 2:
            return None
        half_width = self.width * self.unit_m / 2
        if _compared(half_width, self.unsure, longitude, latitude, self.longitude, latitude) > half_width:
            return None
        measure = same_distance if self.unsure == ALWAYS else distance
        return measure(self.longitude, self.latitude, longitude, latitude)

    @property
    def reach(self) -> float:
        return sqrt((self.width / 2) * (self.width / 2) + (self.height / 2) * (self.height / 2)) * self.unit_m

    @property
    def halves(self) -> tuple[float, float]:
        return self.unit_m * (self.width / 2), self.unit_m * (self.height / 2)


class Polygon:
    """The area within straight lines on a map of longitudes and latitudes. Distances count from the middle of the
    corners on the sphere. All of it has the same bits on every machine."""

    def __init__(self, corners: list[tuple[float, float]], unsure: float) -> None:
        self.unsure = unsure
        self._edges = [(*corner, *corners[at - 1]) for at, corner in enumerate(corners)]
        x = y = z = 0.0
        for longitude, latitude in corners:
            from_axis = elementary.cosine(latitude * _RADIANS_PER_DEGREE)
            x += from_axis * elementary.cosine(longitude * _RADIANS_PER_DEGREE)
            y += from_axis * elementary.sine(longitude * _RADIANS_PER_DEGREE)
            z += elementary.sine(latitude * _RADIANS_PER_DEGREE)
        self.longitude = elementary.arc_tangent_2(y, x) / _RADIANS_PER_DEGREE
        self.latitude = elementary.arc_tangent_2(z, sqrt(x * x + y * y)) / _RADIANS_PER_DEGREE
        longitudes, latitudes = zip(*corners, strict=True)
        self.bounds = _Area(min(longitudes), min(latitudes), max(longitudes), max(latitudes))

    @property
    def reach(self) -> float:
        west, south, east, north = self.bounds
        return max(same_distance(self.longitude, self.latitude, x, y) for x in (west, east) for y in (south, north))

    @property
    def on_map(self) -> tuple[float, float]:
        """The middle, or the nearest place that has a cell. The middle may be at a pole."""
        return min(self.longitude, LONGITUDE_MAX - _HAIR), max(_SOUTH, min(self.latitude, LATITUDE_MAX - _HAIR))

    def contains(self, x: float, y: float) -> bool:
        """A place is inside if a line from there to the east crosses an odd number of edges."""
        is_inside = False
        for x_1, y_1, x_2, y_2 in self._edges:
            if (y_1 > y) != (y_2 > y) and x < (x_2 - x_1) * (y - y_1) / (y_2 - y_1) + x_1:
                is_inside = not is_inside
        return is_inside

    def places_within(self, pairs: list[tuple[float, bytes]]) -> list[tuple[float, bytes, float]]:
        """Like the function `places_within`."""
        inside = [pair for pair in pairs if self.contains(*decode(pair[0]))]
        return places_within(Circle(self.longitude, self.latitude, inf, self.unsure), inside)


_METRES_PER_DEGREE: Final = _EARTH_RADIUS_M * _RADIANS_PER_DEGREE
_SLACK_M: Final = 1.0
"""Much more than any rounding error."""

Shape = Circle | Box | Polygon


@has_compiled
def places_within(shape: Circle | Box, pairs: list[tuple[float, bytes]]) -> list[tuple[float, bytes, float]]:
    """Return (distance from the centre, name, score) for each (score, name) that is within the shape. Hot: a search
    calls this for all places in the cells that it visits."""
    found = []
    for score, name in pairs:
        distance_m = shape.distance_to(*decode(score))
        if distance_m is not None:
            found.append((distance_m, name, score))
    return found


def _meridian_distance(latitude_1: float, latitude_2: float) -> float:
    return _EARTH_RADIUS_M * abs(latitude_2 * _RADIANS_PER_DEGREE - latitude_1 * _RADIANS_PER_DEGREE)


# The nine cells around a shape


class _Area(NamedTuple):
    west: float
    south: float
    east: float
    north: float


_AROUND: Final[tuple[tuple[int, int], ...]] = (
    (0, 0),
    *((0, 1), (0, -1), (1, 0), (-1, 0)),
    *((1, 1), (-1, 1), (1, -1), (-1, -1)),
)
"""The nine cells, as steps to the east and to the north. The order is that in which Redis visits them. It is also the
order of the results."""


def ranges(shape: Shape) -> Iterator[tuple[float, float]]:
    """Yield ranges of scores, each without its end. Together they contain all places within the shape, and more. The
    order is Redis's."""
    step = _step(shape.reach, shape.latitude)
    middle = shape.on_map if isinstance(shape, Polygon) else (shape.longitude, shape.latitude)
    ways = _AROUND
    centre = _cell_of(*middle, step)
    if step > 1:  # otherwise there are only four cells in the whole world
        bounds = _bounds(shape)
        if not _is_covered(centre, step, bounds):
            step -= 1
            centre = _cell_of(*middle, step)
        while isinstance(shape, Polygon) and step > 1 and not _is_beside(centre, step, bounds):
            step -= 1  # the middle on the sphere may be far from the middle on the map
            centre = _cell_of(*middle, step)
        if step > 1:
            ways = _needed(_area(centre, step), bounds)
    shift = 2 * (STEPS - step)
    last = None
    for east, north in ways:
        x, y = _moved(centre, east, north, step)
        cell = _interleave(y, x)
        if cell != last:  # in the coarsest grid, the cell to the east is also the one to the west
            yield float(cell << shift), float(cell + 1 << shift)
        if (east, north) != (0, 0):
            last = cell


def _step(reach: float, latitude: float) -> int:
    """Return the finest grid in which nine cells should be enough."""
    if reach == 0:
        return STEPS
    step = 1
    while reach < _HALF_EQUATOR_M:
        reach *= 2
        step += 1
    step -= 2
    # Near the poles the cells are narrower than on the map.
    step -= (abs(latitude) > _HIGH_LATITUDE) + (abs(latitude) > _HIGHEST_LATITUDE)
    return max(1, min(STEPS, step))


def _bounds(shape: Shape) -> _Area:
    """Return the limits of the shape in degrees. The width is computed at the edge that is nearer to a pole. If the
    shape reaches beyond the pole, the result makes no sense, as in Redis."""
    if isinstance(shape, Polygon):
        return shape.bounds
    half_width, half_height = shape.halves
    up = half_height / _EARTH_RADIUS_M / _RADIANS_PER_DEGREE
    edge = shape.latitude - up if shape.latitude < 0 else shape.latitude + up
    narrowing = elementary.cosine(edge * _RADIANS_PER_DEGREE)
    aside = half_width / _EARTH_RADIUS_M / narrowing / _RADIANS_PER_DEGREE
    return _Area(shape.longitude - aside, shape.latitude - up, shape.longitude + aside, shape.latitude + up)


def _is_covered(centre: _Cell, step: int, bounds: _Area) -> bool:
    """Whether the neighbours reach as far as the bounds. They may not if the centre is at the edge of its cell."""
    north, south, east, west = (_area(_moved(centre, *way, step), step) for way in _AROUND[1:5])
    return not (
        north.north < bounds.north or south.south > bounds.south or east.east < bounds.east or west.west > bounds.west
    )


def _is_beside(centre: _Cell, step: int, bounds: _Area) -> bool:
    """Whether the corners of the bounds are in the nine cells, without going around the earth."""
    corners = _cell_of(bounds.west, bounds.south, step), _cell_of(bounds.east, bounds.north, step)
    return all(abs(x - centre[0]) <= 1 and abs(y - centre[1]) <= 1 for x, y in corners)


def _needed(cell: _Area, bounds: _Area) -> tuple[tuple[int, int], ...]:
    """Return the cells that must be visited. If the middle cell itself reaches beyond the bounds in one direction, the
    cells in this direction are not needed."""
    unneeded = {
        (0, -1): cell.south < bounds.south,
        (0, 1): cell.north > bounds.north,
        (-1, 0): cell.west < bounds.west,
        (1, 0): cell.east > bounds.east,
    }
    return tuple((x, y) for x, y in _AROUND if not (unneeded.get((x, 0), False) or unneeded.get((0, y), False)))


def _moved(cell: _Cell, east: int, north: int, step: int) -> _Cell:
    """Return the cell that lies this many cells to the east and north. The map continues at its other side."""
    x, y = cell
    mask = (1 << step) - 1
    return x + east & mask if east else x, y + north & mask if north else y


def _area(cell: _Cell, step: int) -> _Area:
    """Return the limits of a cell in degrees."""
    x, y = cell
    cells = 1 << step
    width, height = LONGITUDE_MAX + LONGITUDE_MAX, LATITUDE_MAX + LATITUDE_MAX
    return _Area(
        -LONGITUDE_MAX + x / cells * width,
        -LATITUDE_MAX + y / cells * height,
        -LONGITUDE_MAX + (x + 1) / cells * width,
        -LATITUDE_MAX + (y + 1) / cells * height,
    )
