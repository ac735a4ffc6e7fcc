"""Annotations as Python 3.15 allows them: aliases, constants, later classes, and names for type checkers."""

import sys

import pytest

import raftkv
from raftkv.errors import CommandError, SchemaChanged
from raftkv.machine.options import Options
from raftkv.redis.engine.versions import GENERIC_ALIASES_SINCE
from raftkv.testing import Harness
from tests.support.code_as_text import edited, imported
from tests.support.embedding import FAST
from tests.support.extensions import reply_at_version

HEAD = """
import dataclasses, datetime, typing
from datetime import date
from typing import Annotated, ClassVar, Final
import annotated_types, pydantic, raftkv

if typing.TYPE_CHECKING:
    from httpx import Client

type Positive[T] = Annotated[T, annotated_types.Gt(0)]
type Cents = int
"""

both_spellings = pytest.mark.parametrize("first", ["", "from __future__ import annotations"], ids=["plain", "quoted"])


@pytest.fixture
def load(tmp_path):
    return lambda source, first="": imported(tmp_path, first + HEAD + source)


ALIASES = """
type Counts[K] = raftkv.Map[K, Positive[int]]
type Cursor = int | None
type Flag = bool
type Nothing = None

@dataclasses.dataclass
class Line:
    cents: Positive[Cents]

class Shop(raftkv.Machine):
    counts: Counts[str]
    lines: raftkv.Map[Cents, Line]
    last: Cursor = None

    def __init__(self, limit: Cents = 5, least: Positive[int] = 1): ...

    @raftkv.write
    def pay(self, cents: Positive[int], after: Cursor = None, *, force: Flag = False) -> Nothing:
        self.counts["paid"], self.last = cents + force, after

    @raftkv.write
    def add(self, line: Line) -> Cents:
        self.lines[1] = line
        return self.counts["paid"] + self.last
"""


@both_spellings
def test_an_alias_means_its_value(load, first):
    harness = Harness(load(ALIASES, first).Shop)
    for refused in ("PAY", -5), ("ADD", '{"cents":0}'):
        with pytest.raises(CommandError, match="cents must be greater than 0"):
            harness.call(*refused)
    assert harness.call("PAY", 5, 10, "FORCE") == b"OK"
    assert harness.call("ADD", '{"cents":1}') == 16


def test_an_option_with_an_alias_is_replicated(load):
    assert list(Options(load(ALIASES).Shop()).in_use) == ["least", "limit"]


def test_a_script_meets_the_bound_in_a_generic_alias_only_in_new_entries(load):
    till = load("""
till = raftkv.Extension("till")

@till.write
def pay(db: raftkv.DatabaseHandle, key: str, cents: Positive[int]) -> int:
    return cents
""").till
    script = "EVAL return(redis.pcall('TILL.PAY',KEYS[1],-5)) 1 k"
    assert reply_at_version(GENERIC_ALIASES_SINCE - 1, script, till) == -5
    assert "greater than 0" in reply_at_version(GENERIC_ALIASES_SINCE, script, till).text


FEES = """
class Shop(raftkv.Machine):
    fee: int = 2

    @raftkv.write
    def charge(self) -> int:
        return self.fee
"""


@both_spellings
@pytest.mark.parametrize("annotation", ["Final", "Final[int]", "ClassVar", "typing.ClassVar[Client]"])
def test_final_and_class_var_are_constants(load, first, annotation):
    shop = load(edited(FEES, {": int =": f": {annotation} =", "fee": "FEE"}), first).Shop
    assert not shop.__raftkv_declaration__.fields
    assert Harness(shop).call("CHARGE") == 2


@pytest.mark.parametrize(
    ("line", "text"),
    [("FEE: int = 2", r'FEE: typing\.Final .*renamed\("FEE", to="fee"\)'), ("rows: Final[raftkv.Map]", "remove Final")],
)
def test_a_mixture_of_constant_and_field_is_refused(load, line, text):
    with pytest.raises(raftkv.DeclarationError, match=text):
        load(edited(FEES, {"fee: int = 2": line}))


