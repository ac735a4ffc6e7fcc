"""Bugs that are a change of one function's text. Many rules are only one line in a longer function."""

from __future__ import annotations

import inspect
import textwrap


def wrong_code(function, right: str, wrong: str):
    text = textwrap.dedent(inspect.getsource(function)).removeprefix("@property\n")
    assert text.count(right) == 1, f"{function.__qualname__} has changed: adapt the bug that replaces {right!r}"
    names = {}
    exec(compile(text.replace(right, wrong), "a bug", "exec"), function.__globals__, names)
    return names[function.__name__].__code__


def put_back(patch, function, right: str, wrong: str) -> None:
    patch.setattr(function, "__code__", wrong_code(function, right, wrong))
