"""GEOSEARCH and the GEORADIUS family: find the places in a circle, a box or a polygon.

All these commands are one search. What GEOSEARCH has as an option stands at a fixed position in the GEORADIUS family::

    GEOSEARCH key FROMLONLAT 13.4 52.5 BYRADIUS 10 km ASC
    GEORADIUS key            13.4 52.5          10 km ASC

A search has two steps. First it finds up to nine cells of the geohash grid (raftkv/redis/math/geohash.py) that cover
the shape. The places of a cell stand next to each other in the sorted set. Then it computes for each place in these
cells whether it is in the shape.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import islice
from math import inf
from typing import Final

from raftkv.commands.refusals import COUNT_TOO_SMALL, SYNTAX, Refused
from raftkv.commands.replies import Error, Reply
from raftkv.commands.specs import Specs
from raftkv.redis.engine.database import Database
from raftkv.redis.engine.limits import REPEATED_COST_MAX
from raftkv.redis.engine.versions import COUNTED_WORK_SINCE, REDIS_8_REPLIES_SINCE
from raftkv.redis.handlers import costs
from raftkv.redis.handlers.arguments import double, integer, integer32
from raftkv.redis.math import geohash
from raftkv.redis.math.partial_sort import LIKE_REDIS_MAX, first_in_order
from raftkv.redis.types.order import Pair
from raftkv.redis.types.zset.geo import coordinates, distance_text, place_of, unit_of
from raftkv.redis.types.zset.ranges import store_sorted_set
from raftkv.redis.types.zset.value import ScoreRange, SortedSet

command: Final = Specs("geo", acl="geo", cost=costs.walk(members_per_unit=1), cost_use="upper limit", script_steps=60)

_SLICE_MEMBERS: Final = 100
"""How many members are read from the sorted set at a time, because COUNT with ANY may stop early."""

_DISTANCE_COST: Final = 2
_SAME_DISTANCE_COST: Final = 16
"""The cost units (raftkv/redis/engine/limits.py) to compute a distance, and to compute one that has the same bits on
every machine."""

_CORNER_COST: Final = 16
_EDGES_PER_UNIT: Final = 8
"""The cost units for each corner of a polygon, and with how many of its edges a place is compared in one cost unit."""

_NOT_A_PLACE: Final = Error("ERR could not decode requested zset member")


# The search and its options


@dataclass(slots=True)
class Search:
    """What a command searches for.

    The methods read the options one after the other, in the order of the command line. Each method refuses its option
    at once if it is wrong. So the client hears of its first mistake, as from Redis.

    source: None if the key does not exist. Then FROMMEMBER cannot complain that its member is missing.
    centre: (longitude, latitude).
    size: (radius,) or (width, height), in units of `unit_m` metres.
    corners: those of a polygon, which needs no centre and no size.
    origin: the option that gave the centre, FROMMEMBER, FROMLONLAT or BYPOLYGON; empty if there was none.
    count: the largest number of places to return; 0 for all.
    any: return the first places found instead of the nearest ones.
    order: 1 for ascending distance, -1 for descending distance, 0 if the client did not say.
    details: what to return beside the names: b"distance", b"score", b"place".
    target: the key to store the result at; None to return it.
    distances_as_scores: whether the scores of the stored result are distances instead of geohashes.
    """

    source: SortedSet | None
    centre: tuple[float, float] = (0.0, 0.0)
    size: tuple[float, ...] = ()
    unit_m: float = 1.0
    corners: Sequence[tuple[float, float]] = ()
    origin: bytes = b""
    count: int = 0
    any: bool = False
    order: int = 0
    details: frozenset[bytes] = frozenset()
    target: bytes | None = None
    distances_as_scores: bool = False

    def read(self, args: list[bytes], options: _Options, *, has_polygons: bool = False) -> None:
        """Read all options. Raises Refused."""
        at = 0
        while at < len(args):
            if has_polygons and args[at].upper() == b"BYPOLYGON":
                at = self.by_polygon(args, at + 1)
                continue
            count, read = options.get(args[at].upper(), (0, None))
            values = args[at + 1 : at + 1 + count]
            if read is None or len(values) < count:
                raise Refused(SYNTAX)
            read(self, *values)
            at += 1 + count

    def shape(self, *, is_first_version: bool) -> geohash.Shape:
        """The shape. It also says which distances must be exact. In version 1, an order alone also asks for that:
        the result is the same, but all members must count the same cost units.

        A result that is stored is a part of the state. So its distances must have the same bits on all members, which
        takes longer to compute. If neither distances nor an order are wanted, it is enough to know whether a place is
        within the radius.
        """
        unsure = geohash.NEVER if self.target is None else geohash.ALWAYS
        if self.corners:
            return geohash.Polygon([*self.corners], unsure)
        needs_distances = self.distances_as_scores or self.count or (is_first_version and self.order)
        if self.target is not None and not needs_distances:
            half = 1 if len(self.size) == 1 else 2
            unsure = geohash.unsure_near(self.size[0] * self.unit_m / half)
        if len(self.size) == 1:
            return geohash.Circle(*self.centre, self.size[0] * self.unit_m, unsure)
        width, height = self.size
        return geohash.Box(*self.centre, width, height, self.unit_m, unsure)

    # The centre and the size

    def from_member(self, name: bytes) -> None:
        self._start_from(b"FROMMEMBER")
        if self.source is None:
            return
        if (score := self.source.members.get(name)) is None:
            raise Refused(_NOT_A_PLACE)
        self.centre = geohash.decode(score)

    def from_place(self, longitude: bytes, latitude: bytes) -> None:
        self._start_from(b"FROMLONLAT")
        self.centre = place_of(longitude, latitude)

    def _start_from(self, origin: bytes) -> None:
        if self.origin not in (b"", origin):
            raise Refused(SYNTAX)
        self.origin = origin

    def by_radius(self, radius: bytes, unit: bytes) -> None:
        if len(self.size) == 2 or self.corners:
            raise Refused(SYNTAX)
        size = double(radius, Error("ERR need numeric radius"))
        if size < 0:
            raise Refused(Error("ERR radius cannot be negative"))
        self.size, self.unit_m = (size,), unit_of(unit)

    def by_box(self, width: bytes, height: bytes, unit: bytes) -> None:
        if len(self.size) == 1 or self.corners:
            raise Refused(SYNTAX)
        size = double(width, Error("ERR need numeric width")), double(height, Error("ERR need numeric height"))
        if min(size) < 0:
            raise Refused(Error("ERR height or width cannot be negative"))
        self.size, self.unit_m = size, unit_of(unit)

    def by_polygon(self, args: list[bytes], at: int) -> int:
        """Read ``count longitude latitude ...`` from position `at` on. Return the position after them."""
        self._start_from(b"BYPOLYGON")
        if self.size or at + 1 >= len(args):
            raise Refused(SYNTAX)
        count = integer32(args[at], Error("ERR invalid number of vertices"))
        end = at + 1 + 2 * count
        if count < 3 or end > len(args):
            raise Refused(Error("ERR GEOSEARCH BYPOLYGON must have at least 3 vertices"))
        self.corners = [place_of(args[each], args[each + 1]) for each in range(at + 1, end, 2)]
        return end

    # The result

    def limit(self, count: bytes) -> None:
        self.count = integer(count)
        if self.count <= 0:
            raise Refused(COUNT_TOO_SMALL)

    def take_any(self) -> None:
        self.any = True

    def sort(self, *, order: int) -> None:
        self.order = order

    def add_detail(self, detail: bytes) -> None:
        self.details |= {detail}

    def store(self, target: bytes, *, distances: bool) -> None:
        self.target, self.distances_as_scores = target, distances

    def store_distances(self) -> None:
        self.distances_as_scores = True


_Options = dict[bytes, tuple[int, Callable[..., None]]]
"""Option -> (how many values follow it, the method that reads them)."""

_COMMON_OPTIONS: Final[_Options] = {
    b"WITHDIST": (0, partial(Search.add_detail, detail=b"distance")),
    b"WITHHASH": (0, partial(Search.add_detail, detail=b"score")),
    b"WITHCOORD": (0, partial(Search.add_detail, detail=b"place")),
    b"ANY": (0, Search.take_any),
    b"ASC": (0, partial(Search.sort, order=1)),
    b"DESC": (0, partial(Search.sort, order=-1)),
    b"COUNT": (1, Search.limit),
}
_RADIUS_OPTIONS: Final[_Options] = {
    **_COMMON_OPTIONS,
    b"STORE": (1, partial(Search.store, distances=False)),
    b"STOREDIST": (1, partial(Search.store, distances=True)),
}
_SEARCH_OPTIONS: Final[_Options] = {
    **_COMMON_OPTIONS,
    b"FROMMEMBER": (1, Search.from_member),
    b"FROMLONLAT": (2, Search.from_place),
    b"BYRADIUS": (2, Search.by_radius),
    b"BYBOX": (3, Search.by_box),
}
_SEARCH_STORE_OPTIONS: Final[_Options] = {**_SEARCH_OPTIONS, b"STOREDIST": (0, Search.store_distances)}


# The commands


def _georadius(db: Database, argv: list[bytes], *, may_store: bool, by_member: bool = False) -> Reply:
    search = Search((db.fetch_to_remove if may_store else db.peek_as)(argv[1], SortedSet))
    if not by_member:
        search.from_place(argv[2], argv[3])
        search.by_radius(argv[4], argv[5])
    elif search.source is not None:
        search.from_member(argv[2])
        search.by_radius(argv[3], argv[4])
    search.read(argv[5 if by_member else 6 :], _RADIUS_OPTIONS if may_store else _COMMON_OPTIONS)
    _check(search, "STORE option in GEORADIUS")
    if search.target is not None:
        db.keyspace.reach_of(db.number, [argv[1], search.target])  # older entries refuse two slots
    return _answer(db, search)


_by_member: Final = partial(_georadius, by_member=True)
_storing: Final = partial(command, flags="write denyoom", event="georadiusstore", replaces=True)
_STORED_KEYS: Final = "RO access; OW update after STORE from {0}; OW update after STOREDIST from {0}"

_storing("georadius", -6, keys=_STORED_KEYS.format(6))(partial(_georadius, may_store=True))
command("georadius_ro", -6, "readonly", keys="RO access")(partial(_georadius, may_store=False))
_storing("georadiusbymember", -5, keys=_STORED_KEYS.format(5))(partial(_by_member, may_store=True))
command("georadiusbymember_ro", -5, "readonly", keys="RO access")(partial(_by_member, may_store=False))


@command("geosearch", -7, "readonly", keys="RO access")
def geosearch(db: Database, argv: list[bytes]) -> Reply:
    search = Search(db.peek_as(argv[1], SortedSet))
    search.read(argv[2:], _SEARCH_OPTIONS, has_polygons=db.keyspace.has_0_3_options)
    _check(search, "GEOSEARCH", argv[0])
    return _answer(db, search)


@command(
    "geosearchstore",
    -8,
    "write denyoom",
    keys="OW update; RO access at 2",
    cost=costs.walk(members_per_unit=1, key_position=2),
    replaces=True,
)
def geosearchstore(db: Database, argv: list[bytes]) -> Reply:
    search = Search(db.fetch_to_remove(argv[2], SortedSet), target=argv[1])
    search.read(argv[3:], _SEARCH_STORE_OPTIONS, has_polygons=db.keyspace.has_0_3_options)
    _check(search, "GEOSEARCHSTORE", argv[0])
    return _answer(db, search)


def _check(search: Search, stored_by: str, command: bytes | None = None) -> None:
    """Check what is known only when all options are read. Raises Refused.

    stored_by: names the cause in the error text for details of a stored result.
    command: the name of a command that needs options for centre and size, as the client spelled it.
    """
    if search.target is not None and search.details:
        raise Refused(Error(f"ERR {stored_by} is not compatible with WITHDIST, WITHHASH and WITHCOORD options"))
    if command is not None and not search.origin:
        raise Refused(_one_of("FROMMEMBER or FROMLONLAT", command))
    if command is not None and not (search.size or search.corners):
        raise Refused(_one_of("BYRADIUS and BYBOX", command))
    if search.any and not search.count:
        raise Refused(Error("ERR the ANY argument requires COUNT argument"))


def _one_of(choices: str, command: bytes) -> Error:
    return Error(f"ERR exactly one of {choices} can be specified for {command.decode()}")


# Search and reply

_Found = tuple[float, bytes, float]
"""(distance in metres, name, score)"""


def _answer(db: Database, search: Search) -> Reply:
    """Search, and return or store the result."""
    like_redis_max = inf if db.keyspace.is_first_version else LIKE_REDIS_MAX
    found = _select(search, _find(db, search), like_redis_max)
    if search.target is None:
        return [_reply(db, search, each) for each in found]
    distances = search.distances_as_scores
    members = {name: distance / search.unit_m if distances else score for distance, name, score in found}
    return store_sorted_set(db, search.target, members)


def _find(db: Database, search: Search) -> list[_Found]:
    source = search.source
    if source is None:
        return []
    corners, budget = len(search.corners), db.keyspace.budget
    if corners:
        if not db.keyspace.is_before(REDIS_8_REPLIES_SINCE):
            _check_polygon(source, search.corners)
        budget.spend(corners * _CORNER_COST, corners * _CORNER_COST)
    shape = search.shape(is_first_version=db.keyspace.is_first_version)
    cells = _cells(source, shape)
    units = _SAME_DISTANCE_COST if shape.unsure == geohash.ALWAYS else _DISTANCE_COST
    places = sum(stop - first for first, stop in cells)
    edge_units = corners // _EDGES_PER_UNIT
    slices = _slices(source, cells)
    if search.any and not db.keyspace.is_before(COUNTED_WORK_SINCE):
        budget.spend(0, places * edge_units)
        slices = _counted(db, slices, units + edge_units)
    elif corners:
        budget.add(places * (units + edge_units), places * edge_units)
    else:
        budget.spend(places * units)
    within = shape.places_within if isinstance(shape, geohash.Polygon) else partial(geohash.places_within, shape)
    found = (place for pairs in slices for place in within(pairs))
    return list(islice(found, search.count if search.any else None))


def _cells(source: SortedSet, shape: geohash.Shape) -> list[tuple[int, int]]:
    """Return where the places around a shape begin and end in the sorted set."""
    return [source.places_by_score(ScoreRange(*cell, excludes_high=True)) for cell in geohash.ranges(shape)]


def _check_polygon(source: SortedSet, corners: Sequence[tuple[float, float]]) -> None:
    """Raises Refused if it is too much work to compare the places with all edges. To find the middle of many corners
    takes long, too. So this counts the places around the polygon's bounding box."""
    units = len(corners) // _EDGES_PER_UNIT
    if len(source) * units <= REPEATED_COST_MAX:
        return
    xs, ys = zip(*corners, strict=True)
    box = geohash.Polygon([(x, y) for x in (min(xs), max(xs)) for y in (min(ys), max(ys))], geohash.ALWAYS)
    places = sum(stop - first for first, stop in _cells(source, box))
    if places * units > REPEATED_COST_MAX:
        raise Refused(
            f"{len(corners)} corners are too many for the {places} places around the polygon; the command was not"
            " carried out. Use fewer corners, or a smaller area",
            is_limit=True,
        )