async def test_a_recorded_field_does_not_become_a_constant_unless_that_is_declared(load, tmp_path):
    async def charge(source):
        async with raftkv.open_server(load(source).Shop, data=tmp_path / "data", settings=FAST) as server:
            return await server.write("CHARGE")

    assert await charge(FEES) == 2
    constant = edited(FEES, {"int = 2": "Final = 3"})
    with pytest.raises(SchemaChanged, match=r'is a constant .*renamed\("fee", to="fee_value"\).*removed\("fee"\)'):
        await charge(constant)
    assert await charge(edited(constant, {"class Shop": '@raftkv.removed("fee")\nclass Shop'})) == 3


LATER = """
@dataclasses.dataclass
class Order:
    item: Item

class Shop(raftkv.Machine):
    orders: raftkv.Map[str, Order]

    @raftkv.write
    def order(self, key: str, item: Item, count: Annotated[int, annotated_types.Le(LIMIT)] = 1) -> Order:
        self.orders[key] = Order(item)
        self.tell(item)
        return self.orders[key]

    @raftkv.effect(durable=True)
    def tell(self, item: Item) -> None: ...

class Branch(Shop):
    pass

class Item(pydantic.BaseModel):
    name: str

LIMIT = 3
"""


@both_spellings
def test_a_class_may_be_defined_further_down(load, first):
    module = load(LATER, first)
    harness, item = Harness(module.Branch), module.Item(name="tea")
    assert harness.invoke(module.Shop.order, "a", item) == module.Order(item)
    assert harness.effects[0].arguments == (item,)
    with pytest.raises(CommandError, match="count must be at most 3"):
        harness.invoke(module.Shop.order, "a", item, 4)


def test_a_client_needs_no_instance_of_such_a_class(load):
    module = load(LATER)
    with pytest.raises(CommandError, match="unknown command 'order'"):
        Harness().invoke(module.Shop.order, "a", module.Item(name="tea"))


@both_spellings
@pytest.mark.parametrize("edit", [{"class Item(": "class Other("}, {"LIMIT = 3": ""}], ids=["class", "bound"])
def test_a_name_that_is_never_defined_is_reported(load, first, edit):
    with pytest.raises(raftkv.DeclarationError, match="not defined"):
        load(edited(LATER, edit), first).Shop()


UNNEEDED = """
lazy import unused_library

class Shop(raftkv.Machine):
    _client: Client
    _other: unused_library.Client
    due: raftkv.Map[str, int]
    date: date = date(2030, 1, 31)

    def __init__(self, client: Client | None = None, limit: int | None = None) -> None: ...

    @raftkv.write
    def order(self) -> Client:
        self.tell(self.date, None)

    @raftkv.read
    def list(self, names: list[str]) -> list[str]:
        return names

    @raftkv.effect(durable=True)
    def tell(self, day: date, client: Client | None) -> None:
        assert day == self.date

    @raftkv.timer("due")
    def expire(self, key: str, client: Client | None = None) -> None: ...
"""


@both_spellings
def test_an_annotation_that_is_not_needed_is_not_evaluated(load, first, tmp_path, monkeypatch):
    (tmp_path / "unused_library.py").write_text("Client = int")
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.delitem(sys.modules, "unused_library", raising=False)
    shop = load(UNNEEDED, first).Shop
    assert list(Options(shop()).in_use) == ["limit"]
    assert "unused_library" not in sys.modules
    harness = Harness(shop)
    harness.call("ORDER")
    assert harness.run_effects() == 1
    assert harness.invoke(shop.list, ["a"]) == ["a"]
    with pytest.raises(TypeError, match=r"was executed, but .* 'Client' is not defined"):
        harness.invoke(shop.order)


def test_metadata_without_a_text_is_enforced_beside_an_undefined_name(load):
    harness = Harness(
        load("""
WORD = "tea"

class Shop(raftkv.Machine):
    @raftkv.write
    def order(
        self,
        item: Annotated[str, pydantic.Field(pattern="^%s$" % WORD)],
        count: Annotated[int, annotated_types.Predicate(lambda count: count % 2 == 0)],
    ) -> Client:
        return count
""").Shop
    )
    assert harness.call("ORDER", "tea", 2) == 2
    for arguments in ("WORD", 2), ("tea", 1):
        with pytest.raises(CommandError):
            harness.call("ORDER", *arguments)
