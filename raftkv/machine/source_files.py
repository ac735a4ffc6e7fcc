"""Finds the user's own source files that some modules import, directly or through others, without executing any.

A module counts as the user's if it is in the package of a given one, or is not installed. An import counts wherever it
stands, also in a function that has not run yet, so the result does not depend on what a member has done so far.
"""

import ast
import importlib.util
import sys
from collections.abc import Collection, Iterator
from contextlib import suppress
from functools import cache
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from typing import Final

_LIBRARY_DIRECTORIES: Final = ("site-packages", "dist-packages")


def package_of(module: object) -> str:
    return str(module).partition(".")[0]


def is_installed(path: str) -> bool:
    return any(directory in path for directory in _LIBRARY_DIRECTORIES)


def imported_sources(modules: Collection[str]) -> dict[str, str]:
    """Return name -> source of the modules that `modules` import."""
    packages = set(map(package_of, modules))
    sources, seen = {}, set(modules)
    pending = [each for name in modules for each in imports_of(name)]
    while pending:
        name = pending.pop()
        if name not in seen and _is_own(package_of(name), packages):
            seen.add(name)
            if source := _source_of(name):
                sources[name] = source
                pending += imports_of(name)
    return sources


def _is_own(package: str, own_packages: Collection[str]) -> bool:
    if package in own_packages:
        return True
    if package == "raftkv" or package in sys.stdlib_module_names or (spec := _spec_of(package)) is None:
        return False
    places = [spec.origin or "", *(spec.submodule_search_locations or ())]
    return not any(map(is_installed, places))


@cache
def _spec_of(name: str) -> ModuleSpec | None:
    """Find a module without importing anything.

    None: there is no such module. `importlib.util.find_spec` would import the packages around it.
    """
    parent, _, _ = name.rpartition(".")
    if not parent:
        with suppress(ValueError):  # it has no spec, as `__main__` of a script
            return importlib.util.find_spec(name)
        return None
    spec = _spec_of(parent)
    directories = list(spec.submodule_search_locations or ()) if spec else []
    return PathFinder.find_spec(name.rpartition(".")[2], directories) if directories else None


@cache  # a later incarnation runs the imported code, even if the file has changed
def _source_of(name: str) -> str:
    """Return the source text of a module. Empty for a module without a Python file."""
    spec = _spec_of(name)
    path = spec.origin if spec else getattr(sys.modules.get(name), "__file__", None)
    if path and path.endswith(".py"):
        with suppress(ImportError, SyntaxError, UnicodeDecodeError):
            return SourceFileLoader(name, path).get_source(name) or ""
    return ""


@cache
def imports_of(name: str) -> list[str]:
    """Return the modules that the source of a module may import."""
    spec = _spec_of(name)
    package = name if spec and spec.submodule_search_locations is not None else name.rpartition(".")[0]
    with suppress(SyntaxError, ValueError):
        return [each for node in ast.walk(ast.parse(_source_of(name))) for each in _names_in(node, package)]
    return []


def _names_in(node: ast.AST, package: str) -> Iterator[str]:
    """Yield the modules that a statement may import. In ``from shop import fees``, both names may be modules."""
    if isinstance(node, ast.Import):
        yield from (alias.name for alias in node.names)
    elif isinstance(node, ast.ImportFrom):
        with suppress(ImportError):  # a relative import outside of a package
            module = importlib.util.resolve_name("." * node.level + (node.module or ""), package)
            yield module
            yield from (f"{module}.{alias.name}" for alias in node.names)
