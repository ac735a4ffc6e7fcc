"""Mistakes in users' own code, each with its correct twin. `test_table.py` runs all rows."""

from __future__ import annotations

from tests.own_code import determinism
from tests.own_code.row import Row, Use


def noting(code: type, refusal: str = "") -> Use:
    """For a subclass of `determinism.Notes`, whose write has the name of the class."""
    command = code.name.replace("-", "_")
    return Use(code, f"{command} {command}:KEY", f"note {command}:KEY", refusal)


DETERMINISM = [
    Row(None, noting(determinism.Logs)),
    Row(None, noting(determinism.Times)),
    Row(None, noting(determinism.ImportsLate)),
    Row(None, noting(determinism.Caches)),
    Row(None, noting(determinism.UsesLibrary)),
    Row(None, noting(determinism.LooksUp)),
    Row(None, noting(determinism.KeepsInEffects)),
]

# ---- all rows

ROWS = [
    *DETERMINISM,
]

USES = list(dict.fromkeys(use for row in ROWS for use in row if use is not None))
SHARING = [use for use in USES if use.shares_members]

Together = type("Together", tuple(dict.fromkeys(use.code for use in SHARING)), {"__module__": __name__})
