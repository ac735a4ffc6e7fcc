"""Encoded and mutable rows, and ranges of keys."""

import copy
from collections.abc import Sequence
from dataclasses import dataclass, field, make_dataclass
from decimal import Decimal
from random import Random
from typing import NamedTuple, NotRequired, TypedDict

import msgspec
import pydantic
import pytest

import raftkv
from raftkv.commands.replies import Error
from raftkv.machine.declared import state
from raftkv.machine.declared.browsing import StateBrowser
from raftkv.machine.declared.migrations import try_migrations
from raftkv.machine.declared.recording import apply_schema
from raftkv.machine.declared.rows import MutableRows
from raftkv.machine.declared.state import UndoLog
from raftkv.replica.system.formats import FORMAT_0_7, FORMAT_0_8
from raftkv.replica.system.machine import SystemMachine
from raftkv.replica.system.machine_record import MachineRecord
from tests.simulation.text_mutants import put_back
from tests.support.rows import entry, machine_of, store, write


@dataclass
class Cart:
    items: list[str] = field(default_factory=list)
    labels: dict[str, int] = field(default_factory=dict)
    total: float = 0


@raftkv.renamed("items", to="goods")
@dataclass
class EditedCart:
    labels: dict[str, int] = field(default_factory=dict)
    goods: list[str] = field(default_factory=list)
    total: float = 0
    notes: list[str] = field(default_factory=list)


class CartModel(pydantic.BaseModel):
    items: list[str] = []
    labels: dict[str, int] = {}
    total: float = 0


@raftkv.renamed("items", to="goods")
class EditedCartModel(pydantic.BaseModel):
    labels: dict[str, int] = {}
    goods: list[str] = []
    total: float = 0
    notes: list[str] = []


class CartDict(TypedDict):
    total: NotRequired[float]
    labels: dict[str, int]
    items: list[str]


@raftkv.renamed("items", to="wares")
class EditedCartDict(TypedDict):
    wares: list[str]
    total: NotRequired[float]
    labels: dict[str, int]
    notes: NotRequired[list[str]]


CLASSES = {
    "dataclasses": [Cart, EditedCart],
    "models": [Cart, CartModel, EditedCartModel],
    "typed dicts": [CartDict, EditedCartDict],
}
"""The first class has the recorded schema."""


def fields_of(cart):
    return cart if isinstance(cart, dict) else vars(cart)


def items_of(cart):
    return next(each for each in fields_of(cart).values() if isinstance(each, list))


def new_cart(cls):
    return cls(labels={}, **{name: [] for name in ("items", "goods", "wares") if name in cls.__annotations__})


def add_to_total(cart, number):
    fields_of(cart)["total"] = fields_of(cart).get("total", 0) + number


def execute(rows, steps, cls):
    """The same steps work on a Map and on a dict. `last` may be an object that the Map has detached."""
    last = new_cart(cls)
    for name, key, number in steps:
        match name:
            case "append":
                items_of(last := rows.setdefault(key, new_cart(cls))).append(str(number))
            case "label":
                if key in rows:
                    labels = fields_of(rows[key])["labels"]
                    labels[str(number)] = labels.pop(str(number), 0) + 1
            case "read":
                last = rows.get(key, last)
            case "change last":
                add_to_total(last, number)
            case "assign":
                rows[key] = last
            case "replace":
                rows[key] = new_cart(cls)
            case "delete":
                last = rows.pop(key, last)
            case "scan":
                for each in rows.values():
                    add_to_total(each, number)
            case "clear" if key == 0:
                rows.clear()
            case "fail" if key < 3:
                raise raftkv.Refused("as requested")
            case "set" if key < 3:
                rows[9] = new_cart(cls)
                fields_of(rows[9])["labels"]["a"] = {1}


STEPS = [
    "append",
    "append",
    "label",
    "read",
    "change last",
    "assign",
    "replace",
    "delete",
    "scan",
    "clear",
    "fail",
    "set",
]


def contents(rows):
    return [
        (key, items_of(row), [*fields_of(row)["labels"].items()], fields_of(row).get("total"))
        for key, row in sorted(rows.items())
    ]


