"""The public Python API is a list of names (`tests/support/surface.py`), and the manual keeps to it."""

import re
from importlib import import_module

import pytest

from docs import python_api
from tests.support.surface import PUBLIC_MEMBERS, attributes, public_names, python_names
from tests.test_docs import PAGES

pytestmark = pytest.mark.slow


def test_the_manual_imports_only_public_names():
    text = "".join(path.read_text("utf-8") for path in PAGES if "internals" not in path.parts)
    lines = re.findall(r"(?m)^from (raftkv[\w.]*) import (.*)", text)
    imported = {(module, name) for module, names in lines for name in names.split(", ")}
    assert ("raftkv.testing", "Harness") in imported
    assert imported <= set(public_names())


def test_the_pages_show_the_listed_names_and_no_others():
    shown = [item.name for _, item in python_api.public_items() if item.signature]
    assert sorted(shown) == sorted({name for _, name in public_names()})


def test_the_next_release_promises_only_the_listed_names():
    promised = {line.split()[1].partition("(")[0] for line in python_names()}
    assert {"raftkv.Map.between", "raftkv.Machine.init", "raftkv.machine.interface.DEFERRED"} <= promised
    assert not {"raftkv.Map.begin_walk", "raftkv.Machine.use_meter", "raftkv.machine.interface.WRAPPED"} & promised


@pytest.mark.parametrize("name", PUBLIC_MEMBERS)
def test_the_public_members_exist(name):
    module = next(module for module, each in public_names() if each == name)
    assert set(PUBLIC_MEMBERS[name].split()) <= attributes(getattr(import_module(module), name))


def test_state_machine_begins_with_its_seven_callbacks():
    callbacks = ["init", "is_command", "handle_write", "handle_read", "handle_system_write", "transition", "terminate"]
    first = python_api.items_by_page()["state-machine"][0]
    assert [each.name for each in first.members[:7]] == [f"StateMachine.{name}" for name in callbacks]
