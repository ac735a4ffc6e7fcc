"""Long chains of tail calls, such as `return f(n - 1)` (manual section 2.5.8).

Python has no tail calls. So the first calls of a chain are ordinary ones, which is fastest. When many calls are on the
stack, a tail call begins a loop. A function that this loop has called does not make its own tail call. It returns the
call, and the loop makes it.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from raftkv.lua.operations import is_lua_function
from raftkv.lua.values import Function, Runtime, Value

ORDINARY_DEPTH_MAX: Final = 32
"""At a lower `Runtime.depth`, a tail call is an ordinary call."""

_ARGUMENTS_PER_STEP: Final = 16


def tail_caller(runtime: Runtime) -> Callable[[Function, int], Function]:
    """Return `tail` for compiled code. It gets the function of a tail call and the depth at which the caller began, and
    returns what to call in its place."""
    loop_depth = -1  # at which the functions of the innermost loop begin

    def loop(function: Function, *arguments: Value) -> Any:
        nonlocal loop_depth
        outer, loop_depth = loop_depth, runtime.depth
        try:
            while True:
                if len(arguments) >= _ARGUMENTS_PER_STEP:
                    runtime.spend(len(arguments) // _ARGUMENTS_PER_STEP)
                result = function(*arguments)
                if result.__class__ is not tuple:
                    return result
                function, arguments = result
        finally:
            loop_depth = outer

    def tail(function: Function, depth: int) -> Function:
        called = function.func if isinstance(function, partial) else function  # a table with `__call`
        if not runtime.rules.is_complete or not is_lua_function(called):
            return function
        if depth == loop_depth:
            return lambda *arguments: (function, arguments)
        return partial(loop, function)

    return tail
