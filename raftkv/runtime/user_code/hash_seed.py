"""Whether this process has a fixed hash seed. `cli/hash_seed.py` gives it one."""

import os
import sys
from typing import Final

VARIABLE: Final = "PYTHONHASHSEED"


def has_fixed_hash_seed() -> bool:
    """Python ignores the variable under -E and -I, and its value 0 under -R."""
    seed = "" if sys.flags.ignore_environment else os.environ.get(VARIABLE, "")
    return not sys.flags.hash_randomization or (seed.isdigit() and int(seed) != 0)
