"""Programs, scripts and settings files for the last release work with this version.

`tests/data/COMMIT/surface.txt` lists what users of that version could name (`tests/support/surface.py`). A name on
that list that is not public in this version stays importable from its module while raftkv itself uses it.
"""

import ast
import importlib
import inspect
from collections.abc import Iterator
from typing import Any

import pytest

from raftkv.config import load
from raftkv.errors import ConfigError
from tests.support.releases import LAST_RELEASE, data_of
from tests.support.surface import attributes, program, scripts, server, signature


@pytest.fixture(scope="module")
def today() -> set[str]:
    lines = {*scripts(), *program(), *server()}
    # A command that takes at least n words also takes exactly n.
    return lines | {line.replace(" -", " ") for line in lines if line.startswith("command ")}


@pytest.mark.slow
def test_nothing_that_users_can_name_is_gone(today: set[str]) -> None:
    lines = (data_of(LAST_RELEASE) / "surface.txt").read_text("utf-8").splitlines()
    missing = {f"{line.partition('(')[0]}: {what}" for line in lines if line not in today for what in changes(line)}
    assert not missing, (
        f"\n\nPrograms for {LAST_RELEASE} may use this. Keep names, arguments and defaults. If users gain,"
        " add an upgrade step to CHANGELOG.md, and correct surface.txt:\n\n" + "\n".join(sorted(missing))
    )


def changes(line: str) -> Iterator[str]:
    """Yield what has changed for those who use what a line names."""
    kind, _, name = line.partition(" ")
    name, is_alias, exported = name.partition(" is ")
    name, bracket, arguments = name.partition("(")
    if kind == "python":
        try:
            value = resolved(name)
        except AttributeError:
            yield "is gone"
            return
        if is_alias and value is not resolved(exported):
            yield f"is not {exported}"
        if bracket and arguments != "...)":
            yield from changed_arguments(f"({arguments}", signature(value))
    elif kind == "setting":
        yield from refused_setting(*name.split("=", 1))
    else:
        yield "is gone"


def resolved(path: str) -> Any:
    """Import what a program calls `path`. Raises AttributeError."""
    try:
        return importlib.import_module(path)
    except ModuleNotFoundError:
        owner, _, name = path.rpartition(".")
        found = resolved(owner)
    if isinstance(found, type) and name in attributes(found):
        return inspect.getattr_static(found, name, None)
    return getattr(found, name)


def refused_setting(name: str, text: str) -> Iterator[str]:
    try:
        load(None, {"RAFTKV_" + name.replace(".", "_").upper(): text}, {})
    except ConfigError as error:
        if "TLS needs a certificate" not in error.reason:  # in every version
            yield error.reason


# ---- signatures


def changed_arguments(old: str, new: str) -> Iterator[str]:
    """Yield what has changed for callers who know the signature `old`."""
    before, after = arguments_of(old), arguments_of(new)
    for name, (place, default) in before.items():
        if name not in after:
            yield f"without {name}"
        elif place is not None and place != after[name][0]:
            yield f"{name} has another place"
        elif default != after[name][1]:
            yield f"{name} had the default {default}"
    places = {place for place, _ in before.values()} - {None}
    for name, (place, default) in after.items():
        if not default and name not in before and place not in places:
            yield f"needs {name}"


def arguments_of(text: str) -> dict[str, tuple[int | None, str]]:
    """Name -> (its place, or None if it has none; its default, or nothing)."""
    found = ast.parse(f"def f{text}: pass").body[0].args
    places = [*found.posonlyargs, *found.args]
    defaults = [*[None] * (len(places) - len(found.defaults)), *found.defaults, *found.kw_defaults]
    names = [(each.arg, place) for place, each in enumerate(places)] + [(each.arg, None) for each in found.kwonlyargs]
    stars = {"*": found.vararg, "**": found.kwarg}  # callers cannot use their names
    more = {name: (None, "any") for name, each in stars.items() if each is not None}
    return more | {
        name: (place, ast.unparse(default) if default else "")
        for (name, place), default in zip(names, defaults, strict=True)
    }


@pytest.mark.parametrize(
    ("old", "new", "found"),
    [
        ("(a, b=1, *, c=2)", "(a, b=1, d=3, *, e=4, c=2, **more)", []),
        ("(a, *, b)", "(a, b)", []),
        ("(a, b)", "(b, a)", ["a has another place", "b has another place"]),
        ("(a, b=1)", "(a, *, b=1)", ["b has another place"]),
        ("(a)", "(a, b, *, c)", ["needs b", "needs c"]),
        ("(a, *, b=1, c=1, **more)", "(a, *, b=2, c)", ["b had the default 1", "c had the default 1", "without **"]),
        ("(a)", "(b)", ["without a"]),
    ],
)
def test_changed_arguments(old: str, new: str, found: list[str]) -> None:
    assert sorted(changed_arguments(old, new)) == found
