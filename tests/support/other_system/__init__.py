"""Runs raftkv on Linux as if on macOS or Windows. `sitecustomize.py` says what is imitated."""

import os
from pathlib import Path


def variables_for(system):
    """With these environment variables, a Python process and all its descendants show raftkv "darwin" or "win32"."""
    here = Path(__file__).parent
    return {"TEST_SYSTEM": system, "PYTHONPATH": os.pathsep.join([str(here), str(here.parents[2])])}
