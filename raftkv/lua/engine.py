"""Loads and runs Lua scripts."""

import sys
from collections.abc import Callable, Iterator, Mapping
from types import FunctionType
from typing import Any, Final

from raftkv.lua import base, bits, coroutines, json, loading, maths, msgpack, operations, packing, strings, tables
from raftkv.lua.chunks import Chunk
from raftkv.lua.compiler import ONLY_IN_SCRIPTS, Globals
from raftkv.lua.tail_calls import tail_caller
from raftkv.lua.values import (
    RULES,
    Function,
    OutOfSteps,
    ReadonlyTable,
    Rules,
    Runtime,
    Table,
    Value,
    array,
    first,
)

_FRAMES_MAX: Final = 2500
"""How many Python functions may be on the stack. The limits of the engine strike long before. Python's
own limit counts from the first function of the process, and its default of 1000 would end a script earlier on a member
that is called from deeper inside."""

sys.setrecursionlimit(max(sys.getrecursionlimit(), _FRAMES_MAX))


Program = Callable[[list[Value], list[Value]], Any]
"""A script that is ready to run: a function that gets the lists ARGV and KEYS, and returns a value or a list of values.
It keeps nothing from one run to the next."""


class Engine:
    """Runs the scripts of one state machine, one at a time.

    libraries: more globals than those of Lua. Tables among them, such as `redis`, become read-only.
    runtime: what their functions were made with. Several engines may share it, if only one runs at a time.
    with_standard: scripts have the functions and libraries that redis-server gives them, such as `string` and `cjson`.
    is_newer: they have those of Redis 7.4, and not those of 7.0.
    with_list: library function, such as `redis.call` -> a faster function for direct calls. It does the same, but gets
        a list of the arguments, `Runtime.steps`, and whether the script sees the result. If not, the script drops the
        result or ends with it, and it need not be a value of Lua. Otherwise it is one value.
    """

    def __init__(
        self,
        libraries: Mapping[bytes, Value],
        runtime: Runtime,
        with_standard: bool = True,
        with_list: Mapping[str, Callable[[list[Value], Iterator[None], bool], Value]] = frozendict(),
        is_newer: bool = True,
    ) -> None:
        self.runtime = runtime
        standard = _standard_libraries(runtime, self._load_in_script, is_newer) if with_standard else {}
        self._globals = ReadonlyTable({**standard, **libraries})
        self._globals.hash[b"_G"] = self._globals
        self._globals.meta = ReadonlyTable({b"__index": unknown_field})
        self._known: dict[str, Value] = {}
        for key, value in self._globals.hash.items():
            name = key.decode("latin-1")
            if value.__class__ is Table:
                value = self._globals.hash[key] = ReadonlyTable(dict(value.hash))
            self._known[name] = value
            if isinstance(value, ReadonlyTable) and value is not self._globals:
                for field, inner in value.hash.items():
                    if field.__class__ is bytes and inner is not None:
                        self._known[f"{name}.{field.decode('latin-1')}"] = inner
        self._with_list = with_list
        self._namespace = _namespace(runtime, self._known) | {f"list.{path}": each for path, each in with_list.items()}

    def load(self, text: bytes, name: bytes) -> Program:
        """Compile a script. Raises LuaError for a text that is not Lua, and for one that is too large.

        name: for error messages, `user_script` or `user_function`. Only a `user_script` has KEYS and ARGV.
        """
        has_keys = name == b"user_script"
        names = Globals(self._known, self._with_list, ONLY_IN_SCRIPTS if has_keys else frozenset())
        chunk = Chunk(text, name, names)
        function = chunk.function(self._namespace)
        if chunk.compiled.takes_lists:
            return function
        if not has_keys:
            return lambda _argv, _keys: function()
        if chunk.compiled.shares_globals:
            return self._with_globals(function)
        return lambda argv, keys: function(array(argv), array(keys))

    def _load_in_script(self, text: bytes, name: bytes) -> FunctionType:
        """Compile a text for `loadstring` or `load`. Takes steps."""
        chunk = Chunk(text, name, Globals(self._known, self._with_list, frozenset()), self.runtime)
        return chunk.function(self._namespace)

    def run(
        self,
        program: Program,
        keys: list[Value],
        argv: list[Value],
        steps_max: int,
        seed: int,
        rules: Rules = RULES,
    ) -> Any:
        """Run a script. Return its value, or a list of values.

        Raises LuaError for an error of the script, and OutOfSteps if it takes more than `steps_max`. seed: for
        `math.random`.
        """
        self.runtime.begin(steps_max, seed, rules)
        return program(argv, keys)

    def _with_globals(self, function: Function) -> Program:
        """Return the program for a function that may look for KEYS and ARGV in the table `_G`, too."""
        fields = self._globals.hash

        def run(argv: list[Value], keys: list[Value]) -> Any:
            fields[b"ARGV"], fields[b"KEYS"] = array(argv), array(keys)
            try:
                return function(fields[b"ARGV"], fields[b"KEYS"])
            finally:
                del fields[b"KEYS"], fields[b"ARGV"]

        return run


def _standard_libraries(
    runtime: Runtime, translate: Callable[[bytes, bytes], FunctionType], is_newer: bool
) -> dict[bytes, Value]:
    """Return the globals that redis-server gives to each script, without `redis`."""
    if runtime.text_meta is None:  # All engines of a runtime have the same methods of strings.
        runtime.text_meta = ReadonlyTable({b"__index": ReadonlyTable(strings.library(runtime))})
    libraries: dict[bytes, dict[bytes, Value]] = {
        b"bit": bits.library(runtime),
        b"cjson": json.library(runtime, is_newer=is_newer),
        b"cmsgpack": msgpack.library(runtime),
        b"math": maths.library(runtime),
        b"string": {},  # keeps its place in `pairs(_G)`
        b"struct": packing.library(runtime),
        b"table": tables.library(runtime),
    }
    if is_newer:  # The clock counts a step as a microsecond, so it is the same on all members.
        libraries[b"os"] = {b"clock": lambda *_: runtime.steps_used() / 1e6}
    basic = base.library(runtime, ReadonlyTable(coroutines.library(runtime)), loading.library(runtime, translate))
    read_only = {name: ReadonlyTable(fields) for name, fields in libraries.items()}
    return {**basic, **read_only, b"string": runtime.text_meta.get(b"__index")}


def unknown_field(_table: Value = None, name: Value = None, *_: Value) -> Value:
    """Refuse to read a global that does not exist, for `_G.name`."""
    return operations.unknown_global(name if name.__class__ is bytes else b"?")


def _namespace(runtime: Runtime, known: dict[str, Value]) -> dict[str, Any]:
    """Return all names that compiled code may use. The public functions of `operations.py` are among them."""
    walk = operations.GenericForLoop(runtime, known.get("next"), base.ipairs_step)
    return {
        "__builtins__": {},
        "Exception": Exception,
        "OutOfSteps": OutOfSteps,
        "NO_FIELDS": {},
        "allocate": runtime.allocate,
        "concatenate": operations.concatenate,
        "construct": operations.construct,
        "first": first,
        "float": float,
        "function": FunctionType,
        "len": len,
        "list": list,
        "runtime": runtime,
        "spend": runtime.spend,
        "table": Table,
        "tail": tail_caller(runtime),
        "type": type,
        "walk": walk,
        "zip": zip,
        "ITEM": operations.ITEM,
        **{
            name: function
            for name, function in vars(operations).items()
            if function.__class__ is FunctionType and function.__module__ == operations.__name__ and name[0] != "_"
        },
        **{f"lua.{path}": value for path, value in known.items()},
    }
