"""A write fails if storing its value would drop a part. Entries of earlier formats replay as they did."""

import enum
import re
import threading
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal
from functools import cached_property
from typing import Any

import msgspec
import pytest

import raftkv
from raftkv.replica.system.formats import FORMAT_0_17
from raftkv.replica.system.machine import SystemMachine
from raftkv.replica.system.machine_record import MachineRecord
from raftkv.testing import Harness
from tests.support.rows import entry, machine_of, store


@dataclass
class Logged:
    def __post_init__(self):
        self.history = []

    def step(self):
        self.history.append("secret")
        return len(self.history)


@dataclass
class Validated:
    size: int = 0

    def __post_init__(self):
        assert self.size >= 0

    def step(self):
        self.hits = getattr(self, "hits", 0) + 1
        return self.hits


@dataclass
class Tally:
    counts: dict[str, int] = field(default_factory=Counter)

    def step(self):
        self.counts.update({"secret": 5})
        return self.counts["secret"]


@dataclass
class Account:
    def step(self):
        return 10


class Free(Account):
    def step(self):
        return 0


@dataclass(frozen=True)
class Item:
    name: str = "secret"

    def step(self):
        return hasattr(self, "pages")

    def __eq__(self, other):
        raise AssertionError

    __hash__ = object.__hash__


@dataclass(frozen=True)
class Novel(Item):
    pages: int = 1


class Book:
    def __init__(self):
        self.lines = []


@dataclass
class WithHelper:
    def __post_init__(self):
        self.book = Book()

    def step(self):
        self.book.lines.append("secret")
        return len(self.book.lines)


CASES = [
    (Logged, Logged, 1, "drop the attribute Logged.history. Declare it as a field"),
    (Validated, Validated, 1, "drop the attribute Validated.hits"),
    (WithHelper, WithHelper, 1, "drop the attribute WithHelper.book"),
    (Account, Free, 10, "turn a Free into a plain Account, and drop its methods"),
    (Item, Novel, False, "turn a Novel into a plain Item, and drop its pages"),
]
"""The declared class, the stored one, the third reply in an old entry, and the error."""


def stepping(declared, stored):
    return machine_of(declared, step=raftkv.write(lambda self: self.rows.setdefault(1, stored()).step()))


def stepping_extension(declared, stored):
    extension = raftkv.Extension("own")

    @extension.type
    class Value(msgspec.Struct):
        row: declared

    @extension.write
    def step(db: raftkv.DatabaseHandle, key: str) -> int:
        value = db.get(key, Value) or Value(stored())
        db.put(key, value)
        result = value.row.step()
        db.put(key, value)
        return result

    return Harness(extensions=[extension])


@pytest.mark.parametrize(("declared", "stored", "reply", "text"), CASES)
def test_a_loss_fails_the_write(declared, stored, reply, text):
    machine = stepping(declared, stored)
    with pytest.raises(TypeError, match=f"a value of rows: storing would {text}") as raised:
        Harness(machine).call("STEP")
    assert "secret" not in str(raised.value)
    assert not machine.rows
    with pytest.raises(TypeError, match=text):
        stepping_extension(declared, stored).call("OWN.STEP", "key")


@pytest.mark.parametrize("data_format", [FORMAT_0_17 - 1, FORMAT_0_17])
@pytest.mark.parametrize(("declared", "stored", "reply", "text"), CASES)
def test_only_an_entry_of_an_earlier_format_succeeds(declared, stored, reply, text, data_format):
    system = SystemMachine(stepping(declared, stored))
    system.apply_record(MachineRecord(1, 1, format=data_format))
    assert (system.write_to_machine(entry(), [[b"step"]] * 3)[-1] == reply) == (data_format < FORMAT_0_17)


