"""The Python interpreter: the options that a member refuses, and the command that starts a child process."""

import os
import sys
from contextlib import suppress
from pathlib import Path

from raftkv.errors import Unsupported


def require_eager_imports() -> None:
    """Raise Unsupported if all imports are lazy. Modules register data types and commands when they are imported, so
    a replay without them would lose keys."""
    if sys.get_lazy_imports() == "all":
        raise Unsupported(
            "raftkv cannot execute commands if all imports are lazy, and has changed nothing. Run Python without"
            " PYTHON_LAZY_IMPORTS=all and without -X lazy_imports=all"
        )


def module_command(module: str) -> list[str]:
    """Return ``python -P -m MODULE``. Without -P, a file such as random.py in the working directory would be executed.

    The exception is the checkout from which this process runs, because it may not be installed."""
    with suppress(OSError):
        if Path(__file__).parents[2].samefile(os.curdir):
            return [sys.executable, "-m", module]
    return [sys.executable, "-P", "-m", module]