def run_against_a_dict(seed, classes=CLASSES["dataclasses"]):
    """Two members, which restart at different times, and each time with the old or the edited class."""
    chance, model = Random(seed), {}
    recorded = machine_of(classes[0]).__raftkv_executor__.stored_form.next_schema(1)

    def started(slices):
        cls = chance.choice(classes)
        apply_schema(machine := machine_of(cls, ROW=cls), recorded)
        machine.restore(iter(slices))
        return machine

    members = [started(machine_of(Cart).snapshot()) for _ in range(2)]
    running = None
    for _ in range(120):
        steps = [(chance.choice(STEPS), chance.randrange(8), chance.randrange(3)) for _ in range(chance.randrange(7))]
        results = [write(each, lambda rows: execute(rows, steps, each.ROW)) for each in members]  # noqa: B023
        assert results[0][1].digests == results[1][1].digests, "differs"
        changed = {key: copy.deepcopy(row) for key, row in model.items()}
        try:
            execute(changed, steps, classes[0])
            model = model if 9 in changed else changed
        except raftkv.Refused:
            pass
        model = {key: copy.deepcopy(row) for key, row in model.items()}  # one object under two keys becomes two
        for row in members[0].rows.values():
            items_of(row).append("a read changes nothing")
        assert contents(members[0].rows) == contents(members[1].rows) == contents(model), "differs"
        assert members[0].state_hash() == members[1].state_hash(), "differs"
        if running is None:
            running, expected = members[0].snapshot(), contents(model)
            slices = [next(running)]
        elif part := next(running, None):
            slices.append(part)
        else:
            assert contents(started(slices).rows) == expected, "differs"
            running, at = None, chance.randrange(2)
            members[at] = started([*members[at].snapshot()])


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, *(pytest.param(each, marks=pytest.mark.long) for each in range(1, 12))])
@pytest.mark.parametrize("kind", CLASSES)
def test_mutable_rows_behave_like_a_dict_of_objects(kind, seed, monkeypatch):
    monkeypatch.setattr(state, "SLICE_ITEMS", 2)
    run_against_a_dict(seed, CLASSES[kind])


MUTANTS = {
    "a failure keeps its rows": (UndoLog.forget, "self._release_rows()", "pass"),
    "a snapshot sees changed rows": (MutableRows.store_held, "self._put(exact, kept)", "self._values[exact] = kept"),
    "a read holds its rows": (MutableRows.__getitem__, "not self._undo_log.is_open", "False"),
    "an assignment is not undone": (MutableRows.__setitem__, "self._undo_log.add_undo(", "("),
}


@pytest.mark.long
@pytest.mark.parametrize("name", MUTANTS)
def test_the_comparison_finds_a_bug(name, monkeypatch):
    monkeypatch.setattr(state, "SLICE_ITEMS", 2)
    put_back(monkeypatch, *MUTANTS[name])
    with pytest.raises((AssertionError, TypeError), match=r"differs|bytes-like"):
        [*map(run_against_a_dict, range(10))]


@dataclass
class Forgetful:
    items: list[str]

    def __post_init__(self):
        self.items = []


@pytest.mark.parametrize(
    ("kind", "change", "text"),
    [
        (Cart, lambda row: setattr(row, "items", set()), "order of a set"),
        (Cart, lambda row: row.items.append(row.items), "contains itself"),
        (Cart, lambda row: row.items.append(1), "Expected `str`"),
        (Cart, lambda row: setattr(row, "totl", 1), "no field 'totl'"),
        (Forgetful, lambda row: row.items.append("a"), "would be read as"),
    ],
)
def test_an_invalid_row_fails_the_write(kind, change, text):
    write(machine := machine_of(kind), lambda rows: rows.update({1: kind([])}))
    reply, context = write(machine, lambda rows: change(rows[1]))
    assert type(reply) is Error
    assert text in str(context.exceptions[0][1])
    assert dict(machine.rows) == {1: kind([])}


def test_frozen_and_mutable_rows_have_the_same_data_and_checksums():
    def results(kind, row):
        machine = machine_of(kind, Decimal)
        digests = [write(machine, lambda rows: rows.update({Decimal(1): row}))[1].digests for _ in range(2)]
        return digests, [*machine.snapshot()], machine.__raftkv_executor__.stored_form.next_schema(1)

    assert results(tuple[str, ...], ("a",)) == results(list[str], ["a"])


