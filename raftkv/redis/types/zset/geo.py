"""Commands on places: GEOADD, GEOPOS, GEODIST and GEOHASH.

Places are the members of a sorted set. The score of a place is its geohash, a number that is made from longitude and
latitude (raftkv/redis/math/geohash.py). So GEOADD is a ZADD.

The commands that search for places are in geo_search.py.
"""

from collections.abc import Sequence
from typing import Final

from raftkv.commands.numbers import shortest_text
from raftkv.commands.refusals import SYNTAX, Refused
from raftkv.commands.replies import NULL_ARRAY, Error, Reply, SpelledDouble
from raftkv.commands.specs import Specs
from raftkv.redis.engine.database import Database
from raftkv.redis.engine.versions import REDIS_8_REPLIES_SINCE
from raftkv.redis.handlers.arguments import double
from raftkv.redis.math import geohash
from raftkv.redis.math.double import plain_doubles
from raftkv.redis.types.zset.commands import add_scores
from raftkv.redis.types.zset.value import SortedSet

command: Final = Specs("geo", acl="geo")

_UNITS_M: Final = {b"M": 1.0, b"KM": 1000.0, b"FT": 0.3048, b"MI": 1609.34}
_NO_UNIT: Final = Error("ERR unsupported unit provided. please use M, KM, FT, MI")

_ENCODED_TOGETHER_MIN: Final = 4
"""Fewer places are encoded faster one by one."""


def place_of(longitude_text: bytes, latitude_text: bytes) -> tuple[float, float]:
    """Return (longitude, latitude). Raises Refused."""
    longitude, latitude = double(longitude_text), double(latitude_text)
    if not _is_on_map(longitude, latitude):
        raise Refused(Error(f"ERR invalid longitude,latitude pair {longitude:f},{latitude:f}"))
    return longitude, latitude


def _is_on_map(longitude: float, latitude: float) -> bool:
    return abs(longitude) <= geohash.LONGITUDE_MAX and abs(latitude) <= geohash.LATITUDE_MAX


def unit_of(text: bytes) -> float:
    """Return the length of a unit in metres. Raises Refused."""
    if (unit_m := _UNITS_M.get(text.upper())) is None:
        raise Refused(_NO_UNIT)
    return unit_m


@command("geoadd", -5, "write denyoom", keys="RW update", event="zadd", script_steps=20)
def geoadd(db: Database, argv: list[bytes]) -> Reply:
    at = 2
    while at < len(argv) and argv[at].upper() in (b"NX", b"XX", b"CH"):
        at += 1
    options, places = {option.upper() for option in argv[2:at]}, argv[at:]
    if not places or len(places) % 3 or {b"NX", b"XX"} <= options:
        return SYNTAX
    return add_scores(db, argv[1], [*map(float, _geohashes(places[::3], places[1::3]))], places[2::3], options)


def _geohashes(longitude_texts: list[bytes], latitude_texts: list[bytes]) -> Sequence[int]:
    """Return the geohash of each place. Raises Refused for the first invalid place."""
    if len(longitude_texts) >= _ENCODED_TOGETHER_MIN:
        longitudes, latitudes = plain_doubles(longitude_texts), plain_doubles(latitude_texts)
        if longitudes and latitudes and _is_on_map(max(map(abs, longitudes)), max(map(abs, latitudes))):
            return geohash.encode_all(longitudes, latitudes)
    return [geohash.encode(*place) for place in map(place_of, longitude_texts, latitude_texts, strict=False)]


@command("geopos", -2, "readonly", keys="RO access")
def geopos(db: Database, argv: list[bytes]) -> Reply:
    scores = _scores(db, argv[1], argv[2:])
    return [NULL_ARRAY if score is None else coordinates(db, *geohash.decode(score)) for score in scores]


@command("geohash", -2, "readonly", keys="RO access")
def geohash_(db: Database, argv: list[bytes]) -> Reply:
    """Return geohashes as text, in the form that other programs use."""
    scores = _scores(db, argv[1], argv[2:])
    return [None if score is None else geohash.text_of(*geohash.decode(score)) for score in scores]


@command("geodist", -4, "readonly", keys="RO access")
def geodist(db: Database, argv: list[bytes]) -> Reply:
    if len(argv) > 5:
        return SYNTAX
    unit_m = unit_of(argv[4]) if len(argv) == 5 else 1.0
    one, other = _scores(db, argv[1], argv[2:4])
    if one is None or other is None:
        return None
    return distance_text(geohash.distance(*geohash.decode(one), *geohash.decode(other)) / unit_m)


def _scores(db: Database, key_name: bytes, names: list[bytes]) -> list[float | None]:
    found = db.peek_as(key_name, SortedSet)
    return [None if found is None else found.members.get(name) for name in names]


def coordinates(db: Database, longitude: float, latitude: float) -> Reply:
    """The reply for a place. In older entries, it has up to 17 digits after the decimal point."""
    if not db.keyspace.is_before(REDIS_8_REPLIES_SINCE):
        return [SpelledDouble(shortest_text(longitude)), SpelledDouble(shortest_text(latitude))]
    texts = [(b"%.17f" % number).rstrip(b"0").rstrip(b".") for number in (longitude, latitude)]
    return [SpelledDouble(text) for text in texts]


def distance_text(distance: float) -> bytes:
    """The reply for a distance: text, also in RESP3."""
    return b"%.4f" % distance