def _slices(source: SortedSet, cells: list[tuple[int, int]]) -> Iterator[list[Pair]]:
    """Yield the places in the cells, a few at a time, because a search with ANY ends early."""
    for first, stop in cells:
        for start in range(first, stop, _SLICE_MEMBERS):
            yield source.pairs(start, min(start + _SLICE_MEMBERS, stop))


def _counted(db: Database, slices: Iterator[list[Pair]], units_per_place: int) -> Iterator[list[Pair]]:
    for pairs in slices:
        costs.add_work(db, len(pairs) * units_per_place)
        yield pairs


def _select(search: Search, found: list[_Found], like_redis_max: float) -> list[_Found]:
    """Sort the places and cut them to COUNT. With COUNT alone the nearest places are meant, so they are sorted too."""
    count = search.count or len(found)
    order = search.order or (0 if search.any or not search.count else 1)
    if not order:
        return found[:count]
    distances = [order * distance for distance, _, _ in found]
    return [found[position] for position in first_in_order(distances, count, like_redis_max)]


def _reply(db: Database, search: Search, found: _Found) -> Reply:
    distance, name, score = found
    if not search.details:
        return name
    reply: list[Reply] = [name]
    if b"distance" in search.details:
        reply.append(distance_text(distance / search.unit_m))
    if b"score" in search.details:
        reply.append(int(score))
    if b"place" in search.details:
        reply.append(coordinates(db, *geohash.decode(score)))
    return reply