def test_setup_replies_effects_and_browsing():
    def setup(self):
        self.rows.setdefault(1, Cart()).items.append("a")

    def change(rows):
        machine.tell([rows[1]])
        rows[1].labels["b"] = 2
        return rows.items()

    (machine := machine_of(Cart, setup=setup, tell=raftkv.effect(lambda self, carts: None))).init()
    reply, context = write(machine, change)
    assert reply == [[1, {b"items": ["a"], b"labels": {b"b": 2}, b"total": 0.0}]]
    assert context.effects[0][1].arguments == ([Cart(["a"])],)
    [shown] = StateBrowser(machine).page("rows", b"", 1)[b"rows"]
    assert shown == b'{"key":1,"value":{"items":["a"],"labels":{"b":2},"total":0.0}}'


def test_a_trial_migration_checks_its_rows():
    def convert(self):
        self.rows[1] = Cart([1])

    machine = machine_of(Cart, version=2, convert=raftkv.migrate(version=2)(convert))
    assert "Expected `str`" in try_migrations(machine, entry(), 1, 2)


@pytest.mark.parametrize(("data_format", "fails"), [(FORMAT_0_7, True), (FORMAT_0_8, False)])
def test_an_old_entry_that_returned_keys_still_fails(data_format, fails):
    SystemMachine(machine := machine_of(int)).apply_record(MachineRecord(1, 1, format=data_format))
    assert (type(write(machine, lambda rows: rows.keys())[0]) is Error) == fails


class Fee(msgspec.Struct, frozen=True):
    parts: tuple[int, ...] = ()
    fee: float = 0


def test_frozen_rows_stay_decoded_only_if_they_are_large_or_would_change():
    rows = {1: Fee(), 2: Fee((0,) * 1000), 3: {}}
    write(machine := machine_of(Fee), lambda content: content.update(rows))
    assert [*map(type, machine.rows._values.values())] == [bytes, Fee, Fee]
    assert [repr(each.fee) for each in machine.rows.values()] == ["0.0", "0.0", "0"]


class Shared(NamedTuple):
    items: list[int] = []


@pytest.mark.parametrize(
    ("kind", "remedy"),
    [
        (make_dataclass("Row", [("tags", set[str])]), "Use a list"),
        (list, r"such as list\[str\]"),
        (Sequence[int], "Use a list"),
        (dict[float, int], "Use str, int"),
        (Shared, "default_factory"),
    ],
)
def test_a_refused_type_names_its_replacement(kind, remedy):
    with pytest.raises(raftkv.DeclarationError, match=remedy):
        machine_of(kind)


@pytest.mark.parametrize("kind", [str, bytes, tuple[str, ...]])
def test_prefixes_in_both_directions(kind):
    chance, key_of = Random(1), {str: "".join, bytes: lambda parts: "".join(parts).encode()}.get(kind, tuple)
    keys = sorted({key_of(chance.choices("\0ab\U0010ffff", k=chance.randrange(4))) for _ in range(150)})
    write(machine := machine_of(int, kind), lambda rows: rows.update(dict.fromkeys(keys, 1)))
    for prefix in keys:
        expected = [key for key in keys if key[: len(prefix)] == prefix]
        assert [*machine.rows.with_prefix(prefix)] == expected
        assert [*machine.rows.with_prefix(prefix, reverse=True)] == expected[::-1]
    assert [*reversed(machine.rows)] == [key for key, _ in reversed(machine.rows.items())] == keys[::-1]
    with pytest.raises(TypeError, match="must be of type"):
        machine.rows.with_prefix(1)


def test_a_row_is_unchanged_if_its_recorded_form_is():
    """msgspec omits a default, but encodes an equal object. So only the edited member gets other bytes."""

    def machine_with(default):
        cls = msgspec.defstruct("Row", [("note", str, default)], omit_defaults=True)
        return machine_of(cls, ROW=cls)

    def normalize(rows):
        rows[1].note = rows[1].note.lower()

    old, edited = machine_with(""), machine_with("no note")
    recorded = old.__raftkv_executor__.stored_form.next_schema(1)
    for machine in (old, edited):
        apply_schema(machine, recorded)
        store(machine, machine.ROW("no note"))
    assert write(old, normalize)[1].digests == write(edited, normalize)[1].digests


def test_older_rows_do_not_share_the_default_of_a_new_field():
    tagged = pydantic.create_model("Row", name=(str, ...), tags=(list[str], ["new"]))
    encoded = msgspec.msgpack.encode({"name": "a"})
    first, second = map(machine_of(tagged).rows._decode, [encoded, encoded])
    first.tags.append("changed")
    assert second.tags == ["new"]
