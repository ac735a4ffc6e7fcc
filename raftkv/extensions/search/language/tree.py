"""The nodes of a parsed query. Parameters are resolved, and stop words are gone."""

from typing import Final

from msgspec import Struct

from raftkv.extensions.search.language.patterns import TermPattern
from raftkv.extensions.search.model import GeoFilter, NumericFilter


class Everything(Struct, frozen=True):
    """`*`"""


class Word(Struct, frozen=True):
    fields: frozenset[bytes]
    pattern: TermPattern


class Tags(Struct, frozen=True):
    field: bytes
    patterns: tuple[TermPattern, ...]


class Missing(Struct, frozen=True):
    field: bytes


class VectorRange(Struct, frozen=True):
    field: bytes
    vector: bytes
    radius: float


class Not(Struct, frozen=True):
    child: Node


class Optional(Struct, frozen=True):
    """Matches every document, and adds to the scores of those that match its child."""

    child: Node


class Weighted(Struct, frozen=True):
    child: Node
    weight: float


class Union(Struct, frozen=True):
    children: tuple[Node, ...]


class Intersection(Struct, frozen=True):
    """A phrase is an intersection in order with a slop of 0."""

    children: tuple[Node, ...]
    slop: int | None = None
    """How many other words may lie between the first and the last word. None or a negative number: any."""
    in_order: bool = False


Filter = Tags | Missing | NumericFilter | GeoFilter | VectorRange
Node = Everything | Word | Filter | Not | Optional | Weighted | Union | Intersection

NOTHING: Final = Union(())


def depth_of(node: Node) -> int:
    if isinstance(node, Union | Intersection):
        return 1 + max(map(depth_of, node.children), default=0)
    if isinstance(node, Not | Optional | Weighted):
        return 1 + depth_of(node.child)
    return 1


class Nearest(Struct, frozen=True):
    count: int
    distance_name: bytes


class Query(Struct, frozen=True):
    root: Node
    words: set[Word]
    distances: dict[bytes, VectorRange]
    """The distances that hits report, by name. That of a KNN clause has an infinite radius."""
    nearest: Nearest | None
