"""Which changes of a type are compatible, and that compatible types encode equal data identically."""

from dataclasses import field, make_dataclass
from typing import Annotated, Literal

import msgspec
import pytest
from msgspec.inspect import type_info
from msgspec.msgpack import decode, encode

import raftkv
from raftkv.errors import SchemaChanged
from raftkv.machine.schemas.codec import Codec
from raftkv.machine.schemas.comparison import Comparison
from raftkv.machine.schemas.shapes import shape_of
from raftkv.testing import Harness
from raftkv.testing.conformance import ConformanceFailed, check
from tests.support.edited_schemas import JOBS, MIGRATING_JOBS, MIGRATING_WALLET, RENAMES, above, edited, imported


def struct(*fields, **options):
    return msgspec.defstruct("Item", fields, **options)


def dataclass(*fields):
    return make_dataclass("Item", fields)


def compared(old, new):
    comparison = Comparison(1)
    comparison.check(shape_of(type_info(old)), type_info(new), "x")
    return comparison


class Tree(msgspec.Struct):
    children: list[Tree] = []


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (int, int | None),
        (int | str, str | int),
        (int, Annotated[int, msgspec.Meta(title="count")]),
        (list[int], tuple[int, ...]),
        (Literal["a"], Literal["b", "a"]),
        (Literal["a"], str),
        (Tree, Tree),
        (struct(("a", int, 1)), struct(("a", int, 2))),
        (struct(("a", int, 1)), struct(("a", int))),
        (struct(("a", int)), dataclass(("a", int, 1), ("b", list[int], field(default_factory=list)))),
        (struct(("a", int)), struct(("b", int, msgspec.field(name="a")))),
    ],
)
def test_compatible_types(old, new):
    compared(old, new)


@pytest.mark.parametrize(
    ("old", "new", "reason"),
    [
        (int | None, int, "x as .*none.*, not as int"),
        (dict[str, list[bytes]], dict[str, list[str]], "bytes, not as str"),
        (tuple[int, int], tuple[int, int, int], "not as tuple"),
        (Literal["a", "b"], Literal["a"], "not as choice"),
        (struct(tag="a"), struct(tag="b"), "not as class"),
        (struct(), struct(("a", int)), "give the new field a default"),
        (struct(("a", int, 1)), struct(("a", int, msgspec.UNSET)), "the default 1 for Item.a"),
        (tuple[struct(("a", int, 1)), struct(("a", int, 2))], tuple[(struct(("a", int, 1)),) * 2], "keep both classes"),
        (struct("a", "b", array_like=True), struct("b", "a", array_like=True), "in this order"),
        (raftkv.removed("a")(struct()), struct(("a", int, 0)), "since removed"),
    ],
)
def test_incompatible_types(old, new, reason):
    with pytest.raises(SchemaChanged, match=reason):
        compared(old, new)


@pytest.mark.parametrize(
    "options",
    [{}, {"tag": True}, {"array_like": True, "tag": 7}, {"omit_defaults": True}, {"forbid_unknown_fields": True}],
)
def test_renamed_and_added_fields_leave_the_encoding_unchanged(options):
    old = struct(("a", int, 0), ("b", bytes, b""), **options)
    new = struct(("z", int, 0), ("b", bytes, b""), ("c", float, float("nan")), **options)
    raftkv.renamed("y", to="z")(raftkv.renamed("a", to="y")(new))
    old_type, new_type = (dict[str, tuple[int, list[each | None]]] for each in (old, new))
    old_value, new_value = ({"k": (1, [each(5), None, each(0, b"x")])} for each in (old, new))
    info = type_info(new_type)
    codec = Codec([info], compared(old_type, new_type).changed)
    assert encode(codec.stored(new_value)) == encode(old_value)
    assert repr(msgspec.convert(codec.loaded(decode(encode(old_value)), info), new_type)) == repr(new_value)
    assert encode(codec.stored(new(c=1.0))) != encode(old())


def test_a_removed_field_with_its_default_leaves_the_encoding_unchanged():
    old, new = dataclass(("a", int, 3), ("b", int, 0)), raftkv.removed("a")(dataclass(("b", int, 0)))
    codec = Codec([type_info(new)], compared(old, new).changed)
    assert encode(codec.stored(new(b=1))) == encode(old(b=1))


@pytest.mark.parametrize("name", ["plain field", "nested field"])
def test_data_without_a_schema_gives_a_warning(name, caplog):
    old = imported(JOBS).Jobs()
    Harness(old).call("SUBMIT", "a")
    imported(RENAMES[name].declared).Jobs().restore(old.snapshot())
    assert not caplog.text
    imported(RENAMES[name].undeclared).Jobs().restore(old.snapshot())
    assert "@raftkv.renamed" in caplog.text


def test_the_harness_runs_migrations_as_a_new_cluster_does():
    assert Harness(imported(MIGRATING_JOBS).Jobs).call("SUBMIT", "a") == 101


@pytest.mark.long
def test_the_conformance_check_migrates_the_data_of_the_old_version():
    failing = imported(edited(MIGRATING_JOBS, {"self.last_id += 100": "assert not self.jobs"}))
    with pytest.raises(ConformanceFailed, match="migrations succeed"):
        check(failing.Jobs, entries=40)


MISTAKES = {
    "which it lacks": above(JOBS, "Job(", 'renamed("old", to="stat")'),
    "cannot use the name": above(JOBS, "Jobs", 'removed("last_id")'),
    "renames two fields": above(above(JOBS, "Jobs", 'renamed("a", to="jobs")'), "Jobs", 'renamed("b", to="jobs")'),
    "as a string": above(JOBS, "Jobs", "removed"),
    "which is 1": edited(MIGRATING_JOBS, {"version = 2": ""}),
    "plain method": edited(MIGRATING_JOBS, {"def skip": "async def skip"}),
    "must have the signature": edited(MIGRATING_WALLET, {"old: Account": "old"}),
}


@pytest.mark.parametrize("reason", MISTAKES)
def test_wrong_declarations(reason):
    with pytest.raises(raftkv.DeclarationError, match=reason):
        imported(MISTAKES[reason]).Jobs()
