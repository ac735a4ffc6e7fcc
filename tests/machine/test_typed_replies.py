"""`invoke` returns the value that the method has returned, or raises TypeError."""

import enum
import typing
from collections import Counter, OrderedDict, defaultdict
from collections.abc import Generator, ItemsView, Iterable, Iterator, KeysView, ValuesView
from dataclasses import InitVar, dataclass
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from typing import Literal, NamedTuple, NotRequired, TypedDict
from uuid import UUID

import msgspec
import pydantic
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

import raftkv
from raftkv.machine.declared.returned_values import reply_of
from raftkv.testing import Harness
from raftkv.wire.resp_encode import encode


class Paid(msgspec.Struct, tag=True):
    id: str


class Declined(msgspec.Struct, tag=True):
    id: str
    why: str


class Refunded(msgspec.Struct, tag=True):
    id: str


@dataclass
class Circle:
    kind: Literal["circle"]
    size: int


@dataclass
class Square:
    kind: Literal["square"]
    size: int


@dataclass
class Cube(Square):
    depth: int


@dataclass
class Price:
    cents: int
    factor: InitVar[int] = 1


@dataclass
class Doubling:
    size: int

    def __post_init__(self):
        self.size *= 2


@dataclass
class Box[T]:
    item: T


@dataclass
class Names(Box[list[str]]):
    pass


class Labels(TypedDict, extra_items=Decimal):
    name: str


class Color(enum.StrEnum):
    RED = "red"


class Level(enum.IntEnum):
    HIGH = 2


class Corner(enum.Enum):
    TOP = ("top", 1)


class Name(str):
    __slots__ = ()


type Outcome = Paid | Declined
type Flipped[K, V] = dict[V, K]


def returned(annotation, value):
    class Returning(raftkv.Machine):
        @raftkv.read
        def give(self) -> annotation:
            return value

    return Harness(Returning).invoke(Returning.give)


def shown(value):
    return type(value), repr(value)


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (Paid | Declined, Declined("a", "no funds")),
        (Declined | Paid, Paid("a")),
        (Outcome | None, Declined("a", "no funds")),
        (list[Paid] | list[Declined], [Declined("a", "no funds")]),
        (Circle | Square, Square("square", 1)),
        (Square, Cube("square", 1, 2)),
        (Price, Price(1)),
        (Doubling, Doubling(1)),
        (Names, Names(["a"])),
        (Box[Outcome], Box(Paid("a"))),
        (Flipped[str, Color], {Color.RED: "a"}),
        (Labels, {"name": "a", "weight": Decimal(1)}),
        (Iterable[str], ["a"]),
        (KeysView[str], {"a": 1}.keys()),
        (ValuesView[str], {1: "a"}.values()),
        (ItemsView[str, date], {"a": date.min}.items()),
        (Counter[str], Counter("aab")),
        (OrderedDict[str, str], OrderedDict(a="b")),
        (defaultdict[str, str], defaultdict(None, a="b")),
        (frozendict[str, str], frozendict(a="b")),
        (Corner, Corner.TOP),
        (Name, Name("a")),
        (str | Decimal, "a"),
        (tuple[str | Color, int] | tuple[str, str], ("red", "a")),
    ],
)
def test_the_result_has_the_class_that_the_method_has_returned(annotation, value):
    assert shown(returned(annotation, value)) == shown(value)


@pytest.mark.parametrize("annotation", [Iterator[str], Generator[str]])
def test_an_iterator_is_converted(annotation):
    assert next(returned(annotation, iter("ab"))) == "a"


@pytest.mark.parametrize(
    ("annotation", "value"),
    [(Paid | Refunded, Refunded("a")), (str | Decimal, Decimal(1)), (list[int] | tuple[int], (1,)), (int | Level, 2)],
)
def test_alternatives_with_the_same_reply_are_refused(annotation, value):
    with pytest.raises(TypeError, match=r"was executed, but .* fits several alternatives"):
        returned(annotation, value)


def test_another_version_of_a_class_is_never_taken_for_another_alternative():
    newer = {"id": "a", "reason": "no funds"}
    assert returned(Paid | None, newer) == Paid("a")
    with pytest.raises(TypeError, match="is not of type"):
        returned(Paid | Declined, newer)


def test_a_class_that_no_reply_can_give_is_refused():
    with pytest.raises(TypeError, match="is not of type"):
        returned(complex, "a")


# ---- all types of the manual


