"""What storing a value drops causes one warning, and changes no result."""

import enum
import re
import threading
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal
from functools import cached_property
from typing import TypedDict

import msgspec
import pytest

import raftkv
from raftkv.machine.declared import losses
from raftkv.redis.extensions.value_types import value_type
from raftkv.testing import Harness
from raftkv.testing.conformance import check
from tests.support.rows import entry, machine_of, store, write
from tests.support.spy import Spy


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
    runs = Spy()

    def __post_init__(self):
        Validated.runs.note(1)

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
class Book(Item):
    pages: int = 1


CASES = [
    (Logged, Logged, 1, "drops the attribute Logged.history. Declare it as a field"),
    (Validated, Validated, 1, "drops the attribute Validated.hits"),
    (
        Tally,
        Tally,
        5,
        "turns the Counter in Tally.counts into a plain dict, and drops its behavior. Store a plain dict",
    ),
    (Account, Free, 10, "turns the Free into a plain Account"),
    (Item, Book, False, "turns the Book into a plain Item, and drops its fields (pages)"),
]
"""The declared class, the stored one, the third reply, and the warning."""


def stepping(declared, stored):
    return machine_of(declared, step=raftkv.write(lambda self: self.rows.setdefault(1, stored()).step()))


def on_a_member(machine):
    return [machine.handle_write(entry(), [[b"step"]])[0] for _ in range(3)]


def in_the_harness(machine):
    harness = Harness(machine)
    return [harness.call("STEP") for _ in range(3)]


@pytest.fixture
def without_samples(monkeypatch):
    monkeypatch.setattr(losses, "FIRST_VALUES", 0)


def assert_one_warning(caplog, text):
    [warning] = caplog.messages
    assert text in warning
    assert "secret" not in warning


@pytest.mark.parametrize("run", [on_a_member, in_the_harness])
@pytest.mark.parametrize(("declared", "stored", "reply", "text"), CASES)
def test_a_loss_is_reported_once(declared, stored, reply, text, run, caplog, request):
    if run is not on_a_member:
        request.getfixturevalue("without_samples")
    assert run(stepping(declared, stored))[-1] == reply
    assert_one_warning(caplog, f"Storing a value of rows {text}")


@pytest.mark.parametrize(("declared", "stored", "reply", "text"), CASES)
def test_an_extension_reports_it_too(declared, stored, reply, text, caplog, without_samples):
    extension = raftkv.Extension("own")

    @extension.type
    class Value(msgspec.Struct):
        row: declared

    @extension.write
    def step(db: raftkv.DatabaseHandle, key: str) -> int:
        value = db.get(key, Value) or Value(stored())
        result = value.row.step()
        db.put(key, value)
        return result

    harness = Harness(extensions=[extension])
    assert [harness.invoke(step, "key") for _ in range(3)][-1] == reply
    assert_one_warning(caplog, text.partition(" into")[0])


def test_an_extension_reports_an_unknown_key_of_a_typed_dict(caplog):
    value = msgspec.defstruct("Value", [("sizes", TypedDict("Sizes", {"width": int}))])
    value_type(value, "own.value", 1).to_chunks(value({"width": 1, "secret": 2}))
    assert_one_warning(caplog, "drops keys of the dict in Value.sizes")


def test_the_conformance_check_warns_and_passes(caplog, without_samples):
    check(type(stepping(Logged, Logged)), entries=5, processes=0)
    assert_one_warning(caplog, "Logged.history")


@pytest.mark.parametrize(("declared", "stored"), [case[:2] for case in CASES])
def test_the_check_changes_no_result(declared, stored, without_samples):
    def results():
        machine, context = stepping(declared, stored), entry()
        return machine.handle_write(context, [[b"step"]] * 3), context.digests, [*machine.snapshot()]

    unchecked = results()
    with losses.EveryValue().checked():
        assert results() == unchecked


def after_the_first_values(machine, row):
    for _ in range(losses.FIRST_VALUES + 1):
        store(machine, row)
    return machine


def test_a_member_notices_the_first_mutable_row_with_another_class(caplog):
    store(after_the_first_values(machine_of(Account), Account()), Free())
    assert_one_warning(caplog, "Free")


def test_a_member_notices_a_new_attribute_without_running_user_code(caplog):
    machine = after_the_first_values(stepping(Validated, Validated), Validated())
    Validated.runs.clear()
    for _ in range(2):
        write(machine, lambda rows: rows[1].step())
    assert len(Validated.runs) == 2
    assert_one_warning(caplog, "Validated.hits")


def test_only_the_full_check_visits_all_items_of_a_large_value(caplog):
    machine, row = machine_of(tuple[Item, ...]), (*[Item()] * losses.SAMPLE_ITEMS_MAX, Book())
    store(machine, row)
    assert not caplog.messages
    with losses.EveryValue().checked():
        store(machine, row)
    assert_one_warning(caplog, "Book")


def test_a_member_notices_a_subclass_at_the_end_of_a_long_mutable_row(caplog):
    store(machine_of(list[Account]), [*[Account()] * losses.SAMPLE_ITEMS_MAX, Free()])
    assert_one_warning(caplog, "Free")


def test_a_member_goes_on_checking_a_sample(caplog):
    machine = after_the_first_values(machine_of(Item), Item())
    for _ in range(losses.SAMPLE_INTERVAL):
        store(machine, Book())
    assert_one_warning(caplog, "Book")


@pytest.mark.parametrize(
    ("kind", "value", "text"),
    [
        (dict[str, int], defaultdict(int), "defaultdict"),
        (tuple[str, ...], {"secret"}, "store sorted() of it"),
        (str, enum.StrEnum("Color", "secret").secret, "Color"),
        (Item, {"name": "a", "secret": 1}, "no fields of Item"),
        (float, 2**53 + 1, "changes the int"),
        (datetime, datetime(2030, 1, 1, tzinfo=timezone(timedelta(hours=1))), "time zone"),
    ],
)
def test_other_losses(kind, value, text, caplog):
    assert not store(machine_of(kind), value).exceptions
    assert_one_warning(caplog, text)


def test_plain_fields_and_durable_effects_are_checked(caplog):
    class Shop(raftkv.Machine):
        last: Item | None = None

        @raftkv.write
        def step(self):
            self.last = Book()
            self.ship(Book())

        @raftkv.effect(durable=True)
        def ship(self, item: Item):
            pass

    in_the_harness(Shop)
    places = [each.partition(" turns the Book")[0] for each in caplog.messages]
    assert places == ["Storing Shop.last", "Storing an argument of ship"]


@dataclass
class Derived:
    names: list[str]

    def __post_init__(self):
        self.index, self.own, self.lock, self.item = set(self.names), self, threading.Lock(), Item()
        self.pattern, self.method = re.compile(self.names[0]), self.__post_init__

    @cached_property
    def size(self):
        return len(self.names)


def test_derived_attributes_are_no_loss(caplog):
    machine = machine_of(Derived, step=raftkv.write(lambda self: self.rows.setdefault(1, Derived(["a"])).size))
    assert in_the_harness(machine) == [1, 1, 1]
    assert not caplog.messages


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (list[float], (1, float("nan"))),
        (tuple[Decimal, bytes, datetime], ["1.5", bytearray(b"a"), datetime(2030, 1, 1, tzinfo=UTC)]),
        (Item, {"name": "a"}),
    ],
)
def test_getting_the_declared_type_is_no_loss(kind, value, caplog):
    assert not store(machine_of(kind), value).exceptions
    assert not caplog.messages
