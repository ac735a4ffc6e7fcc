"""Mistakes in an extension are found when it is imported or loaded."""

from dataclasses import dataclass, make_dataclass

import pytest

from examples.bloom import bloom
from raftkv import Context, DatabaseHandle, DeclarationError, Extension
from raftkv.errors import WrongMachine
from raftkv.redis.extensions.extension import definitions_of
from raftkv.redis.machine import with_extensions
from tests.support.extensions import bloom_2, probe, replacing_more


def declare(extension: Extension, parameters: str, **options: str) -> None:
    names = {"DatabaseHandle": DatabaseHandle}
    exec(f"def add({parameters}) -> int: ...", names)
    extension.write(**options)(names["add"])
    definitions_of(extension)


@pytest.mark.parametrize(
    ("parameters", "error"),
    [
        ("key: bytes", "first parameter"),
        ("db: DatabaseHandle, name: str", "has no key"),
        ("db: DatabaseHandle, key", "has no type"),
        ("db: DatabaseHandle, key: str = ''", "no default"),
        ("db: DatabaseHandle, key: str, *, store_key: str", "must be positional"),
        ("db: DatabaseHandle, key: str, count: int, other_key: str", "next to each other"),
    ],
)
def test_wrong_parameters(parameters, error):
    with pytest.raises(DeclarationError, match=error):
        declare(Extension("own"), parameters)


def test_wrong_names_and_versions():
    for name in ("get", "raft.add", "own.a|b"):
        with pytest.raises(DeclarationError, match="name"):
            declare(Extension("own"), "db: DatabaseHandle, key: str", name=name)
    for name, options in (("Own", {}), ("hash", {}), ("own", {"version": "1.0"}), ("bloom", {"previous": bloom})):
        with pytest.raises(DeclarationError):
            Extension(name, **options)


@pytest.mark.parametrize("parameters", ["key: str, item: str, count: int", "key: str", "item: str, key: str"])
def test_a_replacement_must_accept_the_old_calls(parameters):
    with pytest.raises(DeclarationError, match=r"bloom\.add must keep"):
        declare(Extension("bloom", version=2, previous=bloom), f"db: DatabaseHandle, {parameters}")


def test_a_loaded_version_never_changes():
    assert definitions_of(bloom)[0].version == (1, 2905177747), "logs contain this checksum"
    with pytest.raises(DeclarationError, match="already loaded"):
        declare(bloom, "db: DatabaseHandle, key: str", name="bloom.late")


@pytest.mark.parametrize(
    ("cls", "error"),
    [
        (type("Plain", (), {}), "must be a dataclass"),
        (type("Half", (), {"to_chunks": list}), "needs both"),
        (make_dataclass("Tags", [("tags", dict[str, set[str] | None])]), "order of a set"),
        (make_dataclass("Point", [("at", complex)]), "has no complex"),
    ],
)
def test_classes_that_cannot_be_stored(cls, error):
    with pytest.raises(DeclarationError, match=error):
        Extension("own").type(cls)


def test_a_new_class_reads_old_values_and_an_unrelated_old_class_refuses_new_ones():
    probe_2 = Extension("probe", version=2, previous=probe)

    @probe_2.type(name="probe.notes")
    @dataclass
    class SignedNotes:
        lines: list[str]
        author: str = ""

    @probe_2.write
    def sign(db: DatabaseHandle, key: bytes, author: str) -> list[str]:
        lines = db.get(key, SignedNotes).lines
        db.put(key, SignedNotes(lines, author))
        return lines

    commands = [line.split() for line in (b"PROBE.NOTE k a", b"PROBE.SIGN k ann", b"PROBE.NOTE k b")]
    _, signed, refused = with_extensions([probe_2]).handle_write(Context(index=1, term=1, time_ms=1, seed=1), commands)
    assert signed == ["a"]
    assert "version 2 of the extension has written" in refused.text


def test_a_deployed_version_cannot_replace_a_further_command():
    deployed, edited = (with_extensions([each]).inspection_part.extensions for each in (bloom_2, replacing_more))
    with pytest.raises(WrongMachine, match="other commands"):
        edited.activate(deployed.active)


def any_words(db: DatabaseHandle, *words: bytes) -> None: ...


@pytest.mark.parametrize(
    ("declare", "problem"),
    [
        (lambda new: new.write(keys=slice(2, 1))(any_words), "keys must be a slice"),
        (lambda new: new.read(keys=slice(1, None), split=True)(any_words), "split needs"),
        (lambda new: new.type(redis_name="Short")(dict), "nine characters"),
        (lambda new: new.type(redis_name="MyType-01")(dict), "needs to_rdb"),
        (lambda new: new.setting("maxmemory", default=1, maximum=1), "form new-name"),
        (lambda new: new.setting("new-size", default=2, maximum=1), "default must be"),
    ],
)
def test_wrong_options_are_refused(declare, problem):
    with pytest.raises(DeclarationError, match=problem):
        declare(Extension("new"))