@pytest.mark.parametrize(
    ("kind", "value", "text"),
    [
        (tuple[Item, ...], (*[Item()] * 100, Novel()), "Novel"),
        (list[Account], [*[Account()] * 100, Free()], "Free"),
        (dict[str, Account], {"a": Free()}, "Free"),
        (tuple[Account, Free], (Free(), Free()), "Free"),
        (tuple[str, ...], {"secret"}, "Store sorted() of it"),
        (Item, {"name": "a", "secret": 1}, "keys of a dict that Item does not keep"),
        (float, 2**53 + 1, "round an int"),
    ],
)
def test_other_losses(kind, value, text):
    [(_, error)] = store(machine_of(kind), value).exceptions
    assert text in str(error)


def test_a_plain_field_is_checked():
    class Shop(raftkv.Machine):
        last: Item | None = None

        @raftkv.write
        def step(self):
            self.last = Novel()

    with pytest.raises(TypeError, match=r"Shop\.last: storing would turn a Novel"):
        Harness(Shop).call("STEP")


def shipping(annotation, argument):
    class Shop(raftkv.Machine):
        @raftkv.write
        def step(self):
            self.ship(argument)

        @raftkv.effect(durable=True)
        def ship(self, item: annotation):
            pass

    return Harness(Shop)


Color = enum.StrEnum("Color", "red")
Size = enum.Enum("Size", "small")


@pytest.mark.parametrize(
    ("annotation", "argument", "text"),
    [
        (Item, Novel(), "turn a Novel into a plain Item"),
        (Any, Decimal("1.5"), "turn a Decimal into a str. Annotate"),
        (Any, [{"a": Size.small}], "turn a Size into"),
        (Any, Tally(), "turn a Tally into a dict"),
        (Any, (1, [Color.red]), "turn a tuple into a list"),
    ],
)
def test_a_durable_effect_must_get_the_same_from_every_leader(annotation, argument, text):
    with pytest.raises(TypeError, match=f"an argument of ship: storing would {text}"):
        shipping(annotation, argument).call("STEP")


@pytest.mark.parametrize(
    ("annotation", "argument"),
    [(Decimal, Decimal("1.5")), (Size, Size.small), (set[str], {"a"}), (Tally, Tally()), (Any, [1, [Color.red]])],
)
def test_other_arguments_of_durable_effects_are_taken(annotation, argument):
    assert shipping(annotation, argument).call("STEP") == b"OK"


@dataclass
class Derived:
    names: list[str] = field(default_factory=lambda: ["a"])

    def __post_init__(self):
        self.index, self.own, self.lock, self.item = set(self.names), self, threading.Lock(), Item()
        self.pattern, self.method = re.compile(self.names[0]), self.__post_init__

    @cached_property
    def size(self):
        return len(self.names)

    def step(self):
        self.names.append(f"name {len(self.names)}")
        return self.size


def test_derived_attributes_are_no_loss_even_if_they_are_out_of_date():
    harness, extension = Harness(stepping(Derived, Derived)), stepping_extension(Derived, Derived)
    assert [harness.call("STEP") for _ in range(3)] == [2, 3, 4]
    assert [extension.call("OWN.STEP", "key") for _ in range(3)] == [2, 3, 4]


def test_what_a_read_has_cached_in_a_frozen_row_changes_no_write():
    row = Item()
    object.__setattr__(row, "cached", 1)
    assert not store(machine_of(tuple[Item, int]), (row, 1)).exceptions


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (list[float], (1, float("nan"))),
        (tuple[Decimal, bytes, datetime], ["1.5", bytearray(b"a"), datetime(2030, 1, 1, tzinfo=UTC)]),
        (Item, {"name": "a"}),
        (Tally, Tally(Counter("ab"))),
        (dict[str, int], defaultdict(int)),
        (str, Color.red),
        (datetime, datetime(2030, 1, 1, tzinfo=timezone(timedelta(hours=1)))),
    ],
)
def test_a_conversion_that_loses_no_data_succeeds(kind, value, caplog):
    assert not store(machine_of(kind), value).exceptions
    assert not caplog.messages
