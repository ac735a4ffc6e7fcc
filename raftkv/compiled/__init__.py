"""Compiled code: native versions of the hottest functions, and containers.

Each file `compiled/NAME.pyx` (Cython) becomes a module of its own. `pip install` builds them (`hatch_build.py`).
Everything also works without them. RAFTKV_PURE=1 turns them off. The name of a built module ends with a checksum of its
source. So a checkout never uses a module of another version.

A function with the decorator `has_compiled` is the one to read and to change. If one of these files has a function of
the same name, this native version is called instead. It does the usual cases, and passes all others on to the Python
function. Both must give the same results (`tests/test_compiled.py`).

Members with and without compiled code share a cluster. So costs, versions and the other rules of the replicated state
stand only in Python. docs/decisions/performance.md#native-functions names the exceptions.
"""

import contextlib
import importlib
import os
import pkgutil
import sysconfig
from collections.abc import Callable
from typing import Any, Final

from raftkv.compiled.naming import module_name

NAMES: Final = ("allocations", "functions", "order", "packed", "scripts", "streams", "table", "vectors")
"""The NAME of each file `compiled/NAME.pyx`. A new file must be added here."""


def _read(path: str) -> bytes:
    return pkgutil.get_data("raftkv", f"compiled/{path}") or b""


def _load() -> tuple[dict[str, Any], str]:
    """Return the built modules by their names, and "yes" or the reason why some are missing."""
    if os.environ.get("RAFTKV_PURE", "") not in ("", "0"):
        return {}, "no, turned off by RAFTKV_PURE"
    modules = {}
    for name in NAMES:
        with contextlib.suppress(ImportError, OSError):
            modules[name] = importlib.import_module(module_name(f"{name}.pyx", _read))
    if len(modules) == len(NAMES):
        return modules, "yes"
    if modules:
        missing = " and ".join(f"compiled/{name}.pyx" for name in NAMES if name not in modules)
        return modules, f"in part, {missing} could not be built, or changed since"
    if sysconfig.get_config_var("Py_GIL_DISABLED"):
        return modules, "no, the compiled code does not support free-threaded Python"
    return modules, "no, raftkv was installed without a C compiler, or before its source has changed"


_modules, STATUS = _load()
"""STATUS says for people whether the compiled code is in use."""

NATIVE_VERSIONS: Final[dict[str, tuple[Callable[..., Any], Callable[..., Any]]]] = {}
"""Name -> (Python function, native version), for tests."""


def module(name: str) -> Any:
    """Return the module that is built from `compiled/NAME.pyx`, or None."""
    assert name in NAMES, f"add {name} to NAMES in compiled/__init__.py"
    return _modules.get(name)


def has_compiled[F: Callable[..., Any]](function: F) -> F:
    """Return the native version of `function`, if it is built, and otherwise `function`."""
    name = function.__name__
    home = next((each for each in _modules.values() if hasattr(each, name)), None)
    if home is None:
        return function
    native = getattr(home, name)
    home.python[name] = function
    NATIVE_VERSIONS[name] = function, native
    return native  # type: ignore[no-any-return]
