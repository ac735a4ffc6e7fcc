"""The command that runs a module of raftkv in a child process."""

from __future__ import annotations

import os
import sys
from contextlib import suppress
from pathlib import Path


def module_command(module: str) -> list[str]:
    """Return ``python -P -m MODULE``. Without -P, a file such as random.py in the working directory would be executed.

    The exception is the checkout from which this process runs, because it may not be installed."""
    with suppress(OSError):
        if Path(__file__).parents[2].samefile(os.curdir):
            return [sys.executable, "-m", module]
    return [sys.executable, "-P", "-m", module]
