"""Bugs that are a change of one function's text. Many rules are only one line in a longer function."""

import inspect
import textwrap


def wrong_code(function, right: str, wrong: str):
    text = textwrap.dedent(inspect.getsource(function)).removeprefix("@property\n")
    assert text.count(right) == 1, f"{function.__qualname__} has changed: adapt the bug that replaces {right!r}"
    text, names = text.replace(right, wrong), {}
    if function.__closure__:  # `super()` needs a class around it
        text = f"class Around:\n{textwrap.indent(text, '    ')}\n{function.__name__} = Around.{function.__name__}"
    exec(compile(text, "a bug", "exec"), function.__globals__, names)
    return names[function.__name__].__code__


def put_back(patch, function, right: str, wrong: str) -> None:
    patch.setattr(function, "__code__", wrong_code(function, right, wrong))
