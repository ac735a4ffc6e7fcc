"""Imports user code so that the checks see all of it, and its set literals have one order."""

import functools
import importlib
import marshal
import sys
from collections.abc import Collection
from contextlib import suppress
from importlib.machinery import SourceFileLoader
from types import CodeType, LazyImportType
from typing import Any

from raftkv.machine.source_files import imported_sources, imports_of


def resolve_lazy_imports(modules: Collection[str]) -> None:
    """Execute the lazy imports of these modules, and of the user's modules that they import. Until then, such a name
    is a placeholder to every analysis. An import that fails is left to the code that uses it."""
    pending = {*modules, *imported_sources(modules)}
    while loaded := sorted(pending & sys.modules.keys()):
        pending.difference_update(loaded)
        for name in loaded:
            _resolve_in(name)


def _resolve_in(name: str) -> None:
    module = sys.modules[name]
    for attribute, value in list(vars(module).items()):
        if type(value) is LazyImportType:
            with suppress(Exception):
                getattr(module, attribute)
    for imported in imports_of(name):
        if imported in sys.lazy_modules and imported.rpartition(".")[0] in sys.modules:  # `lazy import shop.fees`
            with suppress(Exception):
                importlib.import_module(imported)


@functools.cache
def compile_like_bytecode_files() -> None:
    """Let each module that this process compiles from now on be as its file in `__pycache__` would give it.

    The order of a set depends on the order of insertion, and such a file has a literal's elements in another one than
    the compiler. A member's second start would iterate differently than its first."""
    source_to_code = SourceFileLoader.source_to_code

    def through_bytecode(*arguments: Any, **options: Any) -> CodeType:
        code: CodeType = marshal.loads(marshal.dumps(source_to_code(*arguments, **options)))
        return code

    SourceFileLoader.source_to_code = through_bytecode  # type: ignore[method-assign]