class Drawn(NamedTuple):
    """A type, and all the values that the test draws for it."""

    kind: object
    values: list


SCALARS = [
    Drawn(str, ["", "red", "2", "2030-01-31"]),
    Drawn(int, [0, 2]),
    Drawn(bool, [True]),
    Drawn(float, [2.0]),
    Drawn(Decimal, [Decimal(2), Decimal("19.90")]),
    Drawn(date, [date(2030, 1, 31)]),
    Drawn(datetime, [datetime(2030, 1, 31, 9, tzinfo=UTC)]),
    Drawn(time, [time(9, 30)]),
    Drawn(timedelta, [timedelta(seconds=90)]),
    Drawn(UUID, [UUID(int=7)]),
    Drawn(Color, [Color.RED]),
    Drawn(Level, [Level.HIGH]),
    Drawn(Literal["red", 2], ["red", 2]),
]
KEYS = [SCALARS[0], SCALARS[1], SCALARS[4], SCALARS[10]]


def record(form, names, inner):
    fields = [(name, inner.kind) for name in names]
    if form == "dataclass":
        cls = dataclass(type("Data", (), {"__annotations__": dict(fields), "__module__": __name__}))
    elif form == "struct":
        cls = msgspec.defstruct("Struct", fields, tag=True, module=__name__)
    elif form == "model":
        cls = pydantic.create_model("Model", **{name: (kind, ...) for name, kind in fields})
    elif form == "named tuple":
        cls = NamedTuple("Row", fields)
    else:
        cls = TypedDict("Items", {**dict(fields), "extra": NotRequired[int]})
    make = getattr(cls, "model_construct", cls)
    return Drawn(cls, [make(**dict.fromkeys(names, value)) for value in inner.values])


def union(alternatives, is_alias):
    kind = typing.Union[tuple(each.kind for each in alternatives)]  # noqa: UP007
    values = [value for each in alternatives for value in each.values]
    return Drawn(typing.TypeAliasType("Alias", kind) if is_alias else kind, values)


def around(inner):
    forms = st.sampled_from(["dataclass", "struct", "model", "named tuple", "typed dict"])
    return st.one_of(
        inner.map(lambda it: Drawn(list[it.kind], [[], *([each] for each in it.values)])),
        inner.map(lambda it: Drawn(tuple[it.kind, ...], [(), *((each,) for each in it.values)])),
        inner.map(lambda it: Drawn(tuple[it.kind, bytes], [(each, b"\xff") for each in it.values])),
        st.builds(
            lambda key, it: Drawn(dict[key.kind, it.kind], [{}, *({key.values[-1]: each} for each in it.values)]),
            st.sampled_from(KEYS),
            inner,
        ),
        st.builds(record, forms, st.sampled_from(["a", "b", "ab"]), inner),
        st.builds(union, st.lists(inner | st.just(Drawn(None, [None])), min_size=2, max_size=3), st.booleans()),
    )


def has_union(kind):
    kind = getattr(kind, "__value__", kind)
    if typing.get_origin(kind) is typing.Union and len(set(typing.get_args(kind)) - {type(None)}) > 1:
        return True
    fields = getattr(kind, "__annotations__", {}).values() if isinstance(kind, type) else ()
    return any(map(has_union, (*typing.get_args(kind), *fields)))


@pytest.mark.long
@settings(suppress_health_check=[HealthCheck.too_slow], deadline=None)
@given(st.lists(st.recursive(st.sampled_from(SCALARS), around, max_leaves=4), min_size=1, max_size=3))
def test_any_result_is_equal_or_its_reply_fits_two_alternatives(alternatives):
    drawn = union(alternatives, is_alias=False)
    for value in drawn.values:
        try:
            result = returned(drawn.kind, value)
        except TypeError as error:
            assert "fits several alternatives" in str(error)  # noqa: PT017
            assert is_ambiguous(alternatives, value)
        else:
            assert shown(result) == shown(value)
            assert result == value


def is_ambiguous(alternatives, value):
    """Whether another value has the same reply. An inner union is also drawn as an outermost one."""
    sent = encode(reply_of(value), resp3=True)
    readings = []
    for each in alternatives:
        try:
            readings.append(returned(each.kind, value))
        except TypeError as error:
            if "fits several" in str(error):
                return has_union(each.kind)
    return any(
        encode(reply_of(each), resp3=True) == sent and (each != value or shown(each) != shown(value))
        for each in readings
    )
