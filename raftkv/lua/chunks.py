"""A chunk is a Lua text that has been translated: a script, a library, or a text of `loadstring`."""

from collections.abc import Iterator
from types import CodeType, FunctionType
from typing import Any, Final

from raftkv.lua.compiler import Compiled, Globals, Shape, compile_program
from raftkv.lua.operations import BLOCK_NAME, CHUNK, stack_overflow
from raftkv.lua.parser import parse
from raftkv.lua.scopes import Scopes
from raftkv.lua.values import LuaError, Runtime

TRANSLATION_DEPTH_MAX: Final = 150
"""How many calls may be on the stack when a script has a text translated. Translating needs many calls of Python."""

_STEPS_FOR_BYTE: Final = 3
_STEPS_FOR_SIZE: Final = 30
"""The steps for reading a byte, and for compiling one unit of `Scopes.size`."""

Resumables = dict[str, tuple[CodeType, Shape]]
"""The name of a Python function -> its code for coroutines, and its shape."""


class Chunk:
    """Translates a text. Raises LuaError for a text that is not Lua, and for one that is too large.

    name: for error messages.
    loader: the runtime of the script that loads this text, and takes the steps for it. None: no script does.
    """

    def __init__(self, text: bytes, name: bytes, names: Globals, loader: Runtime | None = None) -> None:
        self.name = name
        self.is_loaded = loader is not None
        self._text = text
        self._names = names
        self._size = 0
        self._resumables: Resumables = {}
        self.compiled = self._compile(loader, is_resumable=False)

    def function(self, namespace: dict[str, Any]) -> FunctionType:
        """Return a function that runs the text. `namespace`: all names that compiled code may use. The chunk keeps
        neither of them, because that would be a reference cycle."""
        return FunctionType(self.compiled.code, namespace | {CHUNK: self})

    def resumables(self, runtime: Runtime) -> Resumables:
        """Return the functions of this chunk in the form for coroutines. The first use in each run takes the steps for
        translating them, also if this member has them already."""
        paid: set[Chunk] = runtime.kept.setdefault("resumable", set())
        if self not in paid:
            _spend(runtime, len(self._text) * _STEPS_FOR_BYTE + self._size * _STEPS_FOR_SIZE)
            if not self._resumables:
                ordinary = {code.co_name: code for code in _functions(self.compiled.code)}
                self._resumables = {
                    code.co_name: (_with_inner(code, ordinary), self.compiled.shapes[code.co_name])
                    for code in _functions(self._compile(None, is_resumable=True).code)
                }
            paid.add(self)
        return self._resumables

    def _compile(self, payer: Runtime | None, is_resumable: bool) -> Compiled:
        try:
            _spend(payer, len(self._text) * _STEPS_FOR_BYTE)
            program = parse(self._text, self.name)
            scopes = Scopes(program, self.name, self._names.passed)
            self._size = scopes.size
            _spend(payer, scopes.size * _STEPS_FOR_SIZE)
            return compile_program(program, scopes, self._names, is_loaded=self.is_loaded, is_resumable=is_resumable)
        except RecursionError, SyntaxError, ValueError:
            # The limits of parser.py and scopes.py should strike first. But no script may stop a member.
            raise LuaError(self.name + b":1: chunk has too many syntax levels", 0) from None


def _spend(runtime: Runtime | None, steps: int) -> None:
    """Take the steps for translating, if a script pays for it."""
    if runtime is not None:
        if runtime.depth > TRANSLATION_DEPTH_MAX:
            raise stack_overflow()
        runtime.spend(steps)


def _functions(code: CodeType) -> Iterator[CodeType]:
    """Yield the code of all Lua functions in this code, and this one."""
    waiting = [code]
    while waiting:
        code = waiting.pop()
        waiting += [each for each in code.co_consts if isinstance(each, CodeType)]
        if code.co_name != BLOCK_NAME:
            yield code


def _with_inner(code: CodeType, ordinary: dict[str, CodeType]) -> CodeType:
    """Return resumable code that defines ordinary functions. All functions that a script has as values are ordinary."""
    constants = list(code.co_consts)
    for place, each in enumerate(constants):
        if isinstance(each, CodeType) and each.co_name == BLOCK_NAME:
            constants[place] = _with_inner(each, ordinary)
        elif isinstance(each, CodeType):
            constants[place] = ordinary.get(each.co_name)  # Python may leave out a function that is never reached.
    return code.replace(co_consts=tuple(constants))
