"""`loadstring` and `load` (manual section 5.1). As in Redis, they read text, and no compiled code."""

import re
from collections.abc import Callable
from types import FunctionType
from typing import Any, Final

from raftkv.lua.arguments import NOTHING, function_argument, text_argument
from raftkv.lua.base import spend_for_error
from raftkv.lua.numbers import to_text
from raftkv.lua.values import BYTES_PER_STEP, Function, LuaError, Runtime, Value, first

_LOAD_STEPS: Final = 4
_NAME_MAX: Final = 60
_NAME_IN_SYNTAX_ERRORS_MAX: Final = 80
"""How many bytes Lua has for the name of a chunk in error texts."""

_LINE: Final = re.compile(rb"[^\r\n]*")


def library(runtime: Runtime, translate: Callable[[bytes, bytes], FunctionType]) -> dict[bytes, Function]:
    """Return both functions. translate: gets a text and its name, and takes steps."""

    def loaded(text: bytes, source: bytes) -> Any:
        """Return a function, or nil and the syntax error. A run translates the same text only once."""
        runtime.spend(_LOAD_STEPS + (len(text) + len(source)) // BYTES_PER_STEP)
        name = _shown(source, _NAME_MAX)
        known: dict[tuple[bytes, bytes], FunctionType] = runtime.kept.setdefault("loaded", {})
        if (text, name) not in known:
            try:
                known[text, name] = translate(text, name)
            except LuaError as error:
                spend_for_error(runtime, error)
                if error.level:
                    return [None, error.value]
                return [None, _shown(source, _NAME_IN_SYNTAX_ERRORS_MAX) + error.value.removeprefix(name)]
        function = known[text, name]
        return FunctionType(function.__code__, function.__globals__)  # a new one: scripts can compare functions

    def loadstring(text: Value = NOTHING, source: Value = None, *_: Value) -> Any:
        runtime.require_complete("loadstring")
        text = text_argument(text, 1, "loadstring")
        return loaded(text, text if source is None else text_argument(source, 2, "loadstring"))

    def load(reader: Value = NOTHING, source: Value = None, *_: Value) -> Any:
        runtime.require_complete("load")
        source = b"=(load)" if source is None else text_argument(source, 2, "load")
        function_argument(reader, 1, "load")
        depth = runtime.depth
        try:
            text = _read(runtime, reader)
        except LuaError as error:
            runtime.depth = depth
            spend_for_error(runtime, error)
            return [None, error.value]
        return loaded(text, source)

    return {b"load": load, b"loadstring": loadstring}


def _read(runtime: Runtime, reader: Function) -> bytes:
    """Call the function until it returns nil or an empty string. Return all that it has returned."""
    pieces: list[bytes] = []
    while (piece := first(runtime.call(reader))) not in (None, b""):
        if piece.__class__ is float:
            piece = to_text(piece)
        if piece.__class__ is not bytes:
            raise LuaError(b"reader function must return a string")
        runtime.spend(1 + len(piece) // BYTES_PER_STEP)
        pieces.append(piece)
    return b"".join(pieces)


def _shown(source: bytes, size: int) -> bytes:
    """Return the name of a chunk as error texts show it. `=` begins a plain name, and `@` that of a file."""
    source = source.partition(b"\0")[0]
    if source.startswith(b"="):
        return source[1:size]
    if source.startswith(b"@"):
        room = size - 8
        return source[1:] if len(source) - 1 <= room else b"..." + source[-room:]
    line = _LINE.findall(source[: size - 17])[0]
    return b'[string "%b%b"]' % (line, b"" if line == source else b"...")
