"""The library `coroutine` of Lua 5.1 (manual sections 2.11 and 5.2).

There are no threads. In a coroutine, each call of a Lua function is a generator of Python, which shares the variables
of the ordinary function (`compiler.py`). `_run` keeps these generators in a list, and makes the calls that they ask
for. A suspended coroutine is only this list, so nothing has to be ended after a script.

`pcall`, metamethods and the like call the ordinary function, which cannot yield. Lua 5.1 has the same rule.
"""

from functools import partial
from types import FunctionType
from typing import Any, Final

from raftkv.lua.arguments import bad_argument
from raftkv.lua.base import spend_for_error
from raftkv.lua.numbers import to_text
from raftkv.lua.operations import CHUNK, is_lua_function, stack_overflow
from raftkv.lua.values import CALL_DEPTH_MAX, Coroutine, Function, LimitError, LuaError, Runtime, Value, all_of

_RESUME_LEVELS: Final = 4
_BLOCK_LEVELS: Final = 2
"""What a running coroutine adds to `Runtime.depth`, and each block in its innermost function."""

_CREATE_STEPS: Final = 2
_COROUTINE_BYTES: Final = 1000
_RESUME_STEPS: Final = 2
_CALL_STEPS: Final = 3
_VALUES_PER_STEP: Final = 16
_SIZE_PER_STEP: Final = 64
"""A call that waits has memory for each variable and expression of its function."""

_RUNNING: Final = "coroutine"
"""Where `Runtime.kept` has the running coroutine."""


def library(runtime: Runtime) -> dict[bytes, Function]:
    """Return the functions of `coroutine`."""

    def new(function: Value, name: str) -> Coroutine:
        runtime.require_complete("coroutines")
        if not is_lua_function(function):
            raise bad_argument(1, name, "Lua function expected")
        runtime.spend(_CREATE_STEPS)
        return Coroutine(function)

    def checked(value: Value, name: str) -> Coroutine:
        runtime.require_complete("coroutines")
        if not isinstance(value, Coroutine):
            raise bad_argument(1, name, "coroutine expected")
        return value

    def create(function: Value = None, *_: Value) -> Coroutine:
        return new(function, "create")

    def resume(coroutine: Value = None, *values: Value) -> list[Value]:
        return _resume(runtime, checked(coroutine, "resume"), values, suspend)

    def running(*_: Value) -> Value:
        runtime.require_complete("coroutines")
        return runtime.kept.get(_RUNNING)

    def status(coroutine: Value = None, *_: Value) -> bytes:
        return checked(coroutine, "status").status

    def wrap(function: Value = None, *_: Value) -> Function:
        coroutine = new(function, "wrap")

        def resume_wrapped(*values: Value) -> list[Value]:
            is_fine, *results = _resume(runtime, coroutine, values, suspend)
            if is_fine:
                return results
            error = to_text(results[0]) if results[0].__class__ is float else results[0]
            raise (LimitError if coroutine.is_at_limit else LuaError)(error, int(error.__class__ is bytes))

        return resume_wrapped

    def suspend(*_: Value) -> Value:
        """`coroutine.yield`. Where a script may yield, `_run` does it, and does not call this."""
        runtime.require_complete("coroutines")
        raise LuaError(b"attempt to yield across metamethod/C-call boundary", 0)

    return {
        b"create": create,
        b"resume": resume,
        b"running": running,
        b"status": status,
        b"wrap": wrap,
        b"yield": suspend,
    }


def _resume(runtime: Runtime, coroutine: Coroutine, values: tuple[Value, ...], suspend: Function) -> list[Value]:
    """Return `true` and what the coroutine yields or returns, or `false` and its error."""
    runtime.spend(_RESUME_STEPS + len(values) // _VALUES_PER_STEP)
    coroutine.is_at_limit = False
    if coroutine.status != b"suspended":
        return [False, b"cannot resume %b coroutine" % coroutine.status]
    depth, outer = runtime.depth, runtime.kept.get(_RUNNING)
    if depth + _RESUME_LEVELS >= CALL_DEPTH_MAX:
        coroutine.is_at_limit = True
        return [False, b"C stack overflow"]
    if outer is not None:
        outer.status = b"normal"
    runtime.kept[_RUNNING] = coroutine
    coroutine.status = b"running"
    try:
        results = _run(runtime, coroutine, values, suspend)
        runtime.spend(len(results) // _VALUES_PER_STEP)
    except LuaError as error:
        spend_for_error(runtime, error)
        coroutine.is_at_limit = isinstance(error, LimitError)
        return [False, error.value]
    finally:
        coroutine.status = b"suspended" if coroutine.calls else b"dead"
        runtime.depth, runtime.kept[_RUNNING] = depth, outer
        if outer is not None:
            outer.status = b"running"
    return [True, *results]


def _run(runtime: Runtime, coroutine: Coroutine, values: tuple[Value, ...], suspend: Function) -> list[Value]:
    """Run a coroutine until it yields or ends, and return its values."""
    calls, depth = coroutine.calls, runtime.depth
    result: Any = [*values]  # for the innermost call
    failure: Exception | None = None  # the same, if there is no result
    if not calls:
        _begin(runtime, coroutine, coroutine.function, result)
        result = None
    while calls:
        generator, levels = calls[-1]
        runtime.depth = depth + levels
        try:
            is_tail, function, *arguments = generator.send(result) if failure is None else generator.throw(failure)
        except StopIteration as end:
            calls.pop()
            result, failure = end.value, None
            continue
        except Exception as error:  # the next call gets it
            calls.pop()
            failure = error
            continue
        result = failure = None
        try:
            runtime.spend(1 + len(arguments) // _VALUES_PER_STEP)
            if isinstance(function, partial):  # a table with `__call`
                arguments[:0] = function.args
                function = function.func
            if function is suspend:
                return [*arguments]
            if is_lua_function(function):
                _begin(runtime, coroutine, function, arguments)
                if is_tail:
                    del calls[-2]
            else:
                result = function(*arguments)
        except Exception as error:  # the call gets it
            failure = error
    if failure is not None:
        raise failure
    return all_of(result)


def _begin(runtime: Runtime, coroutine: Coroutine, function: Any, arguments: list[Value]) -> None:
    """Add a call of a Lua function to the coroutine."""
    if len(coroutine.calls) >= CALL_DEPTH_MAX:
        raise stack_overflow()
    namespace = function.__globals__
    code, shape = namespace[CHUNK].resumables(runtime)[function.__code__.co_name]
    runtime.spend(_CALL_STEPS + shape.size // _SIZE_PER_STEP)
    if not coroutine.calls:
        runtime.allocate(_COROUTINE_BYTES)
    resumable = FunctionType(code, namespace, None, function.__defaults__, function.__closure__)
    coroutine.calls.append((resumable(*arguments), _RESUME_LEVELS + _BLOCK_LEVELS * shape.height))
